"""Real workers against a real broker in virtual time: every outcome is stored, tried again, or gives up its lock."""

import asyncio
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace
from tests.simulation.interleaving import scheduler
from tests.simulation.queues.connections import Network, connected, supply
from tests.simulation.seeds import more_at_length
from tests.unit.broker.queues.rig import GROUP, TOPIC, SingleRig, on_one_broker

from logmq.api.jobs import worker_state as state
from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.api.jobs.direct import DirectTaskWorker
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import WorkerState, WorkPlan
from logmq.broker.queues.core import capacity
from logmq.broker.queues.operations import workers
from logmq.errors import InvalidJobRequest
from logmq.runtime.sources import RANDOM
from logmq.wire.jobs import JobId, JobReport, JobState, Outcome

LOCK_S = 3
PLAN = WorkPlan(GROUP, "w", LOCK_S * 1000, topics=[TOPIC])
RESULT = b'"%s"' % (b"x" * 400)
TOO_DEEP = b"[" * 100_000 + b"]" * 100_000
ALWAYS = 1_000_000

Patch = pytest.MonkeyPatch


@pytest.fixture(autouse=True)
def _little_memory_for_results(monkeypatch: Patch) -> None:
    """A queue refuses the fifth result that it cannot move."""
    monkeypatch.setattr(capacity, "JOB_RESULTS_UNMOVED_SIZE", 500)
    monkeypatch.setattr(capacity, "UNMOVED_SIZE_MAX", 2_000)


async def fill(rig: SingleRig, count: int, attempts_max: int = 1) -> None:
    await rig.create()
    await rig.configure(share_delivery_count_limit=attempts_max)
    await rig.send(*[b"job"] * count)


async def reports(rig: SingleRig, count: int) -> list[JobReport]:
    return [await rig.broker.queues.job(GROUP, TOPIC, JobId(0, offset)) for offset in range(count)]


def done(attempt: Attempt, result: bytes | None) -> Attempt:
    attempt.result = result
    return attempt.decide(Outcome.DONE)


async def finish_all(worker: JobWorker, way: str, results: list[bytes | None]) -> list[Attempt]:
    """Take a job for each result, and begin to send the outcomes in one of the three ways."""
    attempts: list[Attempt] = []
    if way == "stream":
        supply(worker, len(results), attempts.append)
        await asyncio.sleep(0.1)
    else:
        attempts = await worker.take([TOPIC], len(results), 0)

    direct = DirectTaskWorker(worker, asyncio.get_running_loop().call_soon)
    for attempt, result in zip(attempts, results, strict=True):
        attempt.renewed_until_s = asyncio.get_running_loop().time() + worker.plan.time_limit_s
        if way == "direct":
            await direct.acknowledge(done(attempt, result))
        else:
            worker.submit(done(attempt, result))
    return attempts


in_each_way = pytest.mark.parametrize("way", ["stream", "batch", "direct"])


# -- backpressure ------------------------------------------------------------------------------------------------------


@in_each_way
@on_one_broker
async def test_a_worker_waits_while_results_are_refused_and_keeps_its_locks(rig: SingleRig, way: str) -> None:
    """The jobs are past their time limit by then. An outcome without a result is not held up."""
    await fill(rig, 11)
    rig.faults.refusals = ALWAYS
    async with connected(rig) as network:
        worker = network.worker(PLAN._replace(time_limit_s=1))
        await finish_all(worker, way, [*[RESULT] * 10, None])
        flushed = asyncio.ensure_future(worker.flush())
        await asyncio.sleep(4 * LOCK_S)
        assert await rig.counts() == (0, 0, 6, 0)
        assert not flushed.done()
        assert "results wait to be stored" in (await rig.report()).problems[-1]

        rig.faults.refusals = 0
        await flushed
        assert [job.result for job in await reports(rig, 11)] == [*[RESULT] * 10, None]
        await asyncio.sleep(1)
        assert (await rig.report()).problems == []


@on_one_broker
async def test_outcomes_that_wait_behind_refused_ones_keep_their_locks(rig: SingleRig, monkeypatch: Patch) -> None:
    """Large results are sent one by one, so the last one has its turn only after the lock time."""
    monkeypatch.setattr(state, "ACKS_MAX", 1)
    await fill(rig, 44)
    rig.faults.refusals = ALWAYS
    async with connected(rig) as network:
        await finish_all(network.worker(PLAN._replace(time_limit_s=1)), "batch", [RESULT] * 44)
        await asyncio.sleep(4 * LOCK_S)
        assert await rig.counts() == (0, 0, 40, 0)


@in_each_way
@on_one_broker
async def test_a_worker_that_drops_a_refused_result_loses_its_lock(
    rig: SingleRig, way: str, monkeypatch: Patch
) -> None:
    """Earlier clients do that, and keep their connections open."""
    monkeypatch.setattr(WorkerState, "refused", WorkerState.conclude, raising=False)
    await fill(rig, 5)
    rig.faults.refusals = ALWAYS
    async with connected(rig) as network:
        await finish_all(network.worker(PLAN), way, [RESULT] * 5)
        await asyncio.sleep(LOCK_S + 1)
        assert await rig.counts() == (0, 0, 0, 1)


