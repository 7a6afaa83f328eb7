"""`logmq restore --into`: sends topics from a restored directory to a running broker."""

from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from contextlib import AsyncExitStack, suppress
from functools import partial

import click

from logmq.api.async_client import AsyncClient
from logmq.api.record import time_of
from logmq.broker.consuming.records import NO_TIME, records_in, size_of
from logmq.broker.generations import Generations
from logmq.broker.schedules.table import Definition, Entry, ScheduleTable
from logmq.broker.schedules.timing import Cron
from logmq.broker.transactions.ending import marker_append
from logmq.client.address import Address
from logmq.client.http_link import HttpLink
from logmq.client.schedules import set_request
from logmq.config import TOPIC_SETTINGS, Config, parse_topic_settings, topic_settings
from logmq.errors import Damaged, InvalidPartitionCount, NotAuthorized, UnknownTopic
from logmq.limits import MIB
from logmq.model import SCHEDULES_TOPIC, Format, KeyHash, TopicMetadata, TopicPartition
from logmq.records.job_headers import as_copy
from logmq.records.records import BatchRecord
from logmq.remote.calls import with_link
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.calls import all_stored
from logmq.storage.engine import LogStore, ProducerBatch, Role
from logmq.storage.local.backup.format import BackupError
from logmq.storage.local.engine import LocalEngine
from logmq.storage.local.files import Directory
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.schedules import ScheduleAnswer
from logmq.wire.http.topics import CREATE_TOPIC, NewTopic
from logmq.wire.partitioner import PARTITIONERS, has_placed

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
_SAMPLED_COUNT = 32
"""The offsets at the end of each partition that tell a hash."""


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
        doubts = []
        for topic in topics:
            await _send_topic(engine.store, topic, server, changes)
            entries = [one for one in schedules if one.definition.topic_id == topic.id]
            if with_schedules:
                doubts += await with_link(server, partial(_send_schedules, schedules, entries))
            elif entries:
                click.echo(f"topic {topic.name} had {len(entries)} schedules; --schedules restores them", err=True)
        if doubts:
            raise BackupError(f"everything else was restored, but not {'; '.join(doubts)}")


async def _load_schedules(engine: LocalEngine) -> ScheduleTable:
    table = ScheduleTable(engine.store, TopicPartition(SCHEDULES_TOPIC, 0))
    if any(topic.name == SCHEDULES_TOPIC for topic in await engine.meta.topics()):
        await table.load()
    return table


async def _send_schedules(table: ScheduleTable, entries: Iterable[Entry], link: HttpLink) -> list[str]:
    """Set the schedules that are not in doubt, and describe the others."""
    doubts = []
    for entry in entries:
        one = entry.definition
        if doubt := table.doubt_about(entry):
            doubts.append(f"schedule {one.name} of topic {one.topic}: {doubt}")
            continue
        await link.call(_request_for(one))
        click.echo(f"set schedule {one.name} of topic {one.topic}", err=True)
    return doubts


def _request_for(one: Definition) -> HttpRequest[ScheduleAnswer]:
    is_task = one.uuid_key is not None
    request = partial(
        set_request, one.topic, one.name, value=one.value, key=one.key, headers=as_copy(one.headers), is_task=is_task
    )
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
    generations = Generations(topic, store.epochs)
    counts = generations.partition_counts
    has_moved_keys = topic.format is Format.BATCH and generations.have_keys_moved
    if has_moved_keys:
        await _check_may_move_keys(server, topic.name)
    first_count = counts[0] if has_moved_keys else topic.partition_count
    request = CREATE_TOPIC(NewTopic(topic.name, first_count, topic.format, {**settings}))
    await with_link(server, lambda link: link.call(request))  # the client's `create_topic` takes no format
    try:
        async with AsyncClient(server) as client:
            created = await client.describe_topic(topic.name)  # the broker's defaults may limit its retention too
            await _warn_of_retention(store, topic, settings | created.settings)

            await client.alter_topic(topic.name, settings=dict.fromkeys(settings) | _ACCEPTING)
            replay = _Replay(store, topic, client, server)
            if has_moved_keys:
                await replay.send_generations(counts)
            else:
                await replay.send_up_to(replay.ends)
            await client.alter_topic(topic.name, settings=dict.fromkeys(_ACCEPTING) | settings)
    except BaseException:
        click.echo(f"topic {topic.name} is incomplete; delete it before you try again", err=True)
        raise
    click.echo(f"created topic {topic.name} with {replay.count:,} messages", err=True)


