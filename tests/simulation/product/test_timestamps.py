"""The timestamp that a sender gives a record is kept, or its loss is reported. It does not move a delay."""

import asyncio
from datetime import UTC, datetime

import pytest
from tests.simulation.parties import current_party
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine

import logmq

QUEUE = "/groups/g/queues/t"
DELAY_S = 12
ANSWER_S = 0.25
"""Enough for the simulated latencies of a request that is forwarded and committed."""


@pytest.mark.parametrize("skew_ms", [-600_000, 600_000])
@pytest.mark.parametrize(
    "delay", [{"delay_ms": 1000 * DELAY_S}, {"headers": {"logmq-job-delay": f"{DELAY_S}s"}}], ids=["field", "header"]
)
@on_either_engine
async def test_a_delay_counts_from_the_arrival(simulation: Simulation, delay, skew_ms: int) -> None:
    """Even if the queue first sees the job after a crash. An expiry counts from the end of the delay."""
    await simulation.client().create_topic("t")
    record = {"value": "delayed", "timestamp_ms": current_party().now_ms() + skew_ms, **delay}
    record["headers"] = record.get("headers", {}) | {"logmq-job-expires": "1s"}
    sent_s = simulation.now_s
    assert (await simulation.http("POST", "/topics/t/records", record)).status == 200

    for host in simulation.hosts:
        await host.kill()
    assert (await simulation.http("PUT", QUEUE)).status < 300
    response = await simulation.http("POST", f"{QUEUE}/take?timeout_ms={2000 * DELAY_S}")
    assert [job["record"]["value"] for job in response.json["jobs"]] == ["delayed"]
    assert DELAY_S <= simulation.now_s - sent_s < DELAY_S + 2 * ANSWER_S


@pytest.mark.parametrize("age_s", [1, 3 * 86_400])
@on_both_engines
async def test_a_first_message_keeps_its_timestamp(simulation: Simulation, age_s: int) -> None:
    """If nobody has chosen the topic's format, even behind a message without one. Other topics still become plain."""
    for name in ("dated", "bare"):
        await simulation.hosts[0].party.start(simulation.hosts[0].broker.topics.create(name, format=None))
    mq = simulation.client()
    timestamp = datetime.fromtimestamp(current_party().now_ms() // 1000 - age_s, UTC)

    async with mq.topic("dated").buffered() as dated, mq.topic("bare").buffered() as bare:
        await bare.send(b"now")
        await dated.send(b"now")
        await dated.send(b"earlier", timestamp=timestamp)

    assert [one.timestamp async for one in mq.topic("dated").read()][1] == timestamp
    assert (await mq.describe_topic("bare")).format == "plain"


@on_either_engine
async def test_a_first_conditional_message_keeps_its_timestamp(simulation: Simulation) -> None:
    await simulation.hosts[0].party.start(simulation.hosts[0].broker.topics.create("t", format=None))
    topic = simulation.client().topic("t")
    timestamp = datetime.fromtimestamp(current_party().now_ms() // 1000 - 1, UTC)
    await topic.send(b"earlier", timestamp=timestamp, if_end=0)
    assert [one.timestamp async for one in topic.read()] == [timestamp]


@on_both_engines
async def test_a_plain_topic_refuses_only_the_messages_with_timestamps(simulation: Simulation) -> None:
    """The others share their request, or even their batch."""
    await simulation.http("POST", "/topics", {"name": "t", "format": "plain", "partitions": 2})
    topic = simulation.client().topic("t")
    await topic.send(b"first")
    timestamp = datetime(2020, 1, 1, tzinfo=UTC)

    outcomes = await asyncio.gather(
        topic.send(b"before", partition=0),
        topic.send(b"dated", partition=0, timestamp=timestamp),
        topic.send(b"beside", partition=1),
        return_exceptions=True,
    )
    assert ["logmq topic convert t" in str(one) for one in outcomes] == [False, True, False]
    end = (await simulation.client().describe_topic("t")).partitions[0].end_offset
    with pytest.raises(logmq.ServerError, match="logmq topic convert t"):
        await topic.send(b"dated", partition=0, timestamp=timestamp, if_end=end)
    assert sorted([one.value async for one in topic.read()]) == [b"before", b"beside", b"first"]
