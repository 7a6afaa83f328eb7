"""The options `PERIODIC` and `LIMITS`, which each worker applies to the broker when it starts.

In a deployment, the last worker to start may be an old one that is about to go away. So a worker that finds other
settings in force asks whether anybody still has them, and applies its own if there is no answer. That needs no clocks,
and no writes while all workers agree. The topic `declared` has these keys:

    limited queues      which queues have their limits from the settings
    in force            the hash of the settings that were applied last
    anybody with HASH   the question, which a worker with these settings answers by deleting it
"""

from __future__ import annotations

import hashlib
import json
import math
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

from django.conf import settings
from django.tasks.exceptions import InvalidTask
from django.utils.json import normalize_json

import logmq
from logmq.api.admin.queues import SETTINGS
from logmq.arguments import check_number, check_seconds, checked
from logmq.broker.schedules.timing import timing_of
from logmq.config.groups import QUEUE_SETTINGS
from logmq.django.lookup import check_arguments, import_task
from logmq.django.messages import Call, encode
from logmq.django.options import OTHER_TASKS, check_names
from logmq.log_relay import logger
from logmq.results.store import ResultStore
from logmq.wire.http.schedules import check_schedule_name

if TYPE_CHECKING:
    from logmq.django.backend import TaskBackend

_log = logger("logmq.django")

_PREFIX = "PERIODIC:"
"""Marks the schedules that come from the settings. No others are ever deleted."""
_DECLARED = "declared"
_LIMITED = b"limited queues"
_IN_FORCE = b"in force"
_QUESTION = b"anybody with %s"
_UNKNOWN = b"unknown"
"""Stands for a hash that no worker has."""
_CHECK_S = 10.0
_UNANSWERED_MAX = 3
"""After so many checks without an answer, a worker applies its own settings."""
_DEFAULT_ATTEMPTS = QUEUE_SETTINGS["share.delivery.count.limit"].default


class _Periodic(NamedTuple):
    queue_name: str
    call: Call
    cron: str | None
    every_s: float | None
    timezone: str | None


