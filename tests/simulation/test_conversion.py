"""Converting a plain topic to batch while it is in use: with power cuts, a full disk, and brokers that come and go."""

import asyncio
import errno
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path
from random import Random

import pytest
from tests.contract.stores import append
from tests.simulation.cluster.machine import CONFIG
from tests.simulation.cluster.virtual_time import run
from tests.simulation.disk import PowerCut, SimulatedDisk
from tests.support.clocks import MovedClock
from tests.support.waiting import eventually
from tests.unit.storage.cluster.brokers import Broker, brokers, settled

from logmq.broker.consuming.records import records_in
from logmq.broker.topics import Topics
from logmq.config import Config, SyncMode
from logmq.errors import Damaged, DiskFull, LogMQError, UnknownTopic
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.storage.conversion import specs_with_copies
from logmq.storage.engine import Append, Appended, LogStore, ProducerBatch
from logmq.storage.local import switching
from logmq.storage.local.engine import _find_topics
from logmq.storage.local.meta import SqliteMeta, finish_drops
from logmq.storage.local.store import LocalStore
from logmq.storage.local.verify import Finding, verify

SYNC_MODES = {"always": SyncMode("always"), "10ms": SyncMode.every(10), "never": SyncMode("never")}
PARTITIONS = [TopicPartition("orders", index) for index in range(3)]
Acknowledged = dict[tuple[TopicPartition, int], bytes]


async def stored(store: LogStore, topic: TopicMetadata, partition: TopicPartition) -> Acknowledged:
    """All messages of a partition by their offsets."""
    found: Acknowledged = {}
    offset = store.bounds(partition).log_start_offset
    while (chunk := await store.read(partition, offset, 1 << 20)).data:
        found |= {(partition, one.offset): one.value for one in records_in(topic, chunk, offset).records}
        offset = chunk.next_offset
    return found


async def write(store_of: Callable[[TopicPartition], LogStore], acknowledged: Acknowledged, numbers: range) -> None:
    """Append frames, as a producer does that never learns of the conversion."""
    for number in numbers:
        partition, payload = PARTITIONS[number % 3], b"%d" % number * (number % 40)
        (result,) = await store_of(partition).append([append(partition, payload, b"second")])
        if isinstance(result, Appended):
            acknowledged[partition, result.first_offset] = payload
            acknowledged[partition, result.first_offset + 4 + len(payload)] = b"second"
        else:
            await asyncio.sleep(0.02)


# -- local files -------------------------------------------------------------------------------------------------------


@asynccontextmanager
async def opened(disk: SimulatedDisk, path: Path, sync: str = "always") -> AsyncIterator[tuple[Topics, LocalStore]]:
    """A broker's topics on a simulated disk; `meta.sqlite` is a real file, in which each change is durable."""
    config, clock = Config(data_dir=path, sync=SYNC_MODES[sync]), MovedClock()
    meta = SqliteMeta(path, config, clock)
    try:
        await finish_drops(meta, disk)
        await _find_topics(meta, disk, config, clock.now_ms())
        specs = [spec for topic in await meta.topics() for spec in specs_with_copies(topic)]
        store = LocalStore.open(disk, specs, config, clock, lambda _: None)
        try:
            yield Topics(meta, store, config, await meta.topics()), store
        finally:
            with suppress(PowerCut):
                await store.close()
    finally:
        await meta.close()


async def filled(topics: Topics, store: LocalStore) -> Acknowledged:
    """Create a topic with several segments, of which the last partition has lost its first message."""
    await topics.create("orders", format=Format.PLAIN, partition_count=3, overrides={"segment.bytes": "1MiB"})
    acknowledged: Acknowledged = {}
    await write(lambda _: store, acknowledged, range(12))
    for _ in range(2):
        (result,) = await store.append([append(PARTITIONS[0], b"x" * 600_000)])
        acknowledged[PARTITIONS[0], result.first_offset] = b"x" * 600_000
    await store.wait_any({PARTITIONS[0]: 1_200_000}, None)  # until it is synced
    await store.trim(PARTITIONS[2], 1)
    del acknowledged[PARTITIONS[2], 0]
    return acknowledged


async def everything(topics: Topics, store: LogStore) -> Acknowledged:
    topic = topics.get("orders")
    return {place: one for partition in PARTITIONS for place, one in (await stored(store, topic, partition)).items()}


@pytest.mark.parametrize("sync", ["always", "10ms", "never"])
async def test_messages_keep_their_offsets_while_more_arrive(tmp_path: Path, sync: str) -> None:
    """No append is refused, and no temporary copy is left behind."""
    disk = SimulatedDisk(Random(1))
    async with opened(disk, tmp_path, sync) as (topics, store):
        acknowledged = await filled(topics, store)
        before, numbers = topics.get("orders"), count(100)
        converting = asyncio.create_task(topics.conversions.convert("orders"))
        while not converting.done():
            known, number = len(acknowledged), next(numbers)
            await write(lambda _: store, acknowledged, range(number, number + 1))
            assert len(acknowledged) == known + 2
        await write(lambda _: store, acknowledged, range(3))
        after = converting.result()
        assert (after.format, after.id, after.has_byte_offsets) == (Format.BATCH, before.id, True)
    async with opened(disk, tmp_path) as (topics, store):
        assert topics.get("orders") == after
        assert await everything(topics, store) == acknowledged
        assert store.report.clean
    assert not [name for name in disk.sizes() if "~" in name]


async def cut_during_conversion(path: Path, operation: int) -> bool:
    """Cut the power at this operation, and once more after the restart. Returns whether it came too late."""
    rng = Random(operation)
    disk = SimulatedDisk(rng)
    async with opened(disk, path) as (topics, store):
        acknowledged = await filled(topics, store)
        disk.cut_after(operation)
        work = topics.conversions.convert("orders"), write(lambda _: store, acknowledged, range(100, 106))
        with suppress(PowerCut):
            await asyncio.gather(*work, return_exceptions=True)
        is_late = topics.get("orders").format is Format.BATCH and store.failure is None
        disk = disk.crash()
    disk.cut_after(rng.randint(1, 40))
    with suppress(PowerCut):
        async with opened(disk, path) as (topics, store):
            with suppress(LogMQError):
                await topics.conversions.convert("orders")
    disk = disk.crash()
    async with opened(disk, path) as (topics, store):
        found = await everything(topics, store)
        assert acknowledged.items() <= found.items(), f"operation {operation}"
        assert (PARTITIONS[2], 0) not in found
        assert (await topics.conversions.convert("orders")).format is Format.BATCH
        assert await everything(topics, store) == found
    assert not [name for name in disk.sizes() if "~" in name]
    return is_late


@pytest.mark.parametrize("step", [11, pytest.param(1, marks=pytest.mark.long)])
async def test_a_power_cut_at_any_moment_loses_nothing(tmp_path: Path, step: int) -> None:
    """Every acknowledged message is at its offset afterwards, and the conversion can be finished."""
    for operation in count(1, step):
        (tmp_path / str(operation)).mkdir()
        if await cut_during_conversion(tmp_path / str(operation), operation):
            break
    assert operation > 50


@pytest.mark.parametrize("logs_only", [False, True])
@pytest.mark.parametrize("step", [7, pytest.param(1, marks=pytest.mark.long)])
@pytest.mark.slow
async def test_losing_meta_sqlite_at_any_moment_loses_nothing(tmp_path: Path, step: int, logs_only: bool) -> None:
    """The start decides from the files whether the plain logs or their copies count, and leaves no copy behind."""
    formats = set()
    for operation in count(1, step):
        for name in ("before", "after"):
            (tmp_path / f"{name}{operation}").mkdir()
        disk = SimulatedDisk(Random(operation))
        async with opened(disk, tmp_path / f"before{operation}") as (topics, store):
            acknowledged = await filled(topics, store)
            disk.kill_after(operation)
            with suppress(LogMQError, PowerCut):
                await topics.conversions.convert("orders")
                break
        disk = disk.kill()
        for name in [one for one in disk.sizes() if logs_only and not one.endswith(".log")]:
            disk.unlink(name)
        async with opened(disk, tmp_path / f"after{operation}") as (topics, store):
            assert acknowledged.items() <= (await everything(topics, store)).items(), f"operation {operation}"
            formats.add((topics.get("orders").format, topics.get("orders").has_byte_offsets))
        assert not [name for name in disk.sizes() if "~" in name and name.endswith(".log")]
    assert formats == {(Format.PLAIN, False), (Format.BATCH, True)}


@pytest.mark.parametrize("suffixes", [(".log", ".index"), (".log",)])
async def test_a_stale_copy_does_not_replace_the_converted_log(tmp_path: Path, suffixes: tuple[str, ...]) -> None:
    """A backup tool that never deletes files still has the temporary copies long after the conversion."""
    disk = SimulatedDisk(Random(1))
    async with opened(disk, tmp_path) as (topics, store):
        acknowledged = await filled(topics, store)
        converting = asyncio.create_task(topics.conversions.convert("orders"))
        await eventually(lambda: any(size > 500_000 for name, size in disk.sizes().items() if "~" in name), 0)
        backup = {name: disk.content(name) for name in disk.sizes() if "~" in name and name.endswith(suffixes)}
        await converting
        await write(lambda _: store, acknowledged, range(100, 106))
    for name, data in backup.items():
        disk.create(name).write_at(0, [data])
    async with opened(disk, tmp_path) as (topics, store):
        assert await everything(topics, store) == acknowledged
        assert store.report.torn_files


async def test_verify_reports_a_copy_without_a_topic_and_changes_nothing(tmp_path: Path) -> None:
    """Otherwise it would report success without having read these records."""
    disk = SimulatedDisk(Random(1))
    async with opened(disk, tmp_path) as (topics, store):
        await filled(topics, store)
        await topics.conversions.convert("orders")
    disk.rename("orders@1.log", name := "orders~0000000000000005@1.log")
    before = disk.sizes()
    assert [one.file for one in verify(disk, [], MovedClock()) if isinstance(one, Finding)] == [name]
    assert disk.sizes() == before


async def test_what_retention_deletes_during_the_switch_stays_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Retention is not paused for the switch, so it can trim a plain log after its last records were copied."""
    async with opened(SimulatedDisk(Random(1)), tmp_path) as (topics, store):
        await filled(topics, store)
        copy_logs, end = switching.copy_logs, store.bounds(PARTITIONS[1]).high_watermark

        async def copy_and_trim(*arguments) -> None:
            await copy_logs(*arguments)
            await store._maintenance.trim(store._logs[PARTITIONS[1]], end)

        monkeypatch.setattr(switching, "copy_logs", copy_and_trim)
        await topics.conversions.convert("orders")
        assert store.bounds(PARTITIONS[1]).log_start_offset == end


async def test_a_conversion_resumes_by_itself_after_a_restart(tmp_path: Path) -> None:
    disk = SimulatedDisk(Random(1))
    async with opened(disk, tmp_path) as (topics, store):
        acknowledged = await filled(topics, store)
        disk.cut_after(20)
        with pytest.raises((LogMQError, PowerCut)):  # a write or a read may be the first to notice
            await topics.conversions.convert("orders")
    async with opened(disk.crash(), tmp_path) as (topics, store):
        assert topics.get("orders").new_log_ids
        await eventually(lambda: topics.get("orders").format is Format.BATCH)
        assert await everything(topics, store) == acknowledged


async def test_a_damaged_temporary_copy_is_made_again(tmp_path: Path) -> None:
    """Continuing it would replace good records by bad ones."""
    disk = SimulatedDisk(Random(1))
    async with opened(disk, tmp_path) as (topics, store):
        acknowledged = await filled(topics, store)
        converting = asyncio.create_task(topics.conversions.convert("orders"))
        await eventually(lambda: any(size > 500_000 for name, size in disk.sizes().items() if "~" in name), 0)
        disk = disk.kill()
        await asyncio.gather(converting, return_exceptions=True)
    async with opened(disk, tmp_path) as (topics, store):
        disk.flip(max((name for name in disk.sizes() if "~" in name), key=disk.sizes().get), 300_000, 1)
        await topics.conversions.convert("orders")
        assert await everything(topics, store) == acknowledged


@pytest.mark.parametrize("error", [DiskFull, Damaged])
async def test_a_conversion_that_fails_leaves_the_topic_as_it_was(tmp_path: Path, error: type[LogMQError]) -> None:
    """The space of the copy is free again, and damaged bytes are kept."""
    disk = SimulatedDisk(Random(1))
    async with opened(disk, tmp_path) as (topics, store):
        acknowledged, before = await filled(topics, store), topics.get("orders")
        if error is DiskFull:
            disk.fail("write", 1, errno.ENOSPC, only="*~*.log")
        else:
            disk.flip("orders.log", 5000, 1)
        with pytest.raises(error):
            await topics.conversions.convert("orders")
        assert topics.get("orders") == before
        assert not [name for name in disk.sizes() if "~" in name]
        if error is Damaged:
            disk.flip("orders.log", 5000, 1)
        await topics.conversions.convert("orders")
        assert await everything(topics, store) == acknowledged


async def test_a_topic_can_be_dropped_during_its_conversion(tmp_path: Path) -> None:
    """The temporary copy is deleted too."""
    disk = SimulatedDisk(Random(1))
    async with opened(disk, tmp_path) as (topics, store):
        await filled(topics, store)
        converting = asyncio.create_task(topics.conversions.convert("orders"))
        await eventually(lambda: any("~" in name for name in disk.sizes()), 0)
        await topics.drop("orders")
        with pytest.raises(UnknownTopic):
            await converting
    assert not [name for name in disk.sizes() if name.startswith("orders")]


def numbered(partition: TopicPartition, sequence: int) -> Append:
    """A message of an idempotent producer."""
    one = append(partition, b"numbered")
    one.producer = ProducerBatch(7, 0, sequence, 1)
    return one


async def test_idempotent_producers_are_remembered(tmp_path: Path) -> None:
    """Otherwise a batch whose answer was lost would be stored again."""
    async with opened(SimulatedDisk(Random(1)), tmp_path) as (topics, store):
        await filled(topics, store)
        await store.append([numbered(PARTITIONS[1], 0)])
        before = await store.producers(PARTITIONS[1])
        await topics.conversions.convert("orders")
        assert await store.producers(PARTITIONS[1]) == before != []


# -- a cluster ---------------------------------------------------------------------------------------------------------


async def topics_of(broker: Broker) -> Topics:
    """A broker's topics, which follow the changes of the others."""
    member, tasks = broker.member, []
    topics = Topics(member.meta, member.store, CONFIG, await member.meta.topics())
    member.membership.on_change(lambda: tasks.append(asyncio.ensure_future(topics.reload())))
    return topics


