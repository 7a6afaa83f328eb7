"""The options `PERIODIC` and `LIMITS`, which each worker applies to the broker when it starts.

The topic `declared` has the keys of `api/task_queue/declared.py`, and `limited queues`, which lists the queues that
have their limits from the settings. For each queue with entries, `declared with TOPIC` has the `QUEUES` of the project
that has set them. Projects that share a namespace but no queue leave each other's entries alone.
"""

from __future__ import annotations

import json
import math
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from django.conf import settings
from django.tasks.exceptions import InvalidTask
from django.utils.json import normalize_json

import logmq
from logmq.api.admin.queues import SETTINGS
from logmq.api.task_queue import declared
from logmq.api.task_queue.options import Timing
from logmq.api.task_queue.schedules import Schedule, set_schedules
from logmq.broker.schedules.timing import timing_of
from logmq.config.groups import QUEUE_SETTINGS
from logmq.diagnostics.log_relay import logger
from logmq.django.limits import headers_of
from logmq.django.lookup import check_arguments, import_task
from logmq.django.messages import Call, encode
from logmq.django.options import OTHER_TASKS, check_names
from logmq.results.store import ResultStore
from logmq.values.arguments import check_number, checked
from logmq.wire.http.schedules import PERIODIC_SCHEDULE_PREFIX, check_schedule_name

if TYPE_CHECKING:
    from logmq.django.backend import TaskBackend

_log = logger("logmq.django")

_DECLARED = "declared"
_LIMITED = b"limited queues"
_DECLARED_WITH = b"declared with %s"


class Declarations(declared.Declarations):
    """The options that name tasks and queues. Checking them imports the tasks, but needs no broker."""

    _logger = _log

    def __init__(self, backend: TaskBackend) -> None:
        """Parse and check the options that a backend declares. Raises: InvalidTaskBackend."""
        self._backend = backend
        self._store = backend._store
        self._schedules = defaultdict[str, list[Schedule]](list)
        """By queue."""
        self.problems: list[str] = []

        options = backend._options
        for name, entry in options.periodic.items():
            with self._checking("PERIODIC", name):
                queue_name, schedule = _parse_periodic(backend, name, entry)
                self._schedules[queue_name].append(schedule)
        for name, entry in options.limits.items():
            with self._checking("LIMITS", name):
                _check_limits(backend, name, entry)
        for name in options.attempts_max.keys() - {OTHER_TASKS}:
            with self._checking("MAX_ATTEMPTS", name):
                import_task(name)
        for name in options.task_limits:
            with self._checking("TASK_LIMITS", name):
                import_task(name)
        for name in options.resumable - {OTHER_TASKS}:
            with self._checking("RESUMABLE", name):
                import_task(name)

        schedules = sorted((queue_name, sorted(own)) for queue_name, own in self._schedules.items())
        entries = (schedules, sorted(options.limits.items()))
        super().__init__("PERIODIC and LIMITS", entries, has_entries=bool(options.periodic or options.limits))

    @contextmanager
    def _checking(self, option: str, name: str) -> Iterator[None]:
        try:
            yield
        except (TypeError, ValueError, OverflowError, InvalidTask, logmq.InvalidSchedule) as error:
            self.problems.append(f"TASKS[{self._backend.alias!r}]: {option}[{name!r}]: {error}")

    def _apply_entries(self) -> None:
        attempts_max = max(self._backend._options.attempts_max.values(), default=1)
        declared.allow_attempts(self._store.queue("default"), attempts_max)  # the setting belongs to the group
        self._claim_queues()
        self._apply_limits()
        self._apply_schedules()

    def _claim_queues(self) -> None:
        queues = json.dumps(sorted(self._backend.queues)).encode()
        for topic in self.topics:
            self._set(_DECLARED_WITH % topic.encode(), queues)

    def _is_foreign(self, topic: str) -> bool:
        """Whether a queue has its entries from a project with none of our queues. An empty `QUEUES` stands for all."""
        ours = set(self._backend.queues)
        record = self._get(_DECLARED_WITH % topic.encode())
        theirs = [] if record is None else json.loads(record.value)
        return bool(ours and theirs) and ours.isdisjoint(theirs)

    def _topic_of(self, queue_name: str) -> str:
        return self._store.namespace.topic("queue", queue_name).name

    @property
    def topics(self) -> list[str]:
        """The topics of the queues that have periodic tasks or limits."""
        return sorted(map(self._topic_of, {*self._schedules, *self._backend._options.limits}))

    @property
    def schedules(self) -> list[tuple[str, str]]:
        """The topic and the name of each entry of `PERIODIC`."""
        return [(self._topic_of(queue), one.name) for queue, own in self._schedules.items() for one in own]

    @property
    def table(self) -> logmq.Topic[bytes]:
        """The topic with the keys that record the backend's declarations. It may not exist yet."""
        return self._store.namespace.topic(_DECLARED)

    def _read(self, key: bytes) -> logmq.Record[bytes] | None:
        return self._store.namespace.shared(ResultStore).get(key, _DECLARED)

    def _set(self, key: bytes, value: bytes | None) -> None:
        self._store.namespace.shared(ResultStore).set(key, value, math.inf, _DECLARED)

    def _apply_limits(self) -> None:
        limits = self._backend._options.limits
        earlier = []
        if record := self._get(_LIMITED):
            earlier = json.loads(record.value)

        foreign = [name for name in earlier if self._is_foreign(self._topic_of(name))]
        for name in {*earlier, *limits}.difference(foreign):
            self._store.queue(name).set_limits(**limits.get(name, {}))
        if earlier or limits:
            self._set(_LIMITED, json.dumps([*limits, *foreign]).encode())

    def _apply_schedules(self) -> None:
        wanted = {self._store.queue_topic(name).name: own for name, own in self._schedules.items()}
        # A queue that has left the settings may still have schedules.
        namespace = self._store.namespace
        others = [name for name in namespace.log.topics() if name.startswith(f"{namespace.name}.queue.")]
        for name in dict.fromkeys([*wanted, *others]):
            topic = namespace.log.topic(name)
            if self._is_foreign(name):
                _warn_of_kept_schedules(topic)
            else:
                self._note(set_schedules(topic, PERIODIC_SCHEDULE_PREFIX, wanted.get(name, []), _log))


