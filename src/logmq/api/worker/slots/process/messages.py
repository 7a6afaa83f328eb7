"""What a worker process and its parent tell each other. Only the parent takes and acknowledges jobs.

Each message is a pickle, after its size in four bytes:

    child                       parent
    Starting      -->           before the program's set-up
    Ready         -->           or a Failure, if the set-up has raised an exception
                  <--           the fields of a job, a Batch, or None to make the child exit
    Acknowledge   -->           if the handler calls `job.done()` or the like
                  <--           the broker's refusal or None, if the handler waits for that
    Progress      -->           if the handler reports its progress
    Save          -->           if the handler saves its bookmark
                  <--           the broker's refusal, or True
    AskStatus     -->           if the handler reads `job.is_cancelled` or `job.is_stopping`
                  <--           a Status
    Timed         -->           if the handler suspends or restarts its time limit
    Ended         -->
    Ready         -->           or Retiring, if the child has reached one of its limits
    Logged        -->           at any time

If a job succeeds and the child goes on, a tuple with its result stands for both Ended and Ready. That, and the job
itself, are tuples because a pickle takes several times as long if it names a class.

Both sides have the same version of LogMQ (versions.py), so these messages may change freely.
"""

import pickle
import struct
import traceback
from contextlib import suppress
from typing import Any, BinaryIO

from msgspec import Struct
from msgspec.structs import astuple, replace

from logmq.api.jobs.attempt import Attempt
from logmq.api.record import Record
from logmq.wire.jobs import Ack
from logmq.wire.retries import RetryPolicy

SIZE = struct.Struct("!I")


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


class Save(Struct):
    """The running job waits until its bookmark is stored."""

    ack: Ack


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
        """Pack an exception for the parent: its traceback as text, and its pickle if it can be pickled."""
        pickled = b""
        with suppress(Exception):
            pickled = pickle.dumps(error)
        return cls(pickled, "".join(traceback.format_exception(error)).rstrip())

    def error(self) -> BaseException:
        """Rebuild the exception, with its traceback as a note. If unpickling fails, a RuntimeError stands in."""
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


class Batch(Struct):
    """The first job of a batch, and the fields of the other messages."""

    first: tuple[Any, ...]
    others: list[tuple[Any, ...]]


def message_for(attempt: Attempt) -> tuple[Any, ...] | Batch:
    """Build the message that passes a job to a child."""
    fields = (
        astuple(attempt.record),
        attempt.policy and tuple(attempt.policy),
        attempt.handler,
        attempt.bookmark,
        attempt.forgiven,
        attempt.is_resumable,
        attempt.has_crashed,
        attempt.upgraded_ms,
        attempt.topic,
        attempt.partition,
        attempt.token,
        attempt.lock_ms,
        attempt.number,
        attempt.attempts_max,
        attempt.is_plain,
        attempt.is_suspect,
        attempt.result_size_max,
        attempt.group,
    )
    return Batch(fields, list(map(astuple, attempt.others))) if attempt.others else fields


def attempt_in(message: tuple[Any, ...] | Batch) -> Attempt:
    """Rebuild an attempt from the message that `message_for` has made."""
    if isinstance(message, Batch):
        return replace(attempt_in(message.first), others=[Record(*one) for one in message.others])

    record, policy, handler, bookmark, forgiven, is_resumable, has_crashed, upgraded_ms = message[:8]
    topic, partition, token, lock_ms, number, attempts_max, is_plain, is_suspect, result_size_max, group = message[8:]
    return Attempt(
        topic,
        partition,
        token,
        lock_ms,
        number,
        attempts_max,
        is_plain,
        Record(*record),
        is_suspect,
        result_size_max,
        group,
        policy=policy and RetryPolicy(*policy),
        handler=handler,
        bookmark=bookmark,
        forgiven=forgiven,
        is_resumable=is_resumable,
        has_crashed=has_crashed,
        upgraded_ms=upgraded_ms,
    )


def framed(message: object) -> bytes:
    """Pickle a message, and put its size in front, so that it can be written to the channel."""
    data = pickle.dumps(message)
    return SIZE.pack(len(data)) + data


def read_message(source: BinaryIO) -> Any:
    """Wait for the next message on the channel, and return it. Returns None if the other side is gone."""
    with suppress(ConnectionError):
        if header := source.read(SIZE.size):
            return pickle.loads(source.read(*SIZE.unpack(header)))
    return None
