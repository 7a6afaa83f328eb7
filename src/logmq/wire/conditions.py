"""Conditional appends as they are sent: by the Python API in AppendIf (10005), and between brokers.

AppendIf is framed and encoded like the requests in job_messages.py. Like Produce requests, several may overlap on one
connection. Each of its appends succeeds or fails by itself.
"""

from typing import Annotated

from msgspec import Meta, Struct

from logmq.limits import CONDITIONAL_APPENDS_MAX
from logmq.wire.failures import EncodedError

APPEND_IF = 10_005

_Number = Annotated[int, Meta(ge=0)]

SeenOffsets = tuple[tuple[int, int], ...]
"""Partitions, each with the offset of the last record of a key that a reader has found there."""


class LastIs(Struct, frozen=True, array_like=True, tag=0):
    """The newest record of the key is this one."""

    key: bytes
    partition: _Number
    offset: _Number
    timestamp_ms: int | None = None
    """Tells the record from another one at its offset, after a restore or in a recreated topic."""
    seen: SeenOffsets | None = None
    """Reveals a late write that sorts before the record (decision 44). None if only the newest record matters."""


class HasValue(Struct, frozen=True, array_like=True, tag=1):
    """The key has a value; or if not `expected`, it has no record or its newest one is a tombstone."""

    key: bytes
    expected: bool


class EndsAt(Struct, frozen=True, array_like=True, tag=2):
    """The partition has reached this offset, and readers find no record from there on."""

    offset: _Number


type KeyCondition = LastIs | HasValue
type Condition = LastIs | HasValue | EndsAt


class ConditionalAppend(Struct, frozen=True, array_like=True):
    """Records that are stored together, and only if a condition holds."""

    topic: str
    partition: _Number | None
    """If it is given, other partitions do not count. Otherwise the records go where their key is."""
    condition: Condition
    batch: bytes
    """One uncompressed record batch. With a producer id, a repetition is recognized."""
    has_chosen_times: bool = False
    """Whether the caller of LogMQ's client has chosen some of the timestamps (`CHOSEN_TIMES_TAG`)."""


class Stored(Struct, frozen=True, array_like=True):
    """Where the records of a conditional append are."""

    partition: int
    offsets: list[int]
    timestamp_ms: int | None
    """The timestamp of the last record; None in a plain topic."""
    seen: SeenOffsets | None = None
    """Where the key ended in other partitions when the condition held; None if it was in none, or that is unknown."""

    def seen_after(self, condition: Condition) -> SeenOffsets | None:
        """The `seen` of the next condition. If this one says nothing of what was read, only later writes matter."""
        if not isinstance(condition, LastIs):
            return self.seen or ()
        return self.seen if condition.seen is None else condition.seen


class AppendIfRequest(Struct, frozen=True, array_like=True):
    """Appends that have nothing to do with each other."""

    appends: Annotated[list[ConditionalAppend], Meta(max_length=CONDITIONAL_APPENDS_MAX)]


class AppendOutcome(Struct, frozen=True, array_like=True):
    """What became of one append. Exactly one of the fields is set."""

    stored: Stored | None = None
    error: EncodedError | None = None


class AppendIfResponse(Struct, frozen=True, array_like=True):
    """The outcomes, in the order of the request."""

    outcomes: list[AppendOutcome]
