"""Which jobs a search finds.

Each `has_` method says whether a job passes some of the criteria. A criterion that is None lets every job pass.
"""

from collections.abc import Collection

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.lookup.keys import keys_of_job
from logmq.broker.queues.tools.argument_filter import ArgumentFilter
from logmq.records.job_keys import NO_KEY
from logmq.records.records import BatchRecord
from logmq.wire.failure_causes import cause_of, chain_of
from logmq.wire.http.schedules import NAME_HEADER
from logmq.wire.job_records import JobRecord
from logmq.wire.jobs import JobFilter, JobId, JobState
from logmq.wire.masking import SecretParameters
from logmq.wire.trees import member_in


class JobSelection(JobFilter, frozen=True, array_like=True):
    """A `JobFilter` with further criteria, such as how and when a job has failed."""

    release: str | None = None
    """The release of the worker that made the last attempt of a job that has ended."""
    failures: frozenset[str] | None = None
    """One of these is the id of the `Cause` or the `Chain` of a failed or retrying job."""
    schedule: str | None = None
    failed_by_ms: int | None = None
    """Leaves out the jobs that have failed after this time."""
    argument: str | None = None
    """The text of an `ArgumentFilter`."""
    retrying: bool | None = None
    """Whether a job must be unfinished after a failed attempt, or must not. `release` is then that of the attempt."""
    is_for_protocol_3: bool = False
    """A broker of 0.15 sets this for a client of 0.14. Such a search is refused."""
    key: int | None = None
    """The hash of an exclusive key, or of a limit's key."""
    tree: str | None = None
    """The uuid of the root whose members it finds."""

    @property
    def needs_failures(self) -> bool:
        """Whether it depends on why or when failed or retrying jobs have failed."""
        if self.retrying:
            return self._needs_end
        needs_time = bool(self.since_ms) or self.until_ms is not None or self.failed_by_ms is not None
        return JobState.FAILED in self.job_states() and (self._needs_end or needs_time)

    @property
    def _needs_end(self) -> bool:
        """Whether it filters by the release or the cause of a failed attempt."""
        return self.release is not None or self.failures is not None

    def job_states(self) -> set[JobState]:
        """The states in which queues hold the jobs that this selection finds."""
        states = super().job_states()
        if self.retrying:
            return states - {JobState.FAILED}
        if self._needs_end:
            return states & {JobState.FAILED}
        return states

    def outcomes(self) -> set[str]:
        """The outcomes of the records that this selection finds."""
        if self.retrying:
            return set()
        outcomes = super().outcomes()
        return outcomes if self.failures is None else outcomes & {"failed"}

    def has_failure(self, ids: Collection[str], release: str | None, time_ms: int) -> bool:
        """Whether it finds a job that has failed in this way. `ids` are those of its cause and its chain."""
        # `failed_by_ms` applies only to jobs that have failed for good.
        is_in_time = self.retrying or self.failed_by_ms is None or time_ms <= self.failed_by_ms
        has_cause = self.failures is None or not self.failures.isdisjoint(ids)
        return is_in_time and has_cause and self.release in {None, release}

    def has_record(self, record: JobRecord) -> bool:
        """Whether it finds a job that has ended with this record."""
        if self.task not in {None, record.task} or self.release not in {None, record.release}:
            return False
        if self.tree not in {None, record.tree}:
            return False
        ids = []
        if self.failures is not None:
            cause = cause_of(record.task, record.error or "")
            ids = [cause.id, chain_of(cause, record.error or "").id]
        return self.has_failure(ids, record.release, record.finished_ms)

    def has_message(self, message: BatchRecord | None, announced: SecretParameters) -> bool:
        """Whether a job's message has the wanted schedule and argument. A missing message has neither."""
        if message is None:
            return self.schedule is None and self.argument is None
        if self.schedule is not None and (NAME_HEADER, self.schedule.encode()) not in message.headers:
            return False
        return self.argument is None or ArgumentFilter.parse(self.argument).matches(message, announced)

    def has_tree(self, message: BatchRecord | None) -> bool:
        """Whether the message of an unfinished job names the wanted tree."""
        if self.tree is None:
            return True
        member = None if message is None else member_in(message.headers)
        return member is not None and member.root == self.tree

    def has_key(self, queue: Queue, id: JobId, message: BatchRecord | None) -> bool:
        """Whether the wanted key is a job's exclusive key, or the key of its limit."""
        if self.key is None:
            return True
        keys = keys_of_job(queue, id, message)
        limit_key = NO_KEY if keys.limit is None else keys.limit.key
        return self.key != NO_KEY and self.key in (keys.exclusive, limit_key)
