"""Many threads read while the logs change under them, with a cold page cache and pauses at random lines (G2, G10)."""

import asyncio
import logging
from bisect import bisect_left
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from random import Random

import pytest
from tests.simulation.seeds import more_at_length
from tests.support.brokers import Core, core_in
from tests.support.clocks import MovedClock
from tests.support.shaking import cold_page_cache, shaken

from logmq.broker.consuming.records import records_in
from logmq.broker.producing.contents import Content, append_of
from logmq.config import Config
from logmq.errors import OffsetOutOfRange, UnknownTopic
from logmq.model import Format, TopicPartition
from logmq.storage.calls import all_stored
from logmq.wire.jobs import Ack, JobId, Outcome, TakeRequest

pytestmark = pytest.mark.slow

CONFIG = Config(checkpoint_interval_ms=1000, retention_check_interval_ms=1000)
MESSAGE_COUNT = 48
READER_COUNT = 3


def value_of(number: int) -> bytes:
    """Two of them fill an interval of the index."""
    return b"%08d" % number * 1100


class Storm:
    """One topic with a writer and several readers, which check each chunk against what was acknowledged."""

    def __init__(self, core: Core, clock: MovedClock, seed: int) -> None:
        self.broker = core.broker
        self.store = core.store
        self.clock = clock
        self.random = Random(seed)
        self.partition = TopicPartition("t", 0)
        self.offsets: list[int] = []
        self.times_ms: list[int] = []
        self.read_count = 0
        self.is_over = False

    async def create(self, format: Format, **settings: str) -> None:
        overrides = {"segment.bytes": "100000"} | {name.replace("_", "."): text for name, text in settings.items()}
        self.topic = await self.broker.topics.create("t", format=format, partition_count=1, overrides=overrides)

    async def write(self, count: int) -> None:
        """Append messages, with checkpoints, retention, compaction and erasure in between. Odd ones share a key."""
        for number in range(len(self.offsets), len(self.offsets) + count):
            key = b"odd" if number % 2 else b"%d" % number
            content = Content(value_of(number), key if self.topic.format is Format.BATCH else None, ())
            append = append_of(self.broker.topics.get("t"), self.partition, [content], self.clock.now_ms())
            (stored,) = all_stored(await self.store.append([append]))
            self.offsets.append(stored.first_offset)
            self.times_ms.append(self.clock.now_ms())
            self.clock.advance(0.25)
            await self.store.maintain()

    @asynccontextmanager
    async def readers(self) -> AsyncIterator[None]:
        """Read during the block, and read every message afterwards."""
        await self.write(6)
        async with asyncio.TaskGroup() as tasks:
            for _ in range(READER_COUNT):
                tasks.create_task(self.read_until_over())
            yield
            self.is_over = True
        assert self.read_count
        await asyncio.gather(*map(self.read, range(len(self.offsets))))

    async def read_until_over(self) -> None:
        """Step through a few messages at a time, mostly recent ones, so that readers meet in one segment."""
        while not self.is_over:
            count = len(self.offsets)
            first = self.random.randrange(self.random.choice([0, max(0, count - 11)]), count)
            for number in range(first, min(count, first + 4)):
                await self.read(number)
            found = await self.store.find_timestamp(self.partition, self.times_ms[first])
            assert all(map(self.may_be_gone, range(first, bisect_left(self.offsets, found))))

    def may_be_gone(self, number: int) -> bool:
        return self.offsets[number] < self.start() or (self.topic.settings.is_compacted and number % 2 == 1)

    def start(self) -> int:
        return self.store.bounds(self.partition).log_start_offset

    async def read(self, first: int) -> None:
        offset = self.offsets[first]
        try:
            chunk = await self.store.read(self.partition, offset, self.random.choice([1, 1, 40_000]))
        except OffsetOutOfRange:
            assert offset < self.start()
            return

        records = records_in(self.topic, chunk, offset, count_max=100, size_max=1 << 20).records
        values = {record.offset: record.value for record in records}
        assert chunk.next_offset > offset
        for number in range(first, bisect_left(self.offsets, chunk.next_offset)):
            if self.offsets[number] in values or not self.may_be_gone(number):
                assert values.get(self.offsets[number]) == value_of(number), f"message {number}, read from {first}"
        self.read_count += 1


