"""Interrupts the job of a worker process with an exception, so that it can clean up.

Beside its channel, each child has two pipes for this. The parent writes the reason to one, and sends a signal. To the
other, `faulthandler` writes the child's stack, at that signal and in a crash. It needs no GIL, so the parent can show
where a job was even if it then has to kill it.

An exception in the middle of a query would leave its connection unusable for the job's clean-up. So it is raised once
the query has been cancelled, and the driver has read the server's answer.
"""

import faulthandler
import os
import pickle
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import groupby
from multiprocessing import Pipe
from types import FrameType
from typing import Any, NamedTuple

from logmq.api.worker.commands import WORKER_STOPS, Interruption
from logmq.api.worker.databases import ChildQueries, after_own_query
from logmq.api.worker.runner import JobInterrupted, Reaction, log_failed_clean_up
from logmq.api.worker.slots.process import buffers
from logmq.api.worker.stacks import Stack, stack_between, with_stack
from logmq.runtime.threads import unpatched

CLEAN_UP_S = 3.0
"""How long an interrupted job has to end before it is killed."""
RELEASE_S = 1.0
"""How long a job has to end after the grace period, which leaves little time until the worker itself is killed."""
_QUERY_SHARE = 0.5
"""The share of either time for which the exception waits for the end of a query."""
_READ_SIZE_MAX = 65536


class Pipes(NamedTuple):
    """One side's ends of the pipes. They are connections of `multiprocessing`, which can pass them to any child."""

    reason: Any
    stack: Any

    def close(self) -> None:
        """Close both."""
        self.reason.close()
        self.stack.close()


def new_pipes() -> tuple[Pipes, Pipes]:
    """The parent's ends and the child's. Raises: OSError."""
    reason_reader, reason_writer = Pipe(duplex=False)
    stack_reader, stack_writer = Pipe(duplex=False)
    return Pipes(reason_writer, stack_reader), Pipes(reason_reader, stack_writer)


def send(pipes: Pipes, process_id: int, interruption: Interruption) -> bool:
    """In the parent: interrupt a child's job. Returns False if that is not possible."""
    if sys.platform != "win32":
        with suppress(OSError):
            os.write(pipes.reason.fileno(), pickle.dumps(interruption))
            os.kill(process_id, signal.SIGVTALRM)  # programs hardly use this signal
            return True
    return False


def last_stack(pipes: Pipes) -> str:
    """In the parent: the stack that a dead child has written. There is none after SIGKILL or an exit."""
    if sys.platform == "win32" or not pipes.stack.poll():
        return ""
    text = os.read(pipes.stack.fileno(), _READ_SIZE_MAX).decode(errors="replace")
    return "\n".join(one for one, _ in groupby(text.strip().splitlines()))  # a recursion would crowd out the rest


class Interrupts:
    """The child's side. Jobs run on the main thread."""

    def __init__(self, pipes: Pipes, running_attempt: Callable[[], object]) -> None:
        self.received: Interruption | None = None
        """A child runs no more jobs after this."""
        self.react: Callable[[Stack], Reaction] | None = None
        """An asynchronous job sets this. It is called with the main thread's stack, in a signal handler."""
        self._pipes = pipes
        self._running_attempt = running_attempt
        self._queries = ChildQueries(running_attempt, pipes.reason, RELEASE_S)
        self._caller: FrameType | None = None
        """The frame that has called the running job."""
        self._main_thread_id = unpatched("get_ident")()
        self._is_deferring = False
        self._is_due = False
        self._awaits_query = False

        if sys.platform != "win32":
            for end in pipes:
                os.set_blocking(end.fileno(), False)
                os.set_inheritable(end.fileno(), False)
            faulthandler.enable(pipes.stack.fileno(), all_threads=False)
            signal.signal(signal.SIGVTALRM, self._on_signal)
            faulthandler.register(signal.SIGVTALRM, pipes.stack.fileno(), all_threads=False, chain=True)

    def __enter__(self) -> None:
        """Begin the block in which a job may be interrupted."""
        self.react = None
        if self.received is not None:  # the signal has overtaken the job
            raise self.failure()
        self._queries.before_job()
        self._caller = sys._getframe(1)

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        """End the block in which a job may be interrupted.

        If the job was interrupted and has raised any exception, the error from `failure` is raised in its place.
        """
        self._caller = None
        if self.received is not None and kind is not None:
            if error is not self.received.error:
                log_failed_clean_up(self._running_attempt(), error)
            raise self.failure() from None

    def failure(self) -> BaseException:
        """The error with which the interrupted job has failed, or JobInterrupted if it is released."""
        assert self.received is not None
        return self.received.error or self._exception()

    @contextmanager
    def deferred(self) -> Iterator[None]:
        """Delay the exception of an interruption until the end of a block. Any thread may use this.

        Writes to the parent need this, since a half-written message would break the channel.
        """
        if unpatched("get_ident")() != self._main_thread_id or self._is_deferring:
            yield
            return
        self._is_deferring = True
        try:
            yield
        finally:
            self._is_deferring = False
        if self._is_due:
            self._is_due = False
            raise self._exception()

    def _on_signal(self, _: int, frame: FrameType | None) -> None:
        """Handle the parent's signal: read the reason for the interruption, and raise an exception in the job.

        An asynchronous job is cancelled instead, if that is possible. If the job is in a database query, the exception
        waits for the query's end, or for a second signal.
        """
        if self.received is not None:
            self._end_wait_for_query()
            return
        try:
            received: Interruption = pickle.loads(os.read(self._pipes.reason.fileno(), _READ_SIZE_MAX))
        except OSError, EOFError:  # the signal is not from the parent
            return
        self.received = received
        unpatched("start_new_thread")(buffers.flush_all, ())  # the job may go on, and be killed
        kill_s = RELEASE_S if received == WORKER_STOPS else CLEAN_UP_S
        self._queries.interrupt(kill_s)
        if self._caller is None:
            return

        stack = stack_between(self._caller, frame)
        reaction = Reaction(stack, is_cancelled=False) if self.react is None else self.react(stack)
        if received.error is not None:
            with_stack(received.error, reaction.stack)
        if reaction.is_cancelled:
            return
        if after_own_query(self._end_wait_for_query):
            self._awaits_query = True
            unpatched("start_new_thread")(self._signal_again, (_QUERY_SHARE * kill_s,))
        else:
            self._raise_or_defer()

    def _signal_again(self, after_s: float) -> None:
        """Signal the main thread after `after_s` seconds, if the exception still waits for the end of a query."""
        time.sleep(after_s)
        if self._awaits_query:
            signal.pthread_kill(self._main_thread_id, signal.SIGVTALRM)

    def _end_wait_for_query(self) -> None:
        """Raise the exception that has been waiting for the end of a query, if there is such an exception."""
        if self._awaits_query:
            self._awaits_query = False
            self._raise_or_defer()

    def _raise_or_defer(self) -> None:
        """Raise the interruption's exception now, or at the end of the current `deferred` block."""
        if self._is_deferring:
            self._is_due = True
        else:
            raise self._exception()

    def _exception(self) -> JobInterrupted:
        """Build the JobInterrupted that is raised in the job, with the reason as its text."""
        assert self.received is not None
        return JobInterrupted(str(self.received.error or self.received.why_released))
