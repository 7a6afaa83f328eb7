"""A worker process, which runs one job at a time on its main thread. Only its parent takes and acknowledges jobs.

Each message between them is a pickle, after its size in four bytes:

    child                       parent
    Ready         -->
                  <--           a Hold, or None to make the child exit
    Acknowledge   -->           if the handler calls `job.done()` or the like
                  <--           the broker's refusal or None, if the handler waits for that
    Timed         -->           if the handler suspends or restarts its time limit
    Ended         -->
    Ready         -->           or Retiring, if the child has reached one of its limits
"""

from __future__ import annotations

import asyncio
import gc
import mmap
import os
import pickle
import signal
import socket
import struct
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from contextvars import copy_context
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct

from logmq.api.arguments.values import ValueCodec
from logmq.api.jobs import sentry
from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.blocking import Job
from logmq.api.jobs.handles import JobHandle, log_failure
from logmq.api.jobs.reasons import reason_text
from logmq.api.jobs.state import Hold
from logmq.api.work import calls, lifeline
from logmq.api.work.options import ProcessLimits, WrongHandler
from logmq.api.work.signals import listening_for_signals
from logmq.api.work.stacks import task_stack
from logmq.wire.jobs import Ack, Outcome

SIZE = struct.Struct("!I")


class ChildPlan(NamedTuple):
    """All that a child needs. It is pickled unless the child is forked."""

    handler: Callable[[Any], Any]
    is_async: bool
    group: str
    value_types: dict[str, Any]
    limits: ProcessLimits
    raise_errors: bool
    parent_has_sentry: bool
    connect: Callable[[], None] | None
    """Lets the child's jobs use the broker that runs in its parent."""
    around: Callable[[], AbstractContextManager[object]]


class Ready(Struct):
    """The child waits for a job."""


class Retiring(Struct):
    """The child is about to exit."""


class Acknowledge(Struct):
    """The running job has chosen its outcome."""

    ack: Ack
    is_awaited: bool


class Timed(Struct):
    """The running job restarts its time limit, or suspends it."""

    is_on: bool


class Failure(Struct):
    """An exception for the parent to raise or to report to Sentry. Not every one survives pickling."""

    pickled: bytes
    text: str

    @classmethod
    def of(cls, error: BaseException) -> Failure:
        """Describe an exception."""
        pickled = b""
        with suppress(Exception):
            pickled = pickle.dumps(error)
        return cls(pickled, "".join(traceback.format_exception(error)).rstrip())

    def error(self) -> BaseException:
        """The exception, with its traceback as a note."""
        error: BaseException = RuntimeError("a job has failed in a worker process")
        with suppress(Exception):
            error = pickle.loads(self.pickled)
        error.add_note(self.text)
        return error


class Ended(Struct):
    """The handler has ended. Without `ack`, the job is done unless it already has an outcome."""

    ack: Ack | None = None
    failure: Failure | None = None


def framed(message: object) -> bytes:
    """A message as it is sent."""
    data = pickle.dumps(message)
    return SIZE.pack(len(data)) + data


_READY = framed(Ready())
_RETIRING = framed(Retiring())
_DONE = framed(Ended())


def main(plan: ChildPlan, channel: socket.socket, ends: lifeline.Ends) -> None:
    """Run jobs until the parent has no more, or a limit is reached."""
    gc.freeze()  # collecting what a fork has inherited would copy its pages, and run the parent's finalizers
    lifeline.attach(ends)
    channel.set_inheritable(False)
    channel.setblocking(True)

    # systemd signals all processes of a service, but it is for the parent to decide when a job ends.
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)
    if plan.connect is not None:
        plan.connect()
    with channel, listening_for_signals(lambda: None), plan.around():
        _JobRunner(plan, channel).run()
    sentry.flush()  # a forked process has no exit handlers


class ProcessJob(Job[Any], eq=False):
    """A job in a worker process."""

    def _confirm(self) -> None:
        if self._hold.error is not None:
            raise self._hold.error


class AsyncProcessJob(AsyncJob[Any], eq=False):
    """A job of an asynchronous handler in a worker process."""

    async def _confirm(self) -> None:
        if self._hold.error is not None:
            raise self._hold.error


