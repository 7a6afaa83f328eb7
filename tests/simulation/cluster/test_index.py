"""The paged index and its garbage collection against a model, with tiny pages; and bugs planted in both.

Each run begins in format 2 and migrates. In the end the store must have exactly the objects that the logs need.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

import pytest
from tests.contract.stores import Bench, append, lead_all
from tests.simulation.cluster.format_2 import writing_format_2
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.simulation.seeds import more_at_length
from tests.simulation.stored_scenarios import NoChance, check_exposed
from tests.unit.storage.cluster.compacting import compact, leading, small
from tests.unit.storage.local.compaction.compacted_log import Writer, compacted_bench, records_in

from logmq.config import topic_settings
from logmq.errors import Damaged
from logmq.storage.cluster import inspection
from logmq.storage.cluster.formats import BROKERS, PACKS, SEGMENTS, UNSWEPT, WAL, Extent
from logmq.storage.cluster.log import names, pages
from logmq.storage.cluster.maintenance import collector, erasure, garbage, segments
from logmq.storage.cluster.maintenance.inventory import new_inventory
from logmq.storage.cluster.maintenance.retention import retained_from
from logmq.storage.cluster.recovery import backup
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import LogSpec

__all__ = ["small"]

FRAME = 24
HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def tiny(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segments, "CLUSTER_EXTENT_SIZE_MAX", 2 * FRAME)
    monkeypatch.setattr(segments, "_SMALL", 2 * FRAME)
    monkeypatch.setattr(erasure, "RUN_SIZE", 4 * FRAME)
    monkeypatch.setattr(names, "CLUSTER_BLOCK_OBJECTS", 16)
    monkeypatch.setattr(pages, "CLUSTER_PAGE_CACHE_ENTRIES", 12)
    monkeypatch.setattr(collector, "CLUSTER_COLLECTED_MAX", 12)


def payload(spec: LogSpec, offset: int) -> bytes:
    return b"<%d:%016d>" % (spec.log_id, offset)


class Model:
    """One broker at a time. Each record's bytes follow from its place, so a log is described by its offsets."""

    def __init__(self, seed: int = 0) -> None:
        self.random = Random(seed)
        self.world = World()
        self.bench = Bench()
        self.link = Link(self.world, self.random, Faults(delay_max_s=0.01))
        self.objects = LinkObjects(self.link)
        self.specs = [self.bench.spec("t", index) for index in range(2)]
        self.offsets = {spec.log_id: range(0, 0, FRAME) for spec in self.specs}
        self.store: ClusterStore

    async def start(self) -> None:
        name = f"{self.random.getrandbits(32):x}"  # names say nothing about the order of brokers
        self._presence = await self.link.announce(BROKERS + name, b"", 1e9)
        self.store = await lead_all(self.link, self.objects, name, self._presence, self.bench)

    async def restart(self) -> None:
        self.store.lose_presence()
        await self._presence.withdraw()
        await self.start()

    async def write(self, spec: LogSpec, count: int) -> None:
        for _ in range(count):
            known = self.offsets[spec.log_id]
            self.bench.clock.ms += 1000
            await self.store.append([append(spec.partition, payload(spec, known.stop))])
            self.offsets[spec.log_id] = range(known.start, known.stop + FRAME, FRAME)

    async def trim(self, spec: LogSpec, count: int) -> None:
        kept = self.offsets[spec.log_id] = self.offsets[spec.log_id][count:]
        await self.store.trim(spec.partition, kept.start)

    async def step(self) -> None:
        spec = self.random.choice(self.specs)
        await self.write(spec, self.random.randint(1, 12))
        if self.random.random() < 0.4:
            await self.trim(spec, self.random.choice([1, 2, 3, 5, 20]))
        if self.random.random() < 0.2:
            await self.store.erasure._run()
        await self.store.maintenance._checkpoint(merge=True)
        if self.random.random() < 0.4:
            await self.store.maintenance.collector.collect()

    async def crash_at_work(self) -> None:
        await self.write(self.random.choice(self.specs), 6)
        work = self.random.choice([self.store.erasure._run, self.store.maintenance.checkpoint])
        with suppress(TimeoutError):
            await asyncio.wait_for(work(), self.random.uniform(0, 0.3))
        await self.restart()

    async def collect_during_work(self) -> None:
        """Collect when new segments and pages exist, and also a checkpoint that no head names yet."""
        whole = self.store.pipeline.name_checkpoint

        async def name_checkpoint(*arguments: Any) -> None:
            await self.store.maintenance.collector.collect()
            await whole(*arguments)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(self.store.pipeline, "name_checkpoint", name_checkpoint)
            await self.step()

    async def check_records(self) -> None:
        for spec in self.specs:
            offsets = self.offsets[spec.log_id]
            chunk = await self.store.read(spec.partition, offsets.start, 1 << 20)
            assert chunk.data == b"".join(append(spec.partition, payload(spec, one)).data for one in offsets)

    async def audit(self) -> None:
        await self.restart()
        await self.check_records()
        await self.store.erasure._run()
        await self.store.maintenance.checkpoint()
        for _ in range(2):
            while not await self.store.maintenance.collector.collect():
                assert self.store.maintenance.collector.has_more
            self.bench.clock.ms += HOUR_MS

        target = World()
        with new_inventory() as inventory:
            into = LinkObjects(Link(target, Random(1), Faults(delay_max_s=0)))
            copier = backup._Copier(self.objects, into, inventory, full=True, copies_damage=True)
            await copier.copy_lanes(self.store.leadership.heads)
        for kind in (WAL, PACKS, SEGMENTS):
            assert self.world.names(kind, late=False) == target.names(kind, late=False)
        assert await garbage.find(self.link, self.objects) == []
        assert len(await self.objects.names(UNSWEPT)) <= 1
        stored = b"".join(self.world.objects.values())
        for spec in self.specs:
            offsets = self.offsets[spec.log_id]
            assert not any(payload(spec, one) in stored for one in range(0, offsets.start, FRAME)), "not erased"
            assert self.store.partitions.log(spec).size == FRAME * len(offsets)


