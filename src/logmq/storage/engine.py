"""The storage contract: what the broker requires of every engine, on local files or on an object store.

There are three interfaces. `LogStore` keeps the records of partitions, `Meta` keeps the names and settings of topics,
and `Membership` knows the brokers and which of them leads what. Every engine passes the same suite (`tests/contract`).

All methods are called on the event loop's thread. Offsets count bytes in the `plain` format and records in `batch`;
ranges are `[start, end)`.
"""

import asyncio
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Collection,
    Container,
    Generator,
    Iterable,
    Mapping,
    Sequence,
)
from enum import IntEnum
from typing import Any, NamedTuple, Protocol

from msgspec import Struct
from msgspec.structs import force_setattr

from logmq.diagnostics.metrics import StorageMetrics
from logmq.errors import LogMQError
from logmq.model import Bounds, Format, KeyLayout, Octets, SettingValue, TopicMetadata, TopicPartition, TopicSettings
from logmq.records.batches import CONTROL, TRANSACTIONAL, BatchHeader
from logmq.records.markers import is_commit
from logmq.storage.epochs import Epochs
from logmq.storage.expiry import ClockJumps
from logmq.storage.key_storage import KeyStorage
from logmq.storage.moved_keys import FindMovedKeys
from logmq.storage.statistics import LogStatistics, RecoveryStatistics, StoreStatistics
from logmq.wire.cluster_status import ClusterStatus, Overview


class PlannedRead(NamedTuple):
    """The arguments of a `RecordStore.read` that is about to be called."""

    partition: TopicPartition
    offset: int
    size_max: int


class Role(IntEnum):
    """What a producer's batch is in its transaction. Only logs of batches have transactions. The numbers are stored."""

    ALONE = 0
    """It belongs to none: readers see it at once."""
    PART = 1
    """Readers see it when the transaction is committed. The first one begins the transaction in this partition."""
    COMMIT = 2
    """A marker, which ends the transaction: all that it had here is visible."""
    ABORT = 3
    """A marker, which ends the transaction: none of it is ever visible."""


CONTINUES = -1
"""As the `decision` of a part: it is stored only if the partition has an undecided transaction of its producer."""


class ProducerBatch(NamedTuple):
    """An idempotent producer's id and epoch, and the place of one of its batches in its sequence.

    Markers have no sequence. A marker of a newer epoch fences the producer of the older one.
    """

    producer_id: int
    epoch: int
    base_sequence: int
    record_count: int
    role: int = 0
    """A `Role`."""
    decision: int = 0
    """Ties the batch to one transaction, since old clients use one epoch for many. Decisions are numbered in ascending
    order for each producer. A marker has the number of the decision that it makes known; a part has the lowest number
    that the decision on its transaction can have, or `CONTINUES`. A partition that has already seen a marker with this
    number or a higher one refuses the batch. 0 if there is no number, and nothing is checked."""

    @classmethod
    def of(cls, header: BatchHeader, data: Octets, position: int) -> ProducerBatch:
        """Describe the batch at `position`, which has a producer id. Raises: CorruptBatch."""
        role = Role.ALONE
        if header.attributes & CONTROL:
            role = Role.COMMIT if is_commit(data, position) else Role.ABORT
        elif header.attributes & TRANSACTIONAL:
            role = Role.PART
        count = header.last_offset_delta + 1  # compaction may have removed records since
        return cls(header.producer_id, header.producer_epoch, header.base_sequence, count, int(role))


class Aborted(NamedTuple):
    """An aborted transaction in one partition: what its producer wrote in `[first_offset, marker_offset)`."""

    producer_id: int
    first_offset: int
    marker_offset: int


class Guard(Struct, frozen=True):
    """The broker's verdict on the condition of an append, which stands unless a later write concerns it."""

    log_id: int
    key: bytes | None
    """Only records with this key concern it; if None, all do."""
    checked_offset: int
    """The verdict covers the records before this offset."""
    refusal: LogMQError | None = None
    """The result of the append if the condition does not hold."""


