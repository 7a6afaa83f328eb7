"""`TaskJob` and `AsyncTaskJob`: one enqueued call of a task, as any process sees it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass, fields, replace
from functools import cache, partial
from math import inf
from typing import TYPE_CHECKING, Any, NoReturn, Self, cast
from uuid import UUID

from msgspec import Raw

from logmq.api.admin.outboxes import OutboxAdmin, record_cancellations
from logmq.api.admin.queues import QueueAdmin, checked_id, job_info_of
from logmq.api.arguments.values import Duration, wait_seconds
from logmq.api.job_reports import JobInfo, JobRecord
from logmq.api.jobs.blocking_waits import blocking_wait
from logmq.api.kafka.retry import OVERTIME_S, in_time
from logmq.api.reading.job_output import Sighting
from logmq.api.task_queue.applications import group_of, queue_of
from logmq.api.task_queue.celery_habits import JOB_METHODS, no_such_attribute
from logmq.api.task_queue.current import must_be_awaited, task_context
from logmq.api.task_queue.merging import Original, merged_into
from logmq.api.task_queue.signature import EncodedResult
from logmq.api.worker.databases import django
from logmq.client.errors import ServerError, TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.errors import JobFinished, LogMQError, UnknownJob, UnknownQueue, UnknownTopic
from logmq.records.job_headers import UNIQUE, read_job_headers
from logmq.runtime.clock import monotonic
from logmq.values.arguments import checked
from logmq.wire.changed_results import split_result
from logmq.wire.http.outboxes import RefusedRow
from logmq.wire.job_lookups import JobLookup, JobLookupResponse
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX, as_uuid, identity_in
from logmq.wire.job_state import TaskState
from logmq.wire.jobs import JobId
from logmq.wire.trees import member_in

if TYPE_CHECKING:
    from logmq.api.admin.topics import Admin
    from logmq.api.outbox.messages import Unrelayed
    from logmq.api.task_queue.clients import WorkerClient
    from logmq.api.task_queue.defined_task import DefinedTask
    from logmq.api.task_queue.definition import TaskDefinition


_log = logger("logmq.jobs")

ANY_TASK = "(any)"
"""The name of the task of a job from `mq.job`, until the job has been found."""

_RELAY_POLL_MIN_S = 0.025
_RELAY_POLL_MAX_S = 1.0
"""Between these limits, the pause doubles while a job stays in an outbox."""
_RELAY_WAIT_S = 10.0
"""If any worker is running, it relays a job within this time, even if it has to take over from another."""
_SUBTASK_WAIT_S = 1.0
"""A task that waits longer for a result is warned. Reading that of a job that has ended takes less."""
_RUN_SLOTS = ("_bookmark", "_runs", "_snoozes")
_TREE_SLOTS = ("_tree", "_enqueued_by")


class _RecordSlot:
    """A dataclass has slots only for its fields."""

    __slots__ = ("_bookmark", "_ended", "_enqueued_by", "_runs", "_snoozes", "_tree", "_wait_reason")
    _wait_reason: str | None
    _bookmark: Any
    _runs: int | None
    _snoozes: int | None
    _tree: str | None
    _enqueued_by: str | None


@dataclass(frozen=True, slots=True)
class UnreadableResult:
    """Stands for the return value in the status of a job that is done, if `result()` raises `TypeError`.

    `problem` says why. Unlike `None`, it cannot be taken for what the task has returned.
    """

    problem: str


@dataclass(frozen=True, slots=True, init=False)
class TaskStatus[R](_RecordSlot):
    """What is known about a job of a task.

    `state` is `"ready"`, `"delayed"`, `"waiting"` or `"running"`, and in the end `"done"`, `"failed"`, `"cancelled"`,
    `"expired"`, or `"duplicate"` for a repeated `dedup_id`. It is `"finished"` if the job has ended, and no record says
    how. `waits_for` says for which other jobs it is waiting. A unique job that was merged into another has the status
    of that one.

    `attempts` includes a running one, and is 0 once the job has ended without failing. `progress` is what a running job
    has last reported, `result` is the return value of one that is done and keeps its result, and `error` says why the
    last attempt failed, with its traceback.

    `problem` says that workers have put the job off because their code cannot run it, or why `result` is an
    `UnreadableResult`: JSON would have changed the return value, or the stored value no longer fits the return type.
    """

    state: TaskState
    attempts: int
    progress: Any
    result: R | None
    error: str | None
    problem: str | None = None
    uuid: str | None = None
    waits_for: str | None = None

    __match_args__ = ("state", "attempts", "progress", "result", "error", "problem", "uuid", "ended", "waits_for")

    def __init__(
        self,
        state: TaskState,
        attempts: int,
        progress: Any,
        result: R | None,
        error: str | None,
        problem: str | None = None,
        uuid: str | None = None,
        ended: JobRecord | None = None,
        waits_for: str | None = None,
        *,
        wait_reason: str | None = None,
    ) -> None:
        # An `InitVar` would save this method, but then msgspec could not decode a status that a task has returned.
        values = state, attempts, progress, result, error, problem, uuid, waits_for
        for field, value in zip(fields(TaskStatus), values, strict=True):
            object.__setattr__(self, field.name, value)
        object.__setattr__(self, "_ended", ended)
        object.__setattr__(self, "_wait_reason", wait_reason)

    @property
    def ended(self) -> JobRecord | None:
        """The job's record once it has ended: its times, its attempts, its worker, and the original of a duplicate.

        It is not a field of the dataclass, so a view that returns the status as JSON does not reveal the worker's host.
        `dataclasses.replace` therefore keeps it only if you pass `ended=status.ended`.
        """
        return getattr(self, "_ended", None)  # decoders set only the fields

    @property
    def wait_reason(self) -> str | None:
        """Why the job has not started, such as `it is ready, but its queue is paused`; `None` once it has.

        It is a sentence for people, and its wording may change. Like `ended`, it is not a field of the dataclass.
        """
        return getattr(self, "_wait_reason", None)

    @property
    def bookmark(self) -> Any:
        """What the job has saved for its next run, as decoded JSON. Like `ended`, it is no field of the dataclass."""
        return getattr(self, "_bookmark", None)

    @property
    def runs(self) -> int:
        """How often the job has started: its attempts, its snoozes, and the runs that a stopping worker has ended."""
        return getattr(self, "_runs", None) or self.attempts

    @property
    def snoozes(self) -> int:
        """How many of its `runs` have ended with a snooze."""
        return getattr(self, "_snoozes", None) or 0

    @property
    def tree(self) -> str | None:
        """The uuid of the root of the job's tree, if it is in one. Like `ended`, it is no field of the dataclass."""
        return getattr(self, "_tree", None)

    @property
    def enqueued_by(self) -> str | None:
        """For a member of a tree, the uuid of the member that has enqueued it; otherwise `None`."""
        return getattr(self, "_enqueued_by", None)

    def _in_tree(self, tree: str | None, enqueued_by: str | None) -> Self:
        for name, value in zip(_TREE_SLOTS, (tree, enqueued_by), strict=True):
            object.__setattr__(self, name, value)
        return self

    def _with_runs(self, bookmark: Any, runs: int, snoozes: int) -> Self:
        for name, value in zip(_RUN_SLOTS, (bookmark, runs, snoozes), strict=True):
            object.__setattr__(self, name, value)
        return self

    def __replace__(self, /, **changes: Any) -> Self:
        """Lets `copy.replace` keep `ended`, the bookmark, the runs and the tree."""
        changes.setdefault("ended", self.ended)
        changed = replace(self, **changes)._in_tree(self.tree, self.enqueued_by)
        return changed._with_runs(self.bookmark, self.runs, self.snoozes)

    def __getstate__(self) -> list[Any]:
        """A pickle has the constructor's arguments, and the slots that are no fields."""
        return [getattr(self, name, None) for name in (*TaskStatus.__match_args__, *_later_names(self))]

    def __setstate__(self, arguments: list[Any]) -> None:
        count = len(TaskStatus.__match_args__)
        TaskStatus.__init__(self, *arguments[:count])
        for name, value in zip(_later_names(self), arguments[count:], strict=False):  # an older pickle has fewer
            object.__setattr__(self, name, value)


