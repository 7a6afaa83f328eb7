"""The table of schedules, in memory and as rows of JSON in the only partition of `__logmq_schedules`.

Schedule    creates or replaces a schedule, with the times of its last and its next tick
Deleted     deletes schedules of a topic
Ticked      moves schedules on to their next ticks. In a cluster it also puts their messages into the outbox
Delivered   takes a batch out of the outbox
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from logmq.broker.schedules.timing import Timing
from logmq.broker.tables.table import Table
from logmq.diagnostics.log_relay import logger
from logmq.model import TopicPartition
from logmq.records.job_headers import Headers
from logmq.runtime.sources import RANDOM
from logmq.storage.engine import LogStore

_log = logger(__name__)


class Owner(Struct, frozen=True):
    """The client that last set a schedule. Its rights and its quota apply to the ticks."""

    principal: str
    address: str
    is_user: bool
    """Whether it logged in as a user, who can be deleted, rather than with a certificate or not at all."""


class Definition(Struct, frozen=True, omit_defaults=True):
    """What a client asks for. `topic_id` tells the topic from a later one with the same name."""

    topic: str
    topic_id: int
    name: str
    timing: Timing
    key: bytes | None
    value: bytes | None
    headers: Headers
    owner: Owner
    uuid_key: bytes | None = None
    """If the value calls a task, the secret from which the uuids of its ticks are made."""


class Schedule(Struct, frozen=True, tag="schedule"):
    """A schedule. `next_ms` follows from `since_ms`, which is its last tick, or when its timing was set."""

    definition: Definition
    since_ms: int
    next_ms: int
    last_ms: int | None = None


class Deleted(Struct, frozen=True, tag="deleted"):
    """Schedules of a topic were deleted."""

    topic: str
    names: list[str]


class Outgoing(Struct, frozen=True):
    """A record batch of an idempotent producer, which is appended until its partition has acknowledged it."""

    topic_id: int
    partition: int
    data: bytes


class Ticked(Struct, frozen=True, tag="ticked"):
    """The name of each schedule that had a tick, the time of that tick, and the time of its next one."""

    topic: str
    ticks: list[tuple[str, int, int]]
    outgoing: Outgoing | None = None


class Delivered(Struct, frozen=True, tag="delivered"):
    """A partition has stored the batch that the outbox had for it, or no longer exists."""

    topic: str
    partition: int


Row = Schedule | Deleted | Ticked | Delivered
_ROWS = msgspec.json.Decoder(Row)


@dataclass(slots=True, eq=False)
class Entry:
    """A schedule in memory."""

    definition: Definition
    since_ms: int
    next_ms: int
    last_ms: int | None
    size: int
    """The bytes with which the schedule counts against the limits, from `size_of`."""
    precedes_gap: bool = False
    """Whether unreadable rows follow its definition. They may have changed or deleted it, or recorded its ticks."""
    wake_ms: int | None = None
    """When the scheduler looks at it next. None while it is being sent."""
    failure: str | None = None
    """Why its tick is overdue."""


def size_of(definition: Definition) -> int:
    """The bytes that a schedule takes in the log, without its times and its secret."""
    return len(msgspec.json.encode(replace(definition, uuid_key=None)))


class ScheduleTable(Table[Row]):
    """All schedules, by topic and name. The key of a row is its topic."""

    def __init__(self, store: LogStore, partition: TopicPartition) -> None:
        super().__init__(store, partition)
        self.topics: dict[str, dict[str, Entry]] = {}
        self.outbox: dict[TopicPartition, Outgoing] = {}
        """At most one batch for each partition."""
        self.version = RANDOM.getrandbits(62)
        """Changes when a schedule is set or deleted, or the table is loaded again, but not with a tick."""
        self.count = 0
        self.size = 0
        """The sum of the sizes of all entries."""
        self.owner_counts: Counter[str] = Counter()
        self.owner_sizes: Counter[str] = Counter()
        """The number and the size of the schedules of each principal that owns any."""

    def __iter__(self) -> Iterator[Entry]:
        return (entry for entries in self.topics.values() for entry in entries.values())

    def get(self, topic: str, name: str) -> Entry | None:
        """The schedule with this name, if the topic has one."""
        entries = self.topics.get(topic)
        return None if entries is None else entries.get(name)

    def encode(self, row: Row) -> bytes:
        """The row as JSON."""
        return msgspec.json.encode(row)

    def decode(self, data: bytes) -> Row:
        """Parse a stored row. An invalid row is logged, and becomes one that changes nothing.

        Brokers of earlier versions let clients write anything to the table's topic.
        """
        try:
            row: Row = _ROWS.decode(data)
        except (msgspec.DecodeError, UnicodeError) as error:
            _log.error("ignoring an invalid row", extra={"table": self.partition.topic, "reason": str(error)})
            self.has_invalid_rows = True
            return Deleted("", [])
        return row

    def key(self, row: Row) -> str:
        """The name of its topic."""
        return row.definition.topic if isinstance(row, Schedule) else row.topic

    def apply(self, row: Row) -> None:
        """Change the schedules or the outbox."""
        match row:
            case Schedule(definition):
                self._remove(definition.topic, definition.name)
                added = Entry(definition, row.since_ms, row.next_ms, row.last_ms, size_of(definition))
                self.topics.setdefault(definition.topic, {})[definition.name] = added
                self._tally(added, 1)
            case Deleted(topic, names):
                for name in names:
                    self._remove(topic, name)
            case Ticked(topic, ticks, outgoing):
                entries = self.topics.get(topic, {})
                for name, tick_ms, next_ms in ticks:
                    if (entry := entries.get(name)) is not None:
                        entry.since_ms, entry.last_ms, entry.next_ms = tick_ms, tick_ms, next_ms
                if outgoing is not None:
                    self.outbox[TopicPartition(topic, outgoing.partition)] = outgoing
            case Delivered(topic, partition):
                self.outbox.pop(TopicPartition(topic, partition), None)

    def rows_lost(self) -> None:
        """Mark all schedules loaded so far, since the damaged rows that follow may have changed them."""
        for entry in self:
            entry.precedes_gap = True

    def doubt_about(self, entry: Entry) -> str | None:
        """Why a schedule must not tick until its rows are back, or it is set again; None if it may."""
        if entry.precedes_gap and self.damage is not None:
            return f"it may have been changed or deleted, since {self.damage}"
        return None

    def _remove(self, topic: str, name: str) -> None:
        if self.get(topic, name) is not None:
            self._tally(self.topics[topic].pop(name), -1)
            if not self.topics[topic]:
                del self.topics[topic]

    def _tally(self, entry: Entry, sign: int) -> None:
        owner = entry.definition.owner.principal
        self.version += 1
        self.count += sign
        self.size += sign * entry.size
        self.owner_counts[owner] += sign
        self.owner_sizes[owner] += sign * entry.size
        if not self.owner_counts[owner]:
            del self.owner_counts[owner], self.owner_sizes[owner]

    def snapshot(self) -> Iterator[Row]:
        """All schedules, and then the outbox."""
        for entry in self:
            yield Schedule(entry.definition, entry.since_ms, entry.next_ms, entry.last_ms)
        for partition, outgoing in self.outbox.items():
            yield Ticked(partition.topic, [], outgoing)

    def snapshot_size(self) -> int:
        """An estimate in bytes."""
        return self.size + 100 * self.count
