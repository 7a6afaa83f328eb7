"""Exclusive keys that share a line count as one. The jobs that name no line stand for those of earlier producers."""

import asyncio
from random import Random

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, on_both_engines, on_one_broker
from tests.unit.broker.queues.test_gate import call, numbers, prepare, run_all

from logmq.broker.queues.gate import exclusion
from logmq.broker.queues.gate.shared_lines import SharedLines
from logmq.broker.queues.storing import state_log
from logmq.wire.jobs import JobId, Outcome

USUAL = {"exclusive": "x"}
EARLIER = {"exclusive": "spelled"}
SPELLED = {"exclusive": "spelled", "line": "x"}
OTHERWISE = {"exclusive": "otherwise", "line": "x"}


async def send(rig, *keys, first=0, **headers):
    for number, key in enumerate(keys, first):
        await rig.send(call(number), **key, **headers)


@pytest.mark.parametrize("limit", [1, 2])
@pytest.mark.parametrize("restarts", [False, True])
@on_both_engines
async def test_jobs_of_earlier_and_new_producers_keep_one_order_and_one_limit(rig, limit, restarts):
    await prepare(rig)
    await send(rig, EARLIER, EARLIER, EARLIER, max_per_key=limit)
    running = await rig.take(100, wait_ms=1000)
    await send(rig, SPELLED, USUAL, EARLIER, OTHERWISE, EARLIER, first=3, max_per_key=limit)
    assert await rig.take(wait_ms=1000) == []
    if restarts:
        await rig.restart()
        assert await rig.take(wait_ms=1000) == []
    await rig.ack(*running)
    assert await run_all(rig) == [list(range(first, first + limit)) for first in range(limit, 8, limit)]


@on_one_broker
async def test_lines_outlast_a_snapshot(rig, monkeypatch):
    monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await prepare(rig)
    await send(rig, SPELLED, OTHERWISE, USUAL)
    for _ in range(40):
        await rig.ack(*await rig.take(wait_ms=1000), outcome=Outcome.RETURN)
    await rig.restart()
    assert await run_all(rig) == [[0], [1], [2]]


@on_one_broker
async def test_a_line_is_shared_only_while_the_key_has_jobs(rig):
    await prepare(rig)
    await send(rig, SPELLED, EARLIER)
    assert await run_all(rig) == [[0], [1]]
    await send(rig, USUAL, EARLIER)
    assert await run_all(rig) == [[0, 1]]


@on_one_broker
async def test_a_job_that_key_order_blocks_lends_its_place_in_a_shared_line(rig):
    await prepare(rig, queue_key_order=True)
    await rig.send(call(1), key=b"a", **SPELLED, delay="2s")
    await rig.send(call(2), key=b"a", **OTHERWISE)
    assert await run_all(rig) == [[1], [2]]


@on_one_broker
async def test_no_job_starts_while_a_line_is_half_moved(rig, monkeypatch):
    await prepare(rig)
    await rig.send(*map(call, range(50)), **EARLIER)
    running = await rig.take(wait_ms=1000)
    monkeypatch.setattr(exclusion, "_MOVED_PER_TURN", 1)
    outcomes = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.outcomes
    assign = SharedLines.assign

    def assign_and_cancel(self, key, source, offset, *named):
        if offset == 3:  # the holder has been moved
            asyncio.get_running_loop().call_soon(outcomes.finish, 0, list(range(20, 50)), [], "cancelled")
        return assign(self, key, source, offset, *named)

    monkeypatch.setattr(SharedLines, "assign", assign_and_cancel)
    await rig.send(call(50), **SPELLED)
    assert await rig.take(wait_ms=1000) == []
    await rig.ack(*running)
    assert await run_all(rig) == [[number] for number in [*range(1, 20), 50]]


@pytest.mark.parametrize("seed", range(10))
@on_one_broker
async def test_a_key_excludes_itself_and_every_job_runs_whichever_lines_are_named(rig, seed):
    random = Random(seed)
    await prepare(rig)
    keys = random.choices("abc", k=40)
    waiting = set()
    running = []
    for number, key in enumerate(keys):
        line = {"line": random.choice("abc")} if random.random() < 0.3 else {}
        await rig.send(call(number), exclusive=key, **line)
        running += await rig.take(100, wait_ms=10)
        waiting = (waiting | {number}) - set(numbers(running))
        assert len({keys[one] for one in numbers(running)}) == len(running)

        if random.random() < 0.6:
            await rig.ack(running.pop(random.randrange(len(running))))
        if waiting and random.random() < 0.3:
            await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, waiting.pop())])
        if random.random() < 0.05:
            await rig.restart()

    for job in running:
        await rig.ack(job)
    assert {number for together in await run_all(rig) for number in together} == waiting