async def live(seed: int) -> None:
    model = Model(seed)
    await model.start()
    with writing_format_2(model.store):
        for _ in range(5):
            await model.step()
    await model.restart()
    for _ in range(20):
        await model.random.choice([model.step, model.step, model.crash_at_work, model.collect_during_work])()
    await model.audit()
    await model.store.drop([model.specs.pop().partition])
    await model.audit()


@pytest.mark.parametrize("seed", more_at_length(3, 200))
def test_exactly_the_needed_objects_remain(seed: int) -> None:
    """Through migration, trims, erasure, crashes and a dropped log."""
    run(live(seed))


async def paged_log() -> tuple[Model, LogSpec]:
    """A log of 60 records, one each second, in three levels of pages that are not cached."""
    model = Model()
    await model.start()
    for _ in range(6):
        await model.write(model.specs[0], 10)
        await model.store.maintenance.checkpoint()
    await model.restart()
    return model, model.specs[0]


async def lose_a_page_for_a_while(number: int) -> None:
    model, spec = await paged_log()
    places = {name: names.place_of(name) for name in model.world.objects if name.endswith(names.PAGE_SUFFIX)}
    leaves = sorted((place, name) for name, place in places.items() if place and place[2] - place[1] <= 6 * FRAME)
    assert len(leaves) > 5
    place, name = leaves[number]
    data = model.world.objects.pop(name)
    for other in await model.objects.names(SEGMENTS):  # so that the collector asks about every object again
        await model.objects.put(other.replace(SEGMENTS, UNSWEPT).rpartition("/")[0], b"\n")

    with pytest.raises(Damaged) as raised:
        await model.store.read(spec.partition, place.first_offset, 1)
    assert (raised.value.first_offset, raised.value.next_offset) == place[1:]
    (finding,), _ = await inspection._damage(model.objects, model.store.leadership.heads, {})
    assert name in finding
    await model.write(spec, 10)
    await model.store.maintenance.checkpoint()
    assert await garbage.find(model.link, model.objects) is None

    model.world.objects[name] = data
    await model.audit()


@pytest.mark.parametrize("number", [0, 3, -1])
def test_a_missing_page_is_reported_and_can_be_put_back(number: int) -> None:
    """Meanwhile the log grows, and nothing below the page is deleted."""
    run(lose_a_page_for_a_while(number))


def test_a_damaged_pack_does_not_keep_the_index_in_memory() -> None:
    """Its extent moves into a page. The pack is kept, and erased once it is whole again."""

    async def scenario() -> None:
        model, spec = await paged_log()
        await model.write(spec, 1)
        await model.store.maintenance.checkpoint()
        await model.restart()
        (name,) = await model.objects.names(PACKS)
        data = model.world.objects[name]
        model.world.objects[name] = bytes(len(data))
        for _ in range(3):
            await model.write(spec, 10)
            await model.store.erasure._run()
            await model.store.maintenance.checkpoint()
        assert model.store.partitions.log(spec).is_paged(60 * FRAME)
        assert name in model.world.objects
        model.world.objects[name] = data
        await model.audit()
        assert name not in model.world.objects

    run(scenario())


