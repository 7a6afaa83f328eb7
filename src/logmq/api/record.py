"""What the API returns: messages, receipts, and descriptions of topics and groups."""

from copy import copy
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Generic, NamedTuple, TypeVar

from msgspec import Struct

# Type checkers would infer that a record is invariant, because `value` can be assigned.
T_co = TypeVar("T_co", covariant=True)

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_TIME_MIN_MS = -62_135_596_800_000
_TIME_MAX_MS = 253_402_300_799_999


class Receipt(NamedTuple):
    """The partition and offset at which a message was stored, as returned by `send`."""

    partition: int
    offset: int

    @property
    def id(self) -> str:
        """The id that the message has as a job, such as `0-17` for offset 17 of partition 0."""
        return f"{self.partition}-{self.offset}"


def time_of(time_ms: int) -> datetime:
    """The time in UTC for milliseconds since 1970. One outside the years 1 to 9999 becomes the nearest within."""
    return _EPOCH + timedelta(milliseconds=min(max(time_ms, _TIME_MIN_MS), _TIME_MAX_MS))


class Record(Struct, Generic[T_co], eq=False):  # noqa: UP046
    """A message that was read from a topic.

    `topic`, `partition` and `offset` say where it is stored. `value` has the topic's type, or is `None` for a
    tombstone. If the stored bytes cannot be decoded as that type, accessing `value` raises `DecodeError`, while the
    other attributes still work.
    """

    topic: str
    partition: int
    offset: int
    value: T_co
    raw_key: bytes | None = None
    raw_headers: tuple[tuple[str, bytes | None], ...] = ()
    """The headers as they are stored: in order, with bytes as values, and with any repeated names."""
    timestamp_ms: int | None = None
    next_offset: int = 0
    """Where to continue reading after this message."""
    _cursor_id: int | str = 0
    """Which subscription delivered it, so that a transaction can commit its offset; 0 without a group.

    In the history of a key, which has no group, it is the `seen_suffix` of the read instead. A field of its own would
    make every message larger, and change what programs get when they serialize one.
    """

    @property
    def key(self) -> str | None:
        """The key as text, or `None`. Invalid UTF-8 is decoded with `surrogateescape`; `raw_key` has the bytes."""
        if self.raw_key is None:
            return None
        return self.raw_key.decode("utf-8", "surrogateescape")

    @property
    def headers(self) -> dict[str, str | None]:
        """The headers as text, escaped like `key`. If a name is repeated, the last value wins."""
        pairs = self.raw_headers
        return {name: None if value is None else value.decode("utf-8", "surrogateescape") for name, value in pairs}

    @property
    def timestamp(self) -> datetime | None:
        """The time of the message in UTC; None if it was stored without one."""
        return None if self.timestamp_ms is None else time_of(self.timestamp_ms)

    def _contents(self) -> tuple[object, ...]:
        value = _VALUE.__get__(self)
        return self.topic, self.partition, self.offset, self.raw_key, value, self.raw_headers, self.timestamp_ms

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Record):
            return self._contents() == other._contents()
        return NotImplemented

    def __ne__(self, other: object) -> bool:
        return not self == other  # that of `Struct` compares identities

    def __hash__(self) -> int:
        return hash((self.topic, self.partition, self.offset))

    def __repr__(self) -> str:
        from logmq.wire.masking import masked_repr  # noqa: PLC0415 - it loads the settings

        place = f"topic={self.topic!r}, partition={self.partition}, offset={self.offset}"
        headers = f", headers={self.headers!r}" if self.raw_headers else ""
        return f"Record({place}, key={self.key!r}, value={masked_repr(_VALUE.__get__(self))}{headers})"


_VALUE = Record.__dict__["value"]
"""The slot of `Record.value`, which `UndecodableMessage` hides."""


class UndecodableMessage(Record[T_co], eq=False):
    """A message whose value slot has the error that reading `value` raises, so that a loop can catch it and go on."""


def _raise_stored(record: Record[object]) -> None:
    raise _copy_of(_VALUE.__get__(record))


def _copy_of(stored: Exception) -> Exception:
    """An error to raise. With a traceback, the stored error would be in a cycle with the reader's frames."""
    error = copy(stored)
    error.__cause__ = stored.__cause__
    return error


UndecodableMessage.value = property(_raise_stored)  # type: ignore[misc]  # msgspec would take it for a default in the class


@dataclass(frozen=True, slots=True)
class PartitionInfo:
    """A partition, whose messages have the offsets from `start_offset` to before `end_offset`."""

    partition: int
    start_offset: int
    end_offset: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class TopicInfo:
    """A topic. `format` is `batch` or `plain`; `settings` is empty for a user who may not see them.

    `loss_epoch` changes when the broker may have lost its newest data, as in a restore. If you store offsets yourself,
    store it with them: after a change, they may stand for other messages.
    """

    name: str
    format: str
    partitions: list[PartitionInfo]
    settings: dict[str, str]
    loss_epoch: int = 0
    defaulted: list[str] = field(default_factory=list, compare=False, repr=False)
    """The names of the settings for which the topic has no value of its own."""
    created_ms: int = field(default=0, compare=False, repr=False)
    """When it was created, which tells it from an earlier topic of the same name."""


@dataclass(frozen=True, slots=True)
class GroupPartitionInfo:
    """A group's progress in a partition.

    `offset` is the committed offset, or None. `lag` is what remains to be read: messages, or bytes in a plain topic.
    `member` is the id of the member that reads the partition, or None.

    `lost` is what was deleted before the group had read it, in the same unit. The lag does not include that amount.
    What retention has deleted still counts for an hour after the group has moved past it.
    """

    topic: str
    partition: int
    offset: int | None
    lag: int
    member: str | None
    lost: int = 0


@dataclass(frozen=True, slots=True)
class GroupInfo:
    """A consumer group, with the ids of its members."""

    name: str
    state: str
    members: list[str]
    partitions: list[GroupPartitionInfo]