class Append(Struct):
    """Whole records for one partition, encoded in its format.

    `starts` are the positions in `data` at which frames (or batches) start, in ascending order from 0; a `range` if all
    have the same length. `offsets` are the offsets of these records relative to the first one (in `plain` the same
    object as `starts`), and `offset_count` is how far the append moves the log end offset.

    The caller must not use `data` until the result is there: if it is a writable view, the offsets of batches are
    written into it. Nor may it ever be changed, as the engine may keep it for readers.
    """

    partition: TopicPartition
    data: Octets
    starts: Sequence[int]
    offsets: Sequence[int]
    offset_count: int
    timestamp_ms: int | None = None
    """The latest timestamp of its records; None or negative if they take the time of the commit."""
    producer: ProducerBatch | None = None
    """Set if an idempotent producer sent the append, which is then a single batch. A batch that is stored already
    gets the offsets that it was given the first time."""
    guard: Guard | None = None
    """Set if the append has a condition. It is checked after `producer`, and only by the broker's own store: such an
    append must never be forwarded. An atomic call with a guard has no other append."""
    is_outcome: bool = False
    """Set for the results, records and dead letters of jobs, which may use a full disk's reserve."""
    is_follow_up: bool = False
    """Set for the messages of running jobs, which may use the part of the reserve that outcomes do not need."""
    begins_segment: bool = False
    """Set if retention should be able to delete the earlier records alone. It counts only for a commit's first append
    to a log, and a cluster can always do so."""


class Appended(NamedTuple):
    """The place of a stored append: its records have the offsets `[first_offset, next_offset)`."""

    first_offset: int
    next_offset: int
    timestamp_ms: int


type AdjustDates = Callable[[Sequence[Append]], ClockJumps | None]
"""It may move the `timestamp_ms` of appends forward, and then says by how much their records look too old."""

type AppendResult = Appended | LogMQError
"""The outcome of one append. The errors are DiskFull, NotLeader and Throttled (nothing was stored), UnknownPartition
(dropped in the meantime), OutOfOrderSequence, ProducerFenced, InvalidTransactionState (its transaction has ended),
Overtaken or the refusal of its guard, and Unavailable (the outcome is unknown)."""


class Appending(Protocol):
    """Appends in progress. Awaiting them gives the list of their results; errors are results too, nothing is raised.

    Like an asyncio.Future, except that callbacks run in the same turn of the loop in which the results arrive: one more
    turn for each of thousands of small appends would cost more than the appends.
    """

    def done(self) -> bool:
        """Whether the results have arrived."""
        ...

    def result(self) -> list[AppendResult]:
        """One result for each append. Call it only when `done`."""
        ...

    def add_done_callback(self, callback: Callable[[Any], object], /) -> None:
        """Call `callback(self)` when the results arrive, at once if they have."""
        ...

    def __await__(self) -> Generator[Any, None, list[AppendResult]]: ...


class Mark(Protocol):
    """A place between two records of a log, and the time by which all records before it were committed."""

    @property
    def offset(self) -> int:
        """The offset of the record after it."""
        ...

    @property
    def timestamp_ms(self) -> int:
        """The time of the last commit before it."""
        ...


class Chunk(Struct, frozen=True):
    """Committed bytes of one partition: whole frames or batches, starting with the one that holds `first_offset`.

    `data` is empty if nothing is there for the reader yet. Batches that it must not see are left out, so offsets may be
    missing between others, and before `next_offset`, where to go on. `marks` tell the times of commit, in
    ascending order: the records between two marks have the time of the second. The first mark may lie before the chunk,
    the last one beyond it. There are none if another broker was asked.
    """

    first_offset: int
    next_offset: int
    data: bytes
    marks: Sequence[Mark] = ()
    format: Format | None = None
    """The format of `data`; None if there is no data."""

    def is_plain(self, topic: TopicMetadata) -> bool:
        """Whether the chunk has frames, not batches.

        Its topic may have been converted since the caller looked it up.
        """
        return (self.format or topic.format) is Format.PLAIN


class LogSpec(Struct, frozen=True):
    """What an engine needs to know about a partition to keep its log."""

    partition: TopicPartition
    log_id: int
    format: Format
    settings: TopicSettings
    segment_size_max_bytes: int = 0
    """A copy of the value in `settings`, which is computed once because each append needs it."""

    def __post_init__(self) -> None:
        force_setattr(self, "segment_size_max_bytes", self.settings.segment_size_max_bytes)


