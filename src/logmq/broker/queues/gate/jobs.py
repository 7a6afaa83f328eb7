"""A job at the gate: where it is, and what its message asks for."""

from __future__ import annotations

from hashlib import blake2b
from typing import NamedTuple

from msgspec import Struct

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.records.job_headers import Conditions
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
        """Its state."""
        return self.queue.state.partitions[self.partition]

    @property
    def number(self) -> int:
        """Stands for it in arrays. No other source of the group has it."""
        return self.queue.state.number << _PARTITION_BITS | self.partition

    def due_ms(self, offset: int) -> int:
        """When a job is due; 0 once it has passed the gate."""
        _, due_ms, _ = self.jobs.gated.get(offset) or (offset, 0, 0)
        return due_ms

    def deadline_ms(self, offset: int) -> int:
        """When a job expires unless it has started."""
        return self.jobs.deadlines.deadline_ms(offset)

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
        """The given ascending offsets whose jobs have conditions, have not ended, and have yet to be cleared."""
        jobs = self.jobs
        cleared = set(jobs.cleared.get_many(offsets).offsets)
        return [
            one for one in jobs.conditional.get_many(offsets).offsets if one not in cleared and one not in jobs.failed
        ]


class Job(Struct, eq=False, gc=False):
    """A job whose message has been read. The gate keeps it only until it is cleared."""

    source: Source
    offset: int
    uuid: str | None
    has_parents: bool
    has_message_key: bool
    call: bytes | None
    """For a unique job, a digest of its task, its key and its parents. Only jobs with the same one are merged."""
    exclusive_key: int
    max_per_key: int
    line: int
    """The exclusive key whose line it shares, or `NO_KEY`."""
    is_tick: bool = False

    @classmethod
    def of(cls, source: Source, message: BatchRecord, conditions: Conditions) -> Job:
        """The job of a message that has these conditions."""
        job = cls.of_parts(source, message.offset, message.key, identity_of(message), conditions)
        job.is_tick = is_tick(message.headers)
        return job

    @classmethod
    def of_parts(
        cls, source: Source, offset: int, key: bytes | None, identity: JobIdentity, conditions: Conditions
    ) -> Job:
        """The job of a message that is not a tick, from the parts that count."""
        task, uuid = identity
        unique = conditions.unique
        return cls(
            source,
            offset,
            uuid,
            has_parents=bool(conditions.after),
            has_message_key=key is not None,
            call=None if unique is None else _digest(b"%a %b %b" % (task, conditions.after, unique)),
            exclusive_key=_hash_of_key(task, conditions.exclusive),
            max_per_key=conditions.max_per_key,
            line=_hash_of_key(task, conditions.line),
        )

    @property
    def id(self) -> JobId:
        """Its id in its queue."""
        return JobId(self.source.partition, self.offset)

    @property
    def serves_other_queues(self) -> bool:
        """Whether the calls of other queues may be merged into it.

        Their records could not name a job without a uuid. And sites that run one schedule in a queue each need all
        of their ticks.
        """
        return self.uuid is not None and not self.is_tick


def _hash_of_key(task: str | None, key: bytes | None) -> int:
    return NO_KEY if key is None else short_hash(_digest(b"%a %b" % (task, key)))


def _digest(data: bytes) -> bytes:
    """These are stored, so the input and the function must never change."""
    return blake2b(data, digest_size=16).digest()


def short_hash(digest: bytes) -> int:
    """The part of a digest that the state has room for. It is never `NO_KEY`."""
    return int.from_bytes(digest[:8], "little") >> 1 or 1
