"""What a worker process and its parent tell each other. Only the parent takes and acknowledges jobs.

Each message is a pickle, after its size in four bytes:

    child                       parent
    Starting      -->           before the program's set-up
    READS_TUPLES  -->
    SAVES         -->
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

A child is of another release than its parent if the package was replaced meanwhile. Up to release 0.5.0, neither side
knows these tuples. Such a parent ignores READS_TUPLES, and a child that gets a `Hold` answers without a tuple.
Only a child that has said SAVES gets the fields for bookmarks, and only one that has got them sends `Save`.
"""

from __future__ import annotations

import pickle
import struct
import traceback
from contextlib import suppress
from math import inf
from typing import Any, BinaryIO

from msgspec import Struct
from msgspec.structs import astuple, replace

from logmq.api.jobs.attempt import Attempt
from logmq.api.record import Record
from logmq.values.pickles import pickled_in
from logmq.wire.jobs import Ack
from logmq.wire.retries import RetryPolicy

SIZE = struct.Struct("!I")
READS_TUPLES = "reads tuples"
SAVES = "saves bookmarks"


@pickled_in("logmq.api.work.messages")
class Starting(Struct):
    """The child has loaded the program, and runs its set-up."""


@pickled_in("logmq.api.work.messages")
class Ready(Struct):
    """The child waits for a job."""


@pickled_in("logmq.api.work.messages")
class Retiring(Struct):
    """The child is about to exit."""

    reason: str = ""
    is_warning: bool = False


@pickled_in("logmq.api.work.messages")
class Acknowledge(Struct):
    """The running job has chosen its outcome."""

    ack: Ack
    is_awaited: bool


@pickled_in("logmq.api.work.messages")
class Progress(Struct):
    """How far the running job has come."""

    json: bytes


@pickled_in("logmq.api.work.messages")
class Save(Struct):
    """The running job waits until its bookmark is stored."""

    ack: Ack


@pickled_in("logmq.api.work.messages")
class AskStatus(Struct):
    """The running job waits for a `Status`."""


@pickled_in("logmq.api.work.messages")
class Status(Struct):
    """The reasons that a job may have to end early."""

    is_cancelled: bool
    is_stopping: bool


@pickled_in("logmq.api.work.messages")
class Timed(Struct):
    """The running job restarts its time limit, or suspends it."""

    is_on: bool


@pickled_in("logmq.api.work.messages")
class Logged(Struct):
    """A record for the queue of one of the parent's `QueueHandler`s."""

    handler_key: tuple[str, int]
    pickled: bytes


@pickled_in("logmq.api.work.messages")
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


@pickled_in("logmq.api.work.messages")
class Ended(Struct):
    """The handler has ended. Without `ack`, the job is done unless it already has an outcome."""

    ack: Ack | None = None
    failure: Failure | None = None


class Batch(Struct):
    """The first job of a batch, and the fields of the other messages. An earlier release fails to read it."""

    first: Any
    others: list[tuple[Any, ...]]


@pickled_in("logmq.api.jobs.state")
class Hold:
    """A job as parents up to release 0.5.0 send it: its fields, with the record and the policy as objects."""

    def __init__(self, *fields: Any) -> None:
        self.fields = fields

    def __reduce__(self) -> tuple[Any, ...]:
        return Hold, self.fields


# The positions of a job's fields are the same in all releases. A child of an earlier one also needs the state of a
# job that has just started, which fills the gaps between them.
_POLICY = 25
_GROUP = 28
_HANDLER = 29
_PROGRESS = 30
_BEFORE_POLICY = (False, None, None, False, None, None, False, "", False, 0, False, 0.0, False, None, None)
_BEFORE_GROUP = (inf, False)


def message_for(attempt: Attempt, *, as_tuple: bool, with_bookmark: bool = False) -> tuple[Any, ...] | Hold | Batch:
    """Build the message that passes a job to a child.

    `as_tuple` and `with_bookmark` say whether the child has announced `READS_TUPLES` and `SAVES`.
    """
    if attempt.others:
        first = message_for(replace(attempt, others=()), as_tuple=as_tuple, with_bookmark=with_bookmark)
        return Batch(first, list(map(astuple, attempt.others)))

    policy = attempt.policy
    fields = (
        attempt.topic,
        attempt.partition,
        attempt.token,
        attempt.lock_ms,
        attempt.number,
        attempt.attempts_max,
        attempt.is_plain,
        astuple(attempt.record) if as_tuple else attempt.record,
        attempt.is_suspect,
        attempt.result_size_max,
        *_BEFORE_POLICY,
        tuple(policy) if as_tuple and policy else policy,
        *_BEFORE_GROUP,
        attempt.group,
        attempt.handler,
    )
    if with_bookmark:
        progress = (True, attempt.forgiven, attempt.is_resumable)
        return *fields, progress, attempt.bookmark, SAVES
    return fields if as_tuple else Hold(*fields)


def attempt_in(message: tuple[Any, ...] | Hold | Batch, default_group: str) -> Attempt:
    """Rebuild an attempt from the message that `message_for` has made. An earlier release may send fewer fields."""
    if isinstance(message, Batch):
        return replace(attempt_in(message.first, default_group), others=[Record(*one) for one in message.others])

    fields: tuple[Any, ...] = (*message.fields, *[None] * _HANDLER) if isinstance(message, Hold) else message
    topic, partition, token, lock_ms, number, attempts_max, is_plain, record, is_suspect, result_size_max = fields[:10]
    keeps_bookmarks = fields[-1] == SAVES  # some earlier releases have other fields at the end
    has_progress = keeps_bookmarks and isinstance(fields[_PROGRESS], tuple)  # release 0.10.0 has the bookmark there
    _, forgiven, is_resumable = fields[_PROGRESS] if has_progress else (False, 0, False)
    return Attempt(
        topic,
        partition,
        token,
        lock_ms,
        number,
        attempts_max,
        is_plain,
        record if isinstance(record, Record) else Record(*record),
        is_suspect,
        result_size_max,
        group=fields[_GROUP] or default_group,
        policy=fields[_POLICY] and RetryPolicy(*fields[_POLICY]),
        handler=fields[_HANDLER] or "",
        bookmark=fields[-2] if keeps_bookmarks else None,
        forgiven=forgiven,
        is_resumable=is_resumable,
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
