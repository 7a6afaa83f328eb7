"""A limit has places and a rate for each of its keys, which all tasks and queues of a group share."""

import asyncio
from typing import Any

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Job, Rig, SingleRig, on_both_engines, on_one_broker
from tests.unit.broker.queues.test_gate import OTHER, call, numbers, prepare, run_all
from tests.unit.broker.queues.test_key_rates import gaps, starts

from logmq.broker.producing.rules import RecordRefused
from logmq.broker.queues.gate.limits import Limits
from logmq.broker.queues.lookup.reasons import wait_reason
from logmq.broker.queues.storing import state_log
from logmq.records.job_headers import EXCLUSIVE, LIMIT_PLACES
from logmq.wire.jobs import Ack, ComputedKeys, JobId, Outcome, WorkerProfile

CRM = {"limit": "crm", "limit_key": "acme", "limit_places": 2}
ONE = {**CRM, "limit_places": 1}
RATE = {"limit": "crm", "limit_key": "acme", "limit_rate": 1}


def other_task(number: int) -> bytes:
    return call(number).replace(b"step", b"other")


async def override(rig: Rig, name: str = "crm", **numbers: Any) -> None:
    changes = {f"limit.{one.replace('_', '.')}:{name}": value and str(value) for one, value in numbers.items()}
    await rig.broker.queues.override_limits(GROUP, changes)


async def finish_in_other_queue(rig: Rig, job: Job) -> None:
    await rig.broker.queues.workers.acknowledge(GROUP, "w", [Ack(OTHER, 0, [job.id.offset], Outcome.DONE, job.token)])


async def reason_of(rig: SingleRig, offset: int) -> str:
    job = await rig.broker.queues.job(GROUP, TOPIC, JobId(0, offset))
    return wait_reason(rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue, job)


@on_both_engines
async def test_tasks_and_queues_share_the_places_of_a_key(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), topic=OTHER, **CRM)
    (first,) = await rig.take(10, topic=OTHER, wait_ms=1000)
    await rig.send(other_task(2), call(3), **CRM)
    await rig.send(call(4), **{**CRM, "limit_key": "globex"})
    await rig.send(call(5), **{**CRM, "limit": "mail"})
    await asyncio.sleep(0.5)
    assert numbers(await rig.take(10, wait_ms=1000)) == [2, 4, 5]

    await finish_in_other_queue(rig, first)
    assert numbers(await rig.take(10, wait_ms=1000)) == [3]


@on_both_engines
async def test_tasks_share_the_rate_of_a_key(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(0), other_task(1), call(2), other_task(3), **RATE)
    assert gaps(await starts(rig, 4)) == pytest.approx([1] * 3, abs=0.15)


@on_one_broker
async def test_a_key_with_only_a_rate_has_few_ready_jobs_but_any_number_of_running_ones(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(30)), **RATE)
    report, _ = sorted(await rig.broker.queues.reports(GROUP), key=lambda one: one.topic != TOPIC)
    assert (report.ready, report.waiting) == (2, 28)
    assert [numbers(await rig.take(10, wait_ms=2000)) for _ in range(8)] == [[number] for number in range(8)]


@on_one_broker
async def test_a_higher_priority_gets_the_next_place_and_then_a_retry(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(3)), **ONE)
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY, duration_ms=1000)
    running = await rig.take()
    await asyncio.sleep(2)
    await rig.send(call(9), priority=5, **ONE)
    await asyncio.sleep(1)
    await rig.ack(*running)
    assert await run_all(rig) == [[9], [0], [2]]


@on_one_broker
async def test_jobs_with_one_exclusive_key_keep_their_order_whatever_their_priorities(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(0), **ONE)
    await rig.send(call(1), exclusive="x", **ONE)
    await rig.send(call(2), exclusive="x", priority=5, **ONE)
    assert await run_all(rig) == [[0], [1], [2]]


@pytest.mark.parametrize("restart", ["none", "log", "snapshot"])
@on_both_engines
async def test_a_back_off_frees_the_place_and_keeps_the_exclusive_key(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, restart: str
) -> None:
    if restart == "snapshot":
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await prepare(rig)
    await rig.send(call(0), call(1), exclusive="x", **ONE)
    await rig.ack(*await rig.take(wait_ms=1000), outcome=Outcome.RETRY, duration_ms=20_000)
    await rig.send(call(2), exclusive="y", **ONE)
    if restart != "none":
        await rig.restart()
    assert await run_all(rig) == [[2]]
    await asyncio.sleep(20)
    assert await run_all(rig) == [[0], [1]]


@on_one_broker
async def test_a_job_that_waits_for_its_exclusive_key_holds_no_place(rig: SingleRig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(5)), exclusive="x", **CRM)
    await rig.send(call(8), call(9), exclusive="y", **CRM)
    await rig.send(call(10), **CRM)
    assert numbers(await rig.take(10)) == [0, 8]
    assert await reason_of(rig, 7) == "it waits for a place in the limit 'crm'"


