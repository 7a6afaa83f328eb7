"""Compaction, histories, conditions, copies and groups agree on when a topic's keys have moved."""

import asyncio
from datetime import timedelta
from functools import partial

import pytest
from tests.simulation.parties import current_party
from tests.simulation.product.foreign import send_by_crc32
from tests.simulation.product.log.connections import ask
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup
from tests.simulation.product.simulation import on_both_engines, on_either_engine, on_one_broker
from tests.simulation.product.tables.topics import BROKER, create, names, put, stored, until_stored
from tests.simulation.product.test_key_order import KEYS, MOVING, history, send_all

import logmq
from logmq.model import TopicPartition
from logmq.records.batches import with_producer
from logmq.records.records import BatchRecord, encode
from logmq.wire.partitioner import crc32_partition_of, partition_of

OLD_HOME = partition_of(MOVING.encode(), 2)
_TIMEOUT = timedelta(minutes=15)


async def created(simulation, key_hash="murmur2"):
    mq = simulation.client()
    await mq.create_topic("t", 2, settings={"key.hash": key_hash})
    return mq, mq.topic("t", int)


async def last_of(topic, key=MOVING):
    return [one async for one in topic.read(key=key)][-1]


async def open_transaction(simulation, name="t"):
    """Hide the rest of the old home behind another key's transaction. Returns a function that aborts it."""
    start = partial(ask, simulation, "init_producer_id", 5, transactional_id="dead", transaction_timeout=_TIMEOUT)
    producer = await start()
    batch = encode([BatchRecord(0, current_party().now_ms(), b"other", b"0")])
    batch = with_producer(batch, producer.producer_id, producer.producer_epoch, 0)
    await ask(
        simulation,
        "produce",
        12,
        lambda response: response.responses[0].partition_responses[0],
        transactional_id="dead",
        acks=-1,
        timeout=_TIMEOUT,
        topic_data=[{"name": name, "partition_data": [{"index": OLD_HOME, "records": batch}]}],
    )
    return start


# -- a new hash ------------------------------------------------------------------------------------------------------


@on_both_engines(**BROKER)
async def test_keys_that_are_deleted_after_a_change_of_hash_stay_deleted(simulation):
    """Those that have moved keep their values and their tombstones."""
    mq = simulation.client()
    topic = await create(mq, 2)
    await send_by_crc32(simulation, "prices", 2, dict.fromkeys(names(400), 1))
    await asyncio.sleep(3)
    await mq.alter_topic("prices", settings={"key.hash": "murmur2"})
    await put(topic, names(100), None)

    await asyncio.sleep(60 if len(simulation.hosts) > 1 else 0)  # a cluster looks at its logs less often
    moved = [key for key in map(str.encode, names(100)) if partition_of(key, 2) != crc32_partition_of(key, 2)]
    await until_stored(topic, 300 + 2 * len(moved))
    await asyncio.sleep(5)
    async with topic.table() as table:
        assert table == dict.fromkeys(names(100, 400), 1)


@on_one_broker(**BROKER)
async def test_a_tombstone_in_each_partition_erases_a_key_after_a_change_of_hash(simulation):
    mq = simulation.client()
    topic = await create(mq, 2)
    await send_by_crc32(simulation, "prices", 2, {"a": 1})
    await mq.alter_topic("prices", settings={"key.hash": "murmur2"})
    await topic.send(None, key="a")
    await asyncio.sleep(10)
    assert len(await stored(topic)) == 2

    for partition in range(2):
        await topic.send(None, key="a", partition=partition)
    await until_stored(topic, 0)


@on_both_engines
async def test_the_setting_is_stored_with_its_boundary(simulation):
    mq, topic = await created(simulation, "auto")
    await send_by_crc32(simulation, "t", 2, dict.fromkeys(KEYS, 0))
    await mq.alter_topic("t", settings={"key.hash": "murmur2"})
    await simulation.hosts[0].cut_power()
    assert len((await simulation.http("GET", "/topics/t/partitioner")).json["boundaries"]) == 1
    await send_all(topic, 1)
    assert [await history(topic, key) for key in KEYS] == [[0, 1]] * len(KEYS)

    await mq.alter_topic("t", settings={"key.hash": "murmur2"})
    await send_all(topic, 2)
    assert len((await simulation.http("GET", "/topics/t/partitioner")).json["boundaries"]) == 1


# -- open transactions -----------------------------------------------------------------------------------------------