def specs_of(topic: TopicMetadata, first: int = 0) -> list[LogSpec]:
    """The specs of a topic's partitions, from partition `first` on."""
    return [
        LogSpec(TopicPartition(topic.name, index), log_id, topic.format, topic.settings)
        for index, log_id in enumerate(topic.log_ids)
        if index >= first
    ]


class PendingWork(Struct, frozen=True):
    """What unfinished jobs will store when they end."""

    size: int = 0
    job_size_in: Callable[[str], int] = lambda _topic: 0
    """Returns the bytes that each new message in a topic adds to `size`."""
    outcome_topics: Container[str] = frozenset()
    """The topics in which workers store outcomes themselves."""


class ActiveProducer(NamedTuple):
    """An idempotent producer as a partition remembers it."""

    producer_id: int
    epoch: int
    last_sequence: int
    last_timestamp_ms: int
    transaction_offset: int = -1
    """The first offset of its undecided transaction; -1 if it has none."""


type Led = Callable[[set[TopicPartition], set[TopicPartition]], None]
"""Called with the partitions that this broker begins to lead and those that it ceases to lead."""


type HeldFrom = Callable[[TopicPartition], int | None]
"""The offset from which someone still needs a partition's records; None if nobody does. Any thread may call it."""


def unheld_end(held_from: HeldFrom, partition: TopicPartition, stable_end: int) -> int:
    """The offset up to which retention and compaction may remove records from a log whose readers stop here."""
    held = held_from(partition)
    return stable_end if held is None else min(held, stable_end)


type Switched = Callable[[Sequence[int], bool], Awaitable[None]]
"""Calls `Meta.finish_conversion` with the indexes of partitions, and whether any of them has records."""


class RecordStore(Protocol):
    """The records of partitions, each a durable, ordered log.

    Every call for an existing partition that another broker leads fails with NotLeader.

    Readers see nothing of undecided and aborted transactions, and no markers, unless they ask for the `uncommitted`:
    Kafka's clients, which sort that out themselves, and whoever copies a log.
    """

    def append(self, appends: Sequence[Append], *, atomic: bool = False, at_once: bool = False) -> Appending:
        """Append to one or more partitions; awaiting it gives one result for each append, in the same order.

        With `atomic`, an error for one append undoes all of them, and after a crash either all are there or none.
        `at_once` means that the caller has already gathered what this turn of the loop brings, so nothing is gained by
        waiting for more.

        Durability: an `Appended` is returned only when the bytes are committed as the engine's sync mode promises.
        Ordering: appends to a partition are stored in call order. An engine also completes calls in call order, but
        `TopicLogs.records` may let those for other partitions pass.
        """
        ...

    def backpressure(self) -> asyncio.Future[None] | None:
        """Backpressure: None while the append queue has space; otherwise a future that completes when it has again.

        Under backpressure, appends are still accepted for a while, then fail with Throttled.
        """
        ...

    def read_nowait(
        self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False
    ) -> Chunk | None:
        """Read records from `offset` on, or return None if the read might have to wait for a disk or a network.

        Raises: as `read`.
        """
        ...

    async def read(self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False) -> Chunk:
        """Read records from the first one at or after `offset`.

        Returns at least one whole frame or batch, even if that is larger than `size_max`, and otherwise about
        `size_max` bytes at most; an empty chunk at or beyond the last stable offset, or with `uncommitted` the high
        watermark. An empty chunk before that means that nothing visible is left: its `next_offset` is the end.

        Raises:
            OffsetOutOfRange: `offset` lies before the log start offset.
            Damaged: the record there no longer matches its checksum.
            UnknownTopic, UnknownPartition: no such partition here.
            Unavailable: the read has failed, which says nothing about the records.
        """
        ...

    async def read_around(self, partition: TopicPartition, offset: int, size_max: int) -> Chunk:
        """Read the records around `offset`, for a reader that picks single records and is not going forward.

        Like `read` with `uncommitted`, it includes the records of undecided and aborted transactions.

        The chunk may have only a part of a stored batch, with a new header. It says nothing about the offsets before
        its `first_offset`, even if that header covers them.
        """
        ...

    @property
    def is_remote(self) -> bool:
        """Whether reads may wait for a network, so that it pays to make many at once."""
        ...

    async def prefetch(self, reads: Sequence[PlannedRead], size_max: int) -> int:
        """Start to load what these reads need, until they would return `size_max` bytes or the store has enough to do.

        Returns how many of the first reads it has dealt with. Errors are left to the reads themselves.
        """
        ...

    async def wait_any(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, *, uncommitted: bool = False
    ) -> bool:
        """Wait until the last stable offset of any of these partitions is beyond the offset given for it.

        With `uncommitted` the high watermark counts.

        Returns False if `timeout_s` runs out first. A thousand partitions cost little more than one: consumers wait for
        that many at a time.

        Raises:
            UnknownTopic, UnknownPartition: one of them does not exist, or was dropped in the meantime.
            Unavailable: the store stopped.
        """
        ...

    def bounds(self, partition: TopicPartition) -> Bounds:
        """The partition's current start and end.

        Raises:
            UnknownTopic, UnknownPartition: no such partition here.
        """
        ...

    def statistics(self, partition: TopicPartition) -> LogStatistics:
        """The partition's current size. Raises: as `bounds`."""
        ...

    async def find_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> int:
        """The offset of the first record with a time of `timestamp_ms` or later; the high watermark if there is none.

        To the precision of an index entry: it may be too early, never too late. Raises: as `bounds`.
        """
        ...

    def undecided(self, partition: TopicPartition) -> Mapping[int, int]:
        """The first offset of each undecided transaction, by producer id. Raises: as `bounds`, NotLeader."""
        ...

    def aborted(self, partition: TopicPartition, offset: int, end: int) -> list[Aborted]:
        """The aborted transactions with records in `[offset, end)`, by their markers. Raises: as `undecided`."""
        ...

    async def producers(self, partition: TopicPartition) -> list[ActiveProducer]:
        """The idempotent producers that the partition remembers. Raises: as `bounds`, Unavailable."""
        ...

    async def trim(self, partition: TopicPartition, offset: int) -> int:
        """Delete the records before `offset`, which is capped at the high watermark; returns the new log start offset.

        Durability: they are never served again once this returns. Their bytes are erased in the background.
        """
        ...


