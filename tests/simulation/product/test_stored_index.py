"""The stored index of keys: what it saves, and that it follows its log and is never believed when it should not be."""

import asyncio
import logging
from random import Random

import pytest
from tests.simulation.product.index_files import IndexFiles, flipped
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup
from tests.simulation.product.simulation import on_a_cluster, on_both_engines, on_one_broker
from tests.simulation.product.tables.topics import BROKER, create, names, put

import logmq
from logmq.broker.consuming.index import indexing, memtable, partition, runs
from logmq.broker.consuming.index.entries import digest_of
from logmq.model import TopicPartition
from logmq.wire.partitioner import partition_of

T0 = TopicPartition("t", 0)
DISCARDED = "discarded a file of the index of keys"


@pytest.fixture(autouse=True)
def small_runs(monkeypatch):
    monkeypatch.setattr(memtable, "KEY_MEMTABLE_COUNT_MAX", 4)
    monkeypatch.setattr(runs, "_BLOCK_COUNT", 4)


@pytest.fixture
def indexed(monkeypatch):
    """The first offset of each batch that is indexed."""
    offsets = []
    entries_of = indexing.entries_of

    def counted(header, *arguments):
        offsets.append(header.base_offset)
        return entries_of(header, *arguments)

    monkeypatch.setattr(indexing, "entries_of", counted)
    return offsets


async def fill(simulation, *batches):
    """Send batches whose letters are keys, and wait until they are in the stored index."""
    topic = simulation.client().topic("t", str)
    for keys in batches:
        await topic.send_many(list(keys), key=lambda value: value)
    await offsets(topic, "any")
    await asyncio.sleep(2)
    return topic


async def offsets(topic, key):
    return [message.offset async for message in topic.read(key=key)]


async def crash(simulation):
    await asyncio.gather(*[host.cut_power() for host in simulation.hosts])


def has_trace_of(simulation, key):
    return any(digest_of(key) in data for data in IndexFiles(simulation).read().values())


async def until_gone(simulation, key, within_s=310):
    """Files are purged every five minutes."""
    async with asyncio.timeout(within_s):
        while has_trace_of(simulation, key):  # noqa: ASYNC110 - in virtual time
            await asyncio.sleep(1)


def leader(simulation):
    return next(host for host in simulation.hosts if host.broker.leads_all([T0]))


@on_both_engines(cluster_lease_ms=2000)
async def test_a_start_indexes_only_what_was_not_stored(simulation, indexed):
    topic = await fill(simulation, *["abcd"] * 9, "a")
    assert len(IndexFiles(simulation).read()) == 2  # eight runs were merged
    await crash(simulation)
    indexed.clear()

    assert await offsets(topic, "a") == list(range(0, 37, 4))
    with pytest.raises(logmq.Conflict):
        await topic.send("again", key="b", if_last=None)
    assert set(indexed) == {36}


@on_both_engines
async def test_a_topic_without_lookups_has_no_index(simulation, indexed):
    topic = simulation.client().topic("t", str)
    await topic.send_many(list("abcdefgh"), key=lambda value: value)
    await topic.get("a")
    await asyncio.sleep(3)
    assert (indexed, IndexFiles(simulation).read()) == ([], {})


@pytest.mark.parametrize(
    "spoil",
    [lambda data: None, lambda data: data[:-1], lambda data: flipped(data, 9), lambda data: flipped(data, -40)],
    ids=["lost", "cut", "header", "entry"],
)
@on_one_broker
async def test_only_a_spoiled_file_is_rebuilt(simulation, spoil, indexed, caplog):
    caplog.set_level(logging.INFO, "logmq")
    topic = await fill(simulation, "aaaa", "bbbb", "cccc")
    files = IndexFiles(simulation)
    name, data = list(files.read().items())[1]
    files.write(name, spoil(data))
    await simulation.hosts[0].restart()
    indexed.clear()

    with pytest.raises(logmq.Conflict):
        await topic.send("again", key="b", if_last=None)
    assert await offsets(topic, "b") == [4, 5, 6, 7]
    await asyncio.sleep(2)
    assert (indexed, len(files.read())) == ([4], 3)
    assert "the index of keys" in caplog.text


@on_both_engines
async def test_files_from_before_a_restore_are_not_believed(simulation, caplog):
    await fill(simulation, "aaaa")
    backup = (DiskBackup if len(simulation.hosts) == 1 else ClusterBackup)(simulation)
    await backup.make()
    await fill(simulation, "bbbb")
    files = IndexFiles(simulation)
    stale = files.read()

    await backup.restore()
    topic = simulation.client().topic("t", str)
    await topic.send_many(list("cccc"), key=lambda value: value)
    for name, data in stale.items():
        files.write(name, data)
    await leader(simulation).restart()
    assert [await offsets(topic, key) for key in "abc"] == [[0, 1, 2, 3], [], [4, 5, 6, 7]]
    assert DISCARDED in caplog.text