@on_both_engines
async def test_no_reader_in_key_order_passes_a_hidden_message(simulation):
    mq, topic = await created(simulation)
    first = await topic.send(100, key=MOVING)
    abort = await open_transaction(simulation)
    hidden = await topic.send(-70, key=MOVING)
    await mq.alter_topic("t", 3)
    await topic.send(5, key=MOVING)
    await topic.send(1, key="unaffected", partition=2)

    assert await history(topic, MOVING) == await history(topic, MOVING, start=-2) == [100]
    for part in ({"after": first}, {"after": hidden}, {"start": {OLD_HOME: 1}}):
        assert await history(topic, MOVING, **part) == []
    assert await history(topic, "unaffected") == [1]
    assert (await simulation.http("POST", "/topics/t/copies", {"to": "copy"})).status == 409
    await topic.send(2, key="unaffected", partition=2)  # so that a range has a later generation, but ends earlier
    assert (await simulation.http("POST", "/topics/t/copies", {"to": "copy", "until": "-1"})).status == 429

    rebuilding = asyncio.create_task(history(topic, None, key_order=True))
    await asyncio.sleep(1)
    await abort()
    assert await rebuilding == [100, -70, 5, 1, 2]
    assert await history(topic, MOVING) == [100, -70, 5]


@on_one_broker
async def test_a_transaction_that_ends_between_two_pages_leaves_no_gap(simulation):
    mq, _ = await created(simulation)
    topic = mq.topic("t")
    await topic.send_many([bytes(600_000)] * 3, key=MOVING)
    abort = await open_transaction(simulation)
    await topic.send(b"hidden", key=MOVING)
    await mq.alter_topic("t", 3)
    await topic.send(b"later", key=MOVING)

    async with topic.read(key=MOVING) as messages:
        await abort()
        assert [len(one.value) async for one in messages] == [600_000] * 3


@on_one_broker(**BROKER)
async def test_a_tombstone_stays_for_a_value_that_a_transaction_hides(simulation):
    mq = simulation.client()
    topic = await create(mq, 2, **{"key.hash": "murmur2"})
    abort = await open_transaction(simulation, "prices")
    await topic.send(1, key=MOVING)
    await mq.alter_topic("prices", 3)
    await topic.send(None, key=MOVING)
    await asyncio.sleep(15)
    await abort()
    assert await topic.get(MOVING) is None


# -- groups ----------------------------------------------------------------------------------------------------------


async def consumed(topic, group):
    async with topic.subscribe(group, start="latest", timeout=2) as messages:
        return [one.value async for one in messages]


@on_either_engine
async def test_a_stopped_group_reads_added_partitions_from_their_start(simulation):
    mq, topic = await created(simulation)
    await send_all(topic, 0)
    assert await consumed(topic, "old") == []
    await mq.alter_topic("t", 4)
    assert max(await send_all(topic, 1)) >= 2

    assert sum(one.lag for one in (await mq.describe_group("old")).partitions) == len(KEYS)
    assert await consumed(topic, "old") == [1] * len(KEYS)
    assert await consumed(topic, "new") == []


@on_one_broker
async def test_groups_catch_up_with_a_growth_that_their_coordinator_has_missed(simulation):
    """As after a crash, or under an earlier release. A group that began after the growth is left alone."""
    _, topic = await created(simulation)
    partitions = await send_all(topic, 0)
    await consumed(topic, "old")
    host = simulation.hosts[0]
    await host.party.start(host.broker._meta.add_partitions("t", 4))
    await host.kill()
    partitions += await send_all(simulation.client().topic("t", int), 1)
    offsets = [{"topic": "t", "partition": 0, "offset": partitions.count(0)}]
    assert (await simulation.http("PUT", "/groups/new/offsets", {"offsets": offsets})).status == 200
    await host.restart()

    assert await consumed(topic, "old") == [1] * len(KEYS)
    assert await consumed(topic, "new") == []


@pytest.mark.parametrize("takes_snapshot", [False, True])
@on_either_engine
async def test_a_deleted_offset_of_an_added_partition_stays_deleted(simulation, takes_snapshot):
    mq, topic = await created(simulation)
    await send_all(topic, 0)
    await consumed(topic, "old")
    await mq.alter_topic("t", 4)
    await send_all(topic, 1)
    for host in simulation.hosts:
        for offsets in host.broker.groups.all_offsets():
            await host.party.start(offsets.forget("old", [TopicPartition("t", 3)]))
            if takes_snapshot and offsets.has_groups:
                await host.party.start(offsets._replace_log())
    for host in simulation.hosts:
        await host.restart()

    described = await mq.describe_group("old")
    assert [one.partition for one in described.partitions if one.offset is not None] == [0, 1, 2]


