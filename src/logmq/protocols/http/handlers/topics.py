"""Topics: list, create, describe, alter, delete, empty."""

from collections.abc import Sequence

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.applied_codecs import AppliedCodecs, ignored_codec_warning
from logmq.broker.reporting.counts import RecordCount, RecordCounter, total
from logmq.broker.reporting.snapshots import TURN_PARTITION_COUNT, Snapshot, take_snapshots, topic_snapshots
from logmq.broker.topics import DEFAULT
from logmq.config import TOPIC_SETTINGS, Config
from logmq.config.ignored_settings import IGNORED_SETTINGS
from logmq.errors import UnknownTopic
from logmq.model import Format, TopicMetadata, plain_compression_warning
from logmq.protocols.http.access.public_url import prefix_of
from logmq.protocols.http.access.sessions import access_of, operations_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.records.offsets import offset_unit
from logmq.protocols.http.records.open_transactions import transactions_for, wait_until_stable
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.runtime.turns import Turns
from logmq.security.access import Operation, ResourceType
from logmq.wire.http.topics import (
    EmptyingQuery,
    NewTopic,
    PartitionAnswer,
    SettingAnswer,
    TopicAnswer,
    TopicChange,
    TopicLine,
    TopicPage,
    TopicRole,
    TopicsQuery,
)


async def list_topics(request: Request) -> Response:
    """List one page of the topics."""
    query, context = query_of(request, TopicsQuery), context_of(request)
    await context.broker.refresh_topics()
    needle = query.search.lower()
    found = [
        topic
        for topic in access_of(request).visible_of(context.broker.topics, lambda topic: topic.name)
        if needle in topic.name.lower() and (query.internal or not topic.internal)
    ]
    rest = [topic for topic in found if topic.name > query.after] if query.after else found
    page = rest[: query.limit]
    following = page[-1].name if len(page) < len(rest) else None
    snapshots = await take_snapshots(context.broker, [partition for topic in page for partition in topic.partitions()])
    roles = await _roles(request) if query.roles else {}
    turns, counter, lines = Turns(TURN_PARTITION_COUNT), context.record_counter(), []
    for topic in page:
        of_topic = [snapshots[partition] for partition in topic.partitions() if partition in snapshots]
        if of_topic:  # else it was just dropped
            line = _line(request, topic, of_topic, await _counts(of_topic, counter, turns))
            lines.append(msgspec.structs.replace(line, role=roles.get(topic.name)))
    return answer_json(TopicPage(lines, len(found), following))


async def _roles(request: Request) -> dict[str, TopicRole]:
    """Return the roles of the job queue's own topics, for the groups that the client may see."""
    broker = context_of(request).broker
    groups = access_of(request).visible_groups(broker.queue_registry, lambda group: group)
    if not groups:
        return {}

    from logmq.protocols.http.handlers.topic_roles import topic_roles  # noqa: PLC0415 - it loads the code of queues

    return await topic_roles(broker, groups)


async def create_topic(request: Request) -> Response:
    """Create a topic. Durability: it survives a power cut once this returns."""
    body, context = await json_of(request, _NEW_TOPIC), context_of(request)
    about(request, body.name)
    access_of(request).require_create(body.name)
    topic = await context.broker.topics.create(
        body.name,
        format=body.format,
        partition_count=body.partitions,
        overrides={name: setting_text(value) for name, value in body.settings.items()},
    )
    return answer_json(await _describe(request, topic), 201, {"Location": f"{prefix_of(request)}/topics/{topic.name}"})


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
    """Delete the records that a topic has now, or those before given offsets. Groups continue with the later ones."""
    query, broker = query_of(request, EmptyingQuery), context_of(request).broker
    topic = broker.topics.get(request.path_params["topic"])
    if query.created_ms not in (None, topic.created_ms):
        raise InvalidInput(
            f"topic {topic.name!r} was deleted and created again; look at the new topic first", "created_ms"
        )

    wanted = query.ends()
    await broker.sync_acknowledged(topic.partitions())
    snapshots = await topic_snapshots(broker, topic)
    ends = {one.partition: one.bounds.high_watermark for one in snapshots}
    if wanted is not None:
        ends = {one: min(end, wanted[one.index]) for one, end in ends.items() if one.index in wanted}

    hidden = [one.partition for one in snapshots if one.bounds.last_stable_offset < ends.get(one.partition, 0)]
    await wait_until_stable(request, {partition: ends[partition] for partition in hidden})
    if broker.topics.get(topic.name).id != topic.id:  # it was created again during the wait
        raise UnknownTopic(topic.name)

    for partition, end in ends.items():
        await broker.trim(partition, end)
    return Response(status_code=204)


