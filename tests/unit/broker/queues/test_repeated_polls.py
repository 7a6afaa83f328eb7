"""An empty poll of several queues keeps its place, which shows only in what the next one costs."""

import asyncio
import cProfile

import pytest
from tests.support.profiles import is_python_function
from tests.unit.broker.queues.rig import GROUP, Rig, on_both_engines, on_one_broker

from logmq.errors import GroupHasMembers, UnknownTopic
from logmq.wire.jobs import TakeRequest

TOPICS = ("one", "two")


async def poll(rig: Rig, worker: str = "w", topics=TOPICS, wait_ms: int = 500, **options) -> list[bytes | None]:
    request = TakeRequest(dict.fromkeys(topics), worker, wait_ms=wait_ms, **options)
    return [value for taken in await rig.broker.queues.workers.take(GROUP, request) for value in taken.values()]


async def begin(rig: Rig) -> None:
    for topic in TOPICS:
        await rig.create(topic)
    for _ in range(2):
        assert await poll(rig) == []


@on_both_engines
async def test_a_repeated_poll_visits_no_queue(rig: Rig) -> None:
    await begin(rig)
    with cProfile.Profile(builtins=False) as profile:
        await poll(rig)
    called = {entry.code.co_qualname for entry in filter(is_python_function, profile.getstats())}
    assert not called & {"take_jobs", "ServedQueue.add_demand", "ServedQueue.remove_demand"}


@on_both_engines
async def test_a_job_arrives_once_whenever_it_is_sent(rig: Rig) -> None:
    async def send(after_s: float, **headers: str) -> None:
        await asyncio.sleep(after_s)
        await rig.send(b"job", topic="two", **headers)

    await begin(rig)
    for after_s in (0, 0.2, 0.495, 0.5, 0.55):
        for headers in ({}, {"delay": "50ms"}):
            sending = asyncio.create_task(send(after_s, **headers))
            first = await poll(rig)
            await asyncio.sleep(0.2)
            assert first + await poll(rig) == [b"job"]
            await sending
            assert await poll(rig) == []


@on_one_broker
async def test_workers_that_have_left_hold_up_no_job(rig: Rig) -> None:
    await begin(rig)
    await asyncio.gather(*[poll(rig, f"gone{number % 4}") for number in range(5)])
    waiting = asyncio.create_task(poll(rig, "last", wait_ms=5000))
    await asyncio.sleep(0.01)
    await rig.send(b"job", topic="two")
    assert await asyncio.wait_for(waiting, 0.2) == [b"job"]


@on_one_broker
async def test_a_poll_for_other_topics_starts_afresh(rig: Rig) -> None:
    await begin(rig)
    await rig.create("three")
    await rig.send(b"job", topic="three")
    assert await poll(rig, topics=["one", "three"]) == [b"job"]


@on_one_broker
async def test_the_jobs_of_a_repeated_poll_return_if_its_answer_is_lost(rig: Rig) -> None:
    await begin(rig)
    taken, _ = await asyncio.gather(poll(rig, id=7), rig.send(b"job", topic="one"))
    assert taken == await poll(rig, id=8, unanswered=[7]) == [b"job"]


@on_one_broker
async def test_a_worker_counts_only_while_its_request_waits(rig: Rig) -> None:
    await begin(rig)
    coordinator = rig.broker.queues.coordinators.of(GROUP)
    queue = coordinator.find(GROUP, "one").queue
    waiting = asyncio.create_task(poll(rig))
    await asyncio.sleep(0.1)
    assert list(queue.workers.by_name()) == ["w"]
    with pytest.raises(GroupHasMembers):
        await coordinator.life_cycle.delete(GROUP, "one")

    await waiting
    assert not queue.workers.by_name()
    await coordinator.life_cycle.delete(GROUP, "one")
    await rig.send(b"job", topic="one")
    assert await poll(rig) == [b"job"]


@on_one_broker
async def test_a_poll_leaves_the_line_if_it_is_cancelled_or_not_repeated(rig: Rig) -> None:
    await begin(rig)
    queue = rig.broker.queues.coordinators.of(GROUP).find(GROUP, "one").queue
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(poll(rig), 0.1)
    assert not queue.workers.waiting

    await poll(rig)
    await asyncio.sleep(1.1)
    assert not queue.workers.waiting


@on_one_broker
async def test_a_repeated_poll_reports_a_deleted_topic(rig: Rig) -> None:
    await begin(rig)
    await rig.broker.drop_topic("two")
    with pytest.raises(UnknownTopic):
        await poll(rig)
