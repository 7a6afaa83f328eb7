"""What it costs a queue to take in many jobs, and what a client that waits too long for it is told."""

import sys

import pytest
from tests.simulation.product.simulation import on_either_engine, on_one_broker
from tests.support.steps import Steps

import logmq
from logmq.records.records import headers_at

COUNT = 300


@on_either_engine
async def test_a_unique_delayed_job_is_decoded_once(simulation):
    mq = simulation.client()
    records = [{"value": "v", "delay_ms": 60_000, "headers": {"logmq-job-unique": str(n)}} for n in [*range(COUNT), 0]]
    await simulation.http("POST", "/topics/t/records", {"records": records})

    steps = Steps({headers_at: "decoded"}, lambda: "broker")
    sys.setprofile(steps)
    try:
        await mq.queue("g", "t").create()
        info = await mq.queue("g", "t").info()
    finally:
        sys.setprofile(None)
    assert info.delayed == COUNT
    assert COUNT <= steps.counts["broker: decoded"] < 1.1 * COUNT


@on_one_broker
async def test_a_slow_answer_is_not_reported_as_a_lost_connection(simulation):
    mq = simulation.client()
    await mq.create_topic("t")
    await mq.queue("g", "t").create()
    served = simulation.hosts[0].broker.queues.coordinators.of("g").find("g", "t")

    async with served.intake.lock:  # as during a long read
        await mq.topic("t").send(b"v", delay=60)
        with pytest.raises(logmq.TimedOut, match=r"the broker at \S+ is (running, but needs longer|busy)") as raised:
            await mq.queue("g", "t").info()
    assert "lost" not in str(raised.value)