# -- continuing a history --------------------------------------------------------------------------------------------


@on_both_engines
async def test_a_history_does_not_continue_after_a_message_that_a_restore_has_lost(simulation):
    mq, topic = await created(simulation)
    kept = await topic.send(0, key=MOVING, if_last=None)
    backup = (DiskBackup if len(simulation.hosts) == 1 else ClusterBackup)(simulation)
    await backup.make()
    await topic.send_many(range(3), key=MOVING)
    await mq.alter_topic("t", 3)
    await topic.send(3, key=MOVING, partition=2)
    lost = [one async for one in topic.read(key=MOVING, after=kept)]
    assert len(lost) == 4
    await backup.restore()

    await topic.send(7, key=MOVING)
    await topic.send(8, key="other", partition=OLD_HOME)
    for message in lost:  # its offset has the same key, another key, nothing, or no partition
        with pytest.raises(logmq.Conflict, match="whole history"):
            await history(topic, MOVING, after=message)
    assert await history(topic, MOVING, after=kept) == [7]


@on_one_broker(**BROKER)
async def test_a_history_continues_after_a_compacted_or_deleted_message(simulation):
    topic = await create(simulation.client(), **{"cleanup.policy": "compact,delete"})
    first = await topic.send(0, key="k", if_last=None)
    await topic.send(1, key="k")
    await until_stored(topic, 1)
    assert await history(topic, "k", after=first) == [1]

    await simulation.http("DELETE", "/topics/prices/records")
    await topic.send_many([2, 3], key="k")
    assert await history(topic, "k", after=first) == [2, 3]
    _, page = await simulation.http("GET", "/topics/prices/keys/k/records?after=0-0&count=1")
    assert (len(page["records"]), page["next_cursor"]) == (1, "0-3")
    assert (await simulation.http("GET", "/topics/prices/keys/k/records?after=0-0&cursor=0-0")).status == 400


# -- late writes -----------------------------------------------------------------------------------------------------


@on_both_engines
async def test_a_write_to_the_former_partition_counts(simulation, caplog):
    mq, topic = await created(simulation)
    await topic.send(0, key=MOVING)
    await mq.alter_topic("t", 3)
    for value, partition in [(1, None), (3, OLD_HOME), (5, None), (7, OLD_HOME)]:
        outdated = await last_of(topic)
        await asyncio.sleep(0.01)
        await topic.send(value, key=MOVING, partition=partition)
        with pytest.raises(logmq.Conflict):
            await topic.send(-1, key=MOVING, if_last=outdated)
        await topic.send(value + 1, key=MOVING, if_last=await last_of(topic))

    assert await history(topic, MOVING) == list(range(9))
    async for one in topic.read(key=MOVING):
        assert await history(topic, MOVING, after=one) == list(range(one.value + 1, 9))
    assert 1 <= sum("former partitions" in one for one in caplog.messages) <= len(simulation.hosts)


@pytest.mark.parametrize("minutes", [-30, 30])
@on_one_broker
async def test_a_late_write_with_a_wrong_clock_is_reported_and_blocks_no_key(simulation, minutes):
    mq, topic = await created(simulation)
    await topic.send(0, key=MOVING)
    await mq.alter_topic("t", 3)
    await topic.send(1, key=MOVING)
    time = (await last_of(topic)).timestamp
    await topic.send(2, key=MOVING, partition=OLD_HOME, timestamp=time + timedelta(minutes=minutes))

    for value in (3, 4):  # what a condition has stored is the newest, whatever its own time
        await topic.send(value, key=MOVING, if_last=await last_of(topic), timestamp=time - timedelta(days=1))
        assert (await last_of(topic)).value == value

    assert "former partitions" in str((await simulation.http("GET", "/broker")).json)
    simulation.skip(2 * 3600)
    await history(topic, MOVING)
    assert "former partitions" not in str((await simulation.http("GET", "/broker")).json)


@on_either_engine
async def test_a_group_shows_what_was_deleted_before_it_had_read_it(simulation):
    mq, topic = await created(simulation)
    await mq.seek_group("old", "t", "earliest")
    await send_all(topic, 0)
    await mq.alter_topic("t", settings={"retention.ms": "1m"})
    await asyncio.sleep(600)

    partitions = (await mq.describe_group("old")).partitions
    assert (sum(one.lag for one in partitions), sum(one.lost for one in partitions)) == (0, len(KEYS))
