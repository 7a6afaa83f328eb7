"""Waits for jobs and for keys: how soon they end, how they outlast an outage, and what they log."""

import asyncio
import logging

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker

import logmq
from logmq.api.reading.key_watches import KeyWait
from logmq.broker.consuming import key_feeds

ANSWER_S = 0.25
"""Enough for the simulated latencies of a few requests."""
COMPACTED = {"cleanup.policy": "compact"}


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


# -- jobs --------------------------------------------------------------------------------------------------------------


async def start_waits(simulation: Simulation, mq: logmq.AsyncClient, count: int) -> list[asyncio.Task]:
    """Returns when the broker watches the jobs."""
    await mq.topic("t").send_many([b"job"] * count)
    await mq.queue("g", "t").create()
    waits = [asyncio.create_task(mq.queue("g", "t").wait(f"0-{offset}")) for offset in range(count)]
    await asyncio.sleep(ANSWER_S)
    assert simulation.hosts[0].broker.queues.awaited_count == count
    return waits


@pytest.mark.parametrize(("down_s", "warning_count"), [(1, 0), (4, 1)])
@on_one_broker
async def test_a_long_restart_logs_one_warning_for_all_waits(simulation: Simulation, caplog, down_s, warning_count):
    mq = simulation.client()
    waits = await start_waits(simulation, mq, 50)
    await simulation.hosts[0].restart(down_s)
    await mq.queue("g", "t").cancel_all()
    assert len(await asyncio.wait_for(asyncio.gather(*waits), 2 * ANSWER_S)) == 50
    assert len(warnings(caplog)) == warning_count


@on_one_broker
async def test_an_outage_may_last_as_long_as_the_timeout_of_the_client(simulation: Simulation) -> None:
    (wait,) = await start_waits(simulation, simulation.client(timeout=30), 1)
    await simulation.hosts[0].kill(down_s=29)
    await asyncio.sleep(10)
    assert not wait.done()

    outage = asyncio.create_task(simulation.hosts[0].kill(down_s=3600))
    began_s = simulation.now_s
    with pytest.raises(logmq.TimedOut, match="within 30 s"):
        await wait
    assert 30 <= simulation.now_s - began_s < 30 + 2 * ANSWER_S
    outage.cancel()


@on_one_broker
async def test_a_wait_says_after_five_seconds_that_no_worker_serves_the_queue(simulation: Simulation, caplog) -> None:
    mq = simulation.client()

    @mq.task
    async def report(name: str) -> str:
        return f"report of {name}"

    job = await report.enqueue("Ada")
    with pytest.raises(logmq.TimedOut, match="no worker serves its queue"):
        await job.result(timeout=0)

    waiting = asyncio.create_task(job.result())
    await asyncio.sleep(4.99)
    assert "no worker serves" not in caplog.text
    await asyncio.sleep(ANSWER_S)
    assert "no worker serves" in caplog.text

    await simulation.work(mq, timeout=0)
    assert await waiting == "report of Ada"


# -- keys --------------------------------------------------------------------------------------------------------------


async def next_values(wait: KeyWait, count: int, within_s: float = ANSWER_S) -> list[bytes | None]:
    states = []
    async with asyncio.timeout(within_s):
        while len(states) < count:
            states += await wait.next(3600)
    return [state.record and state.record.value for state in states]


@on_one_broker
async def test_a_wait_follows_a_new_topic_and_new_partitions(simulation: Simulation) -> None:
    """The topic is plain until its first message has a key. A new partition is noticed within a second."""
    mq, other = simulation.client(), simulation.client()
    await other.create_topic("new", 1)
    wait = KeyWait(mq._session().key_watches, "new", [b"a", b"b"])
    assert await next_values(wait, 2) == [None, None]

    await other.topic("new").send(b"first", key="a")
    assert await next_values(wait, 1) == [b"first"]
    await other.alter_topic("new", partitions=2)
    await other.topic("new").send(b"second", key="b", partition=1)
    assert await next_values(wait, 1, 1 + ANSWER_S) == [b"second"]


@on_one_broker
async def test_a_wait_outlasts_a_restart_and_repeats_nothing(simulation: Simulation) -> None:
    mq = simulation.client()
    await mq.create_topic("t", 2, COMPACTED)
    await mq.topic("t").send(b"before", key="k")
    wait = KeyWait(mq._session().key_watches, "t", [b"k"])
    assert await next_values(wait, 1) == [b"before"]

    await simulation.hosts[0].restart(down_s=1)
    assert not await wait.next(2 * ANSWER_S)
    await mq.topic("t").send(b"after", key="k")
    assert await next_values(wait, 1) == [b"after"]


@on_one_broker
async def test_polling_goes_on_soon_after_a_slow_lookup(simulation: Simulation, monkeypatch) -> None:
    """An outage makes the lookups slow, and so do the many keys of another wait."""

    async def slow_get(topic: str, key: bytes) -> None:
        monkeypatch.setattr(watches, "_get", get)
        await asyncio.sleep(20)

    monkeypatch.setattr(key_feeds, "AWAITED_KEYS_SIZE_MAX", 0)  # so the broker drops every watch
    mq = simulation.client()
    await mq.create_topic("t", 2, COMPACTED)
    watches = mq._session().key_watches
    get = watches._get
    monkeypatch.setattr(watches, "_get", slow_get)
    wait = KeyWait(watches, "t", [b"k"])
    assert await next_values(wait, 1, 20 + ANSWER_S) == [None]

    await mq.topic("t").send(b"value", key="k")
    assert await next_values(wait, 1, 0.5 + ANSWER_S) == [b"value"]


@on_one_broker
async def test_a_frozen_broker_holds_up_a_wait_only_briefly_after_its_timeout(simulation: Simulation) -> None:
    mq = simulation.client()

    @mq.task(name="never")
    async def never() -> None:
        pass

    job = await never.enqueue()
    simulation.hosts[0].party.freeze()
    began_s = simulation.now_s
    with pytest.raises(logmq.TimedOut, match="has not ended within 1 s: its state is unknown"):
        await job.result(1)
    assert simulation.now_s - began_s < 3.1
    simulation.hosts[0].party.thaw()
