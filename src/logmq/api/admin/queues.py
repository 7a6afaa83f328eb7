"""The administration of queues, through the broker's HTTP API."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, TypeAlias
from urllib.parse import urlencode

import msgspec

from logmq.api.admin.topics import Admin, group_path, record_of
from logmq.api.arguments.values import duration_ms
from logmq.api.job_reports import JobInfo, QueueInfo, QueueSettings, WorkerInfo
from logmq.api.record import Receipt, Record, time_of
from logmq.arguments import check_count, checked
from logmq.client import records
from logmq.client.errors import ServerError
from logmq.config.groups import DEAD_LETTER_TOPIC, QUEUE_SETTINGS
from logmq.errors import UnknownGroup, UnknownQueue
from logmq.limits import JOB_DELAY_MAX_MS, JOBS_LISTED_MAX, JOBS_TAKEN_MAX
from logmq.wire.jobs import JobId, JobState

JobReference: TypeAlias = str | Receipt | JobInfo[Any] | Record[Any]

SETTINGS: Mapping[str, tuple[str, type]] = {
    "max_attempts": ("share.delivery.count.limit", int),
    "backoff": ("queue.backoff.ms", timedelta),
    "max_backoff": ("queue.backoff.max.ms", timedelta),
    "lock_time": ("share.record.lock.duration.ms", timedelta),
    "key_order": ("queue.key.order", bool),
    "max_in_progress": ("queue.max.in.progress", int),
    "dedup_window": ("queue.deduplication.window.ms", timedelta),
    "dead_letter_topic": (DEAD_LETTER_TOPIC, str),
    "hold_retention": ("queue.retention.hold", bool),
    "start": ("share.auto.offset.reset", str),
}
"""For each attribute of `QueueSettings`, the broker's name for it and its type."""

_STATES = {"retry": ("dead", "delayed"), "cancel": ("ready", "delayed", "dead"), "list": tuple(map(str, JobState))}


async def all_queues(admin: Admin, group: str | None) -> list[QueueInfo]:
    """The queues of one group, or of all groups."""
    groups, after = ({}, "") if group is None else ({group: None}, None)
    while after is not None:
        page = await admin.ask("list queues", f"/queues?{urlencode({'after': after})}")
        groups.update(dict.fromkeys([line["group"] for line in page["queues"]]))
        after = page["next"]
    found = []
    for name in groups:
        try:
            found += (await admin.ask(f"describe group {name}", f"{group_path(name)}/queues"))["queues"]
        except UnknownGroup:
            continue
    return list(map(_queue_info, found))


