"""What a queue does for each new message, with and without a waiting worker. Time is virtual."""

from __future__ import annotations

import asyncio

from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_one_broker

from logmq.errors import JobFinished
from logmq.wire.jobs import Ack, Outcome, TakeRequest


@on_one_broker
async def test_a_queue_with_busy_workers_reads_many_commits_at_once(rig: Rig) -> None:
    await rig.create()
    await rig.send(b"first")
    await rig.take()
    metrics = rig.broker.led.metrics
    reads_before = metrics.reads

    for _ in range(40):
        await rig.send(b"more")
        await asyncio.sleep(0.001)

    assert metrics.reads - reads_before <= 4
    assert await rig.values() == [b"more"] * 40


@on_one_broker
async def test_a_worker_that_starts_to_wait_ends_the_pause(rig: Rig) -> None:
    await rig.create()
    await rig.take()
    for _ in range(3):
        await rig.send(b"early")
        await asyncio.sleep(0.001)
    await rig.values()
    waiting = asyncio.create_task(rig.values(wait_ms=1000))
    await asyncio.sleep(0.001)

    await rig.send(b"awaited")
    assert await asyncio.wait_for(waiting, 0.005) == [b"awaited"]


@on_one_broker
async def test_each_acknowledgement_of_one_lock_gets_its_own_answer(rig: Rig) -> None:
    async def finish(*offsets: int) -> list[object]:
        acks = [Ack(TOPIC, 0, [offset], Outcome.DONE, taken.token) for offset in offsets]
        return [error and type(error) for error in await rig.broker.queues.acknowledge(GROUP, "", acks)]

    await rig.create()
    await rig.send(*[b"job"] * 6)
    (taken,) = await rig.broker.queues.take(GROUP, TakeRequest({TOPIC: None}, "worker", 6))

    assert await finish(1, 0) == [None, None]
    assert await finish(2, 0, 3) == [None, JobFinished, None]
    assert await finish(4, 4) == [None, JobFinished]
    await rig.restart(crash=True)
    assert await finish(0, 1, 5) == [JobFinished, JobFinished, None]


@on_one_broker
async def test_each_group_gets_every_message_that_was_sent_singly(rig: Rig) -> None:
    await rig.create()
    sent = [b"%d" % number for number in range(30)]
    for value in sent:
        await rig.send(value)

    for group in ("first", "second"):
        assert await rig.values(7, group=group) == sent[:7]
        assert await rig.values(group=group) == sent[7:]
