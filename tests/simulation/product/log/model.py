"""The specification of a log: what a topic has after each operation, and what its readers must get.

The broker may compact whenever it likes, so the model cannot predict what is left. Instead `follow` is shown the stored
records, and accepts the absence of one only if the guides allow it. Every reader must then return exactly the rest.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

_FRAME_HEADER_SIZE = 4


class Violation(Exception):
    def __init__(self, rule: str, message: str) -> None:
        super().__init__(message)
        self.rule = rule


class Message(NamedTuple):
    """No two values of a history are the same. None is a tombstone."""

    key: str | None
    value: str | None


class Seen(NamedTuple):
    """A record as a reader gets it, with None for what its protocol does not show."""

    offset: int | None
    key: str | None
    value: str | None

    def __repr__(self) -> str:
        return f"{self.offset}:{self.key}={self.value and self.value.rstrip('.;')}"


@dataclass
class Record:
    offset: int
    last_offset: int
    """A record that was written to a plain topic has an offset for each byte of its frame."""
    key: str | None
    value: str | None
    number: int
    """Its place among all records of the topic, and so the order of their timestamps."""
    open_in: str | None = None
    """The producer whose transaction has yet to decide it."""
    is_aborted: bool = False
    may_be_removed: bool = False

    @property
    def seen(self) -> Seen:
        return Seen(self.offset, self.key, self.value)


@dataclass
class Log:
    start: int = 0
    end: int = 0
    records: list[Record] = field(default_factory=list)
    frames: list[range] = field(default_factory=list)
    """The offsets of each record that was written while the topic was plain."""
    transactions: dict[str, int] = field(default_factory=dict)
    """The first offset of each open transaction, by producer."""
    positions: dict[str, int] = field(default_factory=dict)
    """The offset from which each group continues."""

    @property
    def stable_end(self) -> int:
        return max(self.start, min(self.transactions.values(), default=self.end))

    def committed(self) -> list[Record]:
        return [one for one in self.records if one.offset < self.stable_end and not one.is_aborted]

    def offsets(self) -> list[int]:
        """Where a read can begin. Of the bytes between a frame's second and its last, one stands for all."""
        alike = {offset for frame in self.frames for offset in frame[3:-1]}
        return [offset for offset in range(self.start, self.stable_end + 1) if offset not in alike]

    def delete_before(self, offset: int) -> None:
        self.start = max(self.start, offset)
        self.records = [one for one in self.records if one.offset >= self.start]


class Turn(NamedTuple):
    """When a record comes in its key's history. Keys that are placed by hand have an order only between growths."""

    number: int
    is_hidden: bool


class Stored(NamedTuple):
    """What an engine has of a partition, whether committed or not."""

    start: int
    end: int
    records: list[Seen]


@dataclass
class Topic:
    is_plain: bool
    logs: list[Log]
    key_hash: str | None
    """The hash by which its producers place keys; None if they choose partitions as they like."""
    is_hash_fixed: bool = False
    policy: str | None = None
    """Its own `cleanup.policy`. The default is `delete`."""
    sent_count: int = 0
    growths: list[int] = field(default_factory=list)
    """How many records had been sent whenever it got a partition."""

    @property
    def is_compacted(self) -> bool:
        return self.policy is not None and "compact" in self.policy

    @property
    def orders_late_writes(self) -> bool:
        """Whether a producer may still use the number of partitions from before the last growth."""
        return self.is_hash_fixed and bool(self.growths)

    def append(self, partition: int, messages: Iterable[Message], producer: str | None = None) -> None:
        """With a `producer`, the messages join its transaction."""
        log = self.logs[partition]
        if producer is not None:
            log.transactions.setdefault(producer, log.end)
        for key, value in messages:
            offset_count = 1
            if self.is_plain:
                offset_count = _FRAME_HEADER_SIZE + len(value)
                log.frames.append(range(log.end, log.end + offset_count))
            log.records.append(Record(log.end, log.end + offset_count - 1, key, value, self.sent_count, producer))
            log.end += offset_count
            self.sent_count += 1

    def end_transaction(self, producer: str, *, commits: bool) -> None:
        for log in self.logs:
            if log.transactions.pop(producer, None) is not None:
                log.end += 1  # the marker
            for record in log.records:
                if record.open_in == producer:
                    record.open_in = None
                    record.is_aborted = not commits

    def grow(self) -> None:
        self.logs.append(Log(positions={group: 0 for log in self.logs for group in log.positions}))
        self.growths.append(self.sent_count)

    def history(self, key: str) -> dict[tuple[int, int], Turn]:
        """The records of a key by partition and offset, except for aborted ones that readers have passed."""
        return {
            (partition, one.offset): Turn(
                one.number if self.key_hash else bisect_right(self.growths, one.number),
                is_hidden=one.offset >= log.stable_end,
            )
            for partition, log in enumerate(self.logs)
            for one in log.records
            if one.key == key and (not one.is_aborted or one.offset >= log.stable_end)
        }

    def values(self, *, with_hidden: bool = False) -> dict[str, str]:
        """The newest value of each key that is not deleted, in whichever partition."""
        records = [one for log in self.logs for one in (log.records if with_hidden else log.committed())]
        records = sorted([one for one in records if not one.is_aborted], key=lambda one: one.number)
        newest = {one.key: one.value for one in records}
        return {key: value for key, value in newest.items() if key is not None and value is not None}

    def follow(self, partitions: Sequence[Stored]) -> None:
        """Drop the records that compaction has removed. Raises: Violation, if the engine differs in any other way."""
        if self.is_compacted:
            self._allow_compaction()

        values = self.values(), self.values(with_hidden=True)
        for log, stored in zip(self.logs, partitions, strict=True):
            if any(log.start in frame[1:] and stored.start == frame.stop for frame in log.frames):
                log.start = stored.start  # a conversion need not keep the rest of a deleted frame
            if (stored.start, stored.end) != (log.start, log.end):
                raise Violation("storage", f"a log has [{stored.start}, {stored.end}), not [{log.start}, {log.end})")
            removed = [one for one in log.records if one.may_be_removed and one.seen not in stored.records]
            log.records = [one for one in log.records if one not in removed]
            if stored.records != (expected := [one.seen for one in log.records]):
                raise Violation("storage", f"a log has {stored.records}, not {expected}")

        if (left := (self.values(), self.values(with_hidden=True))) != values:
            raise Violation("storage", f"compaction has changed the newest values from {values} to {left}")

    def _allow_compaction(self) -> None:
        """The permission outlasts the policy, since a compaction that has begun is finished."""
        for log in self.logs:
            last_of_key = {one.key: one for one in log.committed()}
            for record in log.records:
                record.may_be_removed |= record.is_aborted
            for record in log.committed():
                is_replaced = record.key is not None and last_of_key[record.key] is not record
                record.may_be_removed |= is_replaced or record.value is None


def expected_of(found: Sequence[Seen], before: Sequence[Seen], after: Sequence[Seen]) -> list[Seen]:
    """What a read should have found, given the right answers when it began and when it ended.

    These differ only if compaction has removed records meanwhile, which the read may or may not have got.
    """
    return [one for one in before if one in after or one in found]