class Declarations:
    """The options that name tasks and queues. Checking them imports the tasks, but needs no broker."""

    def __init__(self, backend: TaskBackend) -> None:
        """Raises: InvalidTaskBackend."""
        self._backend = backend
        self._store = backend._store
        self._periodic: dict[str, _Periodic] = {}
        self.problems: list[str] = []

        options = backend._options
        for name, entry in options.periodic.items():
            with self._checking("PERIODIC", name):
                self._periodic[check_schedule_name(f"{_PREFIX}{name}")] = _parse_periodic(backend, name, entry)
        for name, entry in options.limits.items():
            with self._checking("LIMITS", name):
                _check_limits(backend, name, entry)
        for name in options.attempts_max.keys() - {OTHER_TASKS}:
            with self._checking("MAX_ATTEMPTS", name):
                import_task(name)

        self._has_entries = bool(options.periodic or options.limits)
        self._question_offset: int | None = None
        self._unanswered_count = 0

    @cached_property
    def _hash(self) -> bytes:
        entries = (sorted(self._periodic.items()), sorted(self._backend._options.limits.items()))
        return hashlib.sha256(repr(entries).encode()).hexdigest()[:32].encode()

    @contextmanager
    def _checking(self, option: str, name: str) -> Iterator[None]:
        try:
            yield
        except (TypeError, ValueError, OverflowError, InvalidTask, logmq.InvalidSchedule) as error:
            self.problems.append(f"TASKS[{self._backend.alias!r}]: {option}[{name!r}]: {error}")

    def apply(self) -> None:
        """Make the broker match the settings. The client restores this after a loss of data. Raises: LogMQError."""
        begun = b"part of " + self._hash
        if self._has_entries or self._in_force() is not None:
            self._set(_IN_FORCE, begun)
        self._allow_attempts()
        self._apply_limits()
        self._apply_schedules()

        in_force = self._in_force()
        if in_force == begun:
            self._set(_IN_FORCE, self._hash)
        elif in_force not in (None, self._hash):  # a worker with other settings has started at the same time
            self._set(_IN_FORCE, _UNKNOWN)

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Within this block, a thread calls `check` regularly."""

        def watch() -> None:
            while not ended.wait(_CHECK_S):
                try:
                    self.check()
                except (logmq.TimedOut, logmq.ClientClosed):  # the client has logged the outage
                    pass
                except logmq.LogMQError as error:
                    _log.warning("cannot keep PERIODIC and LIMITS in force: %s", error)

        ended = threading.Event()
        threading.Thread(target=watch, name="declarations", daemon=True).start()
        try:
            yield
        finally:
            ended.set()

    def check(self) -> None:
        """Apply the settings again if those in force are of workers that have all gone. Raises: LogMQError."""
        in_force = self._in_force()
        if in_force is None:
            if self._has_entries:  # the broker has lost data
                self.apply()
            return
        key = _QUESTION % in_force
        question = self._get(key)
        if in_force == self._hash:
            if question is not None:
                self._set(key, None)
        elif question is None:
            self._set(key, b"?")
        elif self._count_unanswered(question) >= _UNANSWERED_MAX:
            _log.warning("applying PERIODIC and LIMITS again, since no running worker has those that are in force")
            self._set(key, None)
            self.apply()

    def _count_unanswered(self, question: logmq.Record[bytes]) -> int:
        if question.offset != self._question_offset:
            self._question_offset = question.offset
            self._unanswered_count = 0
        self._unanswered_count += 1
        return self._unanswered_count

    def _in_force(self) -> bytes | None:
        record = self._get(_IN_FORCE)
        return None if record is None else record.value

    def _get(self, key: bytes) -> logmq.Record[bytes] | None:
        try:
            return self._store.namespace.shared(ResultStore).get(key, _DECLARED)
        except logmq.NotAuthorized:
            if self._has_entries:
                raise
            return None  # a project without these options needs no access to the topic

    def _set(self, key: bytes, value: bytes | None) -> None:
        self._store.namespace.shared(ResultStore).set(key, value, math.inf, _DECLARED)

    def _allow_attempts(self) -> None:
        """Raise the group's limit if a task needs more than the default, unless an operator has lowered it."""
        wanted = max(self._backend._options.attempts_max.values())
        queue = self._store.queue("default")  # the setting belongs to the group
        with suppress(logmq.NotAuthorized):  # then the limit is up to the operator
            if wanted > _DEFAULT_ATTEMPTS and _DEFAULT_ATTEMPTS <= queue.settings().max_attempts <= wanted:
                queue.configure(max_attempts=wanted)

    def _apply_limits(self) -> None:
        limits = self._backend._options.limits
        earlier = []
        if record := self._get(_LIMITED):
            earlier = json.loads(record.value)

        for name in {*earlier, *limits}:
            self._store.queue(name).set_limits(**limits.get(name, {}))
        if earlier or limits:
            self._set(_LIMITED, json.dumps(list(limits)).encode())

    def _apply_schedules(self) -> None:
        wanted = set()
        for name, (queue_name, call, cron, every_s, timezone) in self._periodic.items():
            topic = self._store.queue_topic(queue_name)
            topic.schedule(name, encode(call), cron=cron, every=every_s, timezone=timezone, priority=call.priority)
            wanted.add((topic.name, name))

        # A queue that has left the settings may still have schedules.
        namespace = self._store.namespace
        names = [name for name in namespace.log.topics() if name.startswith(f"{namespace.name}.queue.")]
        for topic in map(namespace.log.topic, names):
            for schedule in topic.schedules():
                if schedule.name.startswith(_PREFIX) and (topic.name, schedule.name) not in wanted:
                    with suppress(logmq.UnknownSchedule):  # another worker was faster
                        topic.delete_schedule(schedule.name)
                        _log.warning("deleted the schedule %s, which is not in this worker's settings", schedule.name)


def _parse_periodic(backend: TaskBackend, name: str, entry: Mapping[str, Any]) -> _Periodic:
    check_names(entry, ["cron", "every", "timezone", "args", "kwargs", "task"], "the entry")
    path = entry.get("task", name)
    task = import_task(path).using(backend=backend.alias)
    args = checked(normalize_json(entry.get("args", [])), list, "args")
    kwargs = checked(normalize_json(entry.get("kwargs", {})), dict, "kwargs")
    call = Call(path, args, kwargs, priority=int(task.priority))
    check_arguments(task, call)

    if ("cron" in entry) == ("every" in entry):
        raise ValueError("give either 'cron' or 'every'")
    if "every" in entry:
        every_s = check_seconds(entry["every"], "every")
        timing_of(None, entry.get("timezone"), round(every_s * 1000))
        return _Periodic(task.queue_name, call, None, every_s, None)
    cron = checked(entry["cron"], str, "cron")
    timezone = str(entry.get("timezone") or settings.TIME_ZONE or "UTC")
    timing_of(cron, timezone, None).after(round(time.time() * 1000))
    return _Periodic(task.queue_name, call, cron, None, timezone)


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