@on_both_engines(cluster_lease_ms=2000)
async def test_deleted_keys_leave_the_files_without_any_lookup(simulation):
    await fill(simulation, "aaaa", "bbcc")
    await crash(simulation)
    await asyncio.sleep(4)
    host = simulation.hosts[0]
    await host.party.start(host.broker.trim(T0, 6))
    await until_gone(simulation, b"b")
    assert [has_trace_of(simulation, key) for key in (b"a", b"b", b"c")] == [False, False, True]

    await simulation.client().delete_topic("t")
    await until_gone(simulation, b"c", within_s=65)
    assert IndexFiles(simulation).read() == {}


@on_both_engines(retention_check_interval_ms=300, max_compaction_lag_ms=300, delete_retention_ms=1000)
async def test_a_key_that_compaction_erases_leaves_the_files(simulation):
    await simulation.client().create_topic("t", settings={"cleanup.policy": "compact"})
    topic = await fill(simulation, "abcd")
    assert has_trace_of(simulation, b"a")
    await topic.send(None, key="a")
    await fill(simulation, "efg")
    await until_gone(simulation, b"a")
    assert [await offsets(topic, key) for key in "abe"] == [[], [1], [5]]


@pytest.mark.parametrize("size_max", [1000, 1 << 20])
@on_one_broker
async def test_lookups_go_on_while_the_disk_is_full(simulation, monkeypatch, caplog, size_max):
    """What does not fit into memory either is scanned. All is stored once there is space."""
    monkeypatch.setattr(partition, "KEY_INDEXES_SIZE_MAX", size_max)
    (host,) = simulation.hosts
    topic = simulation.client().topic("t", str)
    for keys in [*["abcd"] * 20, "last"]:
        await topic.send_many(list(keys), key=lambda value: value)
    with monkeypatch.context() as patch:
        patch.setattr(host.disk, "free_size", lambda: 0)
        await fill(simulation)
        assert await offsets(topic, "b") == list(range(1, 80, 4))
        assert (await topic.get("t")).offset == 83
        assert IndexFiles(simulation).read() == {}
        assert host.broker.key_indexes.size < 2 * size_max
    assert caplog.text.count("cannot store the index") == 1

    await asyncio.sleep(15)
    assert has_trace_of(simulation, b"t")
    assert host.broker.key_indexes.size == 0


@pytest.mark.slow
@on_a_cluster(cluster_lease_ms=2000, checkpoint_interval_ms=5000)
async def test_a_history_downloads_little_more_than_its_batches(simulation, monkeypatch):
    """Also behind the markers of transactions, after its batches have moved into segments, and through any broker."""
    mq = simulation.client()
    await fill(simulation, "x")
    for number in range(10):
        large = [Random(number).randbytes(50_000)] * (number % 2)
        await mq.topic("t").send_many([*large, b"tiny"], key=lambda value: "k" if value == b"tiny" else "other")
        async with mq.transaction() as transaction:
            transaction.send(mq.topic("t"), Random(number).randbytes(200_000), key="other")
    await asyncio.sleep(12)
    await crash(simulation)
    await asyncio.sleep(70)  # the new leader opens the index after a minute

    world = simulation.services.world
    get = world.get
    sizes = []

    def counted(name, start, size):
        if name.startswith(("segments/", "packs/", "wal/", "keys/")):
            sizes.append(size)
        return get(name, start, size)

    monkeypatch.setattr(world, "get", counted)
    for host in simulation.hosts:
        async with logmq.AsyncClient(f"{host.name}:8080") as other:
            sizes.clear()
            assert len(await offsets(other.topic("t", str), "k")) == 10
            assert 0 < sum(sizes) < 5_000


@pytest.mark.slow
@on_both_engines(**BROKER)
async def test_keys_that_are_deleted_after_a_growth_leave_the_files(simulation):
    """Their old partition gets no new record, so its compaction comes no further."""
    mq = simulation.client()
    topic = await create(mq)
    await put(topic, names(60), 1)
    await topic.get("key-0")
    await asyncio.sleep(400)
    await mq.alter_topic("prices", 2)
    moved = [key for key in names(60) if partition_of(key.encode(), 2)]
    assert has_trace_of(simulation, moved[0].encode())

    await put(topic, moved, None)
    for key in moved:
        await until_gone(simulation, key.encode(), within_s=400)