@on_one_broker
async def test_a_worker_that_is_closed_under_backpressure_gives_its_locks_up(rig: SingleRig) -> None:
    await fill(rig, 5)
    rig.faults.refusals = ALWAYS
    async with connected(rig) as network:
        worker = network.worker(PLAN)
        attempts = await finish_all(worker, "batch", [RESULT] * 5)
        await worker.close(is_hurried=True)
        await asyncio.sleep(LOCK_S + 1)
        assert "cannot accept another result" in str(attempts[-1].error)
        assert (await rig.counts(), worker.state.held) == ((0, 0, 0, 1), set())


# -- a result that can never be stored ---------------------------------------------------------------------------------


@pytest.mark.parametrize("refused", ["the outcome", "the request"])
@in_each_way
@on_one_broker
async def test_a_result_that_cannot_be_stored_fails_only_its_own_job(
    rig: SingleRig, way: str, refused: str, monkeypatch: Patch
) -> None:
    """That holds even if the broker refuses the whole request."""

    def check_together(acks: Any) -> Any:
        valid, invalid = check(acks)
        for error in invalid.values():
            raise error
        return valid, invalid

    if refused == "the request":
        check = workers.check_acks
        monkeypatch.setattr(workers, "check_acks", check_together)
    await fill(rig, 4)
    async with connected(rig) as network:
        worker = network.worker(PLAN)
        attempts = await finish_all(worker, way, [b"0", TOO_DEEP, b"2", None])
        await worker.flush()

    jobs = await reports(rig, 4)
    assert [(job.state, job.result) for job in jobs] == [
        (None, b"0"),
        (JobState.FAILED, None),
        (None, b"2"),
        (None, None),
    ]
    assert jobs[1].error.startswith("the result cannot be stored: a result must be JSON")
    assert [isinstance(attempt.error, InvalidJobRequest) for attempt in attempts] == [False, True, False, False]


@on_one_broker
async def test_results_are_sent_in_requests_that_the_broker_accepts(rig: SingleRig) -> None:
    """It closes the connection for a larger one. The outcomes of child processes have their results only in `ack`."""
    rig.config = replace(rig.config, kafka_request_size_max_bytes=10_000)
    await rig.restart()
    await fill(rig, 3)
    async with connected(rig) as network:
        worker = network.worker(PLAN)
        for attempt in await worker.take([TOPIC], 3, 0):
            attempt.ack = replace(attempt.decide(Outcome.DONE).ack, json=b"0".ljust(attempt.result_size_max))
            worker.submit(attempt)
        await worker.flush()
    assert [job.outcome for job in await reports(rig, 3)] == ["done"] * 3


# -- everything together -----------------------------------------------------------------------------------------------


async def disturb(rig: SingleRig, network: Network, random: Random) -> None:
    for _ in range(12):
        await asyncio.sleep(random.uniform(0, LOCK_S))
        rig.faults.refusals = random.choice([0, ALWAYS, ALWAYS])
        rig.faults.is_full = random.random() < 0.1
        if (chance := random.random()) < 0.1:
            await network.crash_broker()
        elif chance < 0.2:
            network.cut()
    rig.faults.refusals = 0
    rig.faults.is_full = False


async def campaign(rig: SingleRig, random: Random) -> None:
    def start(attempt: Attempt) -> None:
        attempts.append(attempt)
        asyncio.get_running_loop().call_later(random.uniform(0, 2), end, attempt)

    def end(attempt: Attempt) -> None:
        (result,) = random.choices([RESULT, None, b"{"], [8, 1, 1])
        worker.submit(attempt.decide(Outcome.RETRY, 0) if random.random() < 0.1 else done(attempt, result))

    count = 60
    attempts: list[Attempt] = []
    await fill(rig, count, attempts_max=100)
    await rig.configure(queue_backoff_max_ms="1s")  # or a job that fails often would outlast the run
    async with connected(rig) as network:
        worker = network.worker(PLAN)
        supply(worker, 15, start)
        await disturb(rig, network, random)
        await asyncio.sleep(40)

        assert await rig.counts() == (0, 0, 0, 0)
        assert all(attempt.state is CONCLUDED for attempt in attempts)
        confirmed = [attempt for attempt in attempts if attempt.ack.outcome is Outcome.DONE and attempt.error is None]
        results = {attempt.record.offset: attempt.result for attempt in confirmed}
        assert {job.id.offset: job.result for job in await reports(rig, count)} == results


@pytest.mark.parametrize("seed", more_at_length(2, 200))
def test_every_outcome_is_stored_or_tried_again_or_gives_up_its_lock(tmp_path: Path, seed: int) -> None:
    """Results are refused for a while or for good, the disk fills up, connections end, and the broker crashes."""

    async def main() -> None:
        rig = SingleRig(random, tmp_path)
        await rig.start()
        try:
            await campaign(rig, random)
        finally:
            await rig.close()

    random = Random(seed)
    RANDOM.seed(seed)
    scheduler.run(main(), random)