@pytest.mark.parametrize("limit", [CRM, RATE], ids=["places", "rate"])
@pytest.mark.parametrize("obstacle", ["no worker", "worker gone", "pause"])
@on_both_engines
async def test_a_queue_that_is_not_served_leaves_its_places_to_another(rig: Rig, obstacle: str, limit: dict) -> None:
    await prepare(rig)
    if obstacle != "no worker":
        await rig.take()
    await rig.send(*map(call, range(6)), **limit)
    await rig.broker.queues.reports(GROUP)
    if obstacle == "pause":
        await rig.broker.queues.set_paused(GROUP, TOPIC, is_paused=True)
    elif obstacle == "worker gone":
        await asyncio.sleep(6)

    await rig.send(call(9), topic=OTHER, **limit)
    (job,) = await rig.take(10, topic=OTHER, wait_ms=500)
    await finish_in_other_queue(rig, job)
    await rig.broker.queues.set_paused(GROUP, TOPIC, is_paused=False)
    assert [number for together in await run_all(rig) for number in together] == list(range(6))


@on_one_broker
async def test_a_job_whose_snooze_ends_in_a_paused_queue_leaves_its_place(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(0), **ONE)
    await rig.ack(*await rig.take(), outcome=Outcome.RETURN, duration_ms=10_000)
    await rig.broker.queues.set_paused(GROUP, TOPIC, is_paused=True)
    await rig.send(call(9), topic=OTHER, **ONE)
    assert await rig.take(topic=OTHER, wait_ms=8000) == []
    assert numbers(await rig.take(topic=OTHER, wait_ms=5000)) == [9]


@on_one_broker
async def test_a_paused_queue_causes_no_periodic_walk_through_the_keys(rig: SingleRig, monkeypatch) -> None:
    await prepare(rig)
    await rig.send(call(0), topic=OTHER, **{**ONE, "limit": "other"})
    await rig.broker.queues.set_paused(GROUP, OTHER, is_paused=True)
    for key in range(20):
        await rig.send(call(1), call(2), **{**ONE, "limit_key": f"customer {key}"})
    await asyncio.sleep(1)
    assert len(await rig.take(100, wait_ms=1000, lock_ms=60_000)) == 20
    assert await rig.take(wait_ms=3000) == []

    asked = []
    next_job = Limits._next_job
    monkeypatch.setattr(Limits, "_next_job", lambda limits, key: asked.append(key) or next_job(limits, key))
    assert await rig.take(wait_ms=5000) == []
    assert asked == []


@pytest.mark.parametrize("limit", [CRM, RATE], ids=["places", "rate"])
@on_one_broker
async def test_the_jobs_of_a_task_that_no_worker_has_hold_no_places(rig: Rig, limit: dict) -> None:
    await prepare(rig)
    await rig.send(*map(other_task, range(6)), **limit)
    await rig.send(call(9), **limit)
    jobs = await rig.take(10, wait_ms=1500, profile=WorkerProfile(tasks=frozenset({"step"})))
    assert numbers(jobs) == [9]
    await rig.ack(*jobs)
    assert sorted(number for together in await run_all(rig) for number in together) == list(range(6))


