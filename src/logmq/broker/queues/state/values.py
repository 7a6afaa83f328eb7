"""The values of which the state of a queue and its changes are made.

They are stored as MessagePack arrays, so a new field goes at the end and has a default.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from msgspec import Struct

from logmq.wire.job_records import RecordOutcome
from logmq.wire.jobs import JobId, Outcome

RESULTS_LOG = -1
"""Stands for the queue's results topic, where other numbers stand for partitions of the queue's own topic."""

_ITEMS_PER_ROW = 5_000
_RESULT_OVERHEAD = 100
_OFFSET_SIZE = 8


class Range(NamedTuple):
    """The numbers in `[start, end)`."""

    start: int
    end: int


class Anchor(NamedTuple):
    """A frame or batch that the queue has read. If the topic has another one there, its files have been replaced."""

    offset: int
    checksum: int


class SettingsCopy(Struct, frozen=True, array_like=True):
    """What the broker's metadata (Meta) has for the queue's group, in case that is lost."""

    values: dict[str, Any]
    kafka_only: bool
    """Whether only Kafka clients have used the queue."""
    version: int


class Destination(NamedTuple):
    """A partition of a dead-letter topic."""

    topic: str
    topic_id: int
    partition: int

    @property
    def is_lost(self) -> bool:
        """Whether this destination stands for letters that are missing, although nobody has deleted them.

        Such a destination has the topic id 0, which `lost` gives it.
        """
        return not self.topic_id

    def lost(self) -> Destination:
        """A copy of this destination that is marked as lost."""
        return self._replace(topic_id=0)


class Failure(NamedTuple):
    """The end of a job that has not reached the dead-letter topic yet."""

    attempts: int
    reason: str
    time_ms: int


class Ending(NamedTuple):
    """How an attempt has failed."""

    token: int
    offset: int
    outcome: Outcome | None
    """What the worker said; None if it has lost its lock."""
    time_ms: int


class JobEnd(Struct, frozen=True, array_like=True, gc=False):
    """What a queue knows about the end of an attempt or a job. Only jobs that are cancelled share one."""

    partition: int
    offsets: list[int]
    outcome: RecordOutcome
    attempts: int = 0
    started_ms: int | None = None
    worker: str = ""
    error: str = ""
    original: JobId | None = None
    """For a duplicate."""
    letters: list[tuple[Destination, dict[int, int]]] = []
    """For jobs that have been buried, the offsets of their dead letters, which may outlive their messages."""
    is_restart: bool = False
    """Whether the job had started before its first attempt: it was snoozed, or has failed for good and was retried."""
    original_uuid: str | None = None
    """Takes the place of `original` for the duplicate of a unique job, which may be in another queue."""
    reported_finish_ms: int | None = None
    """Only for a run that a worker has reported after its acknowledgement: when the task ended."""
    release: str = ""
    snoozes: int = 0
    interruptions: int = 0
    is_merged: bool = False
    """Whether it is a duplicate by its unique key, which its message lacks if a worker has computed that key."""


class JobResult(Struct, frozen=True, array_like=True, gc=False):
    """The result or the record of a job, or both, until they are in the results topic."""

    key: bytes
    value: bytes | None
    time_ms: int
    user: str
    """The principal whose produce quota pays for it; empty if it has none."""
    end: JobEnd | None = None
    """None if the queue keeps no records."""

    @property
    def size(self) -> int:
        """About how many bytes this result takes: its value, and the error and the offsets in its record `end`."""
        size = len(self.value or b"") + _RESULT_OVERHEAD
        if (end := self.end) is None:
            return size
        # A job with a dead letter has three offsets: one in `end.offsets`, and its own and its letter's in
        # `end.letters`.
        offset_size = 3 * _OFFSET_SIZE if end.letters else _OFFSET_SIZE
        return size + len(end.error) + offset_size * len(end.offsets)


class Block(Struct, frozen=True, array_like=True, gc=False):
    """Some consecutive messages of a log, with the ranges of their uuids and ids. See records/job_index.py."""

    log: int
    """A partition of the queue's topic, or `RESULTS_LOG`."""
    generation: int
    """Changes when the offsets of the log may stand for other messages."""
    start: int
    end: int
    uuids: Range
    ids: Range
    table_offset: int | None
    """Where the results topic has the table of the block's uuids and ids; None if that is not stored."""
    uuid_gaps: bytes = b""
    id_gaps: bytes = b""
    """Parts of the two ranges in which it has no uuids or no ids. See records/key_ranges.py."""


class BundlePlace(Struct, frozen=True, array_like=True, gc=False):
    """Where the copies of the old messages in `[start, end)` of a partition are. See messages/bundle.py."""

    start: int
    end: int
    """The bundle may have messages outside this range too, which have been deleted or copied again."""
    offset: int
    """The offset of the bundle in the queue's topic of bundles."""
    checksum: int
    """Tells the bundle from another at the same offset, as after the topic's files were replaced."""
    time_ms: int
    """When the bundle was written."""


