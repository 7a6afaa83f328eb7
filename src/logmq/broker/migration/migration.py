"""A migration from one store to another: whether it may begin, what is copied in which order, and how it ends.

Until it is complete, the target has the topic `__migration`, which holds the source's id. No broker starts on such a
store, and only a migration from the same source can continue it.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from logmq.broker.migration import MARK
from logmq.broker.migration.contents import RangeChecksum, SeenProducers, checksums
from logmq.broker.migration.copying import Copy
from logmq.broker.migration.mark import OTHER_SOURCE, await_lead, clear, read_mark, remove_mark, write_mark
from logmq.broker.migration.spreading import TABLES, Spread
from logmq.errors import MigrationRefused
from logmq.model import Format, SettingValue, TopicMetadata, TopicPartition
from logmq.storage.engine import ENTRY_KINDS, Chunk, LogStore, Meta, specs_of
from logmq.storage.epochs import CURRENT, ENTRY_KIND, HISTORY

_ENTRIES_AT_ONCE = 100
"""One change is one transaction, for which etcd allows 128 operations."""
_KEEPING: Mapping[str, SettingValue] = {"retention.ms": None, "retention.bytes": None, "cleanup.policy": ""}
"""The settings of a topic that loses nothing."""

type Advance = Callable[[int], None]


@dataclass(frozen=True, slots=True)
class Side:
    """A store that nothing else uses."""

    meta: Meta
    store: LogStore

    async def topics(self) -> list[TopicMetadata]:
        """All topics to copy, including internal ones."""
        return [topic for topic in await self.meta.topics() if topic.name != MARK]

    async def size(self) -> int:
        """Bytes of all records."""
        return sum(
            [self.store.statistics(one).size_bytes for topic in await self.topics() for one in topic.partitions()]
        )


@dataclass(frozen=True, slots=True)
class LostRange:
    """Offsets of a partition that the source could not read, and that the target reports as damaged."""

    partition: TopicPartition
    first_offset: int
    next_offset: int

    def __str__(self) -> str:
        return f"{self.partition}: offsets {self.first_offset} to {self.next_offset} cannot be read any more"


class Migration:
    """A migration from one side to the other. The source stays as it is, except that one producer id is taken."""

    def __init__(self, source: Side, target: Side, table_partition_count: int = 1) -> None:
        """Tables of groups, transactions and queues that have one partition get `table_partition_count` of them."""
        self._source = source
        self._target = target
        self._table_partition_count = table_partition_count

    async def begin(self) -> None:
        """Check that the target may be filled, mark it, and create the topics.

        Raises: MigrationRefused: it holds something else.
        """
        topics = await self._source.topics()
        if len(topics) != len(await self._source.meta.topics()):
            raise MigrationRefused("a migration into the source was interrupted: finish that one first")
        if converting := [topic.name for topic in topics if topic.new_log_ids]:
            raise MigrationRefused(f"a conversion is not finished: first run logmq topic convert {converting[0]}")
        await await_lead(self._source.store, topics)
        await await_lead(self._target.store, await self._target.meta.topics())
        source_id = await self._source.meta.cluster_id()
        if not await self._goes_on(topics, source_id):
            await clear(self._target.meta, self._target.store)
            await self._mark(topics, source_id)
        held = {topic.name: topic for topic in await self._target.meta.topics()}
        for topic in topics:
            await self._enter(topic, held.get(topic.name))
        for topic in filter(self._is_spread, topics):  # last, so that the new logs get ids that the source has not used
            grown = await self._target.meta.add_partitions(topic.name, self._table_partition_count)
            await self._target.store.create(specs_of(grown, first=held.get(topic.name, topic).partition_count))

    def _is_spread(self, topic: TopicMetadata) -> bool:
        return topic.name in TABLES and topic.partition_count == 1 < self._table_partition_count

    def _spread(self, topic: TopicMetadata) -> Spread:
        return Spread(self._source.store, self._target.store, topic.name, self._table_partition_count)

    async def _enter(self, topic: TopicMetadata, held: TopicMetadata | None) -> None:
        """Create a topic in the target, or update it, with its current settings in the source, except that nothing
        goes: the target must neither delete nor compact records while they are being copied."""
        overrides = {**topic.overrides, **(_KEEPING if _loses(topic) else {})}
        if held is None:
            boundaries = self._source.store.epochs.boundaries_of(topic)  # the target will not know earlier epochs
            layout = replace(topic.key_layout, boundaries=boundaries)
            made = await self._target.meta.import_topic(replace(topic, overrides=overrides, key_layout=layout))
            await self._target.store.create(specs_of(made))
        elif held.overrides != overrides:
            await self._alter(topic.name, overrides)

    async def _alter(self, name: str, overrides: Mapping[str, SettingValue]) -> None:
        await self._target.store.configure(specs_of(await self._target.meta.alter_topic(name, overrides)))

    async def _goes_on(self, topics: Sequence[TopicMetadata], source_id: str) -> bool:
        """Whether the target holds the remains of an interrupted run of this same migration."""
        held = {topic.name: topic for topic in await self._target.meta.topics()}
        owners = {log_id: topic.name for topic in held.values() for log_id in topic.log_ids}
        if held.pop(MARK, None) is None:
            return False
        marked = await read_mark(self._target.store)
        if marked is None and not held:
            await self._sign(source_id)
            return True
        if marked is None or json.loads(marked)["source"] != source_id:
            raise MigrationRefused(OTHER_SOURCE)
        known = {topic.name: topic for topic in topics}
        changed = [one.name for one in topics if any(owners.get(id, one.name) != one.name for id in one.log_ids)]
        for name, topic in held.items():
            copied = topic.log_ids[:1] if name in known and self._is_spread(known[name]) else topic.log_ids
            if name not in known or known[name].log_ids != copied:
                changed.append(name)
        if changed:
            raise MigrationRefused(f"topic {changed[0]!r} of the source has changed since the interruption: start over")
        return True

    async def _mark(self, topics: Sequence[TopicMetadata], source_id: str) -> None:
        if not topics:
            raise MigrationRefused("the source has no topics: there is nothing to migrate")
        log_id = max([log_id for topic in topics for log_id in topic.log_ids]) + 1
        mark = replace(topics[0], name=MARK, format=Format.PLAIN, log_ids=(log_id,), overrides={}, first_log_id=0)
        await self._target.store.create(specs_of(await self._target.meta.import_topic(mark)))
        await self._sign(source_id)

    async def _sign(self, source_id: str) -> None:
        await write_mark(self._target.store, json.dumps({"source": source_id}).encode())

    async def copy(self, advance: Advance) -> None:
        """Copy all partitions, each from where its copy ends. Raises: LogMQError: from either store."""
        for topic in await self._source.topics():
            if self._is_spread(topic):
                await self._spread(topic).run(advance)
                continue
            for partition in topic.partitions():
                await Copy(self._source.store, self._target.store, partition, topic.format, advance).run()

    async def compare(self, advance: Advance) -> list[LostRange]:
        """Read both sides, compare bounds and checksums of each partition, and transfer the state of producers.

        Returns the ranges that are lost on both sides. Raises: MigrationRefused: they differ.
        """
        lost: list[LostRange] = []
        for topic in await self._source.topics():
            for partition in topic.partitions():
                lost += [
                    LostRange(partition, one.first_offset, one.next_offset)
                    for one in await self._compare(topic, partition, advance)
                    if one.crc is None
                ]
        return lost

    async def _compare(self, topic: TopicMetadata, partition: TopicPartition, advance: Advance) -> list[RangeChecksum]:
        source, target = self._source.store, self._target.store
        if self._is_spread(topic):
            await self._spread(topic).compare(advance)
            return await checksums(source, partition)
        seen = SeenProducers()

        def see(chunk: Chunk) -> None:
            advance(len(chunk.data))
            if topic.format is Format.BATCH:
                seen.see(chunk)

        expected, found = await checksums(source, partition, see), await checksums(target, partition)
        before, after = source.bounds(partition), target.bounds(partition)
        starts_alike = after.log_start_offset >= before.log_start_offset  # a half-trimmed frame is not copied
        if expected != found or not starts_alike or before.high_watermark != after.high_watermark:
            raise MigrationRefused(f"{partition} differs between source and target: empty the target and start over")
        remembered = seen.of(await source.producers(partition))
        if remembered:
            await target.remember(partition, remembered)
        return expected

    async def finish(self) -> None:
        """Make the target ready for brokers: restore retention and compaction, reserve the producer ids that the source
        has used, copy users, access rules and the epoch, and remove the mark."""
        for topic in await self._source.topics():
            if _loses(topic):
                await self._alter(topic.name, topic.overrides)
        await self._target.meta.take_producer_ids(1, at_least=await self._source.meta.take_producer_ids(1))
        for kind in ENTRY_KINDS:
            entries = list((await self._source.meta.entries(kind)).items())
            for number in range(0, len(entries), _ENTRIES_AT_ONCE):
                await self._target.meta.change_entries(kind, dict(entries[number : number + _ENTRIES_AT_ONCE]))
        epoch = (await self._source.meta.entries(ENTRY_KIND)).get(CURRENT)  # Kafka clients ignore an earlier one
        await self._target.meta.change_entries(ENTRY_KIND, {CURRENT: epoch, HISTORY: None})
        await remove_mark(self._target.meta, self._target.store)


def _loses(topic: TopicMetadata) -> bool:
    """Whether records of the topic are deleted or compacted."""
    return topic.settings.has_retention or topic.settings.is_compacted
