"""The administration of queues, through the broker's HTTP API."""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from functools import partial
from math import inf
from typing import Any, NamedTuple, get_args
from uuid import UUID

import msgspec
from msgspec.structs import replace

from logmq.api.admin.topics import Admin
from logmq.api.arguments.values import duration_ms, group_name
from logmq.api.job_reports import JobInfo, JobRecord, QueueInfo, QueueSettings, WorkerInfo
from logmq.api.kafka.retry import OVERTIME_S, in_time
from logmq.api.reading.answers import record_of
from logmq.api.reading.direct import record_from
from logmq.api.reading.key_watches import JobWatch
from logmq.api.record import Receipt, Record, time_of
from logmq.client.errors import ServerError, TimedOut
from logmq.client.listings import listed_jobs, listed_queues
from logmq.config.groups import (
    DEAD_LETTER_TOPIC,
    NEVER_SKIP,
    QUEUE_SETTINGS,
    for_queue,
    is_task_queue,
    limit_name,
    short_name_problem,
)
from logmq.diagnostics.log_relay import logger
from logmq.errors import (
    InvalidJobId,
    InvalidSetting,
    LogMQError,
    NotAuthorized,
    UnknownGroup,
    UnknownJob,
    UnknownQueue,
    WrongJobState,
)
from logmq.limits import JOB_DELAY_MAX_MS, JOBS_TAKEN_MAX
from logmq.runtime.clock import monotonic
from logmq.values.arguments import check_count, check_number, checked
from logmq.wire import job_records
from logmq.wire.changed_results import split_result
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.groups import ALTER_GROUP_SETTINGS, LIST_GROUP_SETTINGS, GroupSettingsChange
from logmq.wire.http.queues import (
    CANCEL_JOBS,
    CREATE_QUEUE,
    DELETE_QUEUE,
    DESCRIBE_JOB,
    DESCRIBE_QUEUE,
    FIND_JOB,
    LIST_PARENTS,
    PAUSE_QUEUE,
    RESUME_QUEUE,
    RETRY_JOBS,
    FindJobQuery,
    JobAnswer,
    JobQuery,
    JobsQuery,
    JobsToCancel,
    JobsToRetry,
    ParentAnswer,
    ParentPage,
    ParentsQuery,
    QueueAnswer,
    skipped_warning,
)
from logmq.wire.http.tasks import DEFAULT_GROUP
from logmq.wire.job_state import CountedState, DroppedState, RetriedState
from logmq.wire.jobs import JobId, JobReport

_log = logger("logmq.jobs")

type JobReference = str | UUID | Receipt | JobInfo[Any] | Record[Any]
type _BlockingWatch = Callable[[str, str, JobId, float | None], JobReport | None]

SETTINGS: Mapping[str, tuple[str, type]] = {
    "max_attempts": ("share.delivery.count.limit", int),
    "backoff": ("queue.backoff.ms", timedelta),
    "max_backoff": ("queue.backoff.max.ms", timedelta),
    "lock_time": ("share.record.lock.duration.ms", timedelta),
    "key_order": ("queue.key.order", bool),
    "max_in_progress": ("queue.max.in.progress", int),
    "rate_limit": ("queue.rate.limit", float),
    "dedup_window": ("queue.deduplication.window.ms", timedelta),
    "dead_letter_topic": (DEAD_LETTER_TOPIC, str),
    "hold_retention": ("queue.retention.hold", bool),
    "start": ("share.auto.offset.reset", str),
    "result_retention": ("queue.result.retention.ms", timedelta),
    "keep_records": ("queue.job.records", bool),
}
"""For each attribute of `QueueSettings`, the broker's name for it and its type."""

_UNATTENDED_S = 5.0
"""How long a wait lasts before it asks whether the queue has a worker."""
_WORKER_CHECK_S = 60.0
"""The shortest time between two such questions of a client about one queue."""
_STATES = {"retry": RetriedState, "cancel": DroppedState}


class InvalidDuration(InvalidSetting, ValueError):
    """A duration is out of range for every setting. Like other wrong arguments, it is also a `ValueError`."""


class _JobWithRawResult(JobAnswer, frozen=True):
    result: msgspec.Raw = msgspec.Raw(b"null")


class _ParentWithRawResult(ParentAnswer, frozen=True):
    job: _JobWithRawResult | None


class _ParentsWithRawResults(ParentPage, frozen=True):
    parents: list[_ParentWithRawResult]  # type: ignore[assignment]


