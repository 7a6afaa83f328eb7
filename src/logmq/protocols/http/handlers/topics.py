"""Topics: list, create, describe, alter, delete, empty."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated, Literal

import msgspec
from msgspec import Meta
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.topics import DEFAULT
from logmq.config import TOPIC_SETTINGS
from logmq.config.ignored_settings import IGNORED_SETTINGS
from logmq.errors import UnknownTopic
from logmq.limits import HTTP_PAGE_TOPICS_MAX
from logmq.model import Format, Topic, TopicPartition
from logmq.protocols.http.access.sessions import access_of, operations_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import Context, context_of
from logmq.protocols.http.requests.bodies import Query, answer_json, json_of, query_of
from logmq.security.access import Operation, ResourceType
from logmq.turns import Turns, in_turns

OffsetUnit = Literal["bytes", "records"]

_TURN_PARTITION_COUNT = 500
"""Partitions looked up before other clients get their turn, in some 3 ms."""


class TopicsQuery(Query, frozen=True):
    """Which topics to list."""

    search: Annotated[str, Meta(description="a part of the name, in any letter case")] = ""
    internal: Annotated[bool, Meta(description="whether to list the broker's own topics too")] = False
    after: Annotated[str, Meta(description="the name after which the page begins, the `next` of the one before")] = ""
    limit: Annotated[int, Meta(ge=1, le=HTTP_PAGE_TOPICS_MAX, description="topics in one page")] = 1000


class TopicLine(msgspec.Struct, frozen=True):
    """A topic in a list. `record_count` counts the offsets of its records, and is null if they count bytes.

    `appended_records` and `appended_bytes` grow with each append, so two answers give the rates between them. They may
    begin anew.
    """

    name: str
    format: Format
    internal: bool
    partition_count: int
    size_bytes: int
    offset_unit: OffsetUnit
    record_count: int | None
    appended_records: int | None
    appended_bytes: int


class TopicPage(msgspec.Struct, frozen=True):
    """Topics by name; `total` counts all matches, `next` is the next page's `after`."""

    topics: list[TopicLine]
    total: int
    next: str | None