class _JobRunner(JobHandle):
    """The child's side of the channel. Any thread may acknowledge the running job."""

    def __init__(self, plan: ChildPlan, channel: socket.socket) -> None:
        self.group = plan.group
        self.raise_errors = plan.raise_errors
        self._plan = plan
        self._codecs = {topic: ValueCodec(topic, kind, int) for topic, kind in plan.value_types.items()}
        self._channel = channel
        self._input = channel.makefile("rb")
        self._pid = os.getpid()
        self._current: Hold | None = None
        self._acknowledging = threading.Lock()
        self._asyncio = asyncio.Runner()
        """All asynchronous jobs share its event loop, so that they can share connections."""

    def run(self) -> None:
        with self._input, closing(self._asyncio):
            self._channel.sendall(_READY)
            for job_count in count(1):
                if (hold := self._receive()) is None:
                    return
                ended = copy_context().run(self._call, hold)
                is_spent = self._is_spent(job_count)
                self._report(ended, _RETIRING if is_spent else _READY)
                if is_spent:
                    return

    def _receive(self) -> Any:
        if header := self._input.read(SIZE.size):
            return pickle.loads(self._input.read(*SIZE.unpack(header)))
        return None

    def _call(self, hold: Hold) -> Ended | None:
        """Run a job. Returns None if it has succeeded."""
        self._current = hold
        lifeline.async_stack = list
        kind: Any = AsyncProcessJob if self._plan.is_async else ProcessJob
        with sentry.job_scope(hold):
            try:
                job = self.job(kind, hold, self._codecs[hold.topic])
                if job is not None and self._plan.is_async:
                    self._asyncio.run(self._await(job), context=copy_context())
                elif job is not None:
                    calls.call_handler(self._plan.handler, job)
            except BaseException as error:
                if os.getpid() != self._pid:  # the job has forked, and this is the exit of its own child
                    raise
                return self._failed(hold, error)
            if hold.ack is not None and hold.ack.outcome is not Outcome.DONE:
                return Ended()  # the handler may have reported a failure to Sentry
            hold.decide(Outcome.DONE)
            return None

    async def _await(self, job: AsyncProcessJob) -> None:
        task = asyncio.current_task()
        assert task is not None
        lifeline.async_stack = partial(task_stack, task)
        await calls.await_handler(self._plan.handler, job)

    def _failed(self, hold: Hold, error: BaseException) -> Ended:
        calls.drop_worker_frames(error)
        if isinstance(error, WrongHandler):
            return Ended(hold.decide(Outcome.RETURN).ack, Failure.of(error))
        hold.decide(Outcome.RETRY, None, reason_text(error))
        if self.raise_errors:
            return Ended(hold.ack, Failure.of(error))
        log_failure(hold, error)
        if self._plan.parent_has_sentry and not sentry.is_active():
            return Ended(hold.ack, Failure.of(error))
        return Ended(hold.ack)

    def _report(self, ended: Ended | None, state: bytes) -> None:
        """Tell the parent that the job has ended. Nothing may stay in buffers, as the next job may kill the process."""
        with self._acknowledging:
            self._current = None
        with suppress(AttributeError, OSError, ValueError):
            sys.stdout.flush()
        if ended is None:
            self._channel.sendall(_DONE + state)
        else:
            self._channel.sendall(framed(ended))
            sentry.flush()
            self._channel.sendall(state)

    def _is_spent(self, job_count: int) -> bool:
        limits = self._plan.limits
        if job_count == limits.job_count_max:
            return True
        return limits.memory_size_max is not None and _memory_size() > limits.memory_size_max

    @contextmanager
    def untimed(self, _: Hold) -> Iterator[None]:
        """A block in which the running job has no time limit. The limit starts again at its end."""
        self._channel.sendall(framed(Timed(is_on=False)))
        try:
            yield
        finally:
            self._channel.sendall(framed(Timed(is_on=True)))

    def submit(self, hold: Hold) -> None:
        """If the caller wants the broker's answer, this already waits for it."""
        assert hold.ack is not None
        with self._acknowledging:
            if hold is not self._current:
                return
            self._channel.sendall(framed(Acknowledge(hold.ack, hold.is_awaited)))
            if hold.is_awaited:
                hold.error = self._receive()
                hold.is_answered = True

    acknowledge = submit


def _memory_size() -> int:
    """The resident memory of this process. Without /proc, its peak."""
    with suppress(OSError):
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE
    import resource  # noqa: PLC0415 - Windows lacks it

    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit
