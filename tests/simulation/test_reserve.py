"""The reserve on the simulated disk: what is refused first, what is reported, and how space comes back."""

from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace
from tests.contract.stores import Bench, ClusterBackend, SimulatedBackend, append
from tests.support.waiting import eventually

from logmq.broker.transactions.ending import marker_append
from logmq.config import HOUR, Config
from logmq.errors import DiskFull
from logmq.limits import GIB, KIB, MIB
from logmq.model import OFFSETS_TOPIC, Format, TopicPartition
from logmq.storage.engine import Appended, PendingWork, ProducerBatch, Role
from logmq.storage.local.reserve import BASE_SIZE_MAX
from logmq.storage.local.reserve_file import release

T0 = TopicPartition("t", 0)
OFFSETS = TopicPartition(OFFSETS_TOPIC, 0)
MESSAGE = append(T0, bytes(20 * KIB))
OUTCOME = replace(MESSAGE, is_outcome=True)
FOLLOW_UP = replace(MESSAGE, is_follow_up=True)
ROWS = append(OFFSETS, bytes(20 * KIB))


class Rig:
    """A store with 8 MiB for its logs, and so with a base reserve of 1 MiB."""

    def __init__(self, seed=1, **settings):
        self.bench = Bench(Config(**settings))
        self.bench.spec("t")
        self.bench.spec(OFFSETS_TOPIC)
        self.backend = SimulatedBackend(seed)
        self.work = PendingWork()

    @asynccontextmanager
    async def open(self):
        async with self.backend.open(self.bench) as store:
            disk = self.backend.disk
            disk.capacity = disk.capacity or sum(disk.sizes().values()) + 8 * MIB
            store.reserve_space_for(lambda: self.work)
            yield store

    def let_another_program_fill_the_disk(self):
        disk = self.backend.disk
        other = disk.create("other")
        other.truncate(other.size() + disk.free_size())


async def is_stored(store, one):
    (result,) = await store.append([one])
    assert isinstance(result, Appended | DiskFull), result
    return isinstance(result, Appended)


async def fitting_mib(store, one):
    size = 0
    while await is_stored(store, one):
        size += len(one.data)
    return pytest.approx(size / MIB, abs=0.1)


async def alter(store, bench, **settings):
    """Change the settings of the first log, and let retention look at it."""
    spec = bench.specs[0]
    await store.configure([replace(spec, settings=replace(spec.settings, **settings))])
    bench.clock.ms += 2 * bench.config.checkpoint_interval_ms
    await store.maintain()


async def test_messages_are_refused_first_then_follow_ups_then_outcomes_and_offsets_last():
    rig = Rig()
    rig.work = PendingWork(2 * MIB)
    async with rig.open() as store:
        assert [await fitting_mib(store, one) for one in (MESSAGE, FOLLOW_UP, OUTCOME, ROWS)] == [4, 1.5, 2, 0.5]


async def test_a_transaction_can_end_on_a_full_disk():
    rig = Rig()
    partition = rig.bench.spec("batches", format=Format.BATCH).partition
    async with rig.open() as store:
        await fitting_mib(store, OUTCOME)
        assert await is_stored(store, marker_append(partition, ProducerBatch(7, 0, -1, 1, Role.ABORT), 0))


async def test_a_repeated_batch_is_acknowledged_on_a_full_disk():
    """It is stored, so its producer must not hear that nothing was."""
    first, second, third = [replace(MESSAGE, producer=ProducerBatch(7, 0, number, 1)) for number in range(3)]
    async with Rig().open() as store:
        await is_stored(store, first)
        await fitting_mib(store, MESSAGE)
        assert [await is_stored(store, one) for one in (first, second, third)] == [True, False, False]


async def test_another_program_cannot_take_the_reserve():
    rig = Rig()
    async with rig.open() as store:
        rig.let_another_program_fill_the_disk()
        await store.maintain()
        assert [await fitting_mib(store, one) for one in (MESSAGE, ROWS)] == [0, 0.75]


async def test_a_restart_does_not_give_the_reserve_to_messages():
    rig = Rig()
    for expected_mib in (7, 0):
        async with rig.open() as store:
            assert await fitting_mib(store, MESSAGE) == expected_mib
            assert await is_stored(store, OUTCOME)


@pytest.mark.parametrize("seed", range(3))
async def test_what_was_stored_in_the_reserve_survives_a_power_cut(seed):
    rig = Rig(seed)
    async with rig.open() as store:
        await fitting_mib(store, OUTCOME)
        end = store.bounds(T0).high_watermark
        rig.backend.disk = rig.backend.disk.crash()
    release(rig.backend.disk, BASE_SIZE_MAX, allows_less=True)  # as the engine does
    async with rig.open() as store:
        assert store.bounds(T0).high_watermark == end
        assert await is_stored(store, ROWS)


async def test_snapshots_free_the_space_of_internal_tables():
    """So offsets can be committed for ever."""
    async with Rig().open() as store:
        await fitting_mib(store, MESSAGE)
        for _ in range(200):
            (snapshot,) = await store.append([ROWS])
            await store.trim(OFFSETS, snapshot.first_offset)


async def test_the_problem_is_reported_early_and_ends_as_retention_permits():
    rig = Rig()
    async with rig.open() as store:
        problems = store.metrics.problems
        while not problems.messages():
            assert await is_stored(store, MESSAGE)
            await store.maintain()
        assert "almost full" in problems.messages()[0]
        assert await fitting_mib(store, MESSAGE) == 1.2

        await alter(store, rig.bench, retention_ms=HOUR)
        assert "new messages are refused" in problems.messages()[0]
        assert store.bounds(T0).log_start_offset == 0

        rig.bench.clock.ms += HOUR
        await store.maintain()
        assert await is_stored(store, MESSAGE)
        await store.maintain()
        assert not problems.messages()


@pytest.mark.parametrize(("work_size", "expected_mib"), [(0, 7), (GIB, 1)])
async def test_a_large_disk_with_little_space_takes_messages(work_size, expected_mib):
    rig = Rig()
    rig.work = PendingWork(work_size)
    rig.backend.disk.create("other").truncate(1000 * GIB)
    async with rig.open() as store:
        assert await fitting_mib(store, MESSAGE) == expected_mib


async def test_the_reserve_can_be_turned_off():
    async with Rig(disk_reserve=False).open() as store:
        assert await fitting_mib(store, MESSAGE) == 8


async def test_the_file_exists_only_while_the_disk_could_fill_up_soon():
    rig = Rig()
    async with rig.open() as store:
        assert "reserve" in rig.backend.disk.names()
        rig.backend.disk.capacity = 100 * GIB
        await store.maintain()
        assert "reserve" not in rig.backend.disk.names()


@pytest.mark.parametrize("is_cluster", [False, True])
async def test_a_lower_retention_applies_to_a_single_segment(is_cluster):
    """The log keeps at least `retention.bytes`, and whatever a queue holds."""
    bench = Bench()
    bench.spec("t")
    async with (ClusterBackend() if is_cluster else SimulatedBackend(1)).open(bench) as store:
        for _ in range(30):
            await is_stored(store, MESSAGE)
        store.hold_back(lambda _: 0)
        await alter(store, bench, retention_bytes=100 * KIB)
        assert store.bounds(T0).log_start_offset == 0

        store.hold_back(lambda _: None)
        await alter(store, bench, retention_bytes=100 * KIB)
        await eventually(lambda: store.bounds(T0).log_start_offset)
        bounds = store.bounds(T0)
        assert 100 * KIB <= bounds.high_watermark - bounds.log_start_offset <= 125 * KIB


async def test_a_segment_is_cut_with_the_space_of_the_reserve():
    rig = Rig()
    async with rig.open() as store:
        for _ in range(45):
            await is_stored(store, MESSAGE)
        rig.let_another_program_fill_the_disk()
        await alter(store, rig.bench, retention_bytes=300 * KIB)
        await eventually(lambda: store.statistics(T0).size_bytes < 320 * KIB)
