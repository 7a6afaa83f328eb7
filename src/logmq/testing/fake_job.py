"""`logmq.testing.FakeJob`: lets a test call a task that uses `current_job`, without a broker or a worker."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, Literal, Self

import msgspec

from logmq.api.admin.queues import FoundParent
from logmq.api.arguments.job_uuids import ROOT_RULE, JobOrUuid, uuid_of
from logmq.api.arguments.values import header_bytes
from logmq.api.job_reports import JobInfo
from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.bookmarks import is_stop_at_bookmark
from logmq.api.jobs.handles import JobHandle, bookmark_json
from logmq.api.jobs.reasons import reason_text
from logmq.api.record import Record
from logmq.api.task_queue.applications import queue_topic
from logmq.api.task_queue.current import TaskContext, task_context
from logmq.api.task_queue.current_job import CurrentJob
from logmq.api.task_queue.defined_task import DefinedTask
from logmq.api.task_queue.messages import checked_headers
from logmq.api.task_queue.options import DEFAULT_ATTEMPTS
from logmq.api.worker import databases
from logmq.limits import JOB_LOCK_MAX_MS
from logmq.records.job_headers import TreeMember
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.values.arguments import check_count, checked
from logmq.wire.http.tasks import DEFAULT_GROUP
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import Ack, Outcome

type _Decision = Literal["done", "retry", "reject", "snooze", "release"]
_DECISIONS: dict[Outcome, _Decision] = {Outcome.DONE: "done", Outcome.RETRY: "retry", Outcome.REJECT: "reject"}


class FakeJob:
    """Within its `with` block, `logmq.current_job()` returns a job with these attributes, so tasks can be called.

        with logmq.testing.FakeJob(attempt=3) as job:
            import_rows(20)
        assert job.progress[-1] == {"row": 19, "of": 20}

    `progress` lists what the task has reported. `is_cancelled` and `is_stopping` can be changed while it runs.
    Middleware does not run, so pass the arguments that it would provide yourself.

    `bookmark` is what an earlier run has saved, and `bookmarks` lists what the task saves, as decoded JSON. With
    `is_stopping`, a save ends the `with` block, and the `decision` is `"release"`.

    `parents` has the results for `task.parents()`, by task. An exception stands for a parent that has failed.

    `tree` is a root or its uuid. The job is then a member of that tree, and so is whatever the task enqueues.
    """

    def __init__(
        self,
        *,
        attempt: int = 1,
        max_attempts: int = DEFAULT_ATTEMPTS,
        is_cancelled: bool = False,
        is_stopping: bool = False,
        headers: Mapping[str, str] | None = None,
        parents: Mapping[Any, Iterable[object]] | None = None,
        bookmark: object = None,
        tree: JobOrUuid | None = None,
    ) -> None:
        self.is_cancelled: bool = checked(is_cancelled, bool, "is_cancelled")
        self.is_stopping: bool = checked(is_stopping, bool, "is_stopping")
        self.progress: list[Any] = []
        self.bookmarks: list[Any] = []

        attempt = check_count(attempt, "attempt", 1)
        max_attempts = check_count(max_attempts, "max_attempts", attempt)
        pairs = () if headers is None else tuple(header_bytes(checked_headers(headers)))
        if tree is not None:
            pairs += (TreeMember(uuid_of(tree, ROOT_RULE)).header(),)
        record: Record[bytes] = Record(queue_topic("default"), 0, 0, b"", None, pairs, SYSTEM_CLOCK.now_ms(), 1)
        self._attempt = Attempt(record.topic, 0, 0, JOB_LOCK_MAX_MS, attempt, max_attempts, False, record)
        self._attempt.bookmark = None if bookmark is None else bookmark_json(bookmark)
        self._parents = [_parent(task, result) for task, results in (parents or {}).items() for result in results]

    @property
    def decision(self) -> _Decision | None:
        """The name of the method with which the task has ended its job, such as `"reject"`; None if it has not."""
        if (ack := self._attempt.ack) is None:
            return None
        if ack.outcome is Outcome.RETURN:
            return "release" if ack.duration_ms is None else "snooze"
        return _DECISIONS[ack.outcome]

    def __enter__(self) -> Self:
        attempt = self._attempt
        fields: tuple[Any, ...] = (*msgspec.structs.astuple(attempt.record), attempt.number, attempt.attempts_max)
        fields += (attempt, _Handle(self))
        job = _Job(*fields)
        self._context = TaskContext(job)
        self._context.visible_job = _CurrentJob._of(job)
        self._context.parents = self._parents
        self._token = task_context.set(self._context)
        return self

    def __exit__(self, kind: object, error: BaseException | None = None, *_: object) -> bool | None:
        task_context.reset(self._token)
        if kind is None and (forgotten := self._context.forgotten_call()) is not None:
            raise RuntimeError(forgotten)
        if is_stop_at_bookmark(self._attempt.stop_at_bookmark if error is None else error):
            self._attempt.decide(Outcome.RETURN)
            return True
        return None


def _parent(task: object, result: object) -> FoundParent:
    if not isinstance(task, DefinedTask):
        raise TypeError(f"the keys of parents must be tasks, not {type(task).__name__}")
    uuid = new_uuid(SYSTEM_CLOCK.now_ms())
    job: JobInfo[bytes] = JobInfo(uuid, "finished", 0, None, None, None, None, uuid=uuid, task=task.name)
    if isinstance(result, BaseException):
        return FoundParent(uuid, replace(job, state="failed", in_queue=True, attempts=1, error=reason_text(result)))
    json, problem = task._definition.signature.encode_result(result)
    return FoundParent(uuid, replace(job, state="done", outcome="done", result=json, result_problem=problem))


class _Job(AsyncJob[bytes], eq=False):
    def __del__(self) -> None:
        """No worker has to hear that it was dropped."""

    async def _confirm(self) -> None:
        pass


class _CurrentJob(CurrentJob, eq=False):
    def save_bookmark(self, value: object, *, may_stop: bool = True, unrelated_transaction: bool = False) -> Any:
        """Save at once, since the task may or may not be async."""
        return self._save_now(value, may_stop, unrelated_transaction)


class _Handle(JobHandle):
    """Takes the place of the worker, and accepts every outcome."""

    group = DEFAULT_GROUP
    raise_errors = True

    def __init__(self, fake: FakeJob) -> None:
        self._fake = fake
        self.host = self

    def submit(self, attempt: Attempt) -> None:
        attempt.conclude(None)

    acknowledge = submit

    def is_cancelled(self, attempt: Attempt) -> bool:
        return self._fake.is_cancelled

    def is_stopping(self, attempt: Attempt) -> bool:
        return self._fake.is_stopping

    def has_uncommitted_work(self) -> bool:
        return databases.has_uncommitted_work()

    async def has_uncommitted_work_async(self) -> bool:
        return await databases.has_uncommitted_work_async()

    def restart_time_limit(self, attempt: Attempt) -> None:
        pass

    def set_progress(self, attempt: Attempt, progress: bytes) -> None:
        self._fake.progress.append(msgspec.json.decode(progress))

    def save(self, attempt: Attempt, ack: Ack) -> None:
        assert ack.json is not None
        self._fake.bookmarks.append(msgspec.json.decode(ack.json))
