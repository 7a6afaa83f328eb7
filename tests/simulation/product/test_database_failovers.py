"""Whole brokers and their clients, while the cluster's database restarts, fails over and goes back in time."""

import asyncio
from contextlib import suppress
from random import Random

import pytest
from tests.simulation.product.simulation import Simulation, on_a_cluster, simulate
from tests.simulation.seeds import more_at_length

import logmq
from logmq.config import Config
from logmq.storage.cluster.metadata.catalog import metadata_in
from logmq.storage.cluster.metadata.doubts import doubts_in
from logmq.storage.cluster.metadata.epochs import epochs_in
from logmq.storage.cluster.recovery.backup_ancestry import _forks_in

DATABASE = "postgresql://database/app"
on_a_database = on_a_cluster(cluster=DATABASE)


def stored(simulation: Simulation) -> dict[str, str]:
    return metadata_in(simulation.services.world.values)


def recovery_count(simulation: Simulation) -> int:
    return len(_forks_in(stored(simulation)))


async def rejoined(hosts) -> None:
    await asyncio.sleep(2)
    for host in hosts:
        await host.wait_until_listening()


async def transact(mq, value: bytes) -> None:
    async with mq.transaction() as transaction:
        transaction.send(mq.topic("ledger"), value)
    await asyncio.sleep(1)


async def values(topic) -> list[bytes]:
    return [message.value async for message in topic.read()]


@pytest.mark.parametrize("sign", ["promote", "restart", None])
@on_a_database
async def test_clients_survive_a_loss(simulation: Simulation, sign: str | None) -> None:
    """The reader skips nothing, the transactional producer is fenced, no id is reused, and one epoch begins."""
    database = simulation.services.database
    mq = simulation.client()
    topic = mq.topic("t")
    await topic.send(b"kept")
    await transact(mq, b"first")

    async with simulation.client().topic("t").subscribe() as messages:
        snapshot = database.snapshot()
        await topic.send(b"lost")
        await mq.create_topic("lost")
        await asyncio.sleep(1)
        lost_id = simulation.hosts[0].broker.topics.get("lost").id
        assert [(await anext(messages)).value for _ in range(2)] == [b"kept", b"lost"]

        database.go_back(snapshot)
        if sign is not None:
            getattr(database, sign)()
        await rejoined(simulation.hosts)
        await topic.send(b"new")
        await topic.send(b"newer")
        assert (await anext(messages)).value == b"new"

    with pytest.raises(logmq.LogMQError):
        await transact(mq, b"fenced")
    await transact(mq, b"second")
    assert await values(mq.topic("ledger")) == [b"first", b"second"]
    await mq.create_topic("other")
    await asyncio.sleep(1)
    assert simulation.hosts[0].broker.topics.get("other").id > lost_id
    assert recovery_count(simulation) == 1
    assert "has gone back in time" in doubts_in(stored(simulation))[0]


@pytest.mark.parametrize(("event", "down_s"), [("restart", 0), ("promote", 0), ("promote", 15)])
@on_a_database
async def test_no_producer_is_fenced_if_nothing_is_lost(simulation: Simulation, event: str, down_s: int) -> None:
    """Also when the outage outlasts the leases."""
    database = simulation.services.database
    mq = simulation.client()
    await transact(mq, b"first")
    database.is_down = True
    await asyncio.sleep(down_s)
    database.is_down = False
    getattr(database, event)()
    await rejoined(simulation.hosts)

    await transact(mq, b"second")
    assert await values(mq.topic("ledger")) == [b"first", b"second"]
    assert recovery_count(simulation) == 0


@pytest.mark.parametrize(("event", "is_loss"), [("restart", False), ("promote", True)])
@on_a_database
async def test_a_dead_broker_leaves_a_failover_in_doubt(simulation: Simulation, event: str, is_loss: bool) -> None:
    """Its successor at the same address cannot vouch for it."""
    await asyncio.sleep(5)  # each broker gets lanes
    getattr(simulation.services.database, event)()
    await simulation.hosts[0].kill()
    await rejoined(simulation.hosts)
    assert epochs_in(stored(simulation)).follows_loss == is_loss


