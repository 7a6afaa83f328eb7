"""What a worker process runs: it answers requests on the socket that is its standard input, one at a time."""

import os
import resource
import select
import signal
import sys
import traceback
import warnings
from contextlib import suppress

import msgspec

from logmq.schemas import operations
from logmq.schemas.errors import CheckerUnavailable, SchemaError, SchemaTooComplex
from logmq.schemas.limits import WORKER_MEMORY_MAX
from logmq.schemas.messages import SIZE, Request, Response, framed

_PARENT_CHECK_S = 1.0
_RECURSION_MAX = 5_000
"""Enough for a schema of the greatest depth in every library."""


def serve(parent_id: int) -> None:
    """Answer requests until the broker closes the socket or its process ends."""
    _set_up()
    os.set_blocking(0, True)
    with suppress(ConnectionError), open(0, "rb") as requests, open(0, "wb", closefd=False) as responses:
        # Children that the broker's process has forked keep the socket open after it has ended.
        while os.getppid() == parent_id:
            if not select.select([requests], [], [], _PARENT_CHECK_S)[0]:
                continue
            if len(head := requests.read(SIZE.size)) < SIZE.size:
                return
            (size,) = SIZE.unpack(head)
            if len(body := requests.read(size)) < size:
                return
            responses.write(framed(_answer(msgspec.msgpack.decode(body, type=Request))))
            responses.flush()


def _set_up() -> None:
    warnings.simplefilter("ignore")  # libraries warn about clients' schemas
    sys.setrecursionlimit(_RECURSION_MAX)
    signal.signal(signal.SIGPROF, signal.SIG_DFL)  # it ends the process, even inside a compiled library
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGPROF])
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError, OSError):  # the limit is lower already, or the system has none
        resource.setrlimit(resource.RLIMIT_AS, (WORKER_MEMORY_MAX, WORKER_MEMORY_MAX))


def _answer(request: Request) -> Response:
    signal.setitimer(signal.ITIMER_PROF, request.time_max_s)
    failure: SchemaError
    try:
        return Response(getattr(operations, request.operation)(*request.sources, *request.words))
    except SchemaError as error:
        failure = error
    except RecursionError:
        failure = SchemaTooComplex("the schema is too complex: its types refer to each other in too long a chain")
    except MemoryError:
        failure = SchemaTooComplex("the schema is too complex: the work on it needs too much memory")
    except Exception:
        traceback.print_exc()
        failure = CheckerUnavailable("an internal error occurred while checking the schema; see the broker's log")
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    return Response([operations.shortened(str(failure))], type(failure).__name__)
