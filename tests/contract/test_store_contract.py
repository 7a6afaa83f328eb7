"""The storage contract, tested on every engine."""

import asyncio
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.contract.plain_appends import T0, put, read_all
from tests.contract.stores import BACKENDS, Backend, Bench, SimulatedBackend, append, make_backend

from logmq.config import SYNC_NEVER, Config, SyncMode
from logmq.errors import (
    DiskFull,
    LogMQError,
    OffsetOutOfRange,
    Unavailable,
    UnknownPartition,
    UnknownTopic,
)
from logmq.model import TopicPartition
from logmq.storage.engine import Appended

T1 = TopicPartition("t", 1)


@pytest.fixture(params=BACKENDS)
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Backend:
    return make_backend(request.param, tmp_path)


@pytest.fixture
def bench() -> Bench:
    return Bench()


async def test_plain_offsets_are_byte_positions(backend: Backend, bench: Bench) -> None:
    """The first message has offset 0, and each next one follows `4 + length` bytes later."""
    bench.spec("t")
    async with backend.open(bench) as store:
        first = await put(store, T0, b"item-1")
        second = await put(store, T0, b"item-2", b"x")
    assert (first.first_offset, first.next_offset) == (0, 10)
    assert (second.first_offset, second.next_offset) == (10, 25)


async def test_appended_records_are_read_back_after_a_restart(backend: Backend, bench: Bench) -> None:
    """Bytes, order and offsets survive a close."""
    bench.spec("t")
    payloads = [b"%d" % number * (number % 50) for number in range(2000)]
    async with backend.open(bench) as store:
        for start in range(0, 2000, 100):
            await put(store, T0, *payloads[start : start + 100])
        assert await read_all(store, T0) == payloads
    async with backend.open(bench) as store:
        assert await read_all(store, T0) == payloads
        assert store.bounds(T0).high_watermark == sum(4 + len(payload) for payload in payloads)


async def test_concurrent_appends_keep_their_order(backend: Backend, bench: Bench) -> None:
    """Calls complete in call order, and a partition's records are stored in call order."""
    bench.spec("t")
    bench.spec("t", 1)
    async with backend.open(bench) as store:
        calls = [store.append([append(T0, b"%d" % n), append(T1, b"%d" % n)]) for n in range(500)]
        done: list[int] = []
        numbers = {call: number for number, call in enumerate(calls)}
        for call in calls:
            call.add_done_callback(lambda call: done.append(numbers[call]))
        results = await asyncio.gather(*calls)
        await asyncio.sleep(0)
        assert done == list(range(500))
        offsets = [pair[0].first_offset for pair in results if isinstance(pair[0], Appended)]
        assert offsets == sorted(offsets)
        assert len(offsets) == 500
        assert await read_all(store, T0) == await read_all(store, T1) == [b"%d" % n for n in range(500)]


async def test_an_append_with_at_once_does_not_overtake_earlier_ones(backend: Backend, bench: Bench) -> None:
    """It is also stored like any other."""
    bench.spec("t")
    async with backend.open(bench) as store:
        calls = [store.append([append(T0, b"%d" % n)], at_once=n % 3 == 2) for n in range(30)]
        done: list[int] = []
        for number, call in enumerate(calls):
            call.add_done_callback(partial(lambda number, _: done.append(number), number))
        await asyncio.gather(*calls)
        assert done == list(range(30))
    async with backend.open(bench) as store:
        assert await read_all(store, T0) == [b"%d" % n for n in range(30)]


async def test_read_begins_with_the_first_record_at_or_after_the_offset(backend: Backend, bench: Bench) -> None:
    """An offset inside a frame leads to the next one; the end and beyond give an empty chunk."""
    bench.spec("t")
    async with backend.open(bench) as store:
        await put(store, T0, b"aaaa", b"bb", b"")
        assert [(await store.read(T0, offset, 1)).first_offset for offset in range(18)] == (
            [0] + [8] * 8 + [14] * 6 + [18] * 3
        )
        assert (await store.read(T0, 18, 1)).data == b""
        assert (await store.read(T0, 10**12, 1)).next_offset == 18


async def test_read_returns_at_least_one_record(backend: Backend, bench: Bench) -> None:
    """This holds for any requested size and any size of record."""
    bench.spec("t")
    async with backend.open(bench) as store:
        big = bytes(range(256)) * 2000
        await put(store, T0, big, b"small")
        chunk = await store.read(T0, 0, 1)
        assert chunk.data[4 : 4 + len(big)] == big