class PartitionEnd(NamedTuple):
    """Where a partition has ended at some time."""

    topic_id: int
    partition: int
    offset: int


class TreePart(Struct, array_like=True, gc=False):
    """What one queue knows about a tree. The tree is the sum of its parts in all queues of the group."""

    root: str
    number: int = 0
    """Names the part in the facts about the queue's jobs. With 0, the queue chooses it."""
    unfinished: int = 0
    failed: int = 0
    done: int = 0
    discarded: int = 0
    """The members that have failed in a queue without dead letters, and so cannot be retried."""
    cancelled: int = 0
    expired: int = 0
    has_root: bool = False
    """Whether the root job is among the members that this part counts."""
    is_cancelled: bool = False
    """Whether the whole tree was cancelled. It is enough that one of its parts has this."""
    outboxes: frozenset[str] = frozenset()
    """The outboxes to which runs of members may have written since the tree has last ended."""
    ended_ms: int | None = None
    """When the tree was found to have ended. It has ended only if all its parts have this."""
    first_member: JobId | None = None
    """The first one that the queue has read. Its offset shows whether the tree is older than a loss of data."""
    may_lack_members: bool = False
    """Whether members were sent to a deleted queue, or may have been lost after they had left an outbox."""
    inherited_ends: tuple[PartitionEnd, ...] = ()
    """The part includes the members that deleted queues had before these ends."""


class ParkingKey(NamedTuple):
    """All that decides which workers can run a job. It is not stored."""

    task: str
    shape: str = ""
    """A hash of its task and the number and names of its arguments, if a worker has refused the job or such calls."""
    refused_by: tuple[int, ...] = ()
    """The instances of the workers that have refused the values of its arguments."""
    is_gated: bool = False
    """Whether the job has given up its place in its limit, and so is stored as a job at the gate."""


class Lock(Struct, array_like=True, eq=False, gc=False):
    """The hold of a worker, or of several that asked together, on some jobs of one partition."""

    partition: int
    token: int
    worker: str
    is_kafka: bool
    """Whether a Kafka client holds it. Such clients send no tokens."""
    started_ms: int
    duration_ms: int
    attempts: dict[int, int]
    """The number of the running attempt, by offset."""
    expires_s: float = 0.0
    """On the monotonic clock, so it is set again when the queue is loaded."""
    workers: dict[int, str] = {}
    """The worker of each job, if several share the lock."""
    request_id: int = 0
    user: str = ""
    release: str = ""
    """From the `TakeRequest`: its id, the principal whose quota pays for dead letters, and the worker's release."""
    late_starts_ms: dict[int, int] = {}
    """When jobs started that had waited for a slot. The worker says so only in the acknowledgement that ends them."""
    keeps_attempts: bool = False
    """Whether losing the lock costs its jobs no attempt, because they are prefetched or a batch."""
    after: dict[int, int] = {}
    """For some jobs, the offset of a job with the same key that has to succeed first, at the same worker."""
    is_batch: bool = False
    """Whether its jobs share a slot and an outcome."""
    keeps_keyed: bool = False
    """Whether the jobs whose messages have keys are retried for ever, as its worker's handler wants."""

    @property
    def is_prefetched(self) -> bool:
        """Whether its jobs may wait for a slot at a worker with `prefetch="auto"`."""
        return self.keeps_attempts and not self.is_batch

    def start_ms_of(self, offset: int) -> int:
        """When a job has started: as its worker has reported, or else when the lock was taken."""
        return self.late_starts_ms.get(offset, self.started_ms)

    def by_worker(self) -> dict[str, list[int]]:
        """The offsets of the jobs that each worker holds."""
        if not self.workers:
            return {self.worker: list(self.attempts)}
        held: dict[str, list[int]] = {}
        for offset in self.attempts:
            held.setdefault(self.workers.get(offset, self.worker), []).append(offset)
        return held


class Move(Struct, frozen=True, array_like=True):
    """A batch of dead letters on its way. Its producer id and epoch let the topic recognize it if it is sent again."""

    partition: int
    offsets: list[int]
    """The failed jobs, which are all in this partition of the queue's topic."""
    destination: Destination
    producer_id: int
    epoch: int


type Place = tuple[int, int]
"""A job's partition and offset, not a place in a limit. It equals the `JobId`, which takes much longer to make."""
type JobKeys = tuple[str | None, JobId | None]
"""The uuid and the id by which a message is found."""


def in_pieces[K, V](items: dict[K, V], count: int = _ITEMS_PER_ROW) -> Iterator[dict[K, V]]:
    """Capture the items of a dictionary now, and return an iterator of dictionaries with `count` of them each."""
    keys = list(items)
    values = list(items.values())
    starts = range(0, len(keys), count)
    return (dict(zip(keys[at : at + count], values[at : at + count], strict=True)) for at in starts)
