"""Small extents are merged, so that the number of objects does not depend on the number of logs."""

import pytest
from tests.contract.stores import Bench, append
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.unit.storage.cluster.brokers import opened

from logmq.config import DAY, HOUR
from logmq.limits import KIB, MIB
from logmq.model import Format
from logmq.records.records import BatchRecord, encode
from logmq.storage.cluster.formats import PACKS, SEGMENTS, WAL
from logmq.storage.cluster.maintenance import segments
from logmq.storage.engine import Append, Appended


def kinds(world: World) -> list[str]:
    return sorted(
        name.partition("/")[0] + "/"
        for name in world.objects
        if not name.startswith(("checkpoints", "acknowledged", "unswept"))
    )


def test_many_small_logs_share_one_object() -> None:
    """Their extents are read from that object, however many logs there are."""

    async def fill() -> None:
        world, bench = World(), Bench()
        specs = [bench.spec("t", index) for index in range(300)]
        store = await opened(world, bench)
        for spec in specs:
            await store.append([append(spec.partition, b"%d" % spec.log_id)])
        await store.maintenance.checkpoint()
        assert kinds(world) == [PACKS]
        for spec in specs:
            assert (await store.read(spec.partition, 0, 100)).data.endswith(b"%d" % spec.log_id)
        assert store.metrics.cold_reads == 0, "what was in memory stays there"

    run(fill())


def test_enough_of_one_log_is_an_object_of_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds even if it came in small pieces, some of which were in packs before."""
    monkeypatch.setattr(segments, "_SMALL", 1000)

    async def fill() -> None:
        world, bench = World(), Bench()
        spec = bench.spec("t")
        store = await opened(world, bench)
        for number in range(3):
            await store.append([append(spec.partition, bytes([number]) * 400)])
            await store.maintenance.checkpoint()
        assert kinds(world) == [SEGMENTS]
        log = store.partitions.log(spec)
        assert len(log.extents) == 1
        assert log.size == 3 * 404

    run(fill())


def test_a_damaged_extent_stays_and_does_not_keep_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """Later extents are moved. Only readers of the damaged extent get an error."""
    monkeypatch.setattr(segments, "_SMALL", 300)

    async def fill() -> None:
        world, bench = World(), Bench()
        spec = bench.spec("t")
        store = await opened(world, bench)
        await store.append([append(spec.partition, b"a" * 400)])
        await store.append([append(spec.partition, b"b" * 200)])
        name = store.partitions.log(spec).extents[1].object
        world.objects[name] = world.objects[name][:-1] + b"?"
        store.partitions.cache = type(store.partitions.cache)()
        await store.append([append(spec.partition, b"c" * 400)])
        await store.maintenance.checkpoint()
        await store.maintenance.checkpoint()
        assert name in world.objects
        assert name.startswith(WAL)
        assert (await store.read(spec.partition, 608, 1)).data.endswith(b"c" * 400)

    run(fill())


def test_merged_records_still_expire_piece_by_piece() -> None:
    """Otherwise a trickle would be merged into a single extent, which never gets old."""

    async def trickle() -> None:
        world, bench = World(), Bench()
        bench.clock.ms = 1_790_000_000_000
        spec = bench.spec("t", retention_ms=7 * DAY)
        store = await opened(world, bench)
        times: dict[int, int] = {}
        for _ in range(21 * 12):
            (result,) = await store.append([append(spec.partition, b"x" * 96)])
            assert isinstance(result, Appended)
            times[result.first_offset] = result.timestamp_ms
            bench.clock.ms += 2 * HOUR
            await store.maintain()
        log = store.partitions.log(spec)
        assert 7 * DAY <= bench.clock.ms - times[log.start_offset] <= 9 * DAY
        assert len(log.extents) < 40
        assert len(world.objects) < 50

    run(trickle())


def test_what_comes_at_once_expires_piece_by_piece() -> None:
    """A commit of many appends is divided as finely as the retention by size needs."""

    async def burst() -> None:
        world, bench = World(), Bench()
        spec = bench.spec("t", retention_bytes=MIB)
        store = await opened(world, bench)
        calls = [store.append([append(spec.partition, bytes(32 * KIB - 4))]) for _ in range(120)]
        for call in calls:
            await call
        for _ in range(2):
            await store.maintain()
            assert MIB <= store.partitions.log(spec).size <= 1.25 * MIB
            await store.maintenance.checkpoint()
        assert sum(map(len, world.objects.values())) <= 1.5 * MIB

    run(burst())


def test_a_record_from_the_future_keeps_no_others() -> None:
    """Some producer takes microseconds for milliseconds: what comes after it expires, and so does it."""

    async def expire() -> None:
        world, bench = World(), Bench()
        now_ms = bench.clock.ms = 1_790_000_000_000
        spec = bench.spec("t", format=Format.BATCH, retention_ms=DAY)
        store = await opened(world, bench)
        for time_ms in (now_ms, now_ms * 1000, now_ms, now_ms + 1000):
            data = encode([BatchRecord(0, time_ms, None, b"x")])
            await store.append([Append(spec.partition, data, (0,), (0,), 1, time_ms)])
        assert await store.find_timestamp(spec.partition, now_ms + 1000) in {1, 3}
        bench.clock.ms += DAY // 2
        await store.maintain()
        assert store.bounds(spec.partition).log_start_offset == 0
        bench.clock.ms += DAY
        await store.maintain()
        assert store.bounds(spec.partition).log_start_offset == 4

    run(expire())