async def convert_in_a_cluster(seed: int) -> None:
    rng = Random(seed)
    async with brokers("a", "b", "c") as started:
        running = {broker: await topics_of(broker) for broker in started}

        def leader(partition: TopicPartition) -> LogStore:
            stores = [broker.member.store for broker in running]
            return next((store for store in stores if store.leads(partition)), stores[0])

        first = running[started[0]]
        before = await first.create("orders", format=Format.PLAIN, partition_count=3)
        await asyncio.sleep(1)
        acknowledged: Acknowledged = {}
        await write(leader, acknowledged, range(2))  # the third partition is empty
        await leader(PARTITIONS[0]).append([numbered(PARTITIONS[0], 0)])
        await leader(PARTITIONS[1]).trim(PARTITIONS[1], 1)
        del acknowledged[PARTITIONS[1], 0]
        writers = [asyncio.create_task(write(leader, acknowledged, range(n, 400, 4))) for n in range(4, 8)]
        converting = asyncio.create_task(first.conversions.convert("orders"))
        await asyncio.sleep(rng.uniform(0, 0.4))
        if seed % 3 == 1:
            victim = rng.choice(started[1:])
            victim.crash()
            victim.member.store.lose_presence()
            del running[victim]
        elif seed % 3 == 2:
            joined = await Broker(started[0].world, "d").start()
            running[joined] = await topics_of(joined)
        async with asyncio.timeout(60):
            after = await converting
            await asyncio.gather(*writers)
        await settled(*running)
        await asyncio.sleep(1)
        assert (after.format, after.id, after.has_byte_offsets) == (Format.BATCH, before.id, True)
        assert all(topics.get("orders") == after for topics in running.values())
        found: Acknowledged = {}
        for partition in PARTITIONS:
            found |= await stored(leader(partition), after, partition)
        assert acknowledged.items() <= found.items()
        assert len(acknowledged) > 100
        assert (PARTITIONS[1], 0) not in found
        assert [one.producer_id for one in await leader(PARTITIONS[0]).producers(PARTITIONS[0])] == [7]
        lanes = [lane for broker in running for lane in broker.member.store.partitions.lanes.values()]
        assert {log_id for lane in lanes for log_id in lane.logs} == set(after.log_ids)


@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 150), marks=pytest.mark.long)])
def test_each_leader_converts_its_partitions(seeds: range) -> None:
    """No acknowledged message is lost or moved, even if a broker dies or joins meanwhile."""
    for seed in seeds:
        print(f"seed {seed}")
        run(convert_in_a_cluster(seed))