async def test_read_nowait_returns_the_same_as_read_or_none(backend: Backend, bench: Bench) -> None:
    bench.spec("t")
    async with backend.open(bench) as store:
        await put(store, T0, *[b"x" * 50] * 1000)
        for offset in range(0, 54_000, 999):
            chunk = store.read_nowait(T0, offset, 5000)
            assert chunk is None or chunk == await store.read(T0, offset, 5000)


async def test_unknown_partitions_are_refused(backend: Backend, bench: Bench) -> None:
    """Every method distinguishes unknown topics from unknown partitions."""
    bench.spec("t")
    async with backend.open(bench) as store:
        with pytest.raises(UnknownTopic):
            store.bounds(TopicPartition("nope", 0))
        with pytest.raises(UnknownPartition):
            await store.read(T1, 0, 1)
        (result,) = await store.append([append(T1, b"x")])
        assert isinstance(result, UnknownPartition)
        assert store.leads(T0)
        assert not store.leads(T1)


async def test_a_wait_ends_when_records_arrive(backend: Backend, bench: Bench) -> None:
    """A waiter is woken by a commit beyond its offset, and by nothing else."""
    bench.spec("t")
    async with backend.open(bench) as store:
        assert not await store.wait_any({T0: 0}, 0.01)
        waiter = asyncio.create_task(store.wait_any({T0: 0}, 10))
        await asyncio.sleep(0)
        await put(store, T0, b"x")
        assert await waiter
        assert await store.wait_any({T0: 4}, None)
        assert not await store.wait_any({T0: 5}, 0.01)


async def test_one_wait_watches_many_partitions(backend: Backend, bench: Bench) -> None:
    """The first one to grow ends the wait; waits for other partitions or later offsets continue."""
    t2 = TopicPartition("t", 2)
    for partition in (T0, T1, t2):
        bench.spec("t", partition.index)
    async with backend.open(bench) as store:
        any_of_all = asyncio.create_task(store.wait_any({T0: 0, T1: 0, t2: 0}, 10))
        further_on = asyncio.create_task(store.wait_any({T0: 0, T1: 5}, 10))
        await asyncio.sleep(0)
        await put(store, T1, b"x")
        assert await any_of_all
        assert not further_on.done()
        assert await store.wait_any({T0: 0, T1: 0}, None)
        await put(store, T0, b"x")
        assert await further_on


async def test_a_wait_fails_if_one_of_its_partitions_is_dropped_or_missing(backend: Backend, bench: Bench) -> None:
    bench.spec("t", 0)
    bench.spec("t", 1)
    async with backend.open(bench) as store:
        with pytest.raises(UnknownPartition):
            await store.wait_any({T0: 0, TopicPartition("t", 7): 0}, 10)
        waiter = asyncio.create_task(store.wait_any({T0: 0, T1: 0}, 10))
        await asyncio.sleep(0)
        await store.drop([T1])
        with pytest.raises(UnknownPartition):
            await waiter


async def test_trim_moves_the_log_start_durably(backend: Backend, bench: Bench) -> None:
    """Reading earlier offsets raises an error with the valid range, even after a restart; old segments are deleted."""
    bench.spec("t", segment_bytes=2000)
    async with backend.open(bench) as store:
        for number in range(50):
            await put(store, T0, b"%04d" % number * 25)
        assert store.statistics(T0).segment_count > 2
        assert await store.trim(T0, 2500) == 2500
        with pytest.raises(OffsetOutOfRange) as caught:
            await store.read(T0, 2499, 1)
        assert caught.value.log_start_offset == 2500
        assert (await store.read(T0, 2500, 1)).first_offset == 2600
        assert await store.trim(T0, 100) == 2500, "never backwards"
    async with backend.open(bench) as store:
        assert store.bounds(T0).log_start_offset == 2500
        segments = store.statistics(T0).segment_count
        assert await store.trim(T0, 10**12) == 5200, "capped at the high watermark"
        assert store.statistics(T0).segment_count < segments
        assert await read_all(store, T0, 5200) == []
        assert (await put(store, T0, b"x")).first_offset == 5200


async def test_a_new_log_survives_a_restart(backend: Backend, bench: Bench) -> None:
    """`create` makes empty logs that accept appends at once."""
    async with backend.open(bench) as store:
        await store.create([bench.spec("t"), bench.spec("t", 1)])
        await put(store, T1, b"x")
    async with backend.open(bench) as store:
        assert store.bounds(T0).high_watermark == 0
        assert await read_all(store, T1) == [b"x"]