class LedRecords(RecordStore, Protocol):
    """The records of the partitions that this broker leads."""

    def watch(self, partition: TopicPartition, watcher: Callable[[TopicPartition], None]) -> None:
        """Call `watcher` whenever readers may see more of a partition, or it is trimmed, dropped or handed over.

        It is called after the callers of the commit have their results, and has to look at the partition itself.
        Unlike `wait_any`, this costs no future and no turn of the loop for each commit.
        """
        ...

    def unwatch(self, partition: TopicPartition, watcher: Callable[[TopicPartition], None]) -> None:
        """Stop calling a watcher. A call for a commit that is being announced right now may still follow."""
        ...


class Inspectable(Protocol):
    """What an engine tells about itself, for metrics, the banner and the console."""

    metrics: StorageMetrics
    """Counters since the store was opened."""
    recovery: RecoveryStatistics
    """What opening the store involved."""

    @property
    def failure(self) -> LogMQError | None:
        """Why nothing can be appended until the broker is restarted; None while all is well."""
        ...

    def store_statistics(self) -> StoreStatistics:
        """How much the store holds now, and how much is waiting."""
        ...

    async def overview(self) -> Overview | None:
        """The current state of the cluster that this store belongs to; None without a cluster. Raises: Unavailable."""
        ...

    def backup_objects(self, generation: int) -> AsyncGenerator[tuple[str, Sequence[Octets]]]:
        """The names and contents of the objects of a one-off backup, in the order in which they must be written.

        `generation` is what the receiver has claimed in its store. Raises: RequestError in a cluster; Unavailable.
        """
        ...


