"""A job at the gate: where it is, and what its message asks for."""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec import Struct

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.lines import Waiter
from logmq.broker.queues.state.changes import Requeued
from logmq.broker.queues.state.job_list import Columns
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.records.job_headers import Conditions, read_job_headers
from logmq.records.job_keys import JobKeys, digest, keys_of
from logmq.records.records import BatchRecord
from logmq.wire.http.schedules import is_tick
from logmq.wire.job_records import JobIdentity, identity_of
from logmq.wire.jobs import JobId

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
        entry = self.jobs.gated.get(offset)
        if entry is None:
            return 0
        _, due_ms, _ = entry
        return due_ms

    def deadline_ms(self, offset: int) -> int:
        """Return the time at which a job expires unless it has started."""
        return self.jobs.deadlines.deadline_ms(offset)

    def was_retried(self, offset: int) -> bool:
        """Whether a job had failed for good, and was retried, with or without a dead letter."""
        # `early_retries` has the jobs that were retried before their dead letters were stored.
        return any(jobs.get(offset) for jobs in (self.jobs.early_retries, *self.jobs.revived.values()))

    def can_start(self, offset: int, now_ms: int) -> bool:
        """Whether a job has yet to start from the beginning, and will not expire before it is due.

        Unique jobs can be merged while this holds for both.
        """
        if self.jobs.may_resume(offset):  # it has a bookmark or was stopped, and may skip work that it has done
            return False
        deadline_ms = self.deadline_ms(offset)
        entry = self.jobs.gated.get(offset)
        if entry is None:  # it is not at the gate
            return deadline_ms > now_ms and self.jobs.is_unstarted(offset)
        _, due_ms, attempts = entry
        return deadline_ms > max(now_ms, due_ms) and not attempts

    def uncleared_among(self, offsets: list[int]) -> list[int]:
        """Select the jobs that have conditions, have not ended, and are not cleared yet. `offsets` must ascend."""
        jobs = self.jobs
        cleared = set(jobs.cleared.get_many(offsets).offsets)
        conditional = jobs.conditional.get_many(offsets).offsets
        return [offset for offset in conditional if offset not in cleared and offset not in jobs.failed]

    def is_ready(self, offset: int) -> bool:
        """Whether a job has passed the gate and waits for a worker. It may be blocked, paced, set aside or parked."""
        jobs = self.jobs
        # `due` has all lists of jobs that are shown as ready. Jobs that are parked at the gate have no places.
        return any(one.get(offset) for one in jobs.due if one not in jobs.parked_at_gate)

    def is_stuck(self, offset: int) -> bool:
        """Whether a ready job cannot start: key order blocks it, its message is unreadable, or no worker can run it."""
        jobs = self.jobs
        if jobs.blocked.get(offset) or jobs.unreadable.get(offset):
            return True
        return self.queue.workers.is_parked_for_nobody(JobId(self.partition, offset))

    def send_back(self, offset: int, due_ms: int) -> DueJob:
        """Move a job that is not running back to the gate, with this due time, and return it as a `DueJob`."""
        queue, index = self
        job = DueJob(self, offset, due_ms, self.jobs.failed_attempts(offset))
        packed = Columns.of([(offset, due_ms, job.attempts)]).pack()
        queue.apply(Requeued(queue.state.number, index, packed, is_delayed=True, is_gated=True))
        return job


class DueJob(Struct, frozen=True, gc=False):
    """A cleared job at the gate whose time has come."""

    source: Source
    offset: int
    due_ms: int
    attempts: int

    @property
    def is_follower(self) -> bool:
        """Whether key order keeps the job behind another job."""
        return self.source.queue.chains.is_follower(self.source.partition, self.offset)


class Sources:
    """The sources that have had cleared jobs, by their numbers."""

    def __init__(self) -> None:
        self._by_number: dict[int, Source] = {}

    def __getitem__(self, number: int) -> Source:
        return self._by_number[number]

    def add(self, source: Source) -> None:
        """Make a source known."""
        self._by_number[source.number] = source

    def of_queue(self, queue: Queue) -> Iterator[Source]:
        """The sources of one queue."""
        return (source for source in self._by_number.values() if source.queue is queue)

    def job_in_line(self, waiter: Waiter) -> DueJob | None:
        """The job for an entry of a line; None if the entry is outdated.

        That is so if the job has left the gate or has got a new due time, and the lines have yet to hear of it.
        """
        source = self._by_number[waiter.source_number]
        gated = source.jobs.gated.get(waiter.offset)
        if gated is None:
            return None
        offset, due_ms, attempts = gated
        return DueJob(source, offset, due_ms, attempts) if due_ms == waiter.due_ms else None


class Job(Struct, eq=False):
    """A job whose message has been read. The gate keeps it only until it is cleared."""

    source: Source
    offset: int
    uuid: str | None
    has_parents: bool
    has_message_key: bool
    call: bytes | None
    """For a unique job, a digest of its task, key, parents and tree. Only jobs with the same one are merged."""
    keys: JobKeys
    """Its exclusive key and its limit, if it has those."""
    tree: str | None
    """The root of the tree of which it is a member."""
    is_tick: bool = False
    """Whether a schedule has sent it."""
    latest_due_ms: int | None = None
    """For a debounced job, the latest due time that later calls may give it."""
    retried_content: bytes | None = None
    """For a unique job that was retried after it had failed for good, a digest of its message without its uuid."""

    @classmethod
    def of(cls, source: Source, message: BatchRecord, conditions: Conditions) -> Job:
        """Build the gate's description of a job from its message and its decoded conditions."""
        job = cls.of_parts(source, message.offset, message.key, identity_of(message), conditions)
        job.is_tick = is_tick(message.headers)
        if job.call is not None and source.was_retried(job.offset):  # a retried unique job is not debounced
            value = message.value or b""
            uuid = (job.uuid or "").encode()
            job.retried_content = digest(value.replace(uuid, b""))
            job.latest_due_ms = None
        elif job.latest_due_ms is not None:
            # `of_parts` has used the present due time, which later calls may have moved. The message has the first.
            first_due_ms, _, _ = read_job_headers(message.headers, message.timestamp_ms)
            job.latest_due_ms = _latest_due_ms(first_due_ms or 0, conditions)
        return job

    @classmethod
    def of_parts(
        cls, source: Source, offset: int, key: bytes | None, identity: JobIdentity, conditions: Conditions
    ) -> Job:
        """Build the gate's description of a job from decoded parts of its message. `is_tick` is left False."""
        task, uuid = identity
        tree = None if conditions.tree is None else conditions.tree.root

        call = None
        if conditions.unique is not None:
            inputs = conditions.after  # the header that names its parents
            if tree is not None:
                inputs = b"%b/%b" % (conditions.after, tree.encode())
            call = digest(b"%a %b %b" % (task, inputs, conditions.unique))

        latest_due_ms = None
        if conditions.debounce_ms is not None:
            latest_due_ms = _latest_due_ms(source.due_ms(offset), conditions)

        return cls(
            source,
            offset,
            uuid,
            has_parents=bool(conditions.after),
            has_message_key=key is not None,
            call=call,
            keys=keys_of(task, conditions),
            tree=tree,
            latest_due_ms=latest_due_ms,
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
