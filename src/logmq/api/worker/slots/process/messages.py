"""What a worker process and its parent tell each other. Only the parent takes and acknowledges jobs.

Each message is a pickle, after its size in four bytes:

    child                       parent
    Starting      -->           before the program's set-up
    READS_TUPLES  -->
    Ready         -->           or a Failure, if the set-up has raised an exception
                  <--           the fields of a Hold, or None to make the child exit
    Acknowledge   -->           if the handler calls `job.done()` or the like
                  <--           the broker's refusal or None, if the handler waits for that
    Progress      -->           if the handler reports its progress
    AskStatus     -->           if the handler reads `job.is_cancelled` or `job.is_stopping`
                  <--           a Status
    Timed         -->           if the handler suspends or restarts its time limit
    Ended         -->
    Ready         -->           or Retiring, if the child has reached one of its limits
    Logged        -->           at any time

If a job succeeds and the child goes on, a tuple with its result stands for both Ended and Ready. That, and the job
itself, are tuples because a pickle takes several times as long if it names a class.

A child is of another release than its parent if the package was replaced meanwhile. Up to release 0.5.0, neither side
knows these tuples. Such a parent ignores READS_TUPLES, and a child that gets the Hold itself answers without a tuple.
"""

from __future__ import annotations

import pickle
import struct
import traceback
from contextlib import suppress
from typing import Any, BinaryIO, cast

from msgspec import Struct
from msgspec.structs import astuple, replace

from logmq.api.jobs.attempt import Attempt
from logmq.api.record import Record
from logmq.wire.jobs import Ack
from logmq.wire.retries import RetryPolicy

SIZE = struct.Struct("!I")
READS_TUPLES = "reads tuples"


class Starting(Struct):
    """The child has loaded the program, and runs its set-up."""


class Ready(Struct):
    """The child waits for a job."""


class Retiring(Struct):
    """The child is about to exit."""

    reason: str = ""
    is_warning: bool = False


class Acknowledge(Struct):
    """The running job has chosen its outcome."""

    ack: Ack
    is_awaited: bool


class Progress(Struct):
    """How far the running job has come."""

    json: bytes


class AskStatus(Struct):
    """The running job waits for a `Status`."""


class Status(Struct):
    """The reasons that a job may have to end early."""

    is_cancelled: bool
    is_stopping: bool


class Timed(Struct):
    """The running job restarts its time limit, or suspends it."""

    is_on: bool


class Logged(Struct):
    """A record for the queue of one of the parent's `QueueHandler`s."""

    handler_key: tuple[str, int]
    pickled: bytes


class Failure(Struct):
    """An exception for the parent to raise or to report. Not every one survives pickling."""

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
        try:
            error: BaseException = pickle.loads(self.pickled)
            error.add_note(self.text)
        except Exception:  # it may also have become something else, or be a frozen dataclass
            error = RuntimeError("an exception was raised in a worker process")
            error.add_note(self.text)
        return error


class Ended(Struct):
    """The handler has ended. Without `ack`, the job is done unless it already has an outcome."""

    ack: Ack | None = None
    failure: Failure | None = None


def fields_of(attempt: Attempt) -> tuple[Any, ...]:
    """A job as it is sent to a child."""
    policy = attempt.policy and tuple(attempt.policy)
    return astuple(replace(attempt, record=astuple(attempt.record), policy=policy, stopwatch=None))


def attempt_of(fields: tuple[Any, ...]) -> Attempt:
    """The reverse of `fields_of`."""
    attempt: Any = Attempt(*fields)
    attempt.record = Record(*attempt.record)
    attempt.policy = attempt.policy and RetryPolicy(*attempt.policy)
    return cast(Attempt, attempt)


def framed(message: object) -> bytes:
    """A message as it is sent."""
    data = pickle.dumps(message)
    return SIZE.pack(len(data)) + data


def read_message(source: BinaryIO) -> Any:
    """Wait for the next message. None if the other side is gone."""
    with suppress(ConnectionError):
        if header := source.read(SIZE.size):
            return pickle.loads(source.read(*SIZE.unpack(header)))
    return None
