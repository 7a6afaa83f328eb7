"""What the gate tells the tools about the jobs that wait for keys and parents."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, SingleRig, on_one_broker
from tests.unit.broker.queues.test_gate import OTHER, call, prepare, uuid

from logmq.broker.queues.core import key_lines
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate import gated_jobs
from logmq.wire.jobs import JobId, Outcome


async def settled_queue(rig: SingleRig) -> Queue:
    await rig.broker.queues.reports(GROUP)
    return rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue


@on_one_broker
async def test_waiting_jobs_are_told_from_delayed_ones(rig: SingleRig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gated_jobs, "JOBS_PER_STEP", 2)
    await prepare(rig)
    await rig.send(call(0), call(1), exclusive="x")
    await rig.send(*map(call, range(2, 7)), exclusive="x", delay="1h")
    await rig.send(call(7), after=uuid(0))
    await rig.send(call(8), delay="1h")
    queue = await settled_queue(rig)

    async def listed(start: int, count: int, *, are_waiting: bool) -> list[int]:
        if are_waiting:
            return [job[0] for job in await queue.gate.jobs.waiting(queue, JobId(0, start), count)]
        return [job[0] for job in queue.gate.jobs.delayed(queue, JobId(0, start), count)]

    assert queue.gate.jobs.waiting_count(queue) == 2
    assert await listed(0, 9, are_waiting=True) == [1, 7]
    assert await listed(0, 1, are_waiting=True) == [1]
    assert await listed(2, 1, are_waiting=True) == [7]
    assert await listed(3, 2, are_waiting=False) == [3, 4]


@on_one_broker
async def test_the_oldest_wait_counts_only_due_jobs_that_wait_for_keys(rig: SingleRig) -> None:
    await prepare(rig)
    await rig.send(call(0), exclusive="x")
    await rig.send(call(1), after=uuid(0))
    await rig.send(call(2), exclusive="x", delay="5s")
    due_ms = rig.clock.now_ms() + 5000
    queue = await settled_queue(rig)
    assert queue.gate.jobs.oldest_key_wait_ms(queue) is None

    await asyncio.sleep(10)
    await rig.send(call(3), exclusive="x")
    await rig.restart()
    queue = await settled_queue(rig)
    assert queue.gate.jobs.oldest_key_wait_ms(queue) == pytest.approx(due_ms, abs=50)

    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 2), JobId(0, 3)])
    assert queue.gate.jobs.oldest_key_wait_ms(queue) is None


@on_one_broker
async def test_the_busiest_keys_of_a_queue(rig: SingleRig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_lines, "_BLOCK_COUNT", 2)
    await prepare(rig)
    sent_ms = rig.clock.now_ms()
    await rig.send(*map(call, range(6)), exclusive="x", max_per_key=2)
    await rig.send(*map(call, range(6, 26)), exclusive="y")
    await rig.send(call(26), call(27), exclusive="z")
    await rig.send(*map(call, range(100, 150)), topic=OTHER, exclusive="z")
    first, *_ = await rig.take(10)
    await rig.ack(first, outcome=Outcome.RETRY, duration_ms=1000)
    await asyncio.sleep(2)

    queue = await settled_queue(rig)
    keys = await queue.gate.jobs.busiest_keys(queue, 2)
    assert [(key.backlog, key.first.offset, key.holder_count) for key in keys] == [(19, 7, 1), (4, 0, 2)]
    assert [key.oldest_due_ms for key in keys] == pytest.approx([sent_ms] * 2, abs=100)


@on_one_broker
async def test_jobs_that_a_rate_holds_back_wait_for_their_key(rig: SingleRig) -> None:
    await prepare(rig)
    sent_ms = rig.clock.now_ms()
    await rig.send(*map(call, range(4)), exclusive="x", max_per_key=10, rate_per_key=0.01)
    await rig.send(*map(call, range(100, 109)), topic=OTHER, exclusive="x", max_per_key=10, rate_per_key=0.01)
    await rig.ack(*await rig.take(10))
    await asyncio.sleep(30)
    queue = await settled_queue(rig)
    assert queue.gate.jobs.waiting_count(queue) == 0
    assert queue.gate.jobs.oldest_key_wait_ms(queue) == pytest.approx(sent_ms, abs=100)
    (key,) = await queue.gate.jobs.busiest_keys(queue, 5)
    assert (key.backlog, key.first.offset, key.holder_count) == (3, 1, 7)  # each job is counted once
    assert key.oldest_due_ms == pytest.approx(sent_ms, abs=100)

    await rig.send(call(4), call(5), exclusive="x", max_per_key=10, rate_per_key=0.01)
    (key,) = await (await settled_queue(rig)).gate.jobs.busiest_keys(queue, 5)
    assert (key.backlog, key.first.offset) == (5, 1)

    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, offset) for offset in range(1, 6)])
    assert queue.gate.jobs.oldest_key_wait_ms(queue) is None
    assert await queue.gate.jobs.busiest_keys(queue, 5) == []