_NEW_TOPIC = msgspec.json.Decoder(NewTopic)
_TOPIC_CHANGE = msgspec.json.Decoder(TopicChange)


def setting_text(value: str | float | bool | None) -> str:
    """A setting as the text that the command line would take."""
    if value is None:
        return DEFAULT
    return str(value).lower() if isinstance(value, bool) else str(value)


async def _counts(snapshots: Sequence[Snapshot], counter: RecordCounter, turns: Turns) -> list[RecordCount]:
    """The number of records in each partition of a topic; an empty list for a plain topic."""
    return [await counter.count(one) async for one in turns.over(snapshots) if one.topic.format is Format.BATCH]


def _shows_settings(request: Request, topic: TopicMetadata) -> bool:
    return access_of(request).may(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, topic.name)


def _line(
    request: Request, topic: TopicMetadata, snapshots: Sequence[Snapshot], counts: Sequence[RecordCount]
) -> TopicLine:
    count = total(counts)
    return TopicLine(
        topic.name,
        topic.format,
        topic.internal,
        topic.partition_count,
        sum([one.statistics.size_bytes for one in snapshots]),
        offset_unit(topic),
        compacted=topic.settings.is_compacted if _shows_settings(request, topic) else None,
        record_count=count.value if counts else None,
        record_count_exact=count.exact,
        appended_records=sum([one.bounds.last_stable_offset for one in snapshots]) if counts else None,
        appended_bytes=sum([one.statistics.appended_bytes for one in snapshots]),
    )


async def _describe(request: Request, topic: TopicMetadata) -> TopicAnswer:
    context, turns = context_of(request), Turns(TURN_PARTITION_COUNT)
    snapshots = await topic_snapshots(context.broker, topic)
    counts = await _counts(snapshots, context.record_counter(), turns)
    line = _line(request, topic, snapshots, counts)
    return TopicAnswer(
        topic.name,
        topic.format,
        topic.internal,
        line.offset_unit,
        line.compacted,
        topic.created_ms,
        line.record_count,
        line.record_count_exact,
        line.size_bytes,
        [_partition(one, counts[one.partition.index] if counts else None) async for one in turns.over(snapshots)],
        await transactions_for(request, snapshots),
        _settings(topic, context.broker.topics.codecs, context.config) if _shows_settings(request, topic) else [],
        operations_of(request, ResourceType.TOPIC, topic.name),
        context.broker.epochs.loss.epoch,
    )


def _partition(snapshot: Snapshot, count: RecordCount | None) -> PartitionAnswer:
    bounds, statistics = snapshot.bounds, snapshot.statistics
    return PartitionAnswer(
        snapshot.partition.index,
        bounds.log_start_offset,
        bounds.last_stable_offset,
        log_end_offset=bounds.high_watermark,
        record_count=None if count is None else count.value,
        record_count_exact=count is None or count.exact,
        size_bytes=statistics.size_bytes,
        segment_count=statistics.segment_count,
    )


def _settings(topic: TopicMetadata, codecs: AppliedCodecs, config: Config) -> list[SettingAnswer]:
    meanings = {name: setting.meaning for name, setting in TOPIC_SETTINGS.items()}
    if topic.format is Format.PLAIN:
        meanings["compression.type"] = plain_compression_warning(topic.name)
    elif codecs.is_ignored(topic):
        meanings["compression.type"] = ignored_codec_warning(topic)
    acting = [
        SettingAnswer(
            setting.name,
            setting.kind.show(getattr(topic.settings, setting.default)),
            "topic" if setting.name in topic.overrides else "default",
            meanings[setting.name],
            setting.kind.show(getattr(config, setting.default)),
        )
        for setting in TOPIC_SETTINGS.values()
    ]
    ignored = [
        SettingAnswer(setting.name, str(topic.overrides[setting.name]), "topic", setting.meaning)
        for setting in IGNORED_SETTINGS.values()
        if setting.name in topic.overrides
    ]
    return acting + ignored
