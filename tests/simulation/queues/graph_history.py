"""What the clients of jobs with conditions have seen, and the promises that it must not contradict."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import combinations
from math import inf

from logmq.wire.jobs import JobReport, JobState, ParentReport


@dataclass
class Run:
    """One attempt of a job."""

    asked_s: float
    got_s: float
    held_until_s: float
    """Its lock was valid at least this long."""
    parents: list[ParentReport] = field(default_factory=list)
    """Empty unless the worker has asked for them."""


@dataclass
class GraphJob:
    uuid: str
    sent_s: float
    parents: list[GraphJob] = field(default_factory=list, repr=False)
    even_if_failed: bool = False
    unique: bytes | None = None
    exclusive: bytes | None = None
    is_stored: bool = False
    runs: list[Run] = field(default_factory=list)
    done_s: float = inf
    """When its end was confirmed."""
    was_retried: bool = False
    """Whether an administrator has tried to send it back from the dead letters."""
    final: JobReport | None = None

    @property
    def outcome(self) -> str | None:
        if self.final is not None and self.final.state is JobState.FAILED:
            return "failed"
        return self.final and self.final.ended and self.final.ended.outcome

    @property
    def result(self) -> bytes:
        return b'"%s"' % self.uuid.encode()


@dataclass
class GraphHistory:
    jobs: dict[str, GraphJob] = field(default_factory=dict)
    crashes_s: list[float] = field(default_factory=list)

    def anomalies(self) -> list[str]:
        checks = self._ends, self._starts, self._results, self._uniqueness
        return [*(one for job in self.jobs.values() for check in checks for one in check(job)), *self._locks()]

    def _original(self, job: GraphJob) -> GraphJob:
        """The job that does the work of this one."""
        while job.outcome == "duplicate":
            job = self.jobs[job.final.ended.duplicate_of]
        return job

    def _ends(self, job: GraphJob) -> Iterator[str]:
        if job.outcome is None and (job.is_stored or job.runs):
            yield f"never ended: {job}"
        if any(run.asked_s > job.done_s for run in job.runs):
            yield f"repeated: {job}"
        if job.outcome == "failed" and not job.final.attempts:
            parents = [self._original(one) for one in job.parents]
            if job.even_if_failed or all(one.outcome == "done" and not self._may_have_died(one) for one in parents):
                yield f"failed without a cause: {job}"

    def _may_have_died(self, job: GraphJob) -> bool:
        return job.was_retried or any(one.was_retried and self._original(one) is job for one in self.jobs.values())

    def _starts(self, job: GraphJob) -> Iterator[str]:
        for parent in map(self._original, job.parents if job.runs else []):
            if job.even_if_failed and self._may_have_died(parent):
                continue
            has_failed = parent.outcome != "done" and not job.even_if_failed
            if has_failed or any(run.asked_s > job.runs[0].got_s for run in parent.runs):
                yield f"too early: {job} has started before the end of {parent}"

    def _results(self, job: GraphJob) -> Iterator[str]:
        for run in [run for run in job.runs if run.parents]:
            for parent, seen in zip(map(self._original, job.parents), run.parents, strict=True):
                is_needed = parent.outcome == "done" and not (job.even_if_failed and self._may_have_died(parent))
                if seen.job is None or (is_needed and seen.job.result != parent.result):
                    yield f"no result: {job} has not got that of {parent}"

    def _uniqueness(self, job: GraphJob) -> Iterator[str]:
        if job.outcome != "duplicate":
            return
        original = self._original(job)
        if job.unique is None or original.unique != job.unique:
            yield f"wrongly merged: {job} into {original}"
        is_older = original.sent_s < job.sent_s  # jobs of one batch can be sent and started at the same virtual time
        if is_older and original.outcome == "done" and not any(run.got_s > job.sent_s for run in original.runs):
            yield f"change lost: {job} was merged into {original}, which had started"

    def _locks(self) -> Iterator[str]:
        """A job with parents excludes itself, since it is released once."""
        held: dict[object, list[tuple[Run, str]]] = {}
        for job in self.jobs.values():
            if job.exclusive or job.parents:
                held.setdefault(job.exclusive or job.uuid, []).extend((run, job.uuid) for run in job.runs)
        for key, runs in held.items():
            for (one, uuid), (other, other_uuid) in combinations(runs, 2):
                if max(one.got_s, other.got_s) < min(one.held_until_s, other.held_until_s):
                    yield f"held twice: {key!r} by {uuid} in {one} and by {other_uuid} in {other}"