class FoundParent(NamedTuple):
    """A job that another runs after. Its result is a `msgspec.Raw`; `job` is None if the broker does not know it."""

    uuid: str
    job: JobInfo[Any] | None


async def all_queues(admin: Admin, group: str | None) -> list[QueueInfo]:
    """The queues of one group, or of all groups."""
    groups = [one.group for one in await listed_queues(admin.caller("list queues"))] if group is None else [group]
    found = []
    for name in dict.fromkeys(groups):
        with suppress(UnknownGroup):
            found += await admin.queues_of(name)
    return list(map(_queue_info, found))


class QueueAdmin:
    """The calls of `Queue`. All of them retry until the client's deadline."""

    def __init__(self, admin: Admin, group: str, topic: str, *, decodes_results: bool = True) -> None:
        """Make requests about one group's queue for one topic.

        Without `decodes_results`, the result of a job is a `msgspec.Raw` with its JSON as it was stored.
        """
        self._admin = admin
        self._decodes_results = decodes_results
        self._group = group_name(group)
        self._topic = topic
        self._queue = {"group": self._group, "topic": topic}
        """The variable parts of the queue's paths."""
        self._name = f"the queue of group {group} for {topic}"

    async def create(self, *, has_topic: bool = False) -> None:
        """Create the queue, and its topic if the broker allows that. `has_topic` saves the lookup."""
        if not has_topic:
            await self._admin.find_or_create_topic(self._topic)
        await self._call(f"create {self._name}", CREATE_QUEUE(**self._queue))

    async def info(self) -> QueueInfo:
        """The queue's counts and workers."""
        return _queue_info(await self._call(f"describe {self._name}", DESCRIBE_QUEUE(**self._queue)))

    async def delete(self) -> None:
        """Delete the queue."""
        request = DELETE_QUEUE(**self._queue)
        describe = DESCRIBE_QUEUE(**self._queue)
        with self._unknown_as_queue():
            await self._admin.caller(f"delete {self._name}").call_once(request, describe, UnknownQueue, UnknownGroup)

    async def pause(self) -> None:
        """Pause the queue."""
        await self._call(f"pause {self._name}", PAUSE_QUEUE(**self._queue))

    async def resume(self) -> None:
        """Resume the queue."""
        await self._call(f"resume {self._name}", RESUME_QUEUE(**self._queue))

    async def job(self, job: JobReference) -> JobInfo[Any]:
        """One job, with bytes as its value."""
        id = self._id_of(job)
        found = await self._call(f"find job {id} in {self._name}", self._describe(id, JobQuery()))
        return self._job_info(await self._unmasked(found))

    async def _unmasked(self, job: JobAnswer) -> JobAnswer:
        """A program gets a message as it was sent, so a job whose secrets were masked is read again."""
        if not job.masked:
            return job
        whole = await self._call(f"read job {job.id} in {self._name}", self._describe(job.id, JobQuery(secrets=True)))
        return replace(job, record=whole.record)

    async def history(self, job: JobReference) -> list[JobRecord]:
        """The records of a job's attempts."""
        id = self._id_of(job)
        found = await self._call(f"find job {id} in {self._name}", self._describe(id, JobQuery(history=True)))
        return list(map(job_record_of, found.history or ()))

    async def search(self, uuid: str) -> tuple[str, JobInfo[Any]]:
        """The job with a uuid and its topic, in this queue or else in any other of the group."""
        request = FIND_JOB(FindJobQuery(topic=self._topic), group=self._group, job=uuid)
        if not self._decodes_results:
            request = request.with_answer(_JobWithRawResult)
        try:
            found = await self._admin.call(f"find job {uuid}", request)
        except UnknownGroup:
            raise ServerError("UNKNOWN_JOB", f"group {self._group} has no job {uuid}") from None
        topic = found.topic or self._topic
        queue = QueueAdmin(self._admin, self._group, topic)
        return topic, queue._job_info(await queue._unmasked(found))

    async def is_forgotten(self, uuid: str) -> bool:
        """Whether no queue of the group has the job with a uuid.

        Raises: UnknownJob, if the job is unfinished in another group or in a queue that this user may not read.
        """
        request = FIND_JOB(FindJobQuery(topic=self._topic, check_elsewhere=True), group=self._group, job=uuid)
        try:
            await self._admin.call(f"find job {uuid}", request.with_answer(_JobWithRawResult))
        except UnknownGroup, UnknownJob:
            return True
        except WrongJobState:
            reason = "it belongs to another application, or is in a queue that this user may not read"
            raise ServerError("UNKNOWN_JOB", f"group {self._group} has no job {uuid}; {reason}") from None
        return False

    async def parents(self, id: str) -> list[FoundParent]:
        """The jobs that a job runs after, with their results."""
        found: list[FoundParent] = []
        after: int | None = 0
        while after is not None:
            request = LIST_PARENTS(ParentsQuery(after, results=True), job=id, **self._queue)
            page = await self._call(f"list the parents of job {id}", request.with_answer(_ParentsWithRawResults))
            found += [
                FoundParent(one.uuid, None if one.job is None else self._job_info(one.job)) for one in page.parents
            ]
            after = page.next
        return found

    def _describe(self, id: str, query: JobQuery) -> HttpRequest[JobAnswer]:
        request = DESCRIBE_JOB(query, job=id, **self._queue)
        return request if self._decodes_results else request.with_answer(_JobWithRawResult)

    def wait_directly(self, job: JobReference, wait_s: float | None, watch: _BlockingWatch) -> JobInfo[Any] | None:
        """One job, if `watch` reports its end on the caller's own thread; None if `wait` is needed."""
        text = self._id_of(job)
        if job_records.as_uuid(text) is not None:
            return None
        report = watch(self._group, self._topic, JobId.parse(text), wait_s)
        return None if report is None else job_info_of(self._topic, report, decodes_result=self._decodes_results)

    async def wait(self, job: JobReference, wait_s: float | None, spent_s: float = 0.0) -> JobInfo[Any]:
        """One job, once it has ended. The client's own timeout limits how long an outage may last.

        `spent_s` is the part of `wait_s` that has already passed.
        """
        text = self._id_of(job)
        if job_records.as_uuid(text) is not None:
            text = (await in_time(f"find job {text}", wait_s or inf, self.job(text))).id
        id = JobId.parse(text)
        watch = JobWatch(self._group, self._topic, id, partial(self._if_ended, id))
        state = ""
        if wait_s == 0:
            state = await self._last_look(watch)
        else:
            with self._admin.watches.watching(watch):
                await self._await_end(watch, None if wait_s is None else wait_s - spent_s)
                if not watch.outcome.done():
                    state = await self._brief_last_look(watch)

        if not watch.outcome.done():
            raise TimedOut(f"job {id} of topic {self._topic} has not ended within {wait_s:g} s: {state}")
        outcome = watch.outcome.result()
        if isinstance(outcome, LogMQError):
            raise outcome
        if isinstance(outcome, JobReport):
            return job_info_of(self._topic, outcome, decodes_result=self._decodes_results)
        return self._job_info(await self._unmasked(outcome))

    async def _await_end(self, watch: JobWatch, wait_s: float | None) -> None:
        """Wait for a watch, and log a warning if it goes on because the queue has no worker."""
        if wait_s is not None and wait_s <= _UNATTENDED_S:
            await asyncio.wait([watch.outcome], timeout=wait_s)
            return

        began_s = monotonic()
        await asyncio.wait([watch.outcome], timeout=_UNATTENDED_S)
        if watch.outcome.done():
            return
        warning = asyncio.ensure_future(self._warn_if_unattended(watch.job))
        try:
            await asyncio.wait([watch.outcome], timeout=None if wait_s is None else began_s + wait_s - monotonic())
        finally:
            warning.cancel()

    async def _warn_if_unattended(self, id: JobId) -> None:
        checked_s = self._admin.worker_checks_s
        if monotonic() < checked_s.get((self._group, self._topic), -inf) + _WORKER_CHECK_S:
            return
        checked_s[self._group, self._topic] = monotonic()
        if await self._lacks_workers():
            _log.warning("waiting for job %s, but no worker serves %s; is one running?", id, self._name)

    async def _lacks_workers(self) -> bool:
        """Whether jobs are ready, and no worker holds or waits for one. False if that cannot be found out."""
        with suppress(LogMQError, TimeoutError):
            async with asyncio.timeout(OVERTIME_S), self._admin.last_looks:
                queue = await self._admin.caller(f"describe {self._name}").try_once(DESCRIBE_QUEUE(**self._queue))
                return bool(queue.ready and not queue.workers)
        return False

    async def _brief_last_look(self, watch: JobWatch) -> str:
        """Take a last look at a watched job after the caller's deadline, and say why the job has not ended.

        The look is limited to `OVERTIME_S`, so that a silent broker does not hold the caller up for long.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(OVERTIME_S):
                return await self._last_look(watch)
        return "its state is unknown"

    async def _last_look(self, watch: JobWatch) -> str:
        """End a watch if its job has ended, and otherwise say what keeps it."""
        try:
            async with asyncio.timeout(OVERTIME_S):
                await self._admin.last_looks.acquire()
        except TimeoutError:
            return "its state is unknown"
        try:
            if watch.outcome.done():
                return ""
            found = await self._look_up(watch.job)
        except UnknownQueue as error:
            return str(error)
        finally:
            self._admin.last_looks.release()
        if found.has_ended:
            watch.end(found)
        if found.wait_reason is not None:
            return found.wait_reason
        if found.state == "cancelled":
            return "it was cancelled, but its worker has yet to stop it"
        return f"it is {found.state}" if found.waits_for is None else f"it waits for {found.waits_for}"

    async def _if_ended(self, id: JobId) -> JobAnswer | None:
        """The job if it has ended."""
        with suppress(UnknownQueue):
            found = await self._look_up(id)
            if found.has_ended:
                return found
        return None

    async def _look_up(self, id: JobId) -> JobAnswer:
        request = self._describe(str(id), JobQuery())
        with self._unknown_as_queue():
            return await self._admin.caller(f"wait for job {id} in {self._name}").try_once(request)

    async def list_jobs(self, state: CountedState, limit: int | None, search: str) -> list[JobInfo[Any]]:
        """The jobs in a state, with bytes as their values."""
        check_states([state], CountedState)
        if limit is not None:
            limit = check_count(limit, "limit", 1)
        query = JobsQuery(state, search=checked(search, str, "search"))
        caller = self._admin.caller(f"list the jobs in {self._name}")
        with self._unknown_as_queue():
            jobs, _ = await listed_jobs(caller, self._group, self._topic, query, limit, list[JobAnswer])
            if any(job.masked for job in jobs):
                query = replace(query, secrets=True)
                jobs, _ = await listed_jobs(caller, self._group, self._topic, query, limit, list[JobAnswer])
        return list(map(self._job_info, jobs))

    async def change_jobs(
        self,
        action: str,
        jobs: Sequence[JobReference],
        running: bool = False,
        *,
        fresh: bool = False,
        out_of_order: bool = False,
        if_state: Any = None,
    ) -> int:
        """Retry or cancel some jobs, if they are in `if_state`. With `running`, it also cancels running ones."""
        if if_state is not None:
            check_states([if_state], RetriedState if action == "retry" else CountedState)
        ids = list(dict.fromkeys(map(self._id_of, jobs)))
        if len(ids) > JOBS_TAKEN_MAX:
            raise ValueError(f"{action} takes at most {JOBS_TAKEN_MAX} jobs at once, not {len(ids)}; see {action}_all")
        if checked(running, bool, "running") and ids:
            request = CANCEL_JOBS(JobsToCancel(ids, running=True, if_state=if_state), **self._queue)
            return (await self._call(f"cancel jobs in {self._name}", request)).count
        return await self._change_jobs(action, ids, None, fresh, out_of_order, if_state) if ids else 0

    async def change_all(
        self, action: str, states: Sequence[str], *, fresh: bool = False, out_of_order: bool = False
    ) -> int:
        """Retry or cancel all jobs in some states."""
        check_states(states, _STATES[action])
        return await self._change_jobs(action, None, list(states), fresh, out_of_order)

    async def _change_jobs(
        self,
        action: str,
        ids: list[str] | None,
        states: list[Any] | None,
        fresh: bool,
        out_of_order: bool,
        if_state: Any = None,
    ) -> int:
        if action == "retry":
            options = checked(fresh, bool, "fresh"), checked(out_of_order, bool, "out_of_order")
            request = RETRY_JOBS(JobsToRetry(ids, states, *options, if_state), **self._queue)
        else:
            request = CANCEL_JOBS(JobsToCancel(ids, states, if_state=if_state), **self._queue)
        changed = await self._call(f"{action} jobs in {self._name}", request)
        if changed.skipped:
            _log.warning(skipped_warning(changed.skipped))
        return changed.count

    async def settings(self) -> QueueSettings:
        """The group's settings, with this queue's own limits."""
        texts = await self._setting_texts()
        return QueueSettings(**{field: _parsed(name, kind, texts[name]) for field, (name, kind) in SETTINGS.items()})

    async def _setting_texts(self) -> Mapping[str, str]:
        found = await self._admin.call(f"read the settings of {self._group}", LIST_GROUP_SETTINGS(group=self._group))
        return for_queue({one.name: one.value for one in found.settings}, self._topic)

    async def configure(self, changes: Mapping[str, Any]) -> None:
        """Change the group's settings."""
        await self._alter(dict([_encoded(field, value) for field, value in changes.items()]))

    async def set_limits(self, rate_limit: float | None, max_in_progress: int | None) -> None:
        """Replace this queue's own limits."""
        limits = [_encoded("rate_limit", rate_limit), _encoded("max_in_progress", max_in_progress)]
        if (rate_limit or max_in_progress) and not is_task_queue(self._group, self._topic):
            await self._refuse_short_name()
        await self._alter({limit_name(name, self._topic): value for name, value in limits})

    async def _refuse_short_name(self) -> None:
        """Refuse a limit for a missing topic whose name stands for a queue of tasks. Raises: ValueError."""
        topics = await self._admin.topics()
        task_topic = f"{self._group}.queue.{self._topic}"
        if self._topic not in topics and (self._group == DEFAULT_GROUP or task_topic in topics):
            raise ValueError(short_name_problem(self._group, self._topic))

    async def forbid_skipping(self) -> None:
        """Turn `NEVER_SKIP` on for this queue. Without the right to do so, check that an operator has."""
        try:
            await self._alter({limit_name(NEVER_SKIP, self._topic): "true"})
        except NotAuthorized:
            texts = await self._setting_texts()
            if texts[NEVER_SKIP] != "true":
                raise

    async def _alter(self, changes: dict[str, Any]) -> None:
        request = ALTER_GROUP_SETTINGS(GroupSettingsChange(changes), group=self._group)
        answer = await self._admin.call(f"configure {self._group}", request)
        await self._admin.restorer.note_settings(changes, answer)

    async def _call[A](self, action: str, request: HttpRequest[A]) -> A:
        with self._unknown_as_queue():
            return await self._admin.call(action, request)

    @contextmanager
    def _unknown_as_queue(self) -> Iterator[None]:
        """Raise `UnknownQueue` for a missing group too, so that the error does not depend on its other queues."""
        try:
            yield
        except UnknownGroup:
            raise ServerError("UNKNOWN_QUEUE", str(UnknownQueue(self._group, self._topic))) from None

    def _id_of(self, job: JobReference) -> str:
        """The id or the uuid that names a job in a request, from any way of referring to it.

        Raises: TypeError, ValueError, InvalidJobId.
        """
        message = job.message if isinstance(job, JobInfo) else job
        if isinstance(message, Record) and message.topic != self._topic:
            raise ValueError(f"the job is from topic {message.topic!r}, not from {self._topic!r}")
        if isinstance(job, Receipt | Record):
            return str(JobId(job.partition, job.offset))
        if (uuid := job_records.as_uuid(str(job) if isinstance(job, UUID) else job)) is not None:
            return uuid
        if isinstance(job, JobInfo | str):
            return checked_id(job if isinstance(job, str) else job.id)
        hint = "; unpack it with *" if isinstance(job, list | tuple | set) else ""
        raise TypeError(
            f"a job must be an id such as '0-17', a uuid, a JobInfo or a Receipt, not {type(job).__name__}{hint}"
        )

    def _job_info(self, job: JobAnswer) -> JobInfo[Any]:
        message = None if job.record is None else record_of(self._topic, job.record)
        return JobInfo(
            id=job.id,
            state=job.state,
            in_queue=job.in_queue,
            attempts=job.attempts,
            time=time_or_none(job.time_ms),
            error=job.error,
            worker=job.worker,
            message=message,
            outcome=job.outcome,
            result=job.result,
            progress=job.progress,
            snooze_reason=job.snooze_reason,
            uuid=job.uuid,
            task=job.task,
            ended=None if job.ended is None else job_record_of(job.ended),
            waits_for=job.waits_for,
            wait_reason=job.wait_reason,
            bookmark=job.bookmark,
            snoozes=job.snoozes,
            interruptions=job.interruptions,
            tree=job.tree,
            enqueued_by=job.enqueued_by,
            result_problem=job.result_problem,
        )