class LogStore(LedRecords, Inspectable, Protocol):
    """An engine: the records and what keeps them."""

    epochs: Epochs
    """The current epoch, and where the earlier ones ended."""

    @property
    def key_storage(self) -> KeyStorage:
        """Where the indexes of keys are kept."""
        ...

    def before_next_commit(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, so that what it appends shares a commit that is made anyway. That may be never."""
        ...

    def request_commit(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, in a later turn, and as late as possible without delaying what it appends."""
        ...

    def has_waiting_appends(self) -> bool:
        """Whether an append has been accepted that is not committed yet."""
        ...

    async def sync_acknowledged(self, partitions: Iterable[TopicPartition]) -> None:
        """Let readers see all that was acknowledged in these partitions. Unknown partitions are ignored.

        With a sync interval, readers see a record only after the next sync, so this may have to sync early.
        Raises: Unavailable.
        """
        ...

    def acknowledged_end(self, partition: TopicPartition) -> int:
        """With a sync interval, the offset after the last acknowledged record, which readers may not see yet.

        Without an interval, and for an unknown partition, it is 0.
        """
        ...

    def may_have_unsynced(self, partition: TopicPartition, key: bytes) -> bool:
        """Whether `sync_acknowledged` may change what readers find for this key in a partition."""
        ...

    def linger_left_s(self) -> float:
        """For how long an append that is made now would wait for others, before its commit begins."""
        ...

    async def skip_to(self, partition: TopicPartition, offset: int) -> None:
        """Let the log continue at `offset`: between the high watermark and there it has no records and never will.

        For logs that are copied from elsewhere. Reading the gap raises Damaged, since nothing is skipped silently,
        until `trim` deletes these offsets. A log that already reaches `offset` is left as it is. Appends in progress
        must be awaited first.

        Durability: the change survives a power cut once this returns.
        Raises: as `bounds`, DiskFull, NotLeader, Unavailable.
        """
        ...

    async def remember(self, partition: TopicPartition, batches: Sequence[tuple[ProducerBatch, Appended]]) -> None:
        """Record that idempotent producers appended these batches, which the log already holds.

        They are then recognised when they are sent again, and the next ones must follow them. The batches come in the
        order of their offsets; the last five of a producer count. Of a transaction that is undecided or was aborted,
        the first batch and the marker must be among them.

        Durability: the change survives a power cut once this returns. Raises: as `skip_to`.
        """
        ...

    async def create(self, specs: Iterable[LogSpec]) -> None:
        """Create empty logs. Durability: they survive a power cut once this returns.

        Raises:
            RetriableError: none of the logs was created; the reason says what is in the way or missing (DiskFull, or
                Throttled without file descriptors).
        """
        ...

    async def configure(self, specs: Iterable[LogSpec]) -> None:
        """Apply changed settings to existing logs."""
        ...

    async def switch_logs(self, topic: TopicMetadata, switched: Switched) -> None:
        """Complete the copies of a topic that is being converted, and replace the logs that this broker leads by them.

        Appends wait meanwhile. See conversion.py. One topic at a time, and not while it is changed or dropped.
        Durability: the partitions passed to `switched` use their copies from then on. Raises: LogMQError.
        """
        ...

    async def drop(self, partitions: Iterable[TopicPartition]) -> None:
        """Delete logs with everything that belongs to them; waiters get UnknownPartition.

        Durability: the files are gone for good once this returns.
        """
        ...

    async def maintain(self) -> None:
        """Do the background work that is due: retention, checkpoints, forgetting producers that have gone silent.

        To be called every second or so.
        """
        ...

    def date_appends_with(self, adjust: AdjustDates) -> None:
        """Pass all appends to `adjust` once before they are stored, which may change their `timestamp_ms`."""
        ...

    def hold_back(self, held_from: HeldFrom) -> None:
        """Let retention and compaction leave the records alone that `held_from` names. `trim` ignores it."""
        ...

    def reserve_space_for(self, count_work: Callable[[], PendingWork]) -> None:
        """From now on, refuse messages that would leave the disk without space for this work, and for offsets."""
        ...

    def find_moved_keys_with(self, find: FindMovedKeys) -> None:
        """Let compaction ask `find` about a log's keys in other partitions, whenever it checks whether that is due."""
        ...

    def leads(self, partition: TopicPartition) -> bool:
        """Whether this process may append to the partition."""
        ...

    def on_led(self, callback: Led) -> None:
        """Call `callback(led, lost)` whenever this broker begins or ceases to lead partitions.

        Partitions in `led` can already be read; those in `lost` can still be read until the callback returns. A topic
        that another broker created is reported when it becomes known here. Partitions already led at this call are not
        reported; this broker's own `create` and `drop` may or may not be. The callback must not raise.
        """
        ...

    async def close(self) -> None:
        """Commit what is waiting, write a checkpoint and release everything; later appends fail with Unavailable."""
        ...


RULE_KIND = "acl"
ENTRY_KINDS = (RULE_KIND, "codec", "group", "outbox", "queue", "quota", "registry", "secret", "token", "user")
"""The kinds of entries in `Meta` that are copied with a store as they are. The only other one is in epochs.py."""


type EntryCheck = Callable[[str | None], Awaitable[None]]
"""Gets the new value of an entry, may read other entries, and raises to prevent the change."""
type ReviseLayout = Callable[[TopicMetadata], KeyLayout]
"""Returns the next key layout of a topic. It may be called several times. If it raises, nothing is changed."""


class Meta(Protocol):
    """Names and settings of topics, and everything else that must be known before a log can be opened.

    Durability: the effect of each call is durable when it returns.
    """

    async def topics(self) -> list[TopicMetadata]:
        """All topics except those being dropped, ordered by name."""
        ...

    async def create_topic(
        self, name: str, format: Format | None, partition_count: int, overrides: Mapping[str, SettingValue]
    ) -> TopicMetadata:
        """Add a topic, with log ids that were never used before. Without a format it is plain, and `format_is_open`.

        Raises: TopicExists: there is such a topic, or its drop is not finished.
        """
        ...

    async def import_topic(self, topic: TopicMetadata) -> TopicMetadata:
        """Add a topic as another store has it, with its log ids and creation time; ids given out later are larger.

        None of these ids may ever have held records here. Raises: TopicExists.
        """
        ...

    async def add_partitions(
        self, name: str, partition_count: int, revise: ReviseLayout | None = None
    ) -> TopicMetadata:
        """Increase the topic's partitions to `partition_count`, in one step with `revise`. Raises: UnknownTopic."""
        ...

    async def revise_layout(self, name: str, revise: ReviseLayout) -> TopicMetadata:
        """Replace a topic's key layout. No other change comes between reading and writing it. Raises: UnknownTopic."""
        ...

    async def alter_topic(
        self,
        name: str,
        overrides: Mapping[str, SettingValue],
        *,
        reset: Collection[str] | None = None,
        revise: ReviseLayout | None = None,
    ) -> TopicMetadata:
        """Replace a topic's own settings. With `reset`, it loses only those, and keeps the others that it has.

        In the same step, `revise` gets the topic with its former settings.
        Raises: UnknownTopic; InvalidSetting, as `create_topic`.
        """
        ...

    async def begin_conversion(self, name: str) -> TopicMetadata:
        """Give a plain topic its `new_log_ids`, unless it has them. A batch topic is left as it is.

        Raises: UnknownTopic; InvalidSetting, as `create_topic`.
        """
        ...

    async def finish_conversion(
        self, topic: TopicMetadata, indexes: Sequence[int], *, has_records: bool
    ) -> TopicMetadata:
        """Record that these partitions use their new logs. Once all do, it is a batch topic. Raises: UnknownTopic."""
        ...

    async def cancel_conversion(self, name: str, drop_copies: Callable[[], Awaitable[None]]) -> TopicMetadata:
        """Call `drop_copies` and forget the `new_log_ids`, but only if it is certain that no partition uses them."""
        ...

    async def begin_drop(self, name: str) -> TopicMetadata:
        """Mark a topic as being dropped: gone for clients, though its files may remain. Raises: UnknownTopic."""
        ...

    async def finish_drop(self, name: str) -> None:
        """Remove a topic that was being dropped."""
        ...

    async def dropping(self) -> list[TopicMetadata]:
        """Topics whose drop has begun but not finished, as after a crash."""
        ...

    async def take_producer_ids(self, count: int, at_least: int = 0) -> int:
        """Reserve `count` consecutive producer ids, from `at_least` on, that this store has never given out. Returns
        the first."""
        ...

    async def refresh(self) -> bool:
        """Load what other brokers have changed in topics or entries; returns whether anything had changed.

        Afterwards `topics` includes the changes, and the store knows the logs. If nothing has changed this costs one
        read. It also happens every half second or so, reported by `Membership.on_change`.

        Raises: Unavailable.
        """
        ...

    async def last_foreign_change(self) -> int:
        """A number that grows whenever another broker or a command changes topics or entries. Raises: Unavailable."""
        ...

    async def cluster_id(self) -> str:
        """The permanent id of this broker or cluster: 22 characters, made together with the store."""
        ...

    async def entries(self, kind: str) -> dict[str, str]:
        """All entries of a kind (`user`, `acl`, ...), by key: small texts that only their owner interprets."""
        ...

    async def change_entries(self, kind: str, changes: Mapping[str, str | None]) -> None:
        """Set entries of a kind, or remove those whose value is None: all of them or none.

        At most 100 at a time: etcd allows 128 operations in a transaction.
        """
        ...

    async def revise_entry(
        self, kind: str, key: str, revise: Callable[[str | None], str | None], check: EntryCheck | None = None
    ) -> str | None:
        """Replace an entry by what `revise` makes of its current value, and return that. None stands for no entry.

        No other broker's change of any entry comes between `revise`, `check` and the replacement. Both may be called
        several times. If either raises, nothing is changed.
        """
        ...

    async def close(self) -> None:
        """Release the store."""
        ...


class Node(NamedTuple):
    """A broker's id, and the address at which clients and other brokers reach it."""

    node_id: int
    """Unique among the running brokers. A broker that restarts at the same address gets the same id."""
    host: str
    port: int


class Membership(Protocol):
    """Which brokers there are and which of them leads what, as far as this one knows."""

    @property
    def node(self) -> Node:
        """This broker."""
        ...

    def nodes(self) -> list[Node]:
        """All living brokers, this one included, ordered by id."""
        ...

    def leader(self, partition: TopicPartition) -> Node | None:
        """The broker that leads the partition; None if it has no leader or does not exist.

        What other brokers lead may be out of date by half a second.
        """
        ...

    def suspect(self, node: Node) -> None:
        """Report that a broker refuses connections. If it turns out to be dead, its partitions fail over at once."""
        ...

    @property
    def protocol(self) -> int:
        """The cluster's protocol number, which is that of its lowest member; a single broker's own.

        The number rises within seconds after the last older member has left, once no such broker can join again. It
        never falls.
        """
        ...

    @property
    def has_previous_protocol(self) -> bool:
        """Whether brokers of the last release may still be members, and so must be able to read what is stored."""
        ...

    @property
    def outage(self) -> str | None:
        """Why this broker cannot serve at the moment, such as a service of its cluster being down; else None."""
        ...

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback` after any change to brokers, leaders, topics or anything else in `Meta`, whoever made it.

        It must not raise.
        """
        ...

    async def secret(self) -> bytes:
        """32 bytes known to all brokers of the cluster and to nobody else. Raises: Unavailable."""
        ...


class ClusterTools(Protocol):
    """The commands of `logmq cluster` that a broker runs for an operator. They raise Unavailable."""

    async def status(self) -> ClusterStatus:
        """The brokers, the lanes, the costs and the problems."""
        ...

    async def confirm(self) -> list[str]:
        """Resume deleting old data after a recovery; returns the doubts that there were."""
        ...


class Inventory(Struct, frozen=True):
    """The stored facts on which the validity of settings depends.

    An engine reads them before its first write, which raises the protocol number. A start that was refused later would
    leave data that the previous release refuses too.
    """

    has_rules: bool
    partition_counts: Mapping[str, int]
    """By topic, without the topics that are being dropped."""


type SettingsCheck = Callable[[Inventory], None]
"""Raises InvalidConfig if the broker must not start on this data."""


class Engine(Protocol):
    """An opened storage engine."""

    @property
    def meta(self) -> Meta:
        """Topics, users and settings."""
        ...

    @property
    def store(self) -> LogStore:
        """The records."""
        ...

    @property
    def membership(self) -> Membership:
        """The brokers, and who leads what."""
        ...

    @property
    def facts(self) -> Sequence[tuple[str, str]]:
        """What the banner says about it, each with a name."""
        ...

    @property
    def is_drained(self) -> bool:
        """Whether an operator has asked this broker to lead nothing."""
        ...

    async def leave(self) -> None:
        """Hand over to other brokers what this one leads, before it stops."""
        ...

    def give_up(self) -> None:
        """Let appends fail that wait for services which do not answer."""
        ...