def _later_names(status: TaskStatus[Any]) -> list[str]:
    """What a pickle has after the positional arguments."""
    of_subclass = [field.name for field in fields(status) if field.name not in TaskStatus.__match_args__]
    return [*of_subclass, "_wait_reason", *_RUN_SLOTS, *_TREE_SLOTS]


class TaskFailed(LogMQError):
    """A job has ended without a return value. `status` says how."""

    def __init__(self, message: str, status: TaskStatus[Any]) -> None:
        super().__init__(message)
        self.status = status


class _JobOfTask[R]:
    """What `TaskJob` and `AsyncTaskJob` share: finds a job of a task, waits for it, and converts what is found."""

    def __init__(self, task: DefinedTask[..., Any], id: str | UUID, uuid: str | None = None) -> None:
        """Make a handle for a job of `task`. `id` is the job's place, or its uuid if the place is not known."""
        self._task = task
        self._id: str = str(id) if isinstance(id, UUID) else checked(id, str, "id")
        self._uuid = uuid or as_uuid(self._id)
        is_position = self._uuid is None if uuid is None else uuid != self._id
        self._place = (self._definition.topic, self._id) if is_position else None
        """The topic and the id under which it was last seen. None until it has been seen in a queue."""
        self._ended: JobInfo[bytes] | None = None
        """For the parent of a running job, how it has ended."""

    if not TYPE_CHECKING:  # or type checkers would accept any name

        def __getattr__(self, name: str) -> NoReturn:
            raise no_such_attribute(self, name, JOB_METHODS)

    def __getstate__(self) -> dict[str, Any]:
        """Return the state for a pickle, with the original task in place of a copy from `using`.

        A task is pickled by its name, which such a copy lacks. The two options that a job needs are stored separately.
        """
        task = self._definition
        if task is task.original:
            return vars(self)
        using = {"queue": queue_of(task.topic), "unique": bool(task.conditions.unique)}
        return {**vars(self), "_task": task.original.task, "_using": using}

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Restore a job from a pickle."""
        vars(self).update(state)
        if using := vars(self).pop("_using", None):
            self._task = self._task.using(**using)

    @property
    def _definition(self) -> TaskDefinition:
        """The definition of the task that this job calls."""
        return self._task._definition

    @property
    def uuid(self) -> str:
        """The job's unique id, which cannot be guessed. `task.job(uuid)` finds the job again, in any queue.

        Raises `ValueError` if this object was made from an `id`; `status().uuid` has the uuid then.
        """
        if self._uuid is None:
            raise ValueError(f"job {self._id} was given by its id, so its uuid is known only from status().uuid")
        return self._uuid

    @property
    def id(self) -> str:
        """The job's position in its queue, such as `0-17`; or its `uuid`, if this object was made from that.

        A position means another job after the task has moved to another queue, so store the `uuid` instead.
        """
        return self._id

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._task.name!r}, id={self.id!r})"

    def __json__(self) -> str:
        """What is stored if a task returns this job, also by Celery: its uuid if that is known, and else its id."""
        return self._uuid or self._id

    def _note_ended(self, job: JobInfo[bytes]) -> None:
        """Keep the description of a job if it has ended, so that `status` and `result` need no request."""
        if job.has_ended:
            self._ended = job

    async def _merged_into(
        self, admin: Admin, job: JobInfo[bytes], *, also_by_dedup_id: bool = False
    ) -> Original[JobInfo[bytes]] | None:
        """If `job` was merged into another job as a duplicate, find and return that original; otherwise None.

        A job that was skipped for its `dedup_id` counts as merged only with `also_by_dedup_id`.
        """

        async def find(reference: str) -> Original[JobInfo[bytes]]:
            """Look up the original by its id in this job's queue, or by its uuid in all queues of the group."""
            queue = self._queue(admin)
            if as_uuid(reference) is None:
                return Original(queue._topic, await queue.job(reference))
            return Original(*await queue.search(reference))

        is_unique = bool(self._definition.conditions.unique) if job.message is None else UNIQUE in job.message.headers
        return await merged_into(
            job, self._uuid or job.uuid, find, is_unique=is_unique, also_by_dedup_id=also_by_dedup_id
        )

    def _handle_of(self, original: Original[JobInfo[bytes]]) -> _JobOfTask[R]:
        """A handle for the original job that does the work of this duplicate. Raises: UnknownJob."""
        handle = _JobOfTask[R](self._task, original.job.id, original.job.uuid)
        handle._place = original.topic, original.job.id
        handle._check(original.job)
        return handle

    def _lookup(self) -> JobLookup:
        """Build the request with which the job is first asked for: by its place if known, or else by its uuid.

        Raises: InvalidJobId.
        """
        if self._place is None:
            return JobLookup(group_of(self._definition.topic), self._definition.topic, self.uuid, in_any_queue=True)
        topic, id = self._place
        return JobLookup(group_of(topic), topic, checked_id(id))

    def _looked_up(self, lookup: JobLookup, response: JobLookupResponse | None) -> JobInfo[bytes] | None:
        """Check and convert the report that a lookup has returned, and remember the job's place. Raises: UnknownJob.

        Returns None if there is no report or the job is a duplicate. The caller then asks over HTTP.
        """
        if response is None or (report := response.job) is None:
            return None
        if report.ended is not None and report.ended.duplicate_of is not None:
            return None
        topic = response.topic or lookup.topic
        job = job_info_of(topic, report, decodes_result=False)
        self._check(job)
        self._place = topic, job.id
        return job

    async def _find_original(self, admin: Admin) -> JobInfo[bytes]:
        """Describe the job, or for a duplicate the original job that does its work. Raises: UnknownJob."""
        handle = self
        job = await self._find(admin)
        while (original := await handle._merged_into(admin, job)) is not None:
            handle = self._handle_of(original)
            job = original.job
        return job

    async def _sight(self, admin: Admin) -> Sighting:
        """Find the job for `subscribe`. Raises: UnknownJob.

        Output does not name its task. So a job that the broker has forgotten is accepted only if any task will do, or
        if this object has seen it in its queue.
        """
        try:
            job = await self._find(admin)
        except UnknownJob as unknown:
            may_be_of_other_task = self._task.name != ANY_TASK and self._place is None
            if self._uuid is None or may_be_of_other_task:
                raise
            if await self._queue(admin).is_forgotten(self._uuid):
                return Sighting(self._uuid, "finished", unknown=unknown)
            raise  # it belongs to another task
        return await self._sighting_of(admin, job)

    async def _sighting_of(self, admin: Admin, job: JobInfo[bytes]) -> Sighting:
        """Describe a job that was found for `subscribe`, with the way to learn of its end.

        For a duplicate, this describes the original job.
        """
        if (original := await self._merged_into(admin, job, also_by_dedup_id=True)) is not None:
            return await self._handle_of(original)._sighting_of(admin, original.job)
        if (uuid := self._uuid or job.uuid) is None:
            raise self._unknown()
        if job.has_ended:
            return Sighting(uuid, _state_of(job), look_again=partial(self._sight_again, admin))
        return Sighting(uuid, _state_of(job), partial(self._sight_at_end, admin))

    async def _sight_again(self, admin: Admin) -> Sighting:
        """Look up a job that had ended once more, and describe it for `subscribe`."""
        return await self._sighting_of(admin, await self._find(admin))

    async def _sight_at_end(self, admin: Admin) -> Sighting:
        """Wait without a limit until the job has ended, and describe it for `subscribe`."""
        if self._place is None:
            await self._find_in_queue(admin, inf)
        assert self._place is not None
        job = await self._queue(admin).wait(self._place[1], None)
        self._check(job)
        return await self._sighting_of(admin, job)

    def _queue(self, admin: Admin) -> QueueAdmin:
        """The object for requests about the job's queue, which leaves results undecoded."""
        topic = self._definition.topic if self._place is None else self._place[0]
        return QueueAdmin(admin, group_of(topic), topic, decodes_results=False)

    async def _find(self, admin: Admin) -> JobInfo[bytes]:
        """Describe the job, whether it is in its queue or still in an outbox. Raises: UnknownJob."""
        found = await self._locate(admin)
        if isinstance(found, JobInfo):
            return found

        job = self._unrelayed(found)
        if found.refused is None:
            return job
        return replace(job, wait_reason=f"{job.wait_reason}: {await self._cause_of_wait(admin, found)}")

    async def _cause_of_wait(self, admin: Admin, found: Unrelayed) -> str:
        """In words for an error message, why a job is still in the outbox."""
        if found.refused is None:
            return "is a worker running?"
        reason = await OutboxAdmin(admin, self._definition.client.registry.group).reason_of(self.uuid)
        return f"the broker has refused it: {reason or 'the log of the workers says why'}"

    async def _locate(self, admin: Admin) -> JobInfo[bytes] | Unrelayed:
        """The job in its queue, or its row in an outbox. Raises: UnknownJob."""
        if self._place is not None:
            job = await self._at_place(admin, self._place[1])
            self._check(job)
            return job

        lookups = self._definition.client.registry.outbox_lookups
        if lookups:
            with suppress(UnknownJob):  # most jobs have been relayed, and need no query
                return await self._search(admin)
        for find in lookups:
            if (found := await asyncio.to_thread(find, self.uuid)) is not None:
                self._check(self._unrelayed(found))
                return found
        # A relay sends a job before it deletes the row, so the broker has to be asked last.
        return await self._search(admin)

    async def _search(self, admin: Admin) -> JobInfo[bytes]:
        """Find the job by its uuid in the queues of its group, and remember its place. Raises: UnknownJob."""
        topic, job = await self._queue(admin).search(self.uuid)
        self._check(job)
        self._place = topic, job.id
        return job

    def _unrelayed(self, found: Unrelayed) -> JobInfo[bytes]:
        """Describe a job that is still in an outbox, as a ready or a delayed job without attempts."""
        message = found.message
        now_ms = self._definition.client.now_ms()
        due_ms, _, _ = read_job_headers(message.headers, now_ms)
        is_delayed = due_ms is not None and due_ms > now_ms
        task, uuid = identity_in(message.value)

        job: JobInfo[bytes] = JobInfo(
            self.uuid, "delayed" if is_delayed else "ready", 0, None, None, None, None, uuid=uuid, task=task
        )
        tree, enqueued_by = member_in(message.headers) or (None, None)
        return replace(job, in_queue=True, wait_reason="it is still in the outbox", tree=tree, enqueued_by=enqueued_by)

    async def _find_in_queue(
        self, admin: Admin, wait_s: float, *, cancels_refused: bool = False
    ) -> JobInfo[bytes] | None:
        """Describe the job in its queue, waiting up to `wait_s` while it is still in an outbox.

        With `cancels_refused`, a row that the broker has refused is cancelled, and the result is None. Raises:
        UnknownJob, TimedOut.
        """
        began_s = monotonic()
        pause_s = _RELAY_POLL_MIN_S
        has_warned = False
        while True:
            found = await self._locate(admin)
            if isinstance(found, JobInfo):
                return found
            if cancels_refused and found.refused is not None and await self._cancel_row(admin, found):
                return None

            waited_s = monotonic() - began_s
            cause = await self._cause_of_wait(admin, found)
            if waited_s >= wait_s:
                raise TimedOut(f"job {self.id} is still in the outbox after {wait_s:g} s; {cause}")
            if waited_s >= _RELAY_WAIT_S and not has_warned:
                _log.warning("waiting for job %s, which is still in the outbox; %s", self.id, cause)
                has_warned = True
            await asyncio.sleep(min(pause_s, wait_s - waited_s))
            pause_s = min(2 * pause_s, _RELAY_POLL_MAX_S)

    async def _cancel_row(self, admin: Admin, found: Unrelayed) -> bool:
        """Delete an outbox row that the broker has refused, and record the job as cancelled.

        Returns False if the row could not be deleted.
        """
        row = found.refused
        assert row is not None
        if not await asyncio.to_thread(row.delete):
            return False
        deleted = RefusedRow(self.uuid, row.topic, self._task.name)
        await record_cancellations(admin, group_of(row.topic), {deleted: member_in(found.message.headers)})
        return True

    async def _at_place(self, admin: Admin, id: str) -> JobInfo[bytes]:
        """Describe the job with this id in its queue, and create that queue if only its topic exists.

        After a topic was deleted, a send creates the topic again, but only a worker would create its queue.
        """
        queue = self._queue(admin)
        with suppress(UnknownQueue):
            return await queue.job(id)

        try:
            await admin.describe_topic(queue._topic)
        except UnknownTopic:
            raise self._unknown() from None
        await queue.create()
        return await queue.job(id)

    async def _wait_in(
        self, admin: Admin, wait_s: float | None, uuids: list[str], spent_s: float = 0.0, *, is_in_task: bool
    ) -> JobInfo[bytes]:
        """Wait for the job to end. If the caller is a task, and so keeps a worker busy, a long wait logs a warning."""
        if not is_in_task:
            return await self._wait(admin, wait_s, uuids, spent_s)
        warning = asyncio.get_running_loop().call_later(_SUBTASK_WAIT_S, _warn_once_of_deadlock, self._task.name)
        try:
            return await self._wait(admin, wait_s, uuids, spent_s)
        finally:
            warning.cancel()

    async def _wait(self, admin: Admin, wait_s: float | None, uuids: list[str], spent_s: float = 0.0) -> JobInfo[bytes]:
        """Wait until the job has ended, and return it. For a duplicate, wait for its original and return that.

        Without a timeout, this adds to `uuids` each job that it waits for.
        """
        if wait_s is None and self._uuid is not None:
            uuids.append(self._uuid)
        began_s = monotonic() - spent_s

        def rest_s() -> float | None:
            """The seconds that are left of the caller's timeout; None without a timeout."""
            return None if wait_s is None else max(0, round(began_s + wait_s - monotonic(), 3))

        if self._place is not None:
            job = await self._queue(admin).wait(self._place[1], wait_s, spent_s)
        else:
            finding = self._find_in_queue(admin, inf if wait_s is None else wait_s)
            found = await in_time(f"find job {self.id}", (wait_s or inf) - spent_s + OVERTIME_S, finding)
            assert found is not None
            job = found if found.has_ended else await self._queue(admin).wait(found.id, rest_s())
        self._check(job)
        original = await self._merged_into(admin, job)
        return job if original is None else await self._handle_of(original)._wait(admin, rest_s(), uuids)

    async def _history(self, admin: Admin) -> list[JobRecord]:
        """Fetch the records of the job's attempts. A job that is still in an outbox has none."""
        job = await self._find(admin)
        if self._place is None:  # it is in an outbox
            return []
        return await self._queue(admin).history(job.id)

    async def _cancel(self, admin: Admin) -> bool:
        """Cancel the job, after waiting for it to leave an outbox. Returns False if the job has already ended."""
        job = await self._leave_outbox(admin)
        return job is None or await self._cancel_work(admin, job)

    async def _leave_outbox(self, admin: Admin) -> JobInfo[bytes] | None:
        """Wait until the job is in its queue, and describe it. A refused row is cancelled, and the result is None."""
        client = self._definition.client
        if client.registry.outbox is not None and django.is_testing():
            await asyncio.to_thread(client.registry.relay_for_test, cast("WorkerClient", client.public))
        return await self._find_in_queue(admin, _RELAY_WAIT_S, cancels_refused=True)

    async def _cancel_work(self, admin: Admin, job: JobInfo[bytes]) -> bool:
        """Cancel a job that was found in its queue; for a duplicate, its original. Returns False if that has ended."""
        if not job.has_ended:
            try:
                return await self._queue(admin).change_jobs("cancel", [job.id], running=True) > 0
            except JobFinished:  # it may have been merged since it was found
                job = await self._find(admin)

        try:
            original = await self._merged_into(admin, job)
        except UnknownJob:  # the original has ended long ago
            return False
        return original is not None and await self._handle_of(original)._cancel_work(admin, original.job)

    async def _retry(self, admin: Admin, fresh: bool) -> bool:
        """Make the job ready if it has failed; for a duplicate, its original. Returns whether the job is now ready."""
        checked(fresh, bool, "fresh")
        self._ended = None
        job = await self._find(admin)
        if (original := await self._merged_into(admin, job)) is not None:
            return await self._handle_of(original)._retry(admin, fresh)
        if job.state != "failed" or not job.in_queue:
            return False
        try:
            return await self._queue(admin).change_jobs("retry", [job.id], fresh=fresh) > 0
        except JobFinished:
            return False

    def _unknown(self) -> ServerError:
        """The `UnknownJob` error which says that the task has no job with this id."""
        return ServerError("UNKNOWN_JOB", f"task {self._task.name} has no job {self.id}")

    def _check(self, job: JobInfo[bytes]) -> None:
        """Raise `UnknownJob` for the job of another task, or one that has got this job's place after a loss of data.

        An id often comes from a URL, and must not reach the jobs of other tasks in the same queue.
        """
        if job.message is not None:
            task, uuid = identity_in(job.message.value)
        elif job.task is not None:
            task, uuid = job.task, job.uuid
        else:  # an earlier release has stored its result, without a record
            return
        if self._task.name == ANY_TASK and task is not None and self._uuid == uuid:
            self._task = self._definition.other_task(task)
        if task != self._task.name[:TASK_NAME_LENGTH_MAX] or self._uuid not in {None, uuid}:
            raise self._unknown()

    def _status_of(self, job: JobInfo[bytes]) -> TaskStatus[R]:
        """Convert the broker's description of a job into a `TaskStatus`, with the result decoded if the job is done."""
        state = _state_of(job)
        attempts = job.attempts
        error = job.error
        if state == "failed" and not job.in_queue and job.ended is not None:  # without a dead letter
            attempts = job.ended.attempts
            error = job.ended.error
        if state in {"cancelled", "expired"} and job.ended is not None and not job.ended.attempts:
            error = job.ended.error

        result: Any = None
        problem = job.snooze_reason
        if job.outcome == "done":
            try:
                result = self._definition.signature.decode_result(EncodedResult(job.result, job.result_problem))
            except TypeError as misfit:
                problem = str(misfit)
                result = UnreadableResult(problem)
        status: TaskStatus[R] = TaskStatus(
            state,
            attempts,
            job.progress,
            result,
            error,
            problem,
            job.uuid,
            job.ended,
            job.waits_for,
            wait_reason=job.wait_reason,
        )
        status._in_tree(job.tree, job.enqueued_by)
        return status._with_runs(job.bookmark, job.runs, (job.ended or job).snoozes)

    def _decoded(self, result: EncodedResult) -> R:
        """Convert the JSON of the job's result to the task's return type. Raises: TypeError."""
        try:
            return cast(R, self._definition.signature.decode_result(result))
        except TypeError as misfit:
            raise TypeError(f"job {self.id} is done, but {misfit}") from None

    def _result_of(self, job: JobInfo[bytes]) -> R:
        """The return value of a job that has ended. Raises: TaskFailed, if the job has no result; TypeError."""
        if job.outcome == "done":
            return self._decoded(EncodedResult(job.result, job.result_problem))

        status = self._status_of(job)
        if status.state == "failed":
            how = f"has failed: {status.error}"
        elif status.state == "cancelled":
            how = "was cancelled" if status.error is None else f"was cancelled: {status.error}"
        elif status.state == "expired":
            how = f"has expired: {status.error}"
        elif status.ended is not None and status.ended.duplicate_of is not None:
            how = f"has no result, since it was a duplicate of job {status.ended.duplicate_of}"
        elif status.state == "done":
            how = "is done, but has no result: none was kept"
        else:
            how = "has no result: none was kept, it has expired, or the job was a duplicate"
        raise TaskFailed(f"job {self.id} of task {self._task.name} {how}", status)


