"""Indexes that are damaged while the store runs."""

import asyncio

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append

from logmq.config import DAY, Config
from logmq.errors import Unavailable, UnknownTopic
from logmq.model import TopicPartition
from logmq.records import frames

A = TopicPartition("a", 0)


@pytest.mark.parametrize("name", ["a.index", "a+00000000000000001004.index"])
async def test_a_read_that_comes_upon_a_damaged_index_has_it_rebuilt(name: str) -> None:
    """This includes the index of the next segment, which is needed if the offset is inside the last record of a
    segment."""
    bench = Bench()
    bench.spec("a", segment_bytes=1_000)
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        for payload in (b"a" * 1_000, b"b" * 1_000, b"c" * 1_000):
            await store.append([append(A, payload)])
    async with backend.open(bench) as store:
        backend.disk.flip(name, 40, 0)
        chunk = await store.read(A, 1, 1)
        assert chunk.first_offset == 1_004
        assert chunk.data[: 4 + 1_000] == frames.encode([b"b" * 1_000])[0]
        assert (await store.read(A, 0, 1)).data[4:1_004] == b"a" * 1_000


async def test_a_damaged_index_keeps_no_record_from_expiring() -> None:
    """Retention has it rebuilt, and goes on with the next check. So does a search by time, at once."""
    bench = Bench(Config(retention_ms=DAY))
    bench.spec("a", segment_bytes=1_000)
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        for _ in range(3):
            await store.append([append(A, bytes(900))])
    async with backend.open(bench) as store:
        backend.disk.flip("a.index", 35, 1)
        assert await store.find_timestamp(A, bench.clock.ms) == 0
        backend.disk.flip("a.index", 35, 1)
        for _ in range(2):
            bench.clock.ms += 2 * DAY
            await store.maintain()
        assert store.bounds(A).log_start_offset == 3 * 904


async def test_a_log_that_is_dropped_meanwhile() -> None:
    """A trim that comes after the drop finds no topic; what comes after the end is refused."""
    bench = Bench()
    bench.spec("a", segment_bytes=1_000)
    async with SimulatedBackend(seed=1).open(bench) as store:
        for _ in range(3):
            await store.append([append(A, bytes(900))])
        dropped, trimmed = await asyncio.gather(store.drop([A]), store.trim(A, 1_808), return_exceptions=True)
        assert dropped is None
        assert isinstance(trimmed, UnknownTopic)
    with pytest.raises(Unavailable):
        await store.create([bench.spec("b")])
