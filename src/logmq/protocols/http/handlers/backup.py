r"""The state of the continuous backup, and one-off backups.

A one-off backup is sent to the client, which writes it to a store with its own credentials. So no request can make the
broker write to a path or connect to an address. The response is a row of objects, each a line and its bytes:

    packs/00000001-0000000001-4711 4790\n<4790 bytes>
    end 0\n                                               the backup is complete
    problem 93\n<a problem document>                      it is not
"""

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing

import msgspec
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from logmq.errors import LogMQError, Unavailable
from logmq.limits import MIB
from logmq.model import Octets
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.connection.output import WAIT_LONGER
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.problems import NotFound, problem_of
from logmq.protocols.http.requests.bodies import answer_json, query_of
from logmq.security.access import Operation, ResourceType
from logmq.security.session import Session
from logmq.wire.http.broker import CopyQuery

OBJECTS = "application/octet-stream"
_UPLOAD_MAX_S = 3600.0
"""The client reads nothing while it uploads an object, which takes minutes on a slow link."""


async def describe_backup(request: Request) -> Response:
    """Show whether the continuous backup works, and how far behind it is."""
    backup = context_of(request).broker.store.store_statistics().backup
    if backup is None:
        raise NotFound("this broker has no continuous backup; start a single broker with --backup to get one")
    return answer_json(backup, headers={"cache-control": "no-store"})


async def copy_broker(request: Request) -> Response:
    """Stream a consistent copy of everything that a single broker stores, for `logmq backup`."""
    context = context_of(request)
    if wait_longer := request.scope.get("extensions", {}).get(WAIT_LONGER):
        wait_longer(_UPLOAD_MAX_S)
    objects = context.broker.store.backup_objects(query_of(request, CopyQuery).generation)
    pieces = _framed(context, session_of(request), objects)
    return StreamingResponse(pieces, headers={"cache-control": "no-store"}, media_type=OBJECTS)


async def _framed(
    context: HttpContext, session: Session, objects: AsyncGenerator[tuple[str, Sequence[Octets]]]
) -> AsyncIterator[bytes]:
    """The objects, for as long as the client has the right to them."""
    access = session.access  # the session is only watched for as long as something refers to it
    try:
        async with aclosing(objects):
            async for name, parts in objects:
                if context.stopping.is_set():
                    raise Unavailable("the broker is stopping")
                access.require(Operation.ALTER, ResourceType.CLUSTER)
                data = b"".join(parts)
                yield b"%b %d\n" % (name.encode(), len(data))
                for start in range(0, len(data), MIB):
                    yield data[start : start + MIB]
        yield b"end 0\n"
    except (LogMQError, OSError) as error:
        known = error if isinstance(error, LogMQError) else Unavailable(f"a file cannot be read: {error.strerror}")
        problem = msgspec.json.encode(problem_of(known))
        yield b"problem %d\n%b" % (len(problem), problem)
