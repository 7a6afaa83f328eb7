"""Sets up again what the broker has lost: group settings, topics with their queues, and schedules.

Programs set these once, at start-up, and outlive a restore or a broker that returns empty. So a client with workers
looks at what it has set every few seconds. While the broker has lost nothing, a difference is somebody's decision, and
the client adopts it. After a loss, the client puts back what is missing, and overwrites nothing. While the version
of the broker's set-up stays the same, such a check is a single request.

Celery's and Django's backends describe their topics while they use them, and report what they see. So a process that
only sends notices a loss too, and makes no requests while it is idle.

A topic that somebody has deleted stays deleted. But if a send or a worker creates it again, with the broker's default
settings, it gets back those that it had.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from logmq.api.admin.retrying import RetryingCaller
from logmq.api.kafka.cluster import ClusterClient, TopicVersion
from logmq.api.kafka.retry import full_attempt_s
from logmq.api.waiting import abandonable
from logmq.client.listings import listed_schedules
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidSetting, LogMQError, NotAuthorized, TopicExists, UnknownTopic
from logmq.limits import RESTORED_MAX
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.wire.http.broker import DESCRIBE_BROKER
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.groups import ALTER_GROUP_SETTINGS, LIST_GROUP_SETTINGS, GroupSettingsAnswer, GroupSettingsChange
from logmq.wire.http.queues import CREATE_QUEUE
from logmq.wire.http.schedules import ScheduleAnswer
from logmq.wire.http.topics import ALTER_TOPIC, CREATE_TOPIC, DESCRIBE_TOPIC, NewTopic, TopicChange

_log = logger("logmq.jobs")

CHECK_INTERVAL_S = 5.0
_PAUSE_PER_ITEM_S = 0.005
"""Makes the checks less frequent if they have to list thousands of schedules."""


class _Schedule(NamedTuple):
    topic: str
    name: str

    def __str__(self) -> str:
        return f"schedule {self.name} of topic {self.topic}"


class _Setting(NamedTuple):
    group: str
    name: str

    def __str__(self) -> str:
        return f"setting {self.name} of group {self.group}"


class _Timing(NamedTuple):
    cron: str | None
    timezone: str | None
    every_ms: int | None


class _Definition(NamedTuple):
    timing: _Timing
    request: HttpRequest[ScheduleAnswer]


class KeptTopic(NamedTuple):
    """How to set a topic up again."""

    partitions: int | None
    settings: Mapping[str, str | int]
    group: str | None
    """The group whose queue it is, if any."""
    created_ms: int = 0
    """The creation time of the topic as it was last seen."""


class _Found(NamedTuple):
    """What the broker has for the topics and groups in question."""

    schedules: dict[_Schedule, _Timing]
    settings: dict[_Setting, str]


class Restorer:
    """Remembers what one session has set. Not thread-safe."""

    def __init__(
        self, cluster: ClusterClient, caller: Callable[[str], RetryingCaller], has_workers: Callable[[], bool]
    ) -> None:
        self._cluster = cluster
        self._caller = caller
        self._has_workers = has_workers
        self._schedules: dict[_Schedule, _Definition] = {}
        self._settings: dict[_Setting, str] = {}
        self._topics: dict[str, KeptTopic] = {}
        self._history: tuple[str, int] | None = None
        """Changes when the broker may have lost data."""
        self._next_attempt_s = 0.0
        """When `is_behind` asks for another attempt, after one has failed to restore something."""
        self._settled_at: TopicVersion | None = None
        """The version of the broker's set-up at which the last check has found nothing to restore."""
        self._checking = asyncio.Lock()
        self._watching = Tasks()
        self._listed_count = 0
        self._failures: set[str] = set()

    async def note_schedule(self, request: HttpRequest[ScheduleAnswer], answer: ScheduleAnswer) -> None:
        """Remember a schedule that has been set."""
        schedule = _Schedule(answer.topic, answer.name)
        if schedule in self._schedules or len(self._schedules) < RESTORED_MAX:
            self._schedules[schedule] = _Definition(_timing_of(answer), request)
        await self._start_watching()

    def forget_schedule(self, topic: str, name: str) -> None:
        """Forget a schedule that is being deleted."""
        self._schedules.pop(_Schedule(topic, name), None)

    async def note_settings(self, names: Iterable[str], answer: GroupSettingsAnswer) -> None:
        """Remember the settings that have been changed, and forget those that were reset."""
        values = _own_values(answer)
        for name in names:
            setting = _Setting(answer.group, name)
            self._settings.pop(setting, None)
            if setting in values and len(self._settings) < RESTORED_MAX:
                self._settings[setting] = values[setting]
        await self._start_watching()

    async def adopt_settings(self, group: str, names: Iterable[str]) -> None:
        """Remember settings that the program relies on, whoever has set them. It needs the right to read them."""
        with suppress(NotAuthorized):
            answer = await self._caller(f"read the settings of group {group}").call(LIST_GROUP_SETTINGS(group=group))
            await self.note_settings(names, answer)

    def note_topic(self, name: str, topic: KeptTopic) -> None:
        """Remember a topic. Settings that it seems to lack stay remembered, since they may just have been lost."""
        earlier = self._topics.get(name, topic)
        self._topics[name] = topic._replace(settings={**earlier.settings, **topic.settings})

    def keeps(self, name: str) -> bool:
        """Whether a topic is remembered. For any thread."""
        return name in self._topics

    def is_created_again(self, name: str, created_ms: int) -> bool:
        """Whether to call `repair_topic` for a topic that the broker has described. For any thread."""
        kept = self._topics.get(name)
        return kept is not None and kept.created_ms != created_ms

    async def repair_topic(self, name: str) -> None:
        """Set a topic up again if it has been deleted and created since it was last seen. Raises: LogMQError."""
        try:
            found = await self._caller(f"describe topic {name}").call(DESCRIBE_TOPIC(topic=name))
        except UnknownTopic, NotAuthorized:
            return
        if self.is_created_again(name, found.created_ms):
            topic = self._topics[name]._replace(created_ms=found.created_ms)
            await self._restore_topic(name, topic)
            self.note_topic(name, topic)

    def forget_topic(self, name: str) -> None:
        """Forget a topic that has been deleted."""
        self._topics.pop(name, None)

    def is_behind(self, loss_epoch: int) -> bool:
        """Whether to call `catch_up`, now that the broker has reported this epoch. For any thread."""
        history = self._history
        return history is None or (history[1] != loss_epoch and monotonic() >= self._next_attempt_s)

    async def catch_up(self, loss_epoch: int) -> None:
        """Restore what the broker has lost, without waiting for the next check. Raises: LogMQError."""
        if not self._watching:  # nothing has been set yet
            await self._start_watching()
            return
        await self._check()
        if self.is_behind(loss_epoch):
            self._next_attempt_s = monotonic() + CHECK_INTERVAL_S

    async def close(self) -> None:
        """Stop checking."""
        await self._watching.cancel()

    async def _start_watching(self) -> None:
        if self._watching:
            return
        abandonable(self._watching.start(self._watch()))
        with suppress(LogMQError):  # the caller's change has succeeded
            self._history = await self._read_history()

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(max(CHECK_INTERVAL_S, self._listed_count * _PAUSE_PER_ITEM_S))
            if self._has_workers() and (self._schedules or self._settings or self._topics):
                with suppress(LogMQError):  # the workers report an outage
                    await self._check_if_changed()

    async def _check_if_changed(self) -> None:
        version = None
        with suppress(LogMQError):  # the check itself makes more attempts
            version = await self._cluster.version(None, full_attempt_s(self._cluster.timeout_s))
        if version is None or version != self._settled_at:
            self._settled_at = version if await self._check() else None

    async def _check(self) -> bool:
        """Adopt what others have changed, or restore what is lost. Returns whether nothing was lost."""
        async with self._checking:
            # What the program sets during the check is newer than what the check finds.
            schedules = dict(self._schedules)
            settings = dict(self._settings)
            found = await self._read()
            history = await self._read_history()  # last, so that it reveals any loss that `found` reflects
            if history == self._history:
                self._adopt(found, schedules, settings)
                for name in list(self._topics):
                    await self.repair_topic(name)
                return True
            if await self._restore(await self._read()):
                self._history = history
            return False

    def _adopt(self, found: _Found, schedules: dict[_Schedule, _Definition], settings: dict[_Setting, str]) -> None:
        for schedule, definition in schedules.items():
            if self._schedules.get(schedule) is definition and found.schedules.get(schedule) != definition.timing:
                del self._schedules[schedule]  # somebody has deleted or replaced it
        for setting, value in settings.items():
            if self._settings.get(setting) != value:
                continue
            if setting in found.settings:
                self._settings[setting] = found.settings[setting]
            else:
                del self._settings[setting]

    async def _restore(self, found: _Found) -> bool:
        """Set what is missing, limits first. Returns whether all of it has been set."""
        results = []
        for setting in self._settings.keys() - found.settings.keys():
            if (value := self._settings.get(setting)) is not None:
                change = GroupSettingsChange({setting.name: value})
                results.append(await self._set(str(setting), ALTER_GROUP_SETTINGS(change, group=setting.group)))
        for name, topic in list(self._topics.items()):  # before a schedule creates one with the defaults
            await self._restore_topic(name, topic)
        for schedule in self._schedules.keys() - found.schedules.keys():
            if (definition := self._schedules.get(schedule)) is not None:
                results.append(await self._set(str(schedule), definition.request))
        return all(results)

    async def _restore_topic(self, name: str, topic: KeptTopic) -> None:
        """A send may have created it again already, with the default settings. Raises: LogMQError, if transient."""
        call = self._caller(f"restore topic {name}").call
        try:
            try:
                found = await call(DESCRIBE_TOPIC(topic=name))
            except UnknownTopic:
                with suppress(TopicExists):
                    await call(CREATE_TOPIC(NewTopic(name, topic.partitions, settings=dict(topic.settings))))
                found = await call(DESCRIBE_TOPIC(topic=name))
            if topic.group is not None:  # before the settings, so that retention keeps the waiting jobs
                await call(CREATE_QUEUE(group=topic.group, topic=name))

            defaulted = {one.name for one in found.settings if one.source == "default"}
            if missing := {setting: value for setting, value in topic.settings.items() if setting in defaulted}:
                await call(ALTER_TOPIC(TopicChange(settings=dict(missing)), topic=name))
        except (NotAuthorized, InvalidSetting) as error:
            _log.warning("cannot set topic %s up again: %s", name, error)

    async def _set(self, what: str, request: HttpRequest[Any]) -> bool:
        try:
            await self._caller(f"restore {what}").call(request)
        except LogMQError as error:
            if what not in self._failures:
                _log.error("the broker has lost %s, which cannot be set again yet: %s", what, error)
            self._failures.add(what)
            return False
        self._failures.discard(what)
        _log.warning("the broker had lost %s; it has been set again", what)
        return True

    async def _read(self) -> _Found:
        caller = self._caller("check the worker's schedules and settings")
        found = _Found({}, {})
        for topic in {schedule.topic for schedule in self._schedules}:
            for answer in await listed_schedules(caller, topic):
                found.schedules[_Schedule(topic, answer.name)] = _timing_of(answer)
        for group in {setting.group for setting in self._settings}:
            found.settings.update(_own_values(await caller.call(LIST_GROUP_SETTINGS(group=group))))
        self._listed_count = len(found.schedules)
        return found

    async def _read_history(self) -> tuple[str, int]:
        broker = await self._caller("describe the broker").call(DESCRIBE_BROKER())
        return broker.cluster_id, broker.loss_epoch


def _timing_of(answer: ScheduleAnswer) -> _Timing:
    return _Timing(answer.cron, answer.timezone, answer.every_ms)


def _own_values(answer: GroupSettingsAnswer) -> dict[_Setting, str]:
    return {_Setting(answer.group, one.name): one.value for one in answer.settings if one.source == "group"}
