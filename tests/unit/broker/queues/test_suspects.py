"""Only lost workers make a job suspect, and a run that ends by itself clears the suspicion."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_both_engines, on_one_broker

from logmq.wire.jobs import Ack, Outcome, Taken, TakeRequest

LOCK_MS = 1_000
ENDS = {
    "error": {"outcome": Outcome.RETRY, "duration_ms": 0},
    "snooze": {"outcome": Outcome.RETURN, "duration_ms": 1},
    "interruption": {"outcome": Outcome.RETURN, "is_interrupted": True},
    "rejection": {"outcome": Outcome.REJECT},
    "unstarted": {"outcome": Outcome.RETURN},
}


async def take(rig: Rig) -> Taken:
    request = TakeRequest({TOPIC: None}, "w", count_max=10, wait_ms=1_000, lock_ms=LOCK_MS)
    (taken,) = await rig.broker.queues.workers.take(GROUP, request)
    return taken


async def run(rig: Rig, *ends: str, attempts_max: int = 10, **settings: object) -> None:
    """Let the runs of a job end in these ways, and then send two more jobs."""
    await rig.create()
    await rig.configure(share_delivery_count_limit=attempts_max, queue_backoff_ms=0, **settings)
    await rig.send(b"a")
    for end in ends:
        taken = await take(rig)
        if end == "lost":
            await asyncio.sleep(2 * LOCK_MS / 1000)
        else:
            ack = Ack(TOPIC, 0, taken.offsets, token=taken.token, **ENDS[end])
            assert await rig.broker.queues.workers.acknowledge(GROUP, "w", [ack]) == [None]
    await asyncio.sleep(1)
    await rig.send(b"b", b"c")


async def assert_runs_alone(rig: Rig, is_alone: bool) -> None:
    taken = await take(rig)
    assert (taken.is_suspect, len(taken.offsets)) == (is_alone, 1 if is_alone else 3)


@pytest.mark.parametrize(
    ("ends", "is_alone"),
    [
        ("error error error", False),
        ("error lost", False),
        ("error lost snooze", False),
        ("lost lost", True),
        ("lost lost unstarted", True),
        ("lost lost error", False),
        ("lost lost snooze", False),
        ("lost lost interruption", False),
        ("lost snooze lost", False),
        ("lost snooze lost lost", True),
    ],
)
@on_one_broker
async def test_a_job_runs_alone_after_losing_two_workers_in_a_row(rig: Rig, ends: str, is_alone: bool) -> None:
    await run(rig, *ends.split())
    await assert_runs_alone(rig, is_alone)


@on_one_broker
async def test_a_job_that_has_run_alone_lets_other_jobs_go_first(rig: Rig) -> None:
    await run(rig, "lost", "lost", "lost")
    others = await take(rig)
    assert (others.is_suspect, len(others.offsets)) == (False, 2)
    await assert_runs_alone(rig, is_alone=True)


@pytest.mark.parametrize(("ends", "is_alone"), [("error lost", True), ("lost error", False), ("error error", False)])
@on_one_broker
async def test_one_lost_worker_is_enough_before_the_last_attempt(rig: Rig, ends: str, is_alone: bool) -> None:
    await run(rig, *ends.split(), attempts_max=3)
    await assert_runs_alone(rig, is_alone)


@on_one_broker
async def test_a_rejection_clears_the_suspicion_of_a_job_that_is_never_skipped(rig: Rig) -> None:
    await run(rig, "lost", "lost", "rejection", queue_never_skip=True)
    await assert_runs_alone(rig, is_alone=False)


@pytest.mark.parametrize(("ends", "is_alone"), [("lost lost", True), ("lost lost snooze", False)])
@on_both_engines
async def test_a_restart_changes_no_suspicion(rig: Rig, ends: str, is_alone: bool) -> None:
    await run(rig, *ends.split())
    await rig.restart()
    await assert_runs_alone(rig, is_alone)