class QueueAdmin:
    """The calls of `Queue`. All of them retry until the client's deadline."""

    def __init__(self, admin: Admin, group: str, topic: str) -> None:
        self._admin = admin
        self._group = group
        self._topic = topic
        self._path = f"{group_path(group)}/queues/{topic}"
        self._name = f"the queue of group {group} for {topic}"

    async def create(self) -> None:
        """Create the queue, and its topic if the broker allows that."""
        await self._admin.find_or_create_topic(self._topic)
        await self._change(f"create {self._name}", "PUT", "")

    async def info(self) -> QueueInfo:
        """The queue's counts and workers."""
        return _queue_info(await self._ask(f"describe {self._name}", ""))

    async def delete(self) -> None:
        """Delete the queue."""
        try:
            await self._admin.delete(f"delete {self._name}", self._path, UnknownQueue, UnknownGroup)
        except UnknownGroup:
            raise self._unknown() from None

    async def list_jobs(self, state: str, limit: int | None) -> list[JobInfo[Any]]:
        """The jobs in a state, with bytes as their values."""
        _check_states([state], "list")
        if limit is not None:
            limit = check_count(limit, "limit", 1)
        jobs: list[JobInfo[Any]] = []
        after = ""
        while after is not None and len(jobs) != limit:
            count = JOBS_LISTED_MAX if limit is None else min(JOBS_LISTED_MAX, limit - len(jobs))
            query = urlencode({"state": state, "after": after, "limit": count})
            page = await self._ask(f"list the jobs in {self._name}", f"/jobs?{query}")
            jobs += map(self._job_info, page["jobs"])
            after = page["next"]
        return jobs

    async def change_jobs(self, action: str, jobs: Sequence[JobReference]) -> int:
        """Retry or cancel some jobs."""
        ids = list(dict.fromkeys(map(self._id_of, jobs)))
        if len(ids) > JOBS_TAKEN_MAX:
            raise ValueError(f"{action} takes at most {JOBS_TAKEN_MAX} jobs at once, not {len(ids)}; see {action}_all")
        return await self._change_jobs(action, {"ids": ids}) if ids else 0

    async def change_all(self, action: str, states: Sequence[str]) -> int:
        """Retry or cancel all jobs in some states."""
        _check_states(states, action)
        return await self._change_jobs(action, {"states": list(states)})

    async def _change_jobs(self, action: str, body: object) -> int:
        answer = await self._change(f"{action} jobs in {self._name}", "POST", f"/jobs/{action}", body)
        return int(msgspec.json.decode(answer)["count"])

    async def settings(self) -> QueueSettings:
        """The group's settings."""
        found = await self._admin.ask(f"read the settings of {self._group}", f"{group_path(self._group)}/settings")
        texts = {one["name"]: one["value"] for one in found["settings"]}
        return QueueSettings(**{field: _parsed(name, kind, texts[name]) for field, (name, kind) in SETTINGS.items()})

    async def configure(self, changes: Mapping[str, Any]) -> None:
        """Change the group's settings."""
        body = {"settings": dict([_encoded(field, value) for field, value in changes.items()])}
        await self._admin.change(f"configure {self._group}", "PATCH", f"{group_path(self._group)}/settings", body)

    async def _ask(self, action: str, target: str) -> Any:
        try:
            return await self._admin.ask(action, self._path + target)
        except UnknownGroup:
            raise self._unknown() from None

    async def _change(self, action: str, method: str, target: str, body: object = None) -> bytes:
        try:
            return await self._admin.change(action, method, self._path + target, body)
        except UnknownGroup:
            raise self._unknown() from None

    def _unknown(self) -> ServerError:
        """The same error whether or not the group has other queues."""
        return ServerError("UNKNOWN_QUEUE", str(UnknownQueue(self._group, self._topic)))

    def _id_of(self, job: JobReference) -> str:
        message = job.message if isinstance(job, JobInfo) else job
        if isinstance(message, Record) and message.topic != self._topic:
            raise ValueError(f"the job is from topic {message.topic!r}, not from {self._topic!r}")
        if isinstance(job, Receipt | Record):
            return str(JobId(job.partition, job.offset))
        if isinstance(job, JobInfo | str):
            return str(JobId.parse(job if isinstance(job, str) else job.id))
        hint = "; unpack it with *" if isinstance(job, list | tuple | set) else ""
        raise TypeError(f"a job must be an id such as '0-17', a JobInfo or a Receipt, not {type(job).__name__}{hint}")

    def _job_info(self, job: dict[str, Any]) -> JobInfo[Any]:
        message = None
        if job["record"] is not None:
            partition = JobId.parse(job["id"]).partition
            message = record_of(self._topic, partition, msgspec.convert(job["record"], records.Record))
        time = _time(job["time_ms"])
        return JobInfo(job["id"], job["state"], job["attempts"], time, job["error"], job["worker"], message)


def _check_states(states: Sequence[str], action: str) -> None:
    for state in states:
        if checked(state, str, "a state") not in _STATES[action]:
            raise ValueError(f"the state must be one of {', '.join(_STATES[action])}, not {state!r}")


def _time(time_ms: int | None) -> datetime | None:
    return None if time_ms is None else time_of(time_ms)


def _queue_info(queue: dict[str, Any]) -> QueueInfo:
    return QueueInfo(
        **{name: queue[name] for name in ("group", "topic", "ready", "delayed", "running", "dead", "problems")},
        oldest_ready=_time(queue["oldest_ready_ms"]),
        next_due=_time(queue["next_due_ms"]),
        dead_letter_topic=queue["dead_letter_topic"],
        workers=[WorkerInfo(one["name"], one["running"], _time(one["since_ms"])) for one in queue["workers"]],
    )


def _parsed(name: str, kind: type, text: str) -> Any:
    if kind is str:
        return text
    value = QUEUE_SETTINGS[name].kind.parse(text)
    return timedelta(milliseconds=value) if kind is timedelta else value


def _encoded(field: str, value: Any) -> tuple[str, object]:
    """The broker's name and value for a keyword argument of `configure`. Raises: TypeError, ValueError."""
    if field not in SETTINGS:
        raise TypeError(f"there is no setting {field!r}; the settings are {', '.join(SETTINGS)}")
    name, kind = SETTINGS[field]
    if value is None:
        return name, None
    if kind is timedelta:
        return name, f"{duration_ms(value, field, 0, JOB_DELAY_MAX_MS)}ms"
    return name, checked(value, kind, field)