async def _check_may_move_keys(server: Address, name: str) -> None:
    """Check that this user may add partitions to a topic that is yet to be created. Raises: BackupError."""
    try:
        async with AsyncClient(server) as client:
            with suppress(UnknownTopic, InvalidPartitionCount):
                await client.alter_topic(name, partitions=1)  # this never changes a topic
    except NotAuthorized as error:
        need = f"the keys of topic {name} keep their order only if its partitions are added again"
        raise BackupError(f"{need}, but {error}") from error


class _Replay:
    """Sends a topic's messages, and repeats its growths and changes of hash between them (decision 44)."""

    def __init__(self, store: LogStore, topic: TopicMetadata, client: AsyncClient, server: Address) -> None:
        self._store = store
        self._topic = topic
        self._client = client
        self._server = server
        self._starts = [0] * topic.partition_count
        self._fixed_hash: KeyHash | None = None
        self.ends = tuple([store.bounds(one).high_watermark for one in topic.partitions()])
        self.count = 0

    async def send_generations(self, counts: list[int]) -> None:
        """Send everything to a topic that has the first of these numbers of partitions."""
        name = self._topic.name
        layout = self._topic.key_layout
        generations = [(one.ends, one.key_hash) for one in self._store.epochs.boundaries_of(self._topic)]
        generations.append((self.ends, layout.key_hash))
        if layout.has_strays:  # the new topic does not know them, so what is sent later must come after a boundary
            generations.append((self.ends, layout.key_hash))

        present_count = counts[0]
        for ends, stored_hash in generations:
            growths = [count for count in counts if present_count < count <= len(ends)]
            for count in growths:
                await self._client.alter_topic(name, partitions=count)
            present_count = len(ends)

            if present_count > 1:
                key_hash = stored_hash or await self._sampled_hash(ends, counts)
                if not growths and key_hash == self._fixed_hash:  # only a change of the setting makes a boundary
                    await self._fix_hash("crc32" if key_hash == "murmur2" else "murmur2")
                await self._fix_hash(key_hash)
            await self.send_up_to(ends)
        if self._fixed_hash is not None:
            await self._client.alter_topic(name, settings={"key.hash": None})

    async def send_up_to(self, ends: tuple[int, ...]) -> None:
        """Send what is left of each partition before its end, and wait until it is stored."""
        async with self._client.topic(self._topic.name).buffered() as buffer:
            for index, end in enumerate(ends):
                partition = TopicPartition(self._topic.name, index)
                async for one in _records(self._store, self._topic, partition, self._starts[index], end):
                    time = None if one.timestamp_ms == NO_TIME else time_of(one.timestamp_ms)
                    await buffer.send(
                        one.value, key=one.key, headers=list(as_copy(one.headers)), timestamp=time, partition=index
                    )
                    self.count += 1
                self._starts[index] = max(self._starts[index], end)

    async def _sampled_hash(self, ends: tuple[int, ...], counts: list[int]) -> KeyHash:
        """The hash of a generation that has none stored. The new topic is still too empty to find it out."""
        votes = dict.fromkeys(PARTITIONERS, 0)
        for index, end in enumerate(ends):
            partition = TopicPartition(self._topic.name, index)
            async for one in _records(self._store, self._topic, partition, end - _SAMPLED_COUNT, end):
                for key_hash in votes:
                    if one.key and has_placed(key_hash, one.key, index, counts):
                        votes[key_hash] += 1
        return "crc32" if votes["crc32"] > votes["murmur2"] else "murmur2"

    async def _fix_hash(self, key_hash: KeyHash) -> None:
        await self._client.alter_topic(self._topic.name, settings={"key.hash": key_hash})
        self._fixed_hash = key_hash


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


async def _records(
    store: LogStore, topic: TopicMetadata, partition: TopicPartition, start: int = 0, end: int = 1 << 63
) -> AsyncIterator[BatchRecord]:
    """The committed records of a partition, without the damaged ones, which the restore has reported."""
    for one in await store.producers(partition):
        if one.transaction_offset >= 0:  # it would hide all later records
            abort = ProducerBatch(one.producer_id, one.epoch, -1, 1, Role.ABORT)
            all_stored(await store.append([marker_append(partition, abort, one.last_timestamp_ms)]))
    bounds = store.bounds(partition)
    offset = max(start, bounds.log_start_offset)
    while offset < min(end, bounds.high_watermark):
        try:
            records, offset = records_in(topic, await store.read(partition, offset, MIB), offset)
        except Damaged as error:
            records, offset = [], error.next_offset
        for record in records:
            if record.offset < end:
                yield record