def checked_id(text: str) -> str:
    """The id of a job in its usual form, from a text that is no uuid. Raises: InvalidJobId."""
    try:
        return str(JobId.parse(text))
    except InvalidJobId:
        raise InvalidJobId(text, "a job id, such as 0-17, or the uuid of a job") from None


def job_info_of(topic: str, job: JobReport, *, decodes_result: bool) -> JobInfo[Any]:
    """A job that came in one of LogMQ's own requests. Unless it is decoded, its result is a `msgspec.Raw`."""
    task, uuid = job.identity()
    tree, enqueued_by = job.place_in_tree()
    result, result_problem = split_result(job.result)
    decode = msgspec.json.decode if decodes_result else msgspec.Raw
    return JobInfo(
        id=str(job.id),
        state=job.word,
        in_queue=job.state is not None,
        attempts=job.attempts,
        time=time_or_none(job.time_ms),
        error=job.error or None,
        worker=job.worker or None,
        message=None if job.record is None else record_from(topic, job.id.partition, job.record),
        outcome=job.outcome,
        result=None if result is None else decode(result),
        progress=None if job.progress is None else msgspec.json.decode(job.progress),
        snooze_reason=job.snooze_reason or None,
        uuid=uuid,
        task=task,
        ended=None if job.ended is None else job_record_of(job.ended),
        waits_for=job.waits_for or None,
        wait_reason=job.wait_reason or None,
        bookmark=None if job.bookmark is None else msgspec.json.decode(job.bookmark),
        snoozes=job.snoozes,
        interruptions=job.interruptions,
        tree=tree,
        enqueued_by=enqueued_by,
        result_problem=result_problem,
    )


