"""Sets up the topics that LogMQ chooses for an application: those of tasks, of Django and of Celery.

Such a topic may already exist, because a send or a schedule has created it with the default settings.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from logmq.api.admin.restoring import KeptTopic
from logmq.api.admin.topics import Admin
from logmq.api.record import TopicInfo
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidSetting, NotAuthorized, UnknownGroup, UnknownQueue, UnknownTopic
from logmq.model import Format

if TYPE_CHECKING:
    from logmq.api.admin.queues import QueueAdmin

_log = logger("logmq.jobs")

QUEUE_TOPIC_SETTINGS = {"retention.ms": "1d"}
"""This removes finished tasks only: retention waits for the queue."""


async def describe_or_create(admin: Admin, name: str, wanted: KeptTopic) -> TopicInfo:
    """Describe a topic, after creating it if it is missing. One that is still unused gets the batch format."""
    try:
        topic = await admin.describe_topic(name)
    except UnknownTopic:
        await admin.create_topic(name, wanted.partitions, wanted.settings, exist_ok=True)
        return await admin.describe_topic(name)

    if topic.format == Format.PLAIN and _is_empty(topic):
        with suppress(NotAuthorized):  # it then refuses delays, and names the command that converts it
            await admin.convert_topic(name)
        return await admin.describe_topic(name)
    return topic


def as_it_is(topic: TopicInfo, wanted: KeptTopic) -> KeptTopic:
    """What to restore after a loss of data: the topic's own values of the wanted settings."""
    own = {name: value for name, value in wanted.settings.items() if name not in topic.defaulted}
    settings = {name: topic.settings.get(name, value) for name, value in own.items()}
    return wanted._replace(settings=settings, created_ms=topic.created_ms)


class MissingSettings:
    """Gives existing topics the settings that nobody has chosen for them. A topic that is left alone is logged once."""

    def __init__(self) -> None:
        self._left_alone: set[tuple[str, int]] = set()
        """The topics that were left alone, with the epochs in which that happened."""

    async def add(self, admin: Admin, topic: TopicInfo, wanted: KeptTopic, skipped: Collection[str] = ()) -> TopicInfo:
        """Return the topic with the settings, unless they might delete its records."""
        names = wanted.settings.keys() - set(skipped)
        missing = {name: wanted.settings[name] for name in topic.defaulted if name in names}
        if not missing or (topic.name, topic.loss_epoch) in self._left_alone:
            return topic

        from logmq.api.admin.queues import QueueAdmin  # noqa: PLC0415 - most topics have their settings already

        queue = None if wanted.group is None else QueueAdmin(admin, wanted.group, topic.name)
        if await _has_records_to_lose(topic, queue):
            self._leave_alone(topic, missing, "that could delete its records; set them yourself, to any value")
            return topic
        try:
            if queue is not None:
                await queue.create()  # first, so that retention keeps the waiting jobs
            await admin.alter_topic(topic.name, None, missing)
        except (NotAuthorized, InvalidSetting) as error:  # the topic is usable without them
            self._leave_alone(topic, missing, str(error))
            return topic
        return await admin.describe_topic(topic.name)

    def _leave_alone(self, topic: TopicInfo, missing: Mapping[str, str | int], reason: str) -> None:
        self._left_alone.add((topic.name, topic.loss_epoch))
        _log.warning("cannot give topic %s the settings %s: %s", topic.name, missing, reason)


def _is_empty(topic: TopicInfo) -> bool:
    return all(one.start_offset == one.end_offset for one in topic.partitions)


async def _has_records_to_lose(topic: TopicInfo, queue: QueueAdmin | None) -> bool:
    """Whether it has any records other than tasks that still wait for their queue to be created."""
    if _is_empty(topic):
        return False
    if queue is None:
        return True
    try:
        await queue.info()
    except UnknownQueue, UnknownGroup:
        return False
    except NotAuthorized:
        pass
    return True
