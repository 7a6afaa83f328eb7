"""`logmq restore --into`: sends topics from a restored directory to a running broker."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from contextlib import AsyncExitStack
from functools import partial

import click

from logmq.api.async_client import AsyncClient
from logmq.api.record import time_of
from logmq.broker.consuming.records import NO_TIME, records_in, size_of
from logmq.broker.schedules.table import Definition, Entry, ScheduleTable
from logmq.broker.schedules.timing import Cron
from logmq.broker.transactions.ending import marker_append
from logmq.client.address import Address
from logmq.client.connection import CONNECT_TIMEOUT_S
from logmq.client.http_link import HttpLink
from logmq.client.schedules import set_request
from logmq.config import TOPIC_SETTINGS, Config, parse_topic_settings, topic_settings
from logmq.errors import Damaged
from logmq.limits import MIB
from logmq.model import SCHEDULES_TOPIC, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.calls import all_stored
from logmq.storage.engine import LogStore, ProducerBatch, Role
from logmq.storage.local.backup.format import BackupError
from logmq.storage.local.engine import LocalEngine
from logmq.storage.local.files import Directory
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.schedules import ScheduleAnswer
from logmq.wire.http.topics import CREATE_TOPIC, NewTopic

_ADDRESS = ("logmq-restore", 0)
"""Nobody connects to the restored directory."""
_ACCEPTING = {
    "max.message.bytes": "64MiB",
    "cleanup.policy": "delete",
    "retention.ms": "none",
    "retention.bytes": "none",
}
"""The settings while the messages are sent. The topic's own may be newer than some messages, and refuse or change them;
and a message may only have fitted because its producer compressed it."""
_RETENTION = ("cleanup.policy", "retention.ms", "retention.bytes")


async def send_topics(
    directory: Directory, names: Collection[str], server: Address, changes: Mapping[str, str], *, with_schedules: bool
) -> None:
    """Create these topics on a broker, with their partitions, format, settings and committed messages.

    The settings in `changes` take the place of the topics' own.
    Raises: the errors of a client, such as when a topic exists; StartupError.
    """
    async with AsyncExitStack() as stack:
        config = Config(data_dir=directory.path)
        engine = await LocalEngine.open(directory, config, _ADDRESS, stack, lambda error: None, opens_epoch=False)
        topics = [topic for topic in await engine.meta.topics() if topic.name in names]
        if missing := {*names} - {topic.name for topic in topics}:
            raise BackupError(f"topic {min(missing)!r} was being deleted at that time; choose an earlier one")
        schedules = await _load_schedules(engine)
        for topic in topics:
            await _send_topic(engine.store, topic, server, changes)
            entries = [one for one in schedules if one.definition.topic_id == topic.id]
            if with_schedules:
                await _send_schedules(schedules, entries, server)
            elif entries:
                click.echo(f"topic {topic.name} had {len(entries)} schedules; --schedules restores them", err=True)


async def _load_schedules(engine: LocalEngine) -> ScheduleTable:
    table = ScheduleTable(engine.store, TopicPartition(SCHEDULES_TOPIC, 0))
    if any(topic.name == SCHEDULES_TOPIC for topic in await engine.meta.topics()):
        await table.load()
    return table


async def _send_schedules(table: ScheduleTable, entries: Iterable[Entry], server: Address) -> None:
    async with HttpLink(server, CONNECT_TIMEOUT_S) as link:
        for entry in entries:
            one = entry.definition
            if doubt := table.doubt_about(entry):
                click.echo(f"left out schedule {one.name} of topic {one.topic}: {doubt}", err=True)
                continue
            await link.call(_request_for(one))
            click.echo(f"set schedule {one.name} of topic {one.topic}", err=True)


def _request_for(one: Definition) -> HttpRequest[ScheduleAnswer]:
    request = partial(set_request, one.topic, one.name, value=one.value, key=one.key, headers=one.headers)
    if isinstance(one.timing, Cron):
        return request(cron=one.timing.expression, timezone=one.timing.timezone, every_ms=None)
    return request(cron=None, timezone=None, every_ms=one.timing.every_ms)


async def _send_topic(store: LogStore, topic: TopicMetadata, server: Address, changes: Mapping[str, str]) -> None:
    own = {
        name: TOPIC_SETTINGS[name].kind.show(getattr(topic.settings, TOPIC_SETTINGS[name].default))
        for name in topic.overrides
        if name in TOPIC_SETTINGS
    }
    settings = {**own, **changes}
    request = CREATE_TOPIC(NewTopic(topic.name, topic.partition_count, topic.format, {**settings}))
    async with HttpLink(server, CONNECT_TIMEOUT_S) as link:  # the client's `create_topic` takes no format
        await link.call(request)
    count = 0
    try:
        async with AsyncClient(server) as client, client.topic(topic.name).buffered() as buffer:
            created = await client.describe_topic(topic.name)  # the broker's defaults may limit its retention too
            await _warn_of_retention(store, topic, settings | created.settings)

            await client.alter_topic(topic.name, settings=dict.fromkeys(settings) | _ACCEPTING)
            for partition in topic.partitions():
                async for one in _records(store, topic, partition):
                    time = None if one.timestamp_ms == NO_TIME else time_of(one.timestamp_ms)
                    await buffer.send(
                        one.value, key=one.key, headers=list(one.headers), timestamp=time, partition=partition.index
                    )
                    count += 1
            await buffer.flush()
            await client.alter_topic(topic.name, settings=dict.fromkeys(_ACCEPTING) | settings)
    except BaseException:
        click.echo(f"topic {topic.name} is incomplete; delete it before you try again", err=True)
        raise
    click.echo(f"created topic {topic.name} with {count:,} messages", err=True)


async def _warn_of_retention(store: LogStore, topic: TopicMetadata, settings: Mapping[str, str]) -> None:
    """Say which of the messages a topic with these settings will not keep."""
    retention = {name: settings[name] for name in _RETENTION if name in settings}
    limits = topic_settings(Config(), parse_topic_settings(retention))
    if not limits.has_retention:
        return

    oldest_kept_ms = 0 if limits.retention_ms is None else SYSTEM_CLOCK.now_ms() - limits.retention_ms
    expired_count = 0
    sizes = dict.fromkeys(topic.partitions(), 0)
    for partition in sizes:
        async for one in _records(store, topic, partition):
            sizes[partition] += size_of(one)
            if one.timestamp_ms != NO_TIME and one.timestamp_ms < oldest_kept_ms:
                expired_count += 1

    def warn(finding: str, setting: str) -> None:
        click.echo(
            f"warning: topic {topic.name} has {finding} {setting}={settings[setting]}, and the broker may delete them"
            f" as soon as they are restored; to keep them, delete the topic and restore it with --set {setting}=none",
            err=True,
        )

    if expired_count:
        warn(f"{expired_count:,} message{'s' * (expired_count != 1)} older than", "retention.ms")
    if limits.retention_bytes is not None and max(sizes.values()) > limits.retention_bytes:
        warn("messages beyond", "retention.bytes")


async def _records(store: LogStore, topic: TopicMetadata, partition: TopicPartition) -> AsyncIterator[BatchRecord]:
    """The committed records of a partition, without the damaged ones, which the restore has reported."""
    for one in await store.producers(partition):
        if one.transaction_offset >= 0:  # it would hide all later records
            abort = ProducerBatch(one.producer_id, one.epoch, -1, 1, Role.ABORT)
            all_stored(await store.append([marker_append(partition, abort, one.last_timestamp_ms)]))
    bounds = store.bounds(partition)
    offset = bounds.log_start_offset
    while offset < bounds.high_watermark:
        try:
            records, offset = records_in(topic, await store.read(partition, offset, MIB), offset)
        except Damaged as error:
            records, offset = [], error.next_offset
        for record in records:
            yield record