@pytest.fixture(params=more_at_length(1, 30))
async def storm(
    request: pytest.FixtureRequest, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> AsyncIterator[Storm]:
    clock = MovedClock(1_800_000_000_000)
    with cold_page_cache(), shaken("storage", seed=request.param):
        async with core_in(tmp_path, CONFIG, clock) as core:
            yield Storm(core, clock, request.param)
    # A wrong read that was refused and then repeated would show only here.
    assert not [record for record in caplog.get_records("call") if record.levelno >= logging.ERROR]


both_formats = pytest.mark.parametrize("format", [Format.PLAIN, Format.BATCH], ids=["plain", "batch"])


@both_formats
async def test_reads_beside_checkpoints_new_segments_and_retention(storm: Storm, format: Format) -> None:
    await storm.create(format, retention_bytes="200000")
    async with storm.readers():
        await storm.write(MESSAGE_COUNT)
    assert storm.start() > 0


async def test_reads_beside_compaction(storm: Storm) -> None:
    await storm.create(Format.BATCH, cleanup_policy="compact", min_cleanable_dirty_ratio="0.01")
    async with storm.readers():
        await storm.write(MESSAGE_COUNT)
        while storm.store.statistics(storm.partition).size_bytes >= len(storm.offsets) * len(value_of(0)):
            await storm.write(1)


@both_formats
async def test_reads_beside_the_erasure_of_deleted_records(storm: Storm, format: Format) -> None:
    await storm.create(format)
    async with storm.readers():
        for _ in range(MESSAGE_COUNT // 6):
            await storm.write(6)
            await storm.store.trim(storm.partition, storm.offsets[-9] + 1)


async def test_reads_beside_a_conversion(storm: Storm) -> None:
    await storm.create(Format.PLAIN)
    await storm.write(MESSAGE_COUNT // 2)
    async with storm.readers():
        await asyncio.gather(storm.broker.topics.conversions.convert("t"), storm.write(MESSAGE_COUNT // 2))
    assert storm.broker.topics.get("t").format is Format.BATCH


async def test_reads_beside_the_deletion_of_their_topic(storm: Storm) -> None:
    """The next topic has the same file names, but other contents. No reader mixes the two, or reports damage."""

    async def read() -> None:
        while not storm.is_over:
            await asyncio.sleep(0)
            with suppress(UnknownTopic):
                chunk = await storm.store.read(storm.partition, 0, 1)
                assert not chunk.data or chunk.data[4:].startswith(value_of(int(chunk.data[4:12])))

    async with asyncio.TaskGroup() as tasks:
        for _ in range(READER_COUNT):
            tasks.create_task(read())
        for _ in range(6):
            await storm.create(Format.PLAIN)
            await storm.write(4)
            await storm.broker.drop_topic("t")
        storm.is_over = True


@both_formats
async def test_a_worker_gets_every_job_while_others_read_and_look_jobs_up(storm: Storm, format: Format) -> None:
    queues = storm.broker.queues
    await storm.create(format, segment_bytes="10000000")
    await storm.write(MESSAGE_COUNT)
    values = []
    async with storm.readers():
        while jobs := await queues.workers.take("g", TakeRequest({"t": None}, "w", 2)):
            values += [value for taken in jobs for value in taken.values()]
            acks = [Ack("t", 0, taken.offsets, Outcome.DONE, taken.token) for taken in jobs]
            lookup = queues.job("g", "t", JobId(0, storm.random.choice(storm.offsets)))
            await asyncio.gather(queues.workers.acknowledge("g", "w", acks), lookup)
    assert values == list(map(value_of, range(len(storm.offsets))))
