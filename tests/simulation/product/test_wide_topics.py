"""The Python API on topics that are wide enough for fetch sessions, and for lookups by version."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_one_broker

from logmq.model import TopicPartition
from logmq.protocols.kafka import fetch_sessions

COUNT = 64


@pytest.mark.parametrize("group", [None, "g"])
@on_both_engines
async def test_a_subscription_outlasts_faults_and_finds_new_partitions(simulation: Simulation, group: str) -> None:
    mq = simulation.client()
    await mq.create_topic("t", COUNT)
    received = []

    async def read() -> None:
        async for record in simulation.client().topic("t").subscribe(group=group, start="earliest"):
            received.append((record.offset, record.partition))

    async def check(offset: int, partitions: range) -> None:
        await asyncio.gather(*[mq.topic("t").send(b"v", partition=index) for index in partitions])
        await asyncio.sleep(10)
        assert sorted(received) == [(offset, index) for index in partitions]
        received.clear()

    reader = simulation.party("reader")
    reading = reader.start(read())
    await check(0, range(COUNT))
    simulation.network.lose_answers(reader, 1)
    await check(1, range(COUNT))
    await simulation.hosts[0].restart()
    await check(2, range(COUNT))
    await mq.alter_topic("t", partitions=COUNT + 1)
    await check(0, range(COUNT, COUNT + 1))
    reading.cancel()


@on_one_broker
async def test_a_slow_reader_goes_on_after_its_session_was_evicted(simulation: Simulation, monkeypatch) -> None:
    monkeypatch.setattr(fetch_sessions, "FETCH_SESSIONS_SIZE_MAX", 1500 * COUNT)
    mq = simulation.client()
    await mq.create_topic("t", COUNT)
    topic = mq.topic("t")
    for index in range(2):
        await topic.send(b"%d" % index, partition=index)

    values = []
    async for record in topic.subscribe(start="earliest", timeout=1):
        values.append(record.value)
        if len(values) == 1:
            assert [one async for one in topic.subscribe(start="latest", timeout=13)] == []
            await topic.send(b"2", partition=2)
    assert values == [b"0", b"1", b"2"]
    assert simulation.hosts[0].broker.metrics.kafka["Fetch"].errors == {"FETCH_SESSION_ID_NOT_FOUND": 1}


@on_both_engines
async def test_a_table_stays_current_and_drops_what_is_deleted(simulation: Simulation) -> None:
    mq = simulation.client()
    await mq.create_topic("t", COUNT, {"cleanup.policy": "compact,delete"})
    async with mq.topic("t").table() as table:
        receipt = await mq.topic("t").send(b"v", key=b"k")
        await asyncio.sleep(10)
        assert len(table) == 1
        assert table.staleness < 4

        await simulation.hosts[0].broker.records.trim(TopicPartition("t", receipt.partition), 1)
        await asyncio.sleep(2)
        assert len(table) == 0