async def test_dropping_a_log_fails_its_waiters_and_deletes_its_records(backend: Backend, bench: Bench) -> None:
    """A new log of the same name begins at offset 0."""
    bench.spec("t")
    async with backend.open(bench) as store:
        await put(store, T0, b"old")
        waiter = asyncio.create_task(store.wait_any({T0: 100}, None))
        await asyncio.sleep(0)
        await store.drop([T0])
        with pytest.raises(UnknownPartition):
            await waiter
        with pytest.raises(UnknownTopic):
            store.bounds(T0)
        bench.specs.clear()
        renewed = replace(bench.spec("t"), log_id=77)
        bench.specs[:] = [renewed]
        await store.create([renewed])
        assert (await put(store, T0, b"new")).first_offset == 0
        assert await read_all(store, T0) == [b"new"]
    async with backend.open(bench) as store:
        assert await read_all(store, T0) == [b"new"]


async def test_retention_by_size(backend: Backend, bench: Bench) -> None:
    """Whole segments are deleted while the rest is at least `retention.bytes`. `appended_bytes` still counts them."""
    bench.spec("t", segment_bytes=2000, retention_bytes=5000)
    async with backend.open(bench) as store:
        for number in range(100):
            await put(store, T0, b"%04d" % number * 25)
        await store.maintain()
        size = store.statistics(T0).size_bytes
        assert 5000 <= size < 7100
        assert store.bounds(T0).log_start_offset == 10_400 - size
        assert store.statistics(T0).appended_bytes == 10_400


async def test_retention_by_age(backend: Backend, bench: Bench) -> None:
    """Segments are deleted when their newest record is too old, including the last one."""
    bench.spec("t", segment_bytes=2000, retention_ms=60_000)
    async with backend.open(bench) as store:
        for _ in range(40):
            await put(store, T0, b"x" * 96)
        bench.clock.ms += 50_000
        for _ in range(10):
            await put(store, T0, b"y" * 96)
        await store.maintain()
        assert store.bounds(T0).log_start_offset == 0
        bench.clock.ms += 40_000
        await store.maintain()
        start = store.bounds(T0).log_start_offset
        assert 0 < start <= 4000
        assert set((await read_all(store, T0, start))[-10:]) == {b"y" * 96}
        bench.clock.ms += 61_000
        await store.maintain()
        assert store.bounds(T0).log_start_offset == store.bounds(T0).high_watermark == 5000
        assert (await put(store, T0, b"z")).first_offset == 5000


async def test_timestamps_find_offsets(backend: Backend, bench: Bench) -> None:
    """The offset found for a time is at, or shortly before, the first record of that time or later."""
    bench.spec("t")
    async with backend.open(bench) as store:
        starts: dict[int, int] = {}
        for _ in range(20):
            bench.clock.ms += 1000
            result = await put(store, T0, *[b"x" * 96] * 400)
            starts[result.timestamp_ms] = result.first_offset
        for timestamp_ms, first_offset in starts.items():
            found = await store.find_timestamp(T0, timestamp_ms)
            assert first_offset - 40_000 <= found <= first_offset
        assert await store.find_timestamp(T0, bench.clock.ms + 1) == store.bounds(T0).high_watermark
        assert await store.find_timestamp(T0, 0) <= 40_000


async def test_records_are_read_with_the_times_of_their_commits(backend: Backend, bench: Bench) -> None:
    """No record seems older than its commit, or newer than those that share its interval."""
    bench.spec("t")
    async with backend.open(bench) as store:
        stored = []
        for size in (20_000, 20_000, 10, 10):
            bench.clock.ms += 1000
            stored.append(await put(store, T0, bytes(size)))
        chunk = await store.read(T0, 0, 100_000)
        times = [next(mark.timestamp_ms for mark in chunk.marks if mark.offset > one.first_offset) for one in stored]
        assert [one.timestamp_ms for one in stored[:2]] == times[:2]
        assert all(one.timestamp_ms <= time <= bench.clock.ms for one, time in zip(stored, times, strict=True))
        (last,) = {mark.timestamp_ms for mark in (await store.read(T0, stored[-1].first_offset, 1)).marks[-1:]}
        assert last == bench.clock.ms


