"""Workers that hold jobs for long, in virtual time."""

import asyncio

import pytest
from tests.simulation.queues.connections import connected, supply
from tests.unit.broker.queues.rig import GROUP, TOPIC, SingleRig, on_one_broker

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.worker_state import WorkPlan
from logmq.protocols.kafka.handlers import jobs as handlers
from logmq.runtime.liveness import POLL_S
from logmq.wire.job_state import (
    COUNTED_STATES,
)
from logmq.wire.jobs import JobId, Outcome

LOCK_S = 3
PLAN = WorkPlan(GROUP, "w", LOCK_S * 1000, topics=[TOPIC])


async def running(rig: SingleRig) -> list[bytes | None]:
    return [job.record.value for job in await rig.broker.queues.jobs(GROUP, TOPIC, "running")]


@pytest.mark.parametrize("way", ["stream", "poll", "renewed"])
@on_one_broker
async def test_the_own_time_limit_of_a_job_frees_it_from_a_frozen_worker(rig: SingleRig, way: str) -> None:
    """The worker freezes when the jobs start, or after it has renewed their common lock. One job has no limit."""

    def freeze(_: object = None) -> None:
        network.on_request = lambda _: False
        network.cluster.watchdog.watch = lambda _: None

    def limit_s(attempt: Attempt) -> float | None:
        return None if attempt.record.value == b"unlimited" else float(attempt.record.value)

    await rig.create()
    await rig.configure(share_delivery_count_limit=1)
    await rig.send(b"10", b"unlimited", b"30")
    async with connected(rig) as network:
        worker = network.worker(PLAN._replace(own_time_limit_s=limit_s))
        if way == "stream":
            supply(worker, 3, freeze)
        else:
            for attempt in await worker.take([TOPIC], 3, 0):
                attempt.renewed_until_s = rig.clock.monotonic() + worker.plan.time_limit_of(attempt)
            await asyncio.sleep(LOCK_S / 2 if way == "renewed" else 0)
            freeze()

        await asyncio.sleep(8)
        assert await running(rig) == [b"10", b"unlimited", b"30"]
        await asyncio.sleep(2 + LOCK_S)
        assert await running(rig) == [b"unlimited", b"30"]
        await asyncio.sleep(20)
        assert await running(rig) == [b"unlimited"]


@pytest.mark.parametrize("delay_s", [0.2, 1.2, 1.7, 2.2])
@on_one_broker
async def test_a_job_does_not_return_to_the_worker_that_it_has_frozen(rig: SingleRig, delay_s: float) -> None:
    """On a busy machine, a job starts long after its limit was sent, and its worker is heard from once more.

    A second delivery would have no limit, so the broker would renew its lock for ever.
    """

    def freeze() -> None:
        network.on_request = lambda _: False
        network.cluster.watchdog.watch = lambda _: None

    def start_late(attempt: Attempt) -> None:
        attempt.renew_until(0)  # the thread that renews gets no turn either
        asyncio.get_running_loop().call_later(delay_s, freeze)

    await rig.create()
    async with connected(rig) as network:
        supply(network.worker(PLAN._replace(own_time_limit_s=lambda _: 1)), 2, start_late)
        await asyncio.sleep(1.4)
        await rig.send(b"job")
        await asyncio.sleep(20)
        (job,) = await rig.broker.queues.jobs(GROUP, TOPIC, "ready")
        assert job.attempts == 1


async def cancel(rig: SingleRig, attempt: Attempt) -> None:
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(attempt.partition, attempt.record.offset)], COUNTED_STATES)


@on_one_broker
async def test_held_jobs_cost_no_requests_and_their_cancellations_arrive_at_once(rig: SingleRig) -> None:
    """The first cancelled job goes on, which does not make the worker ask again and again."""
    requests: list[bytes] = []
    await rig.create()
    await rig.send(*[b"job"] * 1_000)
    async with connected(rig) as network:
        attempts = await network.worker(PLAN._replace(lock_ms=3_600_000)).take([TOPIC], 1_000, 0)
        network.on_request = lambda data: not requests.append(data)
        for count in (1, 2, 3):
            requests.clear()
            await asyncio.sleep(10.5 * POLL_S)
            assert len(requests) <= 11, "only the one long poll"
            await cancel(rig, attempts[count - 1])
            await asyncio.sleep(0.05)
            assert [attempt for attempt in attempts if attempt.is_cancelled] == attempts[:count]


@pytest.mark.parametrize("when", ["before it lasts", "broker restarts", "before a restart", "query declined"])
@on_one_broker
async def test_a_cancellation_arrives_within_a_second(
    rig: SingleRig, when: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another worker of the same name is not affected."""

    async def ignore_query(*_: object) -> None:
        pass

    if when == "query declined":
        monkeypatch.setattr(handlers, "_cancellations", ignore_query)
    await rig.create()
    await rig.send(b"cancelled", b"other")
    async with connected(rig) as network:
        (attempt,), (other,) = [await network.worker(PLAN).take([TOPIC], 1, 0) for _ in range(2)]
        await asyncio.sleep(0 if when == "before it lasts" else 2)
        if when == "broker restarts":
            await network.crash_broker()
        network.on_response = lambda _: when != "before a restart"
        await cancel(rig, attempt)
        if when == "before a restart":
            await network.crash_broker()
            network.on_response = lambda _: True
        await asyncio.sleep(1)
        assert (attempt.is_cancelled, other.is_cancelled) == (True, False)


@on_one_broker
async def test_a_restarted_broker_lists_a_cancelled_job_until_its_attempt_ends(rig: SingleRig) -> None:
    await rig.create()
    await rig.send(b"job")
    (job,) = await rig.take()
    await rig.broker.queues.cancel(GROUP, TOPIC, [job.id], COUNTED_STATES)
    await rig.restart(crash=True)
    assert (await rig.broker.queues.workers.cancellations(GROUP, "w", 0, 60_000)).jobs == [(TOPIC, job.token, 0)]
    await rig.ack(job, outcome=Outcome.RETURN)
    assert (await rig.broker.queues.workers.cancellations(GROUP, "w", 0, 60_000)).jobs == []
