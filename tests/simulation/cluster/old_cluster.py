"""A cluster with a synthetic history: each partition has received one segment a minute, for any number of days.

The engine is the real one, over services in memory. A year has too many objects to make them all, so only the first and
last pages of each level exist, with their segments. Reading any other fails the run, and listings count all of them.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from tests.simulation.cluster.machine import CONFIG
from tests.simulation.cluster.world import World
from tests.support.brokers import core_on
from tests.support.clocks import SplitClock
from tests.unit.protocols.kafka.kafka_session import HeldBroker, Stage, fetch_fields
from tests.unit.storage.cluster.brokers import Broker, settled

from logmq.limits import CLUSTER_BLOCK_OBJECTS, CLUSTER_PAGE_ENTRIES, CLUSTER_TAIL_EXTENTS
from logmq.model import TopicPartition
from logmq.records import frames
from logmq.records.checksum import crc32c
from logmq.storage.cluster.formats import Extent, Page, PagedIndex, Totals, encode_page, lane_of
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.paging import page_of

STORE_DELAY_S = 0.05
FIRST_MS = 1_700_000_000_000
_PAST = "segments/000000000000-00000000/"


@dataclass
class CountingWorld(World):
    """Counts the requests to the object store, and their bytes."""

    counts: Counter[str] = field(default_factory=Counter)
    past_object_count: int = 0

    def put(self, name: str, data: bytes) -> None:
        self.counts.update(puts=1, put_bytes=len(data))
        super().put(name, data)

    def get(self, name: str, start: int, size: int) -> bytes:
        assert name in self.objects or not name.startswith(_PAST), f"{name} is from the middle of the history"
        self.counts.update(gets=1)
        data = super().get(name, start, size)
        self.counts.update(get_bytes=len(data))
        return data

    def names(self, prefix: str, *, late: bool) -> list[str]:
        names = super().names(prefix, late=late)
        count = self.past_object_count if _PAST.startswith(prefix) else len(names)
        self.counts.update(lists=1 + count // 1000)
        return names


@dataclass
class _Past:
    """Makes the index of one log, whose extents are numbered by the minute."""

    world: World
    log_id: int
    partition_count: int
    segment: bytes
    crc: int

    def log(self, minutes: int, tail_count: int) -> LaneLog:
        paged_count = minutes - tail_count
        log = LaneLog(next_offset=paged_count * len(self.segment))
        if paged_count:
            level = 0
            while CLUSTER_PAGE_ENTRIES ** (level + 1) < paged_count:
                level += 1
            root = self._page(0, paged_count, level)
            log.set_paged(PagedIndex(root, root.totals, self._extent(0), [], []))
        for minute in range(paged_count, minutes):
            log.add(self._extent(minute))
        return log

    def _page(self, start: int, paged_count: int, level: int) -> Page:
        step = CLUSTER_PAGE_ENTRIES**level
        end = min(start + step * CLUSTER_PAGE_ENTRIES, paged_count)
        name = self._name(start, end, level + 1) + ".index"
        if start and end < paged_count:
            size = len(self.segment)
            totals = Totals((end - start) * size, end - start, 0, end - start)
            return Page(start * size, end * size, name, 15_000, self.crc, level, _ms(start), _ms(end - 1), totals, 0)
        if level:
            entries = [self._page(minute, paged_count, level - 1) for minute in range(start, end, step)]
        else:
            entries = [self._extent(minute) for minute in range(start, end)]
        data = encode_page(entries)
        self._store(name, data)
        return page_of(entries, name, data, 0)

    def _extent(self, minute: int) -> Extent:
        name = self._name(minute, minute + 1, 0)
        self._store(name, self.segment)
        size = len(self.segment)
        return Extent(minute * size, (minute + 1) * size, name, 0, size, self.crc, _ms(minute))

    def _name(self, start: int, end: int, height: int) -> str:
        number = (end + height) * self.partition_count + self.log_id
        block = number + (-number % CLUSTER_BLOCK_OBJECTS)
        return f"{_PAST}{block:012d}/{number}-{self.log_id}-{start * len(self.segment)}-{end * len(self.segment)}"

    def _store(self, name: str, data: bytes) -> None:
        self.world.objects[name] = data
        self.world.written[name] = 0.0


def _ms(minute: int) -> int:
    return FIRST_MS + 60_000 * minute


async def aged(days: int, partition_count: int, *, segment_kb: int = 938, tail_count: int = 16) -> CountingWorld:
    """A stopped cluster with the topic `t`. With 64 partitions, the default size of segments makes 1 MB/s."""
    minutes = 1440 * days
    world = CountingWorld(past_object_count=minutes * partition_count)
    broker = await Broker(world, "first").start()
    segment = bytes(frames.encode([b"x" * 996] * segment_kb)[0])
    for log_id in (await broker.create("t", partition_count)).log_ids:
        log = _Past(world, log_id, partition_count, segment, crc32c(segment)).log(minutes, min(minutes, tail_count))
        broker.member.store.partitions.lanes[lane_of(log_id)].logs[log_id] = log
    await broker.member.store.maintenance._checkpoint(merge=False)
    broker.crash()
    return world


async def started(world: World, name: str) -> Broker:
    """A broker for which each request to the object store takes 50 ms."""
    broker = Broker(world, name)
    broker.link.faults.store_delay_s = STORE_DELAY_S
    return await broker.start()


@asynccontextmanager
async def measured(world: CountingWorld) -> AsyncIterator[dict[str, float]]:
    """After the block, the result has its requests, bytes and times."""
    cost: dict[str, float] = {}
    world.counts.clear()
    began_s = asyncio.get_running_loop().time()
    began_cpu_s = time.process_time()
    yield cost
    cost.update(world.counts)
    cost["seconds"] = round(asyncio.get_running_loop().time() - began_s, 3)
    cost["cpu_s"] = round(time.process_time() - began_cpu_s, 3)


async def costs(days: int, partition_count: int) -> dict[str, dict[str, float]]:
    """The cost of a start, of one message with its checkpoint and collection, of a failover, and of writing pages."""
    found: dict[str, dict[str, float]] = {}
    world = await aged(days, partition_count)
    async with measured(world) as found["start"]:
        a = await started(world, "a")
    store = a.member.store
    async with measured(world) as found["check after the start"]:
        await store.report_missing()
    await store.maintenance.checkpoint()
    async with measured(world) as found["one message"]:
        await a.put(TopicPartition("t", 0), b"one")
        await store.maintenance.checkpoint()
    logs = [log for lane in store.partitions.lanes.values() for log in lane.logs.values()]
    found["memory"] = {"entries": store.pages.entry_count + sum(len(log.entries()) for log in logs)}

    b = await started(world, "b")
    async with measured(world) as found["failover"]:
        a.crash()
        await settled(b)
    b.crash()

    world = await aged(days, partition_count, tail_count=CLUSTER_TAIL_EXTENTS + 1)
    c = await started(world, "c")
    async with measured(world) as found["writing pages"]:
        await c.member.store.maintenance.checkpoint()
    c.crash()
    return found


@asynccontextmanager
async def serving(world: World) -> AsyncIterator[Stage]:
    """A broker with empty caches, for clients."""
    broker = await started(world, "serving")
    clock = SplitClock()
    async with core_on(broker.member.meta, broker.member.store, CONFIG, clock) as core:
        yield Stage(HeldBroker(core.broker), core.security, CONFIG, clock)
    broker.crash()


async def cold_fetch(days: int, partition_count: int, segment_kb: int = 10) -> dict[str, float]:
    """The cost of one Kafka Fetch for the oldest segment of every partition."""
    world = await aged(days, partition_count, segment_kb=segment_kb)
    fields = fetch_fields("t", dict.fromkeys(range(partition_count), 0), partition_max_bytes=1000 * segment_kb)
    async with serving(world) as stage, measured(world) as cost:
        response = await stage.session().ask("fetch", 12, **fields)
    cost["partitions"] = sum(bool(one.records) for one in response.responses[0].partitions)
    return cost