@pytest.mark.parametrize("date_change_ms", [0, 1000 * HOUR_MS, -900_000])
def test_retention_and_search_by_time_are_exact_in_pages(date_change_ms: int) -> None:
    """To the extent, which has two records here; also after the system clock was changed."""

    async def scenario() -> None:
        model, spec = await paged_log()
        model.bench.clock.wrong_by_ms = date_change_ms
        await model.store.maintenance.maintain()
        await model.write(spec, 10)
        await model.store.maintenance.checkpoint()
        await model.trim(spec, 4)
        await model.restart()
        now_ms = model.bench.clock.now_ms()
        log = model.store.partitions.log(spec)
        for kept in range(2, 80, 2):
            start = max(4, 70 - kept) * FRAME
            age_ms = 1000 * kept - 1
            assert await model.store.find_timestamp(spec.partition, now_ms - age_ms) == start
            for overrides in ({"retention.ms": age_ms}, {"retention.bytes": kept * FRAME}):
                settings = topic_settings(model.bench.config, overrides)
                assert await retained_from(model.store.pages, log, settings, now_ms) == start

    run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("seed", more_at_length(1, 20))
def test_compaction_replaces_extents_in_pages(seed: int) -> None:
    """The last record of each key stays, and no garbage does."""

    async def scenario() -> None:
        world = World()
        bench = compacted_bench(delete_retention_ms=100_000)
        writer = Writer(seed, bench)
        for number in range(4):
            async with leading(world, bench, f"broker-{number}", stops=False) as store:
                await writer.write(store, 100, deletes=0.1)
                await store.erasure._run()
                await store.maintenance.checkpoint()
                assert store.partitions.log(bench.specs[0]).paged is not None
                await compact(store, bench)
                writer.check(found := await records_in(store))
                while store.maintenance.collector.has_more:
                    await store.maintenance.maintain()
                assert await garbage.find(store.leadership.kv, store._objects) == []
        assert len(found) < len(writer.written) / 2

    run(scenario())


def a_segment_goes_with_its_first_extent(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Extent, "segment_offsets", property(lambda self: (self.first_offset, self.next_offset)))


def pages_are_not_searched(patch: pytest.MonkeyPatch) -> None:
    async def needs(self: garbage.Survey, name: str, place: names.Place) -> bool:
        return name in self.named

    patch.setattr(garbage.Survey, "needs", needs)


def an_unreadable_page_needs_nothing(patch: pytest.MonkeyPatch) -> None:
    whole = garbage.Survey.needs

    async def needs(self: garbage.Survey, name: str, place: names.Place) -> bool:
        with suppress(garbage.UnknownNeeds):
            return await whole(self, name, place)
        return False

    patch.setattr(garbage.Survey, "needs", needs)


def a_checkpoint_that_is_not_named_yet_counts_as_superseded(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(garbage.Survey, "is_superseded", lambda *_: True)


def new_objects_in_a_block_count_as_given_up(patch: pytest.MonkeyPatch) -> None:
    whole = garbage.Survey.is_over
    patch.setattr(garbage.Survey, "is_over", lambda self, name: name.startswith(SEGMENTS) or whole(self, name))


def the_migration_ignores_pages(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(garbage, "_may_have_pages", lambda _: asyncio.sleep(0, result=False))


def blocks_have_no_markers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(names.ObjectWriter, "_mark", lambda *_: asyncio.sleep(0))


def checkpoints_are_deleted_without_a_comparison(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(collector.Collector, "_compare", lambda *_: asyncio.sleep(0, result=True))


async def trim_and_drop() -> None:
    model = Model()
    await model.start()
    first, second = model.specs

    async def write(round_count: int) -> None:
        for _ in range(round_count):
            for spec in model.specs:
                await model.write(spec, 6)
            await model.store.maintenance._checkpoint(merge=True)

    with writing_format_2(model.store):
        await write(4)
    await model.restart()
    await write(12)

    model.random = NoChance()
    model.random.seed(1)  # for the names of brokers
    for count in (1, 30, 20):
        await model.trim(first, count)
        await model.write(second, 6)
        await model.collect_during_work()
        await model.audit()
    await model.store.drop([model.specs.pop().partition])
    await model.audit()


@pytest.mark.release
@pytest.mark.parametrize(
    "plant",
    [
        a_segment_goes_with_its_first_extent,
        pages_are_not_searched,
        an_unreadable_page_needs_nothing,
        a_checkpoint_that_is_not_named_yet_counts_as_superseded,
        new_objects_in_a_block_count_as_given_up,
        the_migration_ignores_pages,
        blocks_have_no_markers,
        checkpoints_are_deleted_without_a_comparison,
    ],
)
def test_a_stored_scenario_exposes_a_planted_bug(plant: Callable[[pytest.MonkeyPatch], None]) -> None:
    """The first six delete live objects, and the others leave garbage."""

    async def scenarios() -> None:
        await lose_a_page_for_a_while(3)
        await trim_and_drop()

    check_exposed(plant, lambda: run(scenarios()))