def _warn_of_kept_schedules(topic: logmq.Topic[bytes]) -> None:
    with suppress(logmq.NotAuthorized):
        for schedule in topic.schedules():
            if schedule.name.startswith(PERIODIC_SCHEDULE_PREFIX):
                _log.warning(
                    "the schedule %(name)s of %(topic)s is kept, since it may be another project's; give each project"
                    " its own namespace, or if the schedule is yours, run: logmq schedule delete %(topic)s %(name)s",
                    {"topic": topic.name, "name": schedule.name},
                )


def _parse_periodic(backend: TaskBackend, name: str, entry: Mapping[str, Any]) -> tuple[str, Schedule]:
    """The queue and the schedule of an entry."""
    check_names(entry, ["cron", "every", "timezone", "args", "kwargs", "task"], "the entry")
    path = entry.get("task", name)
    task = import_task(path).using(backend=backend.alias)
    args = checked(normalize_json(entry.get("args", [])), list, "args")
    kwargs = checked(normalize_json(entry.get("kwargs", {})), dict, "kwargs")
    priority = int(task.priority)
    call = Call(path, args, kwargs, priority=priority)
    check_arguments(task, call)

    timezone = entry.get("timezone")
    if "cron" in entry:
        timezone = str(timezone or settings.TIME_ZONE or "UTC")
    timing = Timing.parse(entry.get("cron"), entry.get("every"), timezone)
    every_ms = None if timing.every_s is None else round(timing.every_s * 1000)
    timing_of(timing.cron, timezone, every_ms).after(round(time.time() * 1000))  # as the broker will

    fields = json.loads(encode(call))
    del fields["id"]  # the broker gives each tick one
    value = json.dumps(fields, separators=(",", ":")).encode()
    headers = headers_of(task, call, backend._options.task_limits)
    schedule_name = check_schedule_name(f"{PERIODIC_SCHEDULE_PREFIX}{name}")
    return task.queue_name, Schedule(schedule_name, value, timing, priority, headers)


def _check_limits(backend: TaskBackend, queue_name: str, entry: Mapping[str, Any]) -> None:
    if backend.queues and queue_name not in backend.queues:
        raise ValueError(f"unknown queue; QUEUES has {', '.join(sorted(backend.queues))}")
    check_names(entry, ["rate_limit", "max_in_progress"], "the entry")
    for name, value in entry.items():
        if value is None:
            continue
        check_number(value, name)
        setting, _ = SETTINGS[name]
        kind = QUEUE_SETTINGS[setting].kind
        try:
            kind.parse(str(value))
        except ValueError:
            raise ValueError(f"{name} is {value}; expected {kind.allowed}") from None