@on_both_engines
async def test_jobs_that_key_order_holds_up_yield_their_keys_and_places(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(call(0), key=b"a", exclusive="x", delay="2s", **CRM)
    await rig.send(call(1), call(2), key=b"a", **CRM)
    await rig.send(call(3), key=b"a", exclusive="x", **CRM)
    for number in range(4):
        jobs = await rig.take(10, wait_ms=8000)
        assert numbers(jobs) == [number]
        await rig.ack(*jobs)


@pytest.mark.parametrize("obstacle", ["priorities", "delays"])
@on_one_broker
async def test_jobs_that_key_order_blocks_yield_their_places_at_once(rig: Rig, obstacle: str) -> None:
    await prepare(rig, queue_key_order=True)
    for number in range(12):
        options = {"priority": 10 * (number % 2)} if obstacle == "priorities" else {"delay": f"{300 - number}ms"}
        await rig.send(call(number), key=b"%d" % (number % 3), **options, **CRM)
    await asyncio.sleep(0.3)

    started: list[int] = []
    while jobs := await rig.take(10, wait_ms=50):
        assert len(jobs) <= 2
        started += numbers(jobs)
        await rig.ack(*jobs)
    assert sorted(started, key=lambda number: number % 3) == [0, 3, 6, 9, 1, 4, 7, 10, 2, 5, 8, 11]


@on_one_broker
async def test_new_jobs_get_the_places_of_blocked_jobs_at_once(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(call(0), key=b"a", delay="1h")
    await rig.send(call(1), call(2), key=b"a", **CRM)
    assert await rig.take(10, wait_ms=2000) == []
    for number in range(3, 8):
        await rig.send(call(number), key=b"b", **CRM)
        jobs = await rig.take(10, wait_ms=50)
        assert numbers(jobs) == [number]
        await rig.ack(*jobs)


@on_one_broker
async def test_a_job_that_gets_its_keys_while_the_queue_reads_does_not_wait_for_its_own_place(rig: SingleRig) -> None:
    await prepare(rig)
    await rig.send(call(0), **ONE)
    (job,) = await rig.take()
    served = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC)
    ack = Ack(TOPIC, 0, [0], Outcome.RETURN, job.token, keys=ComputedKeys([(EXCLUSIVE, b"x")], 0))
    async with served.intake.lock:
        with served.queue.gate.gathering(served.queue):
            await rig.broker.queues.workers.acknowledge(GROUP, "w", [ack])
    assert await run_all(rig) == [[0]]


@pytest.mark.parametrize("short_form", [False, True])
@on_both_engines
async def test_an_override_applies_to_the_backlog_until_it_is_cleared(rig: Rig, short_form: bool) -> None:
    name, limit = ("step", {"exclusive": "x", "max_per_key": 2}) if short_form else ("crm", CRM)
    await prepare(rig)
    await rig.send(*map(call, range(12)), **limit)
    running = await rig.take(10, wait_ms=1000)
    await override(rig, name, max_in_progress=3)
    running += await rig.take(10)
    assert numbers(running) == [0, 1, 2]

    await override(rig, name, max_in_progress=1)
    await rig.restart()
    await rig.ack(*running)
    running = await rig.take(10, wait_ms=1000)
    assert numbers(running) == [3]
    await override(rig, name, max_in_progress=None)
    assert numbers(await rig.take(10)) == [4]


@pytest.mark.parametrize(("own", "new"), [(20, 2), (0.001, 2), (None, 2)])
@on_both_engines
async def test_an_overridden_rate_applies_at_once(rig: Rig, own: float | None, new: float) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(12)), **ONE, **({"limit_rate": own} if own else {}))
    await starts(rig, 1)
    await override(rig, rate=new)
    assert gaps(await starts(rig, 4)) == pytest.approx([1 / new] * 3, abs=0.15)


@on_one_broker
async def test_a_worker_is_told_of_the_places_that_an_override_adds(rig: Rig) -> None:
    await prepare(rig)
    await override(rig, max_in_progress=5)
    await rig.send(call(0), **CRM)
    (job,) = await rig.take()
    assert dict(job.record.headers)[LIMIT_PLACES] == b"5"


@on_one_broker
async def test_a_job_names_the_rate_that_it_waits_for(rig: SingleRig) -> None:
    await prepare(rig)
    await rig.send(call(0), **{**RATE, "limit_rate": 0.01})
    await rig.send(call(1), **{**RATE, "limit_rate": 50})
    assert numbers(await rig.take(10)) == [0]
    key = "it is ready, but its key in the limit 'crm'"
    assert await reason_of(rig, 1) == f"{key} is at the rate of an earlier job (0.01 per second)"
    assert [one.rate for one in (await rig.broker.queues.busiest_keys(GROUP, TOPIC, 5)).keys] == [0.01]
    await override(rig, rate=0.1)
    assert await reason_of(rig, 1) == f"{key} is at the rate that an operator has set (0.1 per second)"


@on_one_broker
async def test_the_busiest_keys_say_what_their_jobs_wait_for(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(9)), **CRM)
    await rig.send(*map(call, range(10, 16)), **{**RATE, "limit": "mail"})
    await rig.send(call(20), call(21), exclusive="x")
    await rig.take(10)
    await override(rig, "mail", rate=0.5)
    await rig.take(10)
    keys = (await rig.broker.queues.busiest_keys(GROUP, TOPIC, 5)).keys
    assert [(one.limit, one.waits_for, one.backlog, one.holder_count, one.rate, one.overridden) for one in keys] == [
        ("crm", "place", 7, 2, None, False),
        ("mail", "rate", 5, 1, 0.5, True),
        (None, "key", 1, 1, None, False),
    ]


@pytest.mark.parametrize(
    "headers",
    [
        {"limit": "crm"},
        {"limit_places": 2},
        {"limit": "a b", "limit_places": 2},
        {"limit": "crm", "limit_places": 0},
        {**CRM, "exclusive": "x", "max_per_key": 2},
    ],
)
@on_one_broker
async def test_a_wrong_limit_is_refused(rig: Rig, headers: dict) -> None:
    await rig.create()
    with pytest.raises(RecordRefused):
        await rig.send(call(0), **headers)