async def test_timestamps_never_decrease_when_the_clock_steps_back(backend: Backend, bench: Bench) -> None:
    bench.spec("t")
    async with backend.open(bench) as store:
        first = await put(store, T0, b"a")
        bench.clock.ms -= 500_000
        second = await put(store, T0, b"b")
        assert second.timestamp_ms >= first.timestamp_ms


@pytest.mark.parametrize("sync", [SyncMode.every(20), SYNC_NEVER])
async def test_records_are_stored_and_readable_without_sync_always(
    backend: Backend, bench: Bench, sync: SyncMode
) -> None:
    """This holds for a sync interval and for `never`."""
    bench.config = Config(sync=sync)
    bench.spec("t")
    async with backend.open(bench) as store:
        await put(store, T0, b"x")
        assert await store.wait_any({T0: 0}, 10)
        assert await read_all(store, T0) == [b"x"]
    async with backend.open(bench) as store:
        assert await read_all(store, T0) == [b"x"]


async def test_appends_fail_after_close(backend: Backend, bench: Bench) -> None:
    """Appends after the close get Unavailable, never an acknowledgement."""
    bench.spec("t")
    async with backend.open(bench) as store:
        pass
    (result,) = await store.append([append(T0, b"x")])
    assert isinstance(result, Unavailable)


async def test_a_full_disk_fails_appends_and_recovers_without_restart(bench: Bench) -> None:
    """Appends fail with DiskFull while there is no room, reads continue, and appends work again once there is room."""
    backend = SimulatedBackend(seed=2)
    bench.spec("t")
    bench.spec("other")
    async with backend.open(bench) as store:
        await put(store, T0, b"before")
        backend.disk.capacity = sum(backend.disk.sizes().values()) + 50
        (result,) = await store.append([append(T0, b"x" * 1000)])
        assert isinstance(result, DiskFull)
        assert await read_all(store, T0) == [b"before"]
        (small,) = await store.append([append(TopicPartition("other", 0), b"fits")])
        assert isinstance(small, Appended)
        backend.disk.capacity = None
        assert (await put(store, T0, b"after")).first_offset == 10
    async with backend.open(bench) as store:
        assert await read_all(store, T0) == [b"before", b"after"]


async def test_atomic_appends_are_all_or_nothing(bench: Bench) -> None:
    """With `atomic`, an error for one partition undoes the append to the other."""
    backend = SimulatedBackend(seed=3)
    bench.spec("t")
    bench.spec("t", 1)
    async with backend.open(bench) as store:
        backend.disk.capacity = sum(backend.disk.sizes().values()) + 50
        results = await store.append([append(T0, b"fits"), append(T1, b"x" * 1000)], atomic=True)
        assert all(isinstance(result, LogMQError) for result in results)
        assert await read_all(store, T0) == []
        backend.disk.capacity = None
        results = await store.append([append(T0, b"a"), append(T1, b"b")], atomic=True)
        assert all(isinstance(result, Appended) for result in results)


async def test_a_failed_sync_fails_the_store_permanently(bench: Bench) -> None:
    """Waiting and later calls fail with Unavailable, and `on_failure` is called."""
    backend = SimulatedBackend(seed=4)
    bench.spec("t")
    async with backend.open(bench) as store:
        await put(store, T0, b"safe")
        waiter = asyncio.create_task(store.wait_any({T0: 100}, None))
        await asyncio.sleep(0)
        backend.disk.fail("sync", 1, 5)
        (result,) = await store.append([append(T0, b"lost")])
        assert isinstance(result, Unavailable)
        with pytest.raises(Unavailable):
            await waiter
        (after,) = await store.append([append(T0, b"never")])
        assert isinstance(after, Unavailable)
        assert len(bench.failures) == 1
        assert await read_all(store, T0) == [b"safe"], "what was acknowledged can be read"
    assert len(bench.failures) == 1


async def test_backpressure_ends_when_the_queue_has_shrunk(backend: Backend, bench: Bench) -> None:
    """`backpressure()` returns None while there is capacity, and otherwise a future to wait for."""
    bench.config = Config(append_queue_size_bytes=1 << 20)
    bench.spec("t")
    async with backend.open(bench) as store:
        assert store.backpressure() is None
        calls = [store.append([append(T0, b"x" * 100_000)]) for _ in range(40)]
        room = store.backpressure()
        assert room is not None
        results = [result for call in await asyncio.gather(*calls) for result in call]
        assert any(isinstance(result, LogMQError) for result in results), "twice the limit is too much"
        await room
        assert store.backpressure() is None
