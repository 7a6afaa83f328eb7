"""Each call of `AsyncClient` has its own deadline, and a call that has ended sends nothing later."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker

import logmq

ANSWER_S = 0.1
"""Enough for the simulated latencies of a few requests."""


async def stop_broker(simulation: Simulation, down_s: float) -> asyncio.Task[None]:
    """Begin an outage. The task ends when the broker is back."""
    outage = asyncio.create_task(simulation.hosts[0].restart(down_s))
    await asyncio.sleep(ANSWER_S)
    return outage


async def stored(mq: logmq.AsyncClient) -> list[bytes]:
    return [message.value async for message in mq.topic("t").read()]


@pytest.mark.parametrize("fault", ["no broker", "full disk"])
@on_one_broker
async def test_a_send_does_not_inherit_the_deadline_of_an_earlier_one(simulation: Simulation, fault) -> None:
    async def duration_s(delay_s: float) -> float:
        await asyncio.sleep(delay_s)
        began_s = simulation.now_s
        with pytest.raises(logmq.TimedOut, match="within 30 s"):
            await topic.send(bytes(100_000))
        return simulation.now_s - began_s

    await simulation.client().topic("t").send(b"first")
    if fault == "no broker":
        await stop_broker(simulation, 3600)
    else:
        simulation.hosts[0].disk.capacity = 0

    topic = simulation.client(timeout=30).topic("t")
    assert await asyncio.gather(duration_s(0), duration_s(20)) == pytest.approx([30, 30], abs=ANSWER_S)


@pytest.mark.parametrize("knows_the_topic", [False, True])
@pytest.mark.parametrize("call", ["send", "send_many", "transaction"])
@on_one_broker
async def test_an_interrupted_call_is_not_delivered_later(simulation: Simulation, call, knows_the_topic) -> None:
    async def in_transaction() -> None:
        async with mq.transaction() as transaction:
            transaction.send(topic, b"interrupted")

    mq = simulation.client(timeout=60)
    topic = mq.topic("t")
    if knows_the_topic:
        await topic.send(b"other", partition=0)
    outage = await stop_broker(simulation, 10)
    calls = {"send": lambda: topic.send(b"interrupted"), "send_many": lambda: topic.send_many([b"interrupted"])}
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(calls.get(call, in_transaction)(), 5)

    await outage
    await topic.send(b"last")
    await asyncio.sleep(60)
    await mq.close()
    assert [value for value in await stored(simulation.client()) if value != b"other"] == [b"last"]


@on_one_broker
async def test_only_the_first_contact_with_a_local_broker_has_a_short_deadline(simulation: Simulation, monkeypatch):
    """After that, or with a `timeout` that the program has chosen, a call waits for the broker to start."""

    def connect_to_broker(new_protocol, _host: str, port: int, **options):
        return connect(new_protocol, simulation.hosts[0].name, port, **options)

    loop = asyncio.get_running_loop()
    connect = loop.create_connection
    monkeypatch.setattr(loop, "create_connection", connect_to_broker)
    default, patient = logmq.AsyncClient("127.0.0.1:24000"), logmq.AsyncClient("127.0.0.1:24000", timeout=30)

    outage = await stop_broker(simulation, 20)
    began_s = simulation.now_s
    with pytest.raises(logmq.TimedOut, match=r"within 5 s: .* start it with: logmq serve"):
        await default.topic("t").send(b"")
    assert simulation.now_s - began_s == pytest.approx(5, abs=ANSWER_S)

    await patient.topic("t").send(b"patient")
    await outage
    await default.topics()

    await stop_broker(simulation, 20)
    await default.topic("t").send(b"default")
    assert await stored(default) == [b"patient", b"default"]
    await asyncio.gather(default.close(), patient.close())


@on_one_broker
async def test_calls_that_share_a_set_up_all_get_its_error(simulation: Simulation) -> None:
    """They fail together, after one timeout."""
    await stop_broker(simulation, 3600)
    task = simulation.client(timeout=30).task(lambda: None)
    began_s = simulation.now_s
    first, *others = await asyncio.gather(*[task.enqueue() for _ in range(3)], return_exceptions=True)
    assert isinstance(first, logmq.TimedOut)
    assert others == [first, first]
    assert simulation.now_s - began_s == pytest.approx(30, abs=ANSWER_S)
