"""A broker's storage on a simulated disk, with random work for it, and everything that clients can learn from it."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from tempfile import mkdtemp

import msgspec
import pytest
from tests.contract.transactions import marker, part
from tests.simulation.disk import PowerCut, SimulatedDisk
from tests.simulation.small_limits import SmallLimits
from tests.simulation.workload import make_append
from tests.support.clocks import MovedClock

from logmq.broker.topics import Topics
from logmq.config import Config
from logmq.errors import Damaged
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.calls import all_stored
from logmq.storage.conversion import specs_with_copies
from logmq.storage.engine import Append, Role
from logmq.storage.local.backup import catalog, download, packing, restore, shipping, staging, tidying
from logmq.storage.local.backup.ownership import Note
from logmq.storage.local.backup.writer import Writer
from logmq.storage.local.meta import SqliteMeta, finish_drops
from logmq.storage.local.store import LocalStore
from logmq.storage.objects import retrying
from logmq.storage.objects.contract import Objects

LIMITS = SmallLimits(
    segment_size=3_000,
    index_interval=500,
    span_size_min=4_000,
    inline_size_max=20_000,
    journal_file_size=60_000,
    open_files_max=100,
)
CONFIG = Config(segment_size_bytes=LIMITS.segment_size, journal_file_size_bytes=LIMITS.journal_file_size)
PACK_SIZE = 4_000


@contextmanager
def small_limits() -> Iterator[None]:
    """Small objects, no pauses, and one request at a time, so that a seed decides their order."""
    with LIMITS.in_force(), pytest.MonkeyPatch.context() as patch:
        for module in (shipping, staging, tidying):
            patch.setattr(module, "BACKUP_PACK_SIZE", PACK_SIZE)
        for module in (catalog, download, tidying):
            patch.setattr(module, "BACKUP_DOWNLOADS_MAX", 1)
        patch.setattr(packing, "BACKUP_PIECE_SIZE", 700)
        patch.setattr(catalog, "_FIRST_READ_SIZE", 1_000)
        patch.setattr(staging, "BACKUP_REWRITTEN_SIZE_MAX", 500)
        patch.setattr(tidying, "_SMALL_PACKS_MAX", 3)
        patch.setattr(retrying, "RETRY_S", 0)
        patch.setattr(restore, "JOURNAL_FIRST_FILE_SIZE", LIMITS.journal_file_size)
        patch.setattr(restore, "WORK_THREADS", 1)
        yield


class Host:
    """A data directory: the logs on a simulated disk, and `meta.sqlite` in a real directory."""

    def __init__(self, scratch: Path, rng: Random, clock: MovedClock) -> None:
        self.path = Path(mkdtemp(dir=scratch))
        self.disk = SimulatedDisk(Random(rng.getrandbits(32)))
        self.rng = rng
        self.clock = clock
        self.is_running = False

    async def start(self) -> Host:
        self.meta = SqliteMeta(self.path, CONFIG, self.clock)
        await finish_drops(self.meta, self.disk)
        topics = await self.meta.topics()
        specs = [spec for topic in topics for spec in specs_with_copies(topic)]
        self.store = LocalStore.open(self.disk, specs, CONFIG, self.clock, lambda error: None)
        self.store.finish_drops_of(self.meta)
        self.topics = Topics(self.meta, self.store, CONFIG, topics)
        self.source = self.store.backup_source()
        self.is_running = True
        return self

    async def join(self, objects: Objects, **options: bool) -> Writer:
        return await Writer.join(objects, self.source, Note(self.disk), **options)

    async def stop(self, *, how: str = "cleanly") -> None:
        """Stop `cleanly`, or by `kill` or `crash`."""
        if not self.is_running:
            return
        self.is_running = False
        if how != "cleanly":
            self.store._maintenance.stop()
            self.disk = getattr(self.disk, how)()
        with suppress(PowerCut):
            await self.store.close()
        await self.meta.close()

    async def settle(self) -> None:
        """Wait for the background work."""
        work = self.store._maintenance
        while tasks := [
            task
            for task in (
                work._checkpoint_task,
                work._compaction and work._compaction.task,
                *work.erasure.tasks.values(),
            )
            if task
        ]:
            await asyncio.wait(tasks)

    def stored_bounds(self, partition):
        """A partition's bounds without the compaction version, which only counts within one process."""
        return msgspec.structs.replace(self.store.bounds(partition), compaction_version=0)

    async def state(self) -> dict:
        """Topics, users, and each log's bounds, records, times, producers and transactions."""
        topics = await self.meta.topics()
        state = {"topics": topics, "users": await self.meta.entries("user"), "id": await self.meta.cluster_id()}
        store = self.store
        for partition in (partition for topic in topics for partition in topic.partitions()):
            bounds = self.stored_bounds(partition)
            state[partition] = (
                bounds,
                await self.read(partition),
                store.statistics(partition).last_append_ms,
                [one for one in self._entries(partition) if one.offset < bounds.high_watermark],
                store._logs[partition].producers.rows(),
                store.undecided(partition),
                store.aborted(partition, bounds.log_start_offset, bounds.high_watermark),
            )
        return state

    def _entries(self, partition: TopicPartition) -> list:
        return [entry for segment in self.store._logs[partition].segments for entry in segment.index.salvage()]

    async def read(self, partition: TopicPartition) -> list[bytes | tuple[int, int]]:
        """All bytes of a log, with the ranges of damaged offsets between them."""
        bounds, found = self.store.bounds(partition), []
        offset = bounds.log_start_offset
        while offset < bounds.high_watermark:
            try:
                chunk = self.store._logs[partition].read(offset, 1 << 20, may_wait=True)
            except Damaged as error:
                first = max(offset, error.first_offset)  # the log may start inside the last record before the damage
                first = found.pop()[0] if found and isinstance(found[-1], tuple) else first
                found.append((first, offset := error.next_offset))
                continue
            found.append((found.pop() if found and isinstance(found[-1], bytes) else b"") + chunk.data)
            offset = chunk.next_offset
        return found

    async def put(self, topic: str, *payloads: bytes, index: int = 0) -> int:
        """Append to a plain topic, which is created if need be. Returns the first offset."""
        await self.topics.ensure(topic, format=Format.PLAIN)
        return all_stored(await self.store.append([make_append(TopicPartition(topic, index), payloads)]))[
            0
        ].first_offset

    # -- random work -------------------------------------------------------------------------------------------------

    async def work(self) -> None:
        """Do one thing that clients or maintenance do."""
        self.clock.ms += self.rng.randint(1, 300)
        steps = {
            self._append: 12, self._transact: 4, self._create: 1.5, self._drop: 0.4, self._trim: 1.5,
            self._maintain: 2, self._change_user: 0.5, self._alter: 0.3, self._convert: 0.3, self._set_date: 0.2,
        }  # fmt: skip
        (step,) = self.rng.choices(list(steps), list(steps.values()))
        await (step if list(self.topics) else self._create)()
        await self.settle()

    def _partitions(self, format: Format | None = None) -> list[TopicPartition]:
        return [one for topic in self.topics if format in (None, topic.format) for one in topic.partitions()]

    async def _append(self) -> None:
        rng, appends = self.rng, []
        for partition in rng.choices(self._partitions(), k=rng.randint(1, 3)):
            values = [rng.randbytes(rng.choice((0, 10, 100, 900))) for _ in range(rng.randint(1, 3))]
            if self.topics.get(partition.topic).format is Format.PLAIN:
                appends.append(make_append(partition, values))
            else:
                records = [BatchRecord(number, 0, b"%d" % rng.randrange(4), one) for number, one in enumerate(values)]
                appends.append(Append(partition, encode(records), (0,), (0,), len(records)))
        all_stored(await self.store.append(appends, atomic=True))

    async def _transact(self) -> None:
        """Add to a producer's transaction, or end it in all its partitions."""
        producer_id = self.rng.randrange(3)
        partitions = [one for one in self._partitions(Format.BATCH) if not self.store._logs[one].is_compacted]
        begun = [one for one in partitions if producer_id in self.store.undecided(one)]
        if begun and self.rng.random() < 0.5:
            role = self.rng.choice((Role.COMMIT, Role.ABORT))
            all_stored(
                await self.store.append([marker(producer_id, role, partition=one) for one in begun], atomic=True)
            )
        elif partitions:
            partition = self.rng.choice(partitions)
            last = {one.producer_id: one.last_sequence for one in await self.store.producers(partition)}
            await self.store.append([part(producer_id, last.get(producer_id, -1) + 1, "x" * 50, partition=partition)])

    async def _create(self) -> None:
        format, overrides = self.rng.choice(
            (
                (Format.PLAIN, {}),
                (Format.PLAIN, {"retention.bytes": "4000"}),
                (Format.BATCH, {}),
                (Format.BATCH, {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.1"}),
            )
        )
        name = self.rng.choice("abcd")
        if name not in {topic.name for topic in self.topics}:
            await self.topics.create(name, format=format, partition_count=self.rng.randint(1, 2), overrides=overrides)

    async def _drop(self) -> None:
        """Drop a topic, and often fill another under its name at once."""
        await self.topics.drop(name := self.rng.choice(list(self.topics)).name)
        if self.rng.random() < 0.5:
            await self.put(name, self.rng.randbytes(2_000))

    async def _trim(self) -> None:
        partition = self.rng.choice(self._partitions())
        bounds = self.store.bounds(partition)
        await self.store.trim(partition, self.rng.randint(bounds.log_start_offset, bounds.high_watermark))

    async def _maintain(self) -> None:
        self.clock.ms += 61_000
        await self.store.maintain()

    async def _change_user(self) -> None:
        await self.meta.change_entries("user", {self.rng.choice("xyz"): self.rng.choice((None, str(self.clock.ms)))})

    async def _alter(self) -> None:
        topic = self.rng.choice(list(self.topics))
        await self.topics.alter(
            topic.name, partition_count=min(3, topic.partition_count + 1), overrides={"segment.ms": "1h"}
        )

    async def _convert(self) -> None:
        await self.topics.conversions.convert(self.rng.choice(list(self.topics)).name)

    async def _set_date(self) -> None:
        self.clock.wrong_by_ms += 20_000
        await self.store.maintain()
