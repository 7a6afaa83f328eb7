"""Results, snoozing and cancelling under power cuts, a full disk, a stepping clock and failovers; and planted bugs."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from tests.simulation.queues import scenarios
from tests.simulation.queues.campaign import run_cluster, run_single
from tests.simulation.queues.result_clients import ResultClients
from tests.simulation.seeds import more_at_length
from tests.simulation.stored_scenarios import check_exposed

from logmq.broker.queues.core import acknowledgements
from logmq.broker.queues.core.outcomes import Outcomes
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import JobResult
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.rows import Scanned
from logmq.broker.queues.storing.state_log import StateLog
from logmq.errors import JobFinished
from logmq.wire.jobs import Ack, JobId

Patch = pytest.MonkeyPatch


@pytest.mark.parametrize("seed", more_at_length(2, 100))
@pytest.mark.slow
def test_power_cuts_lose_no_result_and_repeat_no_cancelled_job(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, seed: int
) -> None:
    """A job is never done without its result, and that is the result of the attempt that held the lock."""
    history, _ = run_single(seed, tmp_path, kind=ResultClients)
    history.has_reported_loss = "was cut off at offset" in caplog.text
    assert history.anomalies() == []
    assert len(history.stored) > 20


@pytest.mark.parametrize("seed", more_at_length(1, 40))
@pytest.mark.slow
def test_failovers_lose_no_result_and_repeat_no_cancelled_job(tmp_path: Path, seed: int) -> None:
    """Workers and callers ask any broker, also one that has been replaced."""
    history = run_cluster(seed, tmp_path, kind=ResultClients)
    assert history.anomalies() == []
    assert len(history.stored) > 20


# -- planted bugs ------------------------------------------------------------------------------------------------------


def results_only_in_memory(patch: Patch) -> None:
    async def load(self: StateLog) -> None:
        await original(self)
        for state in self.queues.values():
            state.unmoved_results.clear()

    original = StateLog.load
    patch.setattr(StateLog, "load", load)


def a_late_attempt_overwrites_the_result(patch: Patch) -> None:
    def acknowledge(queue: Queue, worker: str, ack: Ack, results: Any = None) -> None:
        try:
            original(queue, worker, ack, results)
        except JobFinished:
            if ack.json is not None:
                key = queue.state.result_key(JobId(ack.partition, ack.offsets[0]))
                queue.outcomes.finish(ack.partition, [], [JobResult(key, ack.json, queue.context.clock.now_ms(), "")])
            raise

    original = acknowledgements.acknowledge
    patch.setattr(acknowledgements, "acknowledge", acknowledge)


def a_snapshot_without_cancellations(patch: Patch) -> None:
    def snapshot(state: QueueState) -> Any:
        return [replace(row, cancellations=b"") if isinstance(row, Scanned) else row for row in original(state)]

    original = state_log.snapshot_of
    patch.setattr(state_log, "snapshot_of", snapshot)


def cancelled_jobs_are_retried(patch: Patch) -> None:
    patch.setattr(Outcomes, "_drop_cancelled", lambda _queue, _lock, offsets: offsets)


PLANTED = [
    (results_only_in_memory, "no result", scenarios.crash_after_a_result),
    (a_late_attempt_overwrites_the_result, "wrong result", scenarios.result_of_an_attempt_without_its_lock),
    (a_snapshot_without_cancellations, "not cancelled", scenarios.snapshot_with_a_cancelled_job),
    (cancelled_jobs_are_retried, "repeated", scenarios.snapshot_with_a_cancelled_job),
]


@pytest.mark.parametrize(("plant", "scenario"), [(one[0], one[-1]) for one in PLANTED])
@pytest.mark.release
def test_a_stored_scenario_exposes_a_planted_bug(
    tmp_path: Path, plant: Callable[[Patch], None], scenario: scenarios.Scenario
) -> None:
    check_exposed(plant, lambda: scenarios.play(scenario, tmp_path))


@pytest.mark.parametrize(("plant", "anomaly"), [one[:-1] for one in PLANTED])
@pytest.mark.long
def test_the_campaign_finds_a_planted_bug(
    tmp_path: Path, monkeypatch: Patch, plant: Callable[[Patch], None], anomaly: str
) -> None:
    plant(monkeypatch)
    for seed in range(20):
        (directory := tmp_path / str(seed)).mkdir()
        history, _ = run_single(seed, directory, kind=ResultClients)
        if any(one.startswith(anomaly) for one in history.anomalies()):
            return
    pytest.fail("no seed has shown it")
