"""Objects that are gone: everybody names the same range, and the next offset that can be read."""

from random import Random

import pytest
from tests.contract.stores import Bench, append
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.unit.storage.cluster.brokers import opened

from logmq.errors import Damaged
from logmq.storage.cluster.formats import LANES, WAL, decode_head
from logmq.storage.cluster.inspection import _damage
from logmq.storage.cluster.log.cache import ExtentCache
from logmq.storage.cluster.log.missing_objects import missing_ranges
from logmq.storage.cluster.store import ClusterStore

FRAME = 104


async def filled(world: World, bench: Bench) -> ClusterStore:
    """A log of six commits, of which the second, third and fifth are gone."""
    bench.spec("t")
    bench.spec("other")
    store = await opened(world, bench)
    for _ in range(6):
        for spec in bench.specs:
            await store.append([append(spec.partition, b"x" * 100)])
    log = store.partitions.log(bench.specs[0])
    world.delete([log.extents[number].object for number in (1, 2, 4)])
    store.partitions.cache = ExtentCache()
    return store


def test_readers_are_told_where_to_go_on() -> None:
    """One error covers all that is gone; reading from the offset that it names succeeds."""

    async def read() -> None:
        world, bench = World(), Bench()
        store = await filled(world, bench)
        partition = bench.specs[0].partition
        offset, found, gaps = 0, 0, []
        while offset < 6 * FRAME:
            try:
                chunk = await store.read(partition, offset, 1)
            except Damaged as damage:
                gaps.append((damage.first_offset, damage.next_offset))
                offset = damage.next_offset
            else:
                offset, found = chunk.next_offset, found + len(chunk.data)
        assert gaps == [(FRAME, 3 * FRAME), (4 * FRAME, 5 * FRAME)]
        assert found == 3 * FRAME

    run(read())


def test_the_end_of_a_log_is_missing() -> None:
    """The next readable offset is that of the next record."""

    async def read() -> None:
        world, bench = World(), Bench()
        store = await filled(world, bench)
        world.delete([name for name in world.objects if name.startswith(WAL)])
        with pytest.raises(Damaged, match=f"from offset 0 to {6 * FRAME}; the next readable offset is {6 * FRAME}"):
            await store.read(bench.specs[0].partition, 0, 1)

    run(read())


def test_they_are_a_problem_until_they_are_read_again() -> None:
    async def read() -> None:
        world, bench = World(), Bench()
        store = await filled(world, bench)
        partition, kept = bench.specs[0].partition, dict(world.objects)
        world.delete([name for name in world.objects if name.startswith(WAL)])
        with pytest.raises(Damaged):
            await store.read(partition, 0, 1)
        assert "t/0 is damaged or missing from offset 0" in store.metrics.problems.messages()[0]

        world.objects.update(kept)
        await store.read(partition, 0, 1)
        assert store.metrics.problems.messages() == []

    run(read())


def test_a_start_logs_them_and_verify_lists_them(caplog: pytest.LogCaptureFixture) -> None:
    """By partition, without what is whole."""

    async def look() -> None:
        world, bench = World(), Bench()
        store = await filled(world, bench)
        link = Link(world, Random(2), Faults(delay_max_s=0))
        found = await missing_ranges(LinkObjects(link), store.partitions.lanes.values())
        gaps = [(one.first_offset, one.next_offset) for one in found]
        assert gaps == [(FRAME, 3 * FRAME), (4 * FRAME, 5 * FRAME)]
        await store.report_missing()
        assert len(store.metrics.problems.messages()) == 1
        facts = [vars(record) for record in caplog.records]
        assert [(one["partition"], one["first_offset"], one["next_offset"]) for one in facts] == [
            ("t/0", *gap) for gap in gaps
        ]
        heads = {int(key.removeprefix(LANES)): decode_head(one.value) for key, one in (await link.under(LANES)).items()}
        names = {spec.log_id: str(spec.partition) for spec in bench.specs}
        findings, _ = await _damage(LinkObjects(link), heads, names)
        assert len(findings) == 1, "without a checkpoint, the commits are needed to know the lane"
        assert "cannot be read completely, which affects t/0: wal/a/" in findings[0]
        await store.maintenance._checkpoint(merge=False)
        heads = {int(key.removeprefix(LANES)): decode_head(one.value) for key, one in (await link.under(LANES)).items()}
        findings, _ = await _damage(LinkObjects(link), heads, names)
        assert [finding.partition(": ")[0] for finding in findings] == [
            f"t/0 (log 1), offsets {first} to {following}" for first, following in gaps
        ]
        assert findings[0].endswith(f"the next readable offset is {3 * FRAME}")

    run(look())
