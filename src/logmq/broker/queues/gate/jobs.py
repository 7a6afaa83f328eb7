"""A job at the gate: where it is, and what its message asks for."""

from __future__ import annotations

from hashlib import blake2b
from typing import NamedTuple

from msgspec import Struct

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.records.job_headers import Conditions, read_job_headers
from logmq.records.records import BatchRecord
from logmq.wire.http.schedules import is_tick
from logmq.wire.job_records import JobIdentity, identity_of
from logmq.wire.jobs import JobId

NO_KEY = 0

_PARTITION_BITS = 32


class Source(NamedTuple):
    """One partition of one queue."""

    queue: Queue
    partition: int

    @property
    def jobs(self) -> PartitionState:
        """The state of the queue's jobs in this partition."""
        return self.queue.state.partitions[self.partition]

    @property
    def number(self) -> int:
        """An integer that identifies this source in packed rows. No other source of the group has the same number."""
        return self.queue.state.number << _PARTITION_BITS | self.partition

    def due_ms(self, offset: int) -> int:
        """Return the time at which a gated job is due, or 0 if the job is not at the gate."""
        _, due_ms, _ = self.jobs.gated.get(offset) or (offset, 0, 0)
        return due_ms

    def deadline_ms(self, offset: int) -> int:
        """Return the time at which a job expires unless it has started."""
        return self.jobs.deadlines.deadline_ms(offset)

    def was_retried(self, offset: int) -> bool:
        """Whether a job had failed for good, and was retried, with or without a dead letter."""
        return any(jobs.get(offset) for jobs in (self.jobs.early_retries, *self.jobs.revived.values()))

    def can_start(self, offset: int, now_ms: int) -> bool:
        """Whether a job waits to start from the beginning, and is not certain to expire before that."""
        if self.jobs.may_resume(offset):
            return False
        deadline_ms = self.deadline_ms(offset)
        if (entry := self.jobs.gated.get(offset)) is None:
            return deadline_ms > now_ms and self.jobs.is_unstarted(offset)
        _, due_ms, attempts = entry
        return deadline_ms > max(now_ms, due_ms) and not attempts

    def still_open(self, offsets: list[int]) -> list[int]:
        """Select the jobs that have conditions, have not ended, and are not cleared yet. `offsets` must ascend."""
        jobs = self.jobs
        cleared = set(jobs.cleared.get_many(offsets).offsets)
        return [
            one for one in jobs.conditional.get_many(offsets).offsets if one not in cleared and one not in jobs.failed
        ]


class Exclusive(Struct, frozen=True, gc=False):
    """A job's exclusive key, and the limits that come with it."""

    key: int
    """The hash of the key, or `NO_KEY`."""
    max_per_key: int
    line: int
    """The exclusive key whose line it shares, or `NO_KEY`."""
    rate_per_key: float | None


def exclusive_of(task: str | None, conditions: Conditions) -> Exclusive:
    """Return the exclusive key and its limits for a job of this task with these conditions."""
    key = _hash_of_key(task, conditions.exclusive)
    return Exclusive(key, conditions.max_per_key, _hash_of_key(task, conditions.line), conditions.rate_per_key)


class Job(Struct, eq=False):
    """A job whose message has been read. The gate keeps it only until it is cleared."""

    source: Source
    offset: int
    uuid: str | None
    has_parents: bool
    has_message_key: bool
    call: bytes | None
    """For a unique job, a digest of its task, its key and its parents. Only jobs with the same one are merged."""
    exclusive: Exclusive
    is_tick: bool = False
    latest_due_ms: int | None = None
    """For a debounced job, the time until which later calls may put it off."""
    retried_content: bytes | None = None
    """For a unique job that was retried after it had failed for good, a digest of its message without its uuid."""

    @classmethod
    def of(cls, source: Source, message: BatchRecord, conditions: Conditions) -> Job:
        """Build the gate's description of a job from its message and its decoded conditions."""
        job = cls.of_parts(source, message.offset, message.key, identity_of(message), conditions)
        job.is_tick = is_tick(message.headers)
        if job.call is not None and source.was_retried(job.offset):
            job.retried_content = _digest((message.value or b"").replace((job.uuid or "").encode(), b""))
            job.latest_due_ms = None
        elif job.latest_due_ms is not None:  # the queue's state has the due time after the latest call
            first_due_ms, _, _ = read_job_headers(message.headers, message.timestamp_ms)
            job.latest_due_ms = _latest_due_ms(first_due_ms or 0, conditions)
        return job

    @classmethod
    def of_parts(
        cls, source: Source, offset: int, key: bytes | None, identity: JobIdentity, conditions: Conditions
    ) -> Job:
        """Build the gate's description of a job from decoded parts of its message. `is_tick` is left False."""
        task, uuid = identity
        unique = conditions.unique
        return cls(
            source,
            offset,
            uuid,
            has_parents=bool(conditions.after),
            has_message_key=key is not None,
            call=None if unique is None else _digest(b"%a %b %b" % (task, conditions.after, unique)),
            exclusive=exclusive_of(task, conditions),
            latest_due_ms=None if conditions.debounce_ms is None else _latest_due_ms(source.due_ms(offset), conditions),
        )

    @property
    def id(self) -> JobId:
        """The job's id in its queue: its partition and its offset."""
        return JobId(self.source.partition, self.offset)

    @property
    def has_computed_keys(self) -> bool:
        """Whether a worker has computed the job's keys, so that the gate sees the job later than it was stored."""
        return self.offset in self.source.jobs.computed_headers.by_offset

    @property
    def serves_other_queues(self) -> bool:
        """Whether equal calls in other queues may be merged into this job.

        That needs a uuid, by which the records of those calls name this job. Ticks of schedules are excluded: if
        several sites run the same schedule, each in its own queue, then each site needs all of its ticks.
        """
        return self.uuid is not None and not self.is_tick


def _latest_due_ms(first_due_ms: int, conditions: Conditions) -> int:
    """The end of a debounced job's longest wait, which began `debounce_ms` before the job was first due."""
    return first_due_ms - (conditions.debounce_ms or 0) + (conditions.max_debounce_ms or 0)


def _hash_of_key(task: str | None, key: bytes | None) -> int:
    """Hash an exclusive key together with the name of its task. Returns `NO_KEY` if there is no key."""
    return NO_KEY if key is None else short_hash(_digest(b"%a %b" % (task, key)))


def _digest(data: bytes) -> bytes:
    """Return a 16-byte hash of `data`. Hashes are stored, so this function and its inputs must never change."""
    return blake2b(data, digest_size=16).digest()


def short_hash(digest: bytes) -> int:
    """Shorten a digest to the 63 bits that a queue's state has room for. The result is never `NO_KEY`."""
    return int.from_bytes(digest[:8], "little") >> 1 or 1
