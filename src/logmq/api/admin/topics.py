"""Administration and key lookup. They use the broker's HTTP API, which computes lag and finds keys next to the data."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

from logmq.api.admin.restoring import Restorer
from logmq.api.admin.retrying import RetryingCaller
from logmq.api.arguments import positions
from logmq.api.arguments.values import group_name, topic_name
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.reading.answers import history_of, record_of
from logmq.api.reading.key_watches import KeyWatches
from logmq.api.record import GroupInfo, GroupPartitionInfo, PartitionInfo, Record, TopicInfo
from logmq.api.sending.routing import Route
from logmq.client.listings import listed_groups, listed_topics
from logmq.client.records import boundaries_of, history_after, history_page, key_in_base64, newest_record
from logmq.diagnostics.log_relay import logger
from logmq.errors import TopicExists, UnknownGroup, UnknownTopic
from logmq.model import Format, asks_for_compression, plain_compression_warning
from logmq.values.arguments import check_count, check_settings, checked
from logmq.wire.conditions import LastIs
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.groups import DELETE_GROUP, DESCRIBE_GROUP, SET_OFFSETS, NewOffsets, OffsetAnswer, OffsetChange
from logmq.wire.http.queues import LIST_QUEUES_OF_GROUP, QueueAnswer
from logmq.wire.http.records import KeyQuery, KeyRecordsQuery
from logmq.wire.http.topics import (
    ALTER_TOPIC,
    CONVERT_TOPIC,
    CREATE_TOPIC,
    DELETE_TOPIC,
    DESCRIBE_TOPIC,
    NewTopic,
    TopicChange,
)

_LAST_LOOKS_MAX = 4

_log = logger(__name__)


class Admin:
    """The calls of `Client` with the same names. All of them retry until the client's deadline."""

    def __init__(
        self,
        cluster: ClusterClient,
        routes: Mapping[str, Route],
        now_ms: Callable[[], int],
        has_workers: Callable[[], bool],
        watches: KeyWatches,
    ) -> None:
        self._cluster = cluster
        self._routes = routes
        self._now_ms = now_ms
        self.restorer = Restorer(cluster, self.caller, has_workers)
        self.watches = watches
        self.last_looks = asyncio.Semaphore(_LAST_LOOKS_MAX)
        """Held by a wait for a job that asks for its state, since thousands may run out of time together."""
        self.worker_checks_s: dict[tuple[str, str], float] = {}
        """By group and topic, when a long wait for a job has last asked whether its queue has a worker."""

    def caller(self, action: str) -> RetryingCaller:
        """Return a caller for the requests of one operation. `action` completes the sentence "cannot ..."."""
        return RetryingCaller(self._cluster, action)

    async def call[A](self, action: str, request: HttpRequest[A]) -> A:
        """Send one request that is safe to repeat, and return its response."""
        return await self.caller(action).call(request)

    async def get(self, topic: str, key: bytes, spent_s: float = 0.0) -> Record[Any] | None:
        """The newest message of a key, with bytes as its value; None if there is none or it is a tombstone."""
        caller = RetryingCaller(self._cluster, f"look up a key in {topic}", spent_s)
        found = await newest_record(caller, topic, key_in_base64(key), KeyQuery(base64=True))
        return None if found is None or found.value is None else record_of(topic, found)

    async def boundaries(self, topic: str) -> list[list[int]]:
        """Where the partitions of a topic ended each time that its keys moved."""
        return await boundaries_of(self.caller(f"read {topic}"), topic)

    async def history(
        self, topic: str, key: bytes, partition: int | None, start: str | LastIs | None, count: int
    ) -> tuple[list[Record[Any]], str | None]:
        """Some messages of a key, with bytes as their values, and the cursor for the next ones if there are any."""
        caller = self.caller(f"read a key in {topic}")
        if isinstance(start, LastIs):
            page = await history_after(caller, topic, start, count)
        else:
            page = await history_page(caller, topic, key, KeyRecordsQuery(partition, start, count))
        if partition is None:
            return history_of(topic, page), page.next_cursor
        return [record_of(topic, found) for found in page.records], page.next_cursor

    # -- topics --------------------------------------------------------------------------------------------------------

    async def topics(self) -> list[str]:
        """The names of all topics."""
        return [topic.name for topic in await listed_topics(self.caller("list topics"))]

    async def create_topic(self, name: str, partitions: int | None, settings: Any, *, exist_ok: bool) -> None:
        """Create a topic."""
        request = CREATE_TOPIC(NewTopic(topic_name(name), _count(partitions), settings=check_settings(settings)))
        caller = self.caller(f"create topic {name}")
        if exist_ok:
            with suppress(TopicExists):
                await caller.call(request)
        else:
            await caller.call_once(request, DESCRIBE_TOPIC(topic=name), TopicExists)
        self._expire(name)

    async def find_or_create_topic(self, name: str) -> None:
        """Create a topic as the first send would, unless it exists. Raises: UnknownTopic."""
        await self._cluster.retry(f"find topic {name}").run(partial(self._cluster.layout, name, create=True))

    async def describe_topic(self, name: str) -> TopicInfo:
        """A topic's partitions and settings."""
        found = await self.call(f"describe topic {name}", DESCRIBE_TOPIC(topic=topic_name(name)))
        partitions = [
            PartitionInfo(one.partition, one.log_start_offset, one.last_stable_offset, one.size_bytes)
            for one in found.partitions
        ]
        settings = {one.name: one.value for one in found.settings}
        defaulted = [one.name for one in found.settings if one.source == "default"]
        return TopicInfo(name, str(found.format), partitions, settings, found.loss_epoch, defaulted, found.created_ms)

    async def alter_topic(self, name: str, partitions: int | None, settings: Any) -> None:
        """Add partitions and change settings."""
        change = TopicChange(_count(partitions), check_settings(settings))
        altered = await self.call(f"alter topic {name}", ALTER_TOPIC(change, topic=topic_name(name)))
        if altered.format == Format.PLAIN and asks_for_compression(change.settings):
            _log.warning(plain_compression_warning(name))
        self._expire(name)

    async def convert_topic(self, name: str) -> None:
        """Give a plain topic the batch format."""
        await self.caller(f"convert topic {name}").call(CONVERT_TOPIC(topic=topic_name(name)), hold_s=inf)
        self._expire(name)

    async def delete_topic(self, name: str) -> None:
        """Delete a topic."""
        request = DELETE_TOPIC(topic=topic_name(name))
        await self.caller(f"delete topic {name}").call_once(request, DESCRIBE_TOPIC(topic=name), UnknownTopic)
        self._expire(name)

    def _expire(self, topic: str) -> None:
        if topic in self._routes:
            self._routes[topic].expire()

    # -- groups --------------------------------------------------------------------------------------------------------

    async def groups(self) -> list[str]:
        """The names of all groups."""
        return [line.group for line in await listed_groups(self.caller("list groups"))]

    async def describe_group(self, name: str) -> GroupInfo:
        """A group's members and progress."""
        found = await self.call(f"describe group {name}", DESCRIBE_GROUP(group=group_name(name)))
        partitions = [
            GroupPartitionInfo(one.topic, one.partition, one.offset, _lag(one), one.member_id, one.lost)
            for one in found.offsets
        ]
        return GroupInfo(name, found.state, [one.member_id for one in found.members], partitions)

    async def queues_of(self, group: str) -> list[QueueAnswer]:
        """The queues of a group."""
        return (await self.call(f"describe group {group}", LIST_QUEUES_OF_GROUP(group=group_name(group)))).queues

    async def lag(self, group: str, topic: str) -> int:
        """The number of messages that a group has yet to read in a topic; of bytes, if the topic is plain."""
        topic_name(topic)
        found = await self.call(f"describe group {group}", DESCRIBE_GROUP(group=group_name(group)))
        lags = [_lag(one) for one in found.offsets if one.topic == topic]
        if found.type == "share":
            queues = [one for one in await self.queues_of(group) if one.topic == topic]
            lags = [one.ready + one.delayed + one.waiting + one.running for one in queues]
        if not lags:
            lags = [one.end_offset - one.start_offset for one in (await self.describe_topic(topic)).partitions]
        return sum(lags)

    async def seek_group(self, group: str, topic: str, to: object, partition: int | None) -> None:
        """Set a group's offsets."""
        group = group_name(group)
        position = positions.parse(to, "to", self._now_ms())
        if partition is not None:
            partition = check_count(partition, "partition")
        extent = await positions.extent_of(self._cluster, topic_name(topic), partition)
        found = await positions.resolve(self._cluster, extent, position)
        if isinstance(position, Mapping):  # the other partitions stay where they are
            found = {index: offset for index, offset in found.items() if index in position}

        changes = []
        for index, offset in found.items():
            wanted = position[index] if isinstance(position, Mapping) else position
            changes.append(OffsetChange(topic, index, offset, skip_copies=wanted == "latest"))
        await self.call(f"move group {group}", SET_OFFSETS(NewOffsets(changes), group=group))

    async def delete_group(self, name: str) -> None:
        """Delete a group."""
        request = DELETE_GROUP(group=group_name(name))
        await self.caller(f"delete group {name}").call_once(request, DESCRIBE_GROUP(group=name), UnknownGroup)


def _count(partitions: int | None) -> int | None:
    return None if partitions is None else checked(partitions, int, "partitions")


def _lag(offset: OffsetAnswer) -> int:
    """The lag in a partition: in messages, or else in bytes."""
    known = [lag for lag in (offset.lag_records, offset.lag_bytes) if lag is not None]
    return known[0] if known else offset.last_stable_offset - offset.log_start_offset
