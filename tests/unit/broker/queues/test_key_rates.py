"""`rate_per_key` spreads the starts of each exclusive key's jobs evenly, however the jobs have become ready."""

import asyncio
from itertools import pairwise
from typing import Any

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig, on_both_engines, on_one_broker
from tests.unit.broker.queues.test_gate import OTHER, call, numbers, prepare

from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.lookup.reasons import wait_reason
from logmq.broker.queues.storing import state_log
from logmq.wire.jobs import JobId, Outcome


async def send(rig: Rig, some: range | list[int], rate: float, key: str = "x", **headers: Any) -> None:
    await rig.send(*map(call, some), exclusive=key, rate_per_key=rate, **{"max_per_key": 10, **headers})


async def starts(rig: Rig, count: int, **ack: Any) -> list[tuple[int, float]]:
    """Take jobs with many free slots, and end them at once. Returns the number and the time of each start."""
    started: list[tuple[int, float]] = []
    while len(started) < count:
        jobs = await rig.take(100, wait_ms=30_000)
        assert jobs
        started += [(number, rig.clock.monotonic()) for number in numbers(jobs)]
        await rig.ack(*jobs, **ack)
    return started


def gaps(started: list[tuple[int, float]]) -> list[float]:
    return [later_s - earlier_s for (_, earlier_s), (_, later_s) in pairwise(started)]


def rates_of(rig: SingleRig) -> KeyRates:
    return rig.broker.queues.coordinators.of(GROUP).gate_of(GROUP).rates


@pytest.mark.parametrize(("rate", "max_per_key"), [(2, 10), (0.7, 10), (2, 1)])
@on_both_engines
async def test_jobs_start_in_order_at_even_intervals(rig: Rig, rate: float, max_per_key: int) -> None:
    await prepare(rig)
    await send(rig, range(5), rate, max_per_key=max_per_key)
    started = await starts(rig, 5)
    assert [number for number, _ in started] == list(range(5))
    assert gaps(started) == pytest.approx([1 / rate] * 4, abs=0.15)


@on_one_broker
async def test_a_high_rate_is_reached_and_not_exceeded(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, range(500), 500, max_per_key=100)
    assert 0.99 <= sum(gaps(await starts(rig, 500))) < 1.15


@on_one_broker
async def test_jobs_that_were_ready_while_the_workers_were_busy_do_not_start_together(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, range(10), 1)
    for first in (0, 3):
        await asyncio.sleep(20)
        started = await starts(rig, 3)
        assert [number for number, _ in started] == [first, first + 1, first + 2]
        assert min(gaps(started)) > 0.95


@on_one_broker
async def test_a_key_at_its_limit_holds_up_no_other_job(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, range(3000), 1, max_per_key=2000)
    await send(rig, [5000, 5001], 1, key="y")
    await asyncio.sleep(0.1)
    await rig.send(call(6000))
    assert numbers(await rig.take(5)) == [0, 5000, 6000]


@pytest.mark.parametrize("outcome", [Outcome.RETRY, Outcome.RETURN])
@pytest.mark.parametrize("delay_ms", [0, 10])
@on_one_broker
async def test_retries_and_runs_after_a_snooze_count(rig: Rig, outcome: Outcome, delay_ms: int) -> None:
    await prepare(rig)
    await send(rig, range(2), 1)
    assert min(gaps(await starts(rig, 4, outcome=outcome, duration_ms=delay_ms))) > 0.95


@on_one_broker
async def test_a_due_retry_goes_before_the_unstarted_jobs_that_wait_for_the_rate(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, range(5), 1)
    await starts(rig, 1, outcome=Outcome.RETRY, duration_ms=1500)
    assert [number for number, _ in await starts(rig, 5)] == [1, 0, 2, 3, 4]


@on_one_broker
async def test_the_queues_of_a_group_share_the_rate_and_an_unserved_one_does_not_stop_it(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), call(2), topic=OTHER, exclusive="x", rate_per_key=1, max_per_key=10)
    await send(rig, [3, 4], 1)
    assert numbers(await rig.take(10, topic=OTHER)) == [1]
    assert await rig.take(10) == []
    assert [number for number, _ in await starts(rig, 2)] == [3, 4]


@on_one_broker
async def test_keys_that_share_a_line_share_the_rate(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, [1], 1)
    await send(rig, [2], 1, key="y", line="x")
    assert min(gaps(await starts(rig, 2))) > 0.95


@pytest.mark.parametrize("has_snapshot", [False, True])
@on_one_broker
async def test_a_restart_allows_one_early_start(rig: Rig, monkeypatch: pytest.MonkeyPatch, has_snapshot: bool) -> None:
    if has_snapshot:
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await prepare(rig)
    await send(rig, range(15), 0.1)
    await starts(rig, 1)
    await asyncio.sleep(2)
    await rig.restart()
    assert gaps(await starts(rig, 14)) == pytest.approx([10] * 13, abs=0.1)


@on_one_broker
async def test_a_paced_job_is_ready_says_why_it_waits_and_can_be_cancelled(rig: SingleRig) -> None:
    await prepare(rig)
    await send(rig, range(3), 0.2)
    await rig.take(10)
    queue = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue
    job = await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 1))
    assert wait_reason(queue, job) == "it is ready, but its key in the limit 'step' is at its rate (0.2 per second)"

    assert await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)]) == 1
    assert numbers(await rig.take(10, wait_ms=5500)) == [2]


@on_one_broker
async def test_deleting_another_queue_with_paced_jobs_neither_slows_nor_resets_the_rate(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(7), call(8), topic=OTHER, exclusive="x", rate_per_key=0.2, max_per_key=10)
    await asyncio.sleep(0.1)
    await send(rig, range(3), 0.2)
    first = await starts(rig, 1)
    assert await rig.take(10, topic=OTHER) == []
    await rig.broker.queues.delete(GROUP, OTHER)
    assert gaps(first + await starts(rig, 2)) == pytest.approx([5, 5], abs=0.1)


@on_one_broker
async def test_a_job_that_did_not_fit_into_a_response_has_not_started(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, [1], 0.01)
    await send(rig, [2], 0.01, key="y")
    assert [numbers(await rig.take(10, size_max=1)) for _ in range(2)] == [[1], [2]]


@on_one_broker
async def test_a_key_has_one_timer_and_is_forgotten_one_interval_after_its_last_start(rig: SingleRig) -> None:
    await prepare(rig)
    await send(rig, range(5), 0.5)
    await starts(rig, 1)
    rates = rates_of(rig)
    assert len(rates._checks) == 1

    await starts(rig, 4)
    await asyncio.sleep(1.8)
    assert rates._allowed_s
    await asyncio.sleep(0.3)
    assert (rates._allowed_s, rates.lines, rates._checks, rates._timer) == ({}, {}, [], None)
