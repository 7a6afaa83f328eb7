"""Exclusive keys that name the same usual spelling count as one."""

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, on_both_engines, on_one_broker
from tests.unit.broker.queues.test_gate import call, prepare, run_all

from logmq.broker.queues.state.changes import FactsSet
from logmq.broker.queues.state.job_list import Columns, pack_run
from logmq.broker.queues.storing import state_log
from logmq.wire.jobs import Outcome

USUAL = {"exclusive": "x"}
SPELLED = {"exclusive": "spelled", "line": "x"}
OTHERWISE = {"exclusive": "otherwise", "line": "x"}


async def send(rig, *keys, first=0, **headers):
    for number, key in enumerate(keys, first):
        await rig.send(call(number), **key, **headers)


@pytest.mark.parametrize("limit", [1, 2])
@pytest.mark.parametrize("restarts", [False, True])
@on_both_engines
async def test_all_spellings_keep_one_order_and_one_limit(rig, limit, restarts):
    await prepare(rig)
    await send(rig, SPELLED, USUAL, OTHERWISE, max_per_key=limit)
    running = await rig.take(100, wait_ms=1000)
    await send(rig, USUAL, SPELLED, OTHERWISE, first=3, max_per_key=limit)
    if restarts:
        await rig.restart()
    assert await rig.take(wait_ms=1000) == []

    await rig.ack(*running)
    assert await run_all(rig) == [list(range(first, first + limit)) for first in range(limit, 6, limit)]


@on_one_broker
async def test_the_usual_spelling_outlasts_a_snapshot(rig, monkeypatch):
    monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await prepare(rig)
    await send(rig, SPELLED, OTHERWISE, USUAL)
    for _ in range(40):
        await rig.ack(*await rig.take(wait_ms=1000), outcome=Outcome.RETURN)
    await rig.restart()
    assert await run_all(rig) == [[0], [1], [2]]


@on_one_broker
async def test_a_job_that_key_order_blocks_lends_its_key_to_another_spelling(rig):
    await prepare(rig, queue_key_order=True)
    await rig.send(call(1), key=b"a", **SPELLED, delay="2s")
    await rig.send(call(2), key=b"a", **OTHERWISE)
    assert await run_all(rig) == [[1], [2]]


@on_one_broker
async def test_a_stored_job_with_both_spellings_excludes_the_usual_one(rig):
    await prepare(rig)
    await send(rig, SPELLED)
    running = await rig.take(wait_ms=1000)
    queue = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue
    usual_key = queue.state.partitions[0].cleared.key_of(0)
    as_in_0_15 = {"cleared": Columns.of([(0, usual_key + 1, 1)]).pack(), "lines": pack_run([0], usual_key)}
    queue.apply(FactsSet(queue.state.number, 0, as_in_0_15))
    await queue.log.flush()
    await rig.restart()

    await send(rig, USUAL, first=1)
    assert await rig.take(wait_ms=1000) == []
    await rig.ack(*running)
    assert await run_all(rig) == [[1]]