def _state_of(job: JobInfo[bytes]) -> TaskState:
    """The state of a task's job. Only the jobs of Celery have further states."""
    return cast(TaskState, job.state)


@cache
def _warn_once_of_deadlock(awaited_task: str) -> None:
    """Warn, once for each awaited task, that a task which waits for another task's result may wait for ever."""
    _log.warning(
        "a task is waiting for the result of task %s, and keeps its place in the worker meanwhile; if no other place is"
        " free, it waits for ever. Move what follows into a task of its own: other_task.using(after=job).enqueue(...)",
        awaited_task,
    )


def _is_in_task() -> bool:
    """Whether the caller is part of a task that a worker is running."""
    return task_context.get(None) is not None


class TaskJob[R](_JobOfTask[R]):
    """One call of a task. Get one from `Task.enqueue`, `Task.job` or an outbox.

    Its methods are thread-safe, and raise `UnknownJob` if the task has no job with this id.
    """

    def status(self) -> TaskStatus[R]:
        """Return the job's state, with its progress, its return value or its error."""
        if self._ended is not None:
            return self._status_of(self._ended)
        return self._status_of(self._look_up() or self._run(self._find_original))

    def _look_up(self) -> JobInfo[bytes] | None:
        """Describe the job without HTTP, if that is possible. Raises: InvalidJobId, UnknownJob."""
        lookup = self._lookup()
        return self._looked_up(lookup, self._definition.client.runner().session.job_lookups.find(lookup))

    def result(self, timeout: Duration | None = None) -> R:
        """Wait until the job has ended, through all its retries, and return what the function has returned.

        Raises `TaskFailed` if it has ended in any other way or has no result, and `TimedOut` after `timeout` seconds.
        Raises `TypeError` if JSON would have changed the return value, or the stored value no longer fits its type.

        In an async task this holds up all async jobs of the worker, so use the job from `aenqueue` there. In a worker
        for `@mq.task` without child processes, the call raises `RuntimeError` if it has no `timeout` and the job that
        it waits for has already started on the same event loop.
        """
        wait_s = wait_seconds(timeout)
        if self._ended is not None:
            return self._result_of(self._ended)
        began_s = monotonic()
        if self._place is None and (found := self._look_up()) is not None and found.has_ended:
            return self._result_of(found)
        if (result := self._quick_result(wait_s)) is not None:
            return self._decoded(result)

        spent_s = monotonic() - began_s
        is_in_task = _is_in_task()  # the client's event loop has another context
        uuids: list[str] = []
        with blocking_wait(uuids) as watched:
            job = self._run(lambda admin: watched(self._wait_in(admin, wait_s, uuids, spent_s, is_in_task=is_in_task)))
        return self._result_of(job)

    def _quick_result(self, wait_s: float | None) -> EncodedResult | None:
        """Wait a moment on a direct link, and return the job's encoded result if the job is done by then.

        Returns None in every other case, including a failed job, which is then left to `_wait`.
        """
        if self._place is None or self._uuid is None:
            return None
        topic, id = self._place
        session = self._definition.client.runner().session
        job = session.direct_watch.wait(group_of(topic), topic, JobId.parse(id), wait_s)
        if job is None or job.outcome != "done":
            return None
        is_this_job = job.identity() == (self._task.name[:TASK_NAME_LENGTH_MAX], self._uuid)  # see `_check`
        json, problem = split_result(job.result)
        return EncodedResult(Raw(json), problem) if is_this_job and json is not None else None

    def history(self) -> list[JobRecord]:
        """Return the records of the attempts that have ended, the oldest first."""
        return self._run(self._history)

    def cancel(self) -> bool:
        """Cancel the job, even if it is running. Returns whether it did, which it does not if the job has ended.

        If a unique or debounced call was merged into another job, that job is cancelled, for all of its calls.

        A job in an outbox is cancelled once a worker has moved it to its queue, or else this raises `TimedOut`. If
        the broker has refused it, its row is deleted at once.
        """
        return self._run(self._cancel)

    def retry(self, *, fresh: bool = False) -> bool:
        """Make a failed job ready again, with the same uuid and new attempts. Returns whether it did.

        It returns `False` for a job that has not failed, and for a failed job that the broker no longer keeps.
        The job resumes at its bookmark, unless `fresh` is true.
        """
        return self._run(partial(self._retry, fresh=fresh))

    def _run[T](self, call: Callable[[Admin], Coroutine[Any, Any, T]]) -> T:
        """Run a request about the job on the client's event loop, and block until it has its result."""
        runner = self._definition.client.runner()
        return runner.call(call(runner.session.admin))