class NewTopic(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A topic to create; without `partitions` it gets the broker's default number."""

    name: str
    partitions: int | None = None
    format: Format = Format.BATCH
    settings: dict[str, str | int | float | bool] = {}


class TopicChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The new number of partitions, and settings to change; null resets a setting."""

    partitions: int | None = None
    settings: dict[str, str | int | float | bool | None] = {}


class PartitionAnswer(msgspec.Struct, frozen=True):
    """Where a partition begins and ends, and its size on disk."""

    partition: int
    log_start_offset: int
    high_watermark: int
    size_bytes: int
    segment_count: int


class SettingAnswer(msgspec.Struct, frozen=True):
    """A setting of a topic; `source` says whether the topic has its own value."""

    name: str
    value: str
    source: Literal["topic", "default"]
    meaning: str


class TopicAnswer(msgspec.Struct, frozen=True):
    """A topic; without settings for clients that may not see them. `operations` are those that the client may use."""

    name: str
    format: Format
    internal: bool
    offset_unit: OffsetUnit
    created_ms: int
    size_bytes: int
    partitions: list[PartitionAnswer]
    settings: list[SettingAnswer]
    operations: list[str]


async def list_topics(request: Request) -> Response:
    """List one page of the topics."""
    query, context = query_of(request, TopicsQuery), context_of(request)
    wanted = query.search.lower()
    found = [
        topic
        for topic in access_of(request).visible_of(context.broker.topics, lambda topic: topic.name)
        if wanted in topic.name.lower() and (query.internal or not topic.internal)
    ]
    rest = [topic for topic in found if topic.name > query.after] if query.after else found
    page = rest[: query.limit]
    following = page[-1].name if len(page) < len(rest) else None
    await context.broker.refresh_bounds([partition for topic in page for partition in topic.partitions()])
    turns = Turns(_TURN_PARTITION_COUNT)
    lines = [await _line(context, topic, turns) for topic in page]
    return answer_json(TopicPage(lines, len(found), following))


async def create_topic(request: Request) -> Response:
    """Create a topic. Durability: it survives a power cut once this is answered."""
    wanted, context = await json_of(request, _NEW_TOPIC), context_of(request)
    about(request, wanted.name)
    access_of(request).require_create(wanted.name)
    topic = await context.broker.topics.create(
        wanted.name,
        format=wanted.format,
        partition_count=wanted.partitions,
        overrides={name: setting_text(value) for name, value in wanted.settings.items()},
    )
    return answer_json(await _describe(request, topic), 201, {"Location": f"/topics/{topic.name}"})


async def describe_topic(request: Request) -> Response:
    """Describe a topic with its partitions and settings."""
    context = context_of(request)
    return answer_json(await _describe(request, context.broker.topics.get(request.path_params["topic"])))


async def alter_topic(request: Request) -> Response:
    """Add partitions and change settings. Durability: as `create_topic`."""
    change, name = await json_of(request, _TOPIC_CHANGE), request.path_params["topic"]
    access = access_of(request)
    access.require_alter(name, adds_partitions=change.partitions is not None, changes_settings=bool(change.settings))
    topic = await context_of(request).broker.topics.alter(
        name,
        partition_count=change.partitions,
        overrides={name: setting_text(value) for name, value in change.settings.items()},
    )
    return answer_json(await _describe(request, topic))


async def drop_topic(request: Request) -> Response:
    """Delete a topic, its records and the offsets committed for it."""
    await context_of(request).broker.drop_topic(request.path_params["topic"])
    return Response(status_code=204)


async def empty_topic(request: Request) -> Response:
    """Delete the records that a topic has now. Groups continue with those that come later."""
    broker = context_of(request).broker
    partitions = broker.topics.get(request.path_params["topic"]).partitions()
    await broker.refresh_bounds(partitions)
    for partition in partitions:
        await broker.trim(partition, broker.records.bounds(partition).last_stable_offset)
    return Response(status_code=204)


_NEW_TOPIC = msgspec.json.Decoder(NewTopic)
_TOPIC_CHANGE = msgspec.json.Decoder(TopicChange)


def setting_text(value: str | float | bool | None) -> str:
    """A setting as the text that the command line would take."""
    if value is None:
        return DEFAULT
    return str(value).lower() if isinstance(value, bool) else str(value)


def offset_unit(topic: Topic) -> OffsetUnit:
    """What the topic's offsets count."""
    return "bytes" if topic.format is Format.PLAIN else "records"


async def _line(context: Context, topic: Topic, turns: Turns) -> TopicLine:
    size = appended_size = count = end = 0
    records, counts = context.broker.records, offset_unit(topic) == "records"
    with suppress(UnknownTopic):  # it was just dropped
        async for partition in turns.over(topic.partitions()):
            statistics, bounds = records.statistics(partition), records.bounds(partition)
            size += statistics.size_bytes
            appended_size += statistics.appended_bytes
            count += bounds.lag(0)
            end += bounds.last_stable_offset
    return TopicLine(
        topic.name,
        topic.format,
        topic.internal,
        topic.partition_count,
        size,
        offset_unit(topic),
        record_count=count if counts else None,
        appended_records=end if counts else None,
        appended_bytes=appended_size,
    )


async def _describe(request: Request, topic: Topic) -> TopicAnswer:
    context = context_of(request)
    every = topic.partitions()
    await context.broker.refresh_bounds(every)
    shows_settings = access_of(request).may(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, topic.name)
    partitions = [_partition(context, partition) async for partition in in_turns(every, _TURN_PARTITION_COUNT)]
    return TopicAnswer(
        topic.name,
        topic.format,
        topic.internal,
        offset_unit(topic),
        topic.created_ms,
        sum(partition.size_bytes for partition in partitions),
        partitions,
        _settings(topic) if shows_settings else [],
        operations_of(request, ResourceType.TOPIC, topic.name),
    )


def _partition(context: Context, partition: TopicPartition) -> PartitionAnswer:
    bounds, statistics = context.broker.records.bounds(partition), context.broker.records.statistics(partition)
    return PartitionAnswer(
        partition.index,
        bounds.log_start_offset,
        bounds.last_stable_offset,
        statistics.size_bytes,
        statistics.segment_count,
    )


def _settings(topic: Topic) -> list[SettingAnswer]:
    acting = [
        SettingAnswer(
            setting.name,
            setting.kind.show(getattr(topic.settings, setting.default)),
            "topic" if setting.name in topic.overrides else "default",
            setting.meaning,
        )
        for setting in TOPIC_SETTINGS.values()
    ]
    ignored = [
        SettingAnswer(setting.name, str(topic.overrides[setting.name]), "topic", setting.meaning)
        for setting in IGNORED_SETTINGS.values()
        if setting.name in topic.overrides
    ]
    return acting + ignored
