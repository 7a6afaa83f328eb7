"""Keys that admit several jobs take turns, so that one long backlog does not hold up the jobs of other keys."""

import asyncio
from random import Random
from typing import Any

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_both_engines, on_one_broker
from tests.unit.broker.queues.test_gate import call, numbers, prepare

from logmq.broker.queues.state import job_list, level
from logmq.broker.queues.state.job_list import Columns
from logmq.broker.queues.state.level import Level
from logmq.broker.queues.storing import state_log
from logmq.wire.jobs import JobId, Outcome

NEW = 9000


async def send(rig: Rig, tenant: str, some: range | list[int], max_per_key: int = 3, **headers: Any) -> None:
    await rig.send(*map(call, some), exclusive=tenant, max_per_key=max_per_key, **headers)
    await rig.broker.queues.reports(GROUP)
    await asyncio.sleep(0.01)


async def run(rig: Rig, count: int, **options: Any) -> list[int]:
    """Run so many jobs with one slot, and return their numbers."""
    started = []
    for _ in range(count):
        (job,) = await rig.take(wait_ms=1000, **options)
        started += numbers([job])
        await rig.ack(job)
    return started


@on_both_engines
async def test_a_new_key_waits_for_the_places_of_each_busy_key(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, "a", range(100, 130))
    await send(rig, "b", range(200, 230))
    await send(rig, "c", [NEW])
    assert await run(rig, 13) == [100, 101, 102, 200, 201, 202, NEW, 103, 104, 105, 203, 204, 205]


@pytest.mark.parametrize("has_snapshot", [False, True])
@on_one_broker
async def test_turns_outlast_a_restart(rig: Rig, monkeypatch: pytest.MonkeyPatch, has_snapshot: bool) -> None:
    if has_snapshot:
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await prepare(rig)
    await send(rig, "a", range(30))
    await send(rig, "b", [NEW])
    assert await run(rig, 2) == [0, 1]
    await asyncio.sleep(2)
    await rig.restart()
    assert await run(rig, 4) == [2, NEW, 3, 4]


@on_one_broker
async def test_jobs_without_keys_go_between_the_turns_and_keep_their_order(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(50), delay="1s")
    await send(rig, "a", range(30), max_per_key=2)
    await rig.send(call(51))
    await asyncio.sleep(2)
    assert await run(rig, 6) == [0, 1, 50, 51, 2, 3]


@on_one_broker
async def test_a_turn_comes_after_an_earlier_job_that_is_behind_a_later_one(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), delay="1s")
    await rig.send(call(2))
    await asyncio.sleep(0.1)
    await send(rig, "a", [NEW])
    await asyncio.sleep(2)
    assert await run(rig, 3) == [1, 2, NEW]


@on_one_broker
async def test_a_key_for_one_job_keeps_the_order_of_offsets_but_lets_turns_come(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, "a", range(3), max_per_key=1)
    await rig.send(call(50))
    await asyncio.sleep(0.01)
    assert await run(rig, 4) == [0, 1, 2, 50]

    await send(rig, "a", range(30), max_per_key=1)
    await send(rig, "b", [NEW])
    assert await run(rig, 3) == [0, NEW, 1]


@on_one_broker
async def test_priorities_come_before_turns(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, "a", [1, 2])
    await send(rig, "b", range(10, 14), max_per_key=2, priority=5)
    await send(rig, "c", [NEW], priority=5)
    assert await run(rig, 7) == [10, 11, NEW, 12, 13, 1, 2]


@pytest.mark.parametrize("restarts", [False, True])
@on_one_broker
async def test_key_order_comes_before_turns(rig: Rig, restarts: bool) -> None:
    await prepare(rig, queue_key_order=True)
    await send(rig, "a", [0, 1], max_per_key=2)
    await send(rig, "a", [2], max_per_key=2, key=b"order")
    await send(rig, "b", [3], key=b"order")
    await send(rig, "b", [NEW])
    if restarts:
        await rig.restart()
    assert await run(rig, 5) == [0, 1, NEW, 2, 3]


@on_one_broker
async def test_a_job_that_is_given_back_keeps_its_turn(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, "a", range(30))
    await rig.ack(*await rig.take(), outcome=Outcome.RETURN)
    assert await run(rig, 4) == [0, 1, 2, 3]


@on_one_broker
async def test_a_new_key_gets_its_turn_although_each_response_has_room_for_one_job(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, "a", range(30))
    await send(rig, "b", [NEW])
    started = []
    for _ in range(4):
        (job,) = await rig.take(8, size_max=1)
        started += numbers([job])
        await rig.ack(job)
    assert started == [0, 1, 2, NEW]


@on_one_broker
async def test_a_job_that_has_failed_often_gets_its_turn_alone(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, "a", range(30))
    await send(rig, "b", [NEW])
    started = []
    while started.count(NEW) < 3:
        jobs = await rig.take(8)
        started += numbers(jobs)
        for job in jobs:
            await rig.ack(job, outcome=Outcome.RETRY if job.id.offset == 30 else Outcome.DONE, duration_ms=0)
    assert len(started) <= 12


@on_one_broker
async def test_turns_go_on_after_jobs_were_cancelled(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, "a", range(30))
    await send(rig, "b", [NEW])
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)])
    assert await run(rig, 5) == [0, 2, NEW, 3, 4]


@pytest.mark.parametrize("seed", range(5))
def test_a_level_agrees_with_the_rule_applied_to_one_job_at_a_time(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    for module in (level, job_list):
        monkeypatch.setattr(module, "_BLOCK_COUNT", 2)
    random = Random(seed)
    jobs = Level()
    others: dict[int, int] = {}
    turns: dict[int, int] = {}

    def expected() -> list[int]:
        rest = sorted(others)
        order = []
        for offset in sorted(turns, key=turns.__getitem__):
            while any(others[one] <= turns[offset] for one in rest):
                order.append(rest.pop(0))
            order.append(offset)
        return order + rest

    for _ in range(400):
        offset, time_ms = random.randrange(60), random.randrange(12)
        if random.random() < 0.02:
            jobs.remove_range(offset, offset + 9)
            for gone in range(offset, offset + 9):
                others.pop(gone, None), turns.pop(gone, None)
        elif offset in others or offset in turns:
            assert jobs.remove([offset, 99]) == [99]
            others.pop(offset, None), turns.pop(offset, None)
        elif random.random() < 0.3:
            jobs.by_offset.put(offset, time_ms, 0)
            others[offset] = time_ms
        else:
            jobs.add_in_turn(Columns.of([(offset, time_ms, 0)]))
            turns[offset] = time_ms
        count = random.randint(1, 40)
        assert jobs.front(count)[0] == expected()[:count]