def job_record_of(record: job_records.JobRecord) -> JobRecord:
    """Convert a job's stored record to the public `JobRecord`, which has datetimes."""
    return JobRecord(
        outcome=record.outcome,
        enqueued=time_or_none(record.enqueued_ms),
        started=time_or_none(record.started_ms),
        finished=time_of(record.finished_ms),
        attempts=record.attempts,
        worker=record.worker,
        error=record.error,
        duplicate_of=record.duplicate_of,
        release=record.release,
        unique=record.unique,
        snoozes=record.snoozes,
        interruptions=record.interruptions,
        result_problem=record.result_problem,
        repeats_id=record.repeats_id,
    )


def check_states(states: Sequence[object], accepted: object) -> None:
    """Check that all states are in the Literal `accepted`. Raises: TypeError, ValueError."""
    allowed = get_args(accepted)
    for state in states:
        if checked(state, str, "a state") not in allowed:
            raise ValueError(f"the state must be one of {', '.join(allowed)}, not {state!r}")


def time_or_none(time_ms: int | None) -> datetime | None:
    """Convert milliseconds since 1970 to a datetime. None stays None."""
    return None if time_ms is None else time_of(time_ms)


def _queue_info(queue: QueueAnswer) -> QueueInfo:
    return QueueInfo(
        group=queue.group,
        topic=queue.topic,
        ready=queue.ready,
        delayed=queue.delayed,
        waiting=queue.waiting,
        running=queue.running,
        failed=queue.failed,
        oldest_ready=time_or_none(queue.oldest_ready_ms),
        next_due=time_or_none(queue.next_due_ms),
        dead_letter_topic=queue.dead_letter_topic,
        workers=[WorkerInfo(one.name, one.running, time_or_none(one.since_ms)) for one in queue.workers],
        problems=queue.problems,
        paused=queue.paused,
    )


def _parsed(name: str, kind: type, text: str) -> Any:
    if kind is str:
        return text
    value = QUEUE_SETTINGS[name].kind.parse(text)
    if kind is bool and isinstance(value, str):
        return {"true": True, "false": False}.get(value)
    return timedelta(milliseconds=value) if kind is timedelta else value


def _encoded(field: str, value: Any) -> tuple[str, Any]:
    """The broker's name and value for a keyword argument of `configure`. Raises: TypeError, InvalidSetting."""
    if field not in SETTINGS:
        raise TypeError(f"there is no setting {field!r}; the settings are {', '.join(SETTINGS)}")
    name, kind = SETTINGS[field]
    if value is None:
        return name, None
    if kind is timedelta:
        try:
            return name, f"{duration_ms(value, field, 0, JOB_DELAY_MAX_MS)}ms"
        except ValueError as error:
            raise InvalidDuration(name, str(error)) from None
    if kind is float:
        return name, str(check_number(value, field))
    return name, checked(value, kind, field)