@pytest.mark.parametrize("frozen_s", [4, 15])
@on_a_database
async def test_one_late_survivor_is_enough(simulation: Simulation, frozen_s: int) -> None:
    """The others wait a lease for it. If it is later still, their new revisions do not hide what it misses."""
    database = simulation.services.database
    late, *others = simulation.hosts
    await asyncio.sleep(5)
    for host in others:
        host.party.freeze()
    snapshot = database.snapshot()
    await late.broker._meta.take_producer_ids(1)
    late.party.freeze()
    database.go_back(snapshot)
    database.restart()
    for host in others:
        host.party.thaw()

    await asyncio.sleep(frozen_s)
    assert recovery_count(simulation) == 0
    assert all((host.broker is None) == (frozen_s == 4) for host in others)
    late.party.thaw()
    await asyncio.sleep(3)
    await rejoined(simulation.hosts)
    assert recovery_count(simulation) == 1
    assert all(host.broker._own_store.epochs.follows_loss for host in simulation.hosts)


@on_a_cluster(cluster=DATABASE, objects="s3://objects")
async def test_a_bucket_makes_up_for_the_loss(simulation: Simulation) -> None:
    """G13: also for the very last commit, whose broker dies before it has written a note."""
    database = simulation.services.database
    topic = simulation.client().topic("t")
    await topic.send(b"one")
    await asyncio.sleep(5)
    await topic.send(b"two")
    await asyncio.sleep(0.1)
    snapshot = database.snapshot()
    await topic.send(b"three")
    database.go_back(snapshot, with_objects=False)
    database.promote()
    await asyncio.gather(*(host.kill() for host in simulation.hosts))

    assert await values(topic) == [b"one", b"two", b"three"]
    assert not epochs_in(stored(simulation)).follows_loss
    assert doubts_in(stored(simulation)) == []


@pytest.mark.parametrize("seed", more_at_length(2, 60))
@pytest.mark.slow
def test_a_reader_skips_nothing_in_a_series_of_failovers(seed: int, tmp_path) -> None:
    """They also hit reviews and repairs, while answers are lost, brokers die, and their clocks differ."""
    has_bucket = seed % 2 == 1
    acknowledged, seen = [], set()

    async def write(topic) -> None:
        for number in range(1_000_000):
            with suppress(logmq.LogMQError):
                await topic.send(b"%d" % number)
                acknowledged.append(b"%d" % number)
            await asyncio.sleep(0.3)

    async def read(topic) -> None:
        async with topic.subscribe() as messages:
            async for message in messages:
                seen.add(message.value)

    async def main(simulation: Simulation) -> None:
        random, database = simulation.random, simulation.services.database
        topic = simulation.client(timeout=600).topic("t")
        await topic.send(b"first")
        tasks = [asyncio.create_task(work(topic)) for work in (write, read)]
        simulation.services.faults.lost_reply = 0.003
        for _ in range(4):
            await asyncio.sleep(random.choice([0, 1, 10]) + random.random())
            snapshot = database.snapshot()
            await asyncio.sleep(random.uniform(0, 2))
            if random.random() < 0.7:
                database.go_back(snapshot, with_objects=not has_bucket)
            database.promote()
            if random.random() < 0.3:
                await random.choice(simulation.hosts).kill()

        simulation.services.faults.heal()
        await rejoined(simulation.hosts)
        await topic.send(b"last")
        kept = await values(topic)
        await asyncio.sleep(10)
        assert all(task.cancel() for task in tasks)
        assert len(set(kept)) == len(kept)
        assert set(kept) <= seen
        if has_bucket or not doubts_in(stored(simulation)):
            assert set(acknowledged) <= set(await values(topic))

    config = Config(cluster=DATABASE, objects="s3://objects" if has_bucket else None)
    simulate(main, Random(seed), tmp_path, broker_count=2, config=config, skew_s=5)