class AsyncTaskJob[R](_JobOfTask[R]):
    """One call of a task. Get one from `AsyncTask.enqueue`, `AsyncTask.job` or an outbox.

    Its methods raise `UnknownJob` if the task has no job with this id.
    """

    async def status(self) -> TaskStatus[R]:
        """Return the job's state, with its progress, its return value or its error."""
        if self._ended is not None:
            return self._status_of(self._ended)
        return self._status_of(await self._look_up() or await self._find_original(self._admin()))

    async def _look_up(self) -> JobInfo[bytes] | None:
        """Describe the job without HTTP, if that is possible. Raises: InvalidJobId, UnknownJob."""
        lookup = self._lookup()
        return self._looked_up(lookup, await self._definition.client.session().job_lookups.find_async(lookup))

    async def result(self, timeout: Duration | None = None) -> R:  # noqa: ASYNC109 - the broker does the waiting
        """Wait until the job has ended, through all its retries, and return what the function has returned.

        Raises `TaskFailed` if it has ended in any other way or has no result, and `TimedOut` after `timeout` seconds.
        Raises `TypeError` if JSON would have changed the return value, or the stored value no longer fits its type.
        """
        wait_s = wait_seconds(timeout)
        if self._ended is not None:
            return self._result_of(self._ended)
        began_s = monotonic()
        if self._place is None and (found := await self._look_up()) is not None and found.has_ended:
            return self._result_of(found)

        spent_s = monotonic() - began_s
        return self._result_of(await self._wait_in(self._admin(), wait_s, [], spent_s, is_in_task=_is_in_task()))

    async def history(self) -> list[JobRecord]:
        """Return the records of the attempts that have ended, the oldest first."""
        return await self._history(self._admin())

    @must_be_awaited(lambda job: f"job {job.id} was not cancelled, since the call was never awaited")
    async def cancel(self) -> bool:
        """Cancel the job, even if it is running. Returns whether it did, which it does not if the job has ended.

        If a unique or debounced call was merged into another job, that job is cancelled, for all of its calls.

        A job in an outbox is cancelled once a worker has moved it to its queue, or else this raises `TimedOut`. If
        the broker has refused it, its row is deleted at once.
        """
        return await self._cancel(self._admin())

    @must_be_awaited(lambda job: f"job {job.id} was not retried, since the call was never awaited")
    async def retry(self, *, fresh: bool = False) -> bool:
        """Make a failed job ready again, with the same uuid and new attempts. Returns whether it did.

        It returns `False` for a job that has not failed, and for a failed job that the broker no longer keeps.
        The job resumes at its bookmark, unless `fresh` is true.
        """
        return await self._retry(self._admin(), fresh)

    def _admin(self) -> Admin:
        """The object through which the client's session makes requests about jobs."""
        return self._definition.client.session().admin
