"""Waits for jobs, which share one connection: many at once, errors, and what the broker keeps for them."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Iterator

import pytest
from tests.support.waiting import until

import logmq
from logmq.api.admin.queues import QueueAdmin
from logmq.broker.queues.operations import job_watcher
from logmq.client import Client as TextClient


@pytest.fixture
def broker() -> Iterator[logmq.Broker]:
    with logmq.Broker(connections_max=10) as broker:
        yield broker


@pytest.fixture
async def log(broker: logmq.Broker) -> AsyncIterator[logmq.AsyncClient]:
    async with logmq.AsyncClient(broker.address) as log:
        yield log


@pytest.fixture
def no_lookups(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a wait fail if it asks over HTTP."""
    monkeypatch.delattr(QueueAdmin, "_look_up")


async def awaited(broker: logmq.Broker, count: int) -> None:
    """Wait until the broker watches this many jobs."""
    queues = broker._thread().started.broker.queues
    await asyncio.to_thread(until, lambda: queues.awaited_count == count)


def start_waits(log: logmq.AsyncClient, count: int) -> list[asyncio.Task[logmq.JobInfo[bytes]]]:
    return [asyncio.create_task(log.queue("g", "t").wait(f"0-{offset}")) for offset in range(count)]


@pytest.mark.slow
@pytest.mark.usefixtures("no_lookups")
async def test_ten_thousand_waits_end_in_any_order(broker: logmq.Broker, log: logmq.AsyncClient) -> None:
    """They begin before the queue exists."""
    broker.topic("t").send_many([b"job"] * 10_000)
    waits = start_waits(log, 10_000)
    await awaited(broker, 10_000)
    queue = log.queue("g", "t")
    await queue.create()

    for offset in random.Random(1).sample(range(10_000), 20):
        await queue.cancel(f"0-{offset}")
        assert (await waits[offset]).id == f"0-{offset}"
    assert sum(wait.done() for wait in waits) == 20

    await queue.cancel_all()
    assert [job.id for job in await asyncio.gather(*waits)] == [f"0-{offset}" for offset in range(10_000)]
    await awaited(broker, 0)


@pytest.mark.parametrize(
    "end",
    [lambda job: (job.set_result({"a": [1]}), job.done()), lambda job: job.done(), lambda job: job.reject("no good")],
    ids=["result", "no result", "dead"],
)
@pytest.mark.parametrize("format", ["batch", "plain"])
def test_a_wait_returns_the_same_as_a_lookup(broker: logmq.Broker, format: str, end: Callable) -> None:
    if format == "plain":
        with TextClient(broker.address) as client:
            client.produce("t", b"job")
    else:
        broker.topic("t").send(b"job", key=b"k", headers={"h": b"v"})
    with broker.worker("g", ["t"]) as worker:
        (job,) = worker.take()
        end(job)
    queue = broker.queue("g", "t")
    until(lambda: queue.wait(job.id) == queue.job(job.id))  # a dead job changes when its letter is written


async def test_a_wait_for_an_unknown_job_raises(log: logmq.AsyncClient) -> None:
    await log.queue("g", "t").create()
    for id in ("0-0", "7-0"):
        with pytest.raises(logmq.UnknownJob):
            await log.queue("g", "t").wait(id)


@pytest.mark.usefixtures("no_lookups")
async def test_a_client_that_is_behind_gets_every_report(
    broker: logmq.Broker, log: logmq.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_watcher, "WATCHER_UNSENT_SIZE_MAX", 1)
    broker.topic("t").send_many([b"job"] * 100)
    await log.queue("g", "t").cancel_all()
    assert len(await asyncio.gather(*start_waits(log, 100))) == 100


async def test_jobs_beyond_the_limit_are_polled(
    broker: logmq.Broker, log: logmq.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_watcher, "AWAITED_JOBS_MAX", 1)
    broker.topic("t").send_many([b"job"] * 2)
    first, second = start_waits(log, 2)
    await awaited(broker, 1)
    await log.queue("g", "t").cancel("0-1")
    assert (await second).id == "0-1"
    first.cancel()


async def test_closing_the_client_ends_its_watches(broker: logmq.Broker, log: logmq.AsyncClient) -> None:
    broker.topic("t").send_many([b"job"] * 3)
    broker.queue("g", "t").create()
    waits = start_waits(log, 3)
    await awaited(broker, 3)
    await log.close()
    errors = await asyncio.gather(*waits, return_exceptions=True)
    assert [type(error) for error in errors] == [logmq.ClientClosed] * 3
    await awaited(broker, 0)
