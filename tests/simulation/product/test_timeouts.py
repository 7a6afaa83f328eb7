"""How long a worker waits for a broker that is away, and which time does not count against a client's timeout."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker
from tests.support.waiting import turns

import logmq


async def work_into_an_outage(simulation: Simulation, stop: asyncio.Event | None = None, **options) -> None:
    """Run one job, during which the broker stops for an hour. The job ends after a second, and sets `stop`."""

    async def handle(_: object) -> None:
        operator.start(simulation.hosts[0].restart(3600))
        await asyncio.sleep(1)
        if stop is not None:
            stop.set()

    operator = simulation.party("operator")
    topic = simulation.client(timeout=30).topic("t")
    await topic.send(b"job")
    await topic.work(handle, "g", stop=stop, **options)


@on_one_broker
async def test_a_worker_with_a_timeout_reports_an_outage(simulation: Simulation) -> None:
    """It gives up after the client's timeout, without waiting for its own or for a grace period."""
    with pytest.raises(logmq.TimedOut):
        await work_into_an_outage(simulation, timeout=600)
    assert 30 < simulation.now_s < 36


@pytest.mark.parametrize("grace_period_s", [0, 25])
@on_one_broker
async def test_a_stop_during_an_outage_reports_the_lost_outcome(simulation: Simulation, grace_period_s, caplog) -> None:
    """The worker tries for three more seconds after its grace period."""
    await work_into_an_outage(simulation, asyncio.Event(), grace_period=grace_period_s)
    assert simulation.now_s == pytest.approx(1 + grace_period_s + 3, abs=0.5)
    assert "cannot acknowledge job 0-0 of topic t within 3 s" in caplog.text


@pytest.mark.parametrize(("turn_count", "topic", "offset"), [(2, "t", 1), (4, "t", 1), (2, "new", 0)])
@on_one_broker
async def test_a_blocked_event_loop_does_not_fail_a_send(simulation: Simulation, turn_count, topic, offset) -> None:
    """The program blocks it for longer than the timeout, while the message is on its way or its topic is looked up."""

    async def send_and_block() -> logmq.Receipt:
        mq = simulation.client(timeout=30)
        await mq.topic("t").send(b"first")
        sending = asyncio.create_task(mq.topic(topic).send(b"second"))
        await turns(turn_count)
        assert not sending.done()
        program.freeze()
        return await sending

    program = simulation.party("program")
    running = program.start(send_and_block())
    await asyncio.sleep(60)
    program.thaw()
    assert (await running).offset == offset
