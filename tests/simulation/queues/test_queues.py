"""G10 under power cuts, a full disk, a stepping clock, lost state and failovers; and planted bugs."""

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from tests.simulation.queues import scenarios
from tests.simulation.queues.campaign import LOSSES, run_cluster, run_single
from tests.simulation.queues.clients import Clients
from tests.simulation.seeds import more_at_length
from tests.simulation.stored_scenarios import check_exposed

from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.queues.coordination import takes
from logmq.broker.queues.coordination.loading import Loading
from logmq.broker.queues.core.key_order import KeyOrder
from logmq.broker.queues.letters import dead_letters
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.log_format import decode_row
from logmq.broker.queues.storing.rows import Scanned
from logmq.broker.queues.storing.state_log import StateLog

Patch = pytest.MonkeyPatch


@pytest.mark.parametrize("seed", more_at_length(3, 300))
def test_power_cuts_lose_no_job_and_repeat_no_confirmed_one(tmp_path: Path, seed: int) -> None:
    """Nor do they start a job early, break the order of a key or a limit, or make a dead letter twice."""
    history, _ = run_single(seed, tmp_path)
    assert history.anomalies() == []
    assert len(history.sent) > 30


@pytest.mark.parametrize("seed", more_at_length(len(LOSSES), 120))
@pytest.mark.slow
def test_lost_state_repeats_jobs_but_skips_none(tmp_path: Path, seed: int) -> None:
    """The queue reports it. If only Meta or the queue's entry in it is lost, nothing is repeated."""
    history, problems = run_single(seed, tmp_path, LOSSES[seed % len(LOSSES)])
    assert history.anomalies() == []
    assert any("may run again" in problem for problem in problems) == history.lost_state


@pytest.mark.parametrize("seed", more_at_length(1, 100))
@pytest.mark.slow
def test_failovers_lose_no_job_and_repeat_no_confirmed_one(tmp_path: Path, seed: int) -> None:
    """This holds even if workers keep asking a coordinator that has been replaced."""
    history = run_cluster(seed, tmp_path)
    assert history.anomalies() == []
    assert len(history.sent) > 30


@pytest.mark.parametrize("seed", more_at_length(1, 100))
@pytest.mark.parametrize("fault", ["power cuts", "lost state", "failovers"])
@pytest.mark.slow
def test_a_backlog_that_urgent_jobs_overtake_is_done_once(tmp_path: Path, fault: str, seed: int) -> None:
    if fault == "failovers":
        history = run_cluster(seed, tmp_path, has_backlog=True)
    else:
        loss = LOSSES[seed % len(LOSSES)] if fault == "lost state" else None
        history, _ = run_single(seed, tmp_path, loss, has_backlog=True)
    assert history.anomalies() == []


# -- planted bugs ------------------------------------------------------------------------------------------------------


def confirmed_before_it_is_stored(patch: Patch) -> None:
    async def flush(self: StateLog) -> None:
        if len(self.queues) == 1 and next(iter(self.queues.values())).partitions[0].cursor:
            return
        await original(self)

    original = StateLog.flush
    patch.setattr(StateLog, "flush", flush)


def dead_letters_without_a_producer(patch: Patch) -> None:
    patch.setattr(dead_letters, "ProducerBatch", lambda *_: None)


def a_snapshot_without_delayed_jobs(patch: Patch) -> None:
    def snapshot(state: QueueState) -> Any:
        return [replace(row, delayed=b"") if isinstance(row, Scanned) else row for row in original(state)]

    original = state_log.snapshot_of
    patch.setattr(state_log, "snapshot_of", snapshot)


def a_snapshot_without_gaps(patch: Patch) -> None:
    def snapshot(state: QueueState) -> Any:
        return [replace(row, gaps=None) if isinstance(row, Scanned) else row for row in original(state)]

    original = state_log.snapshot_of
    patch.setattr(state_log, "snapshot_of", snapshot)


def half_a_snapshot_counts(patch: Patch) -> None:
    async def load(self: StateLog) -> None:
        async for data in state_log.read_rows(self._store, self._partition):
            if isinstance(row := decode_row(data), state_log.SnapshotStart):
                self.queues.clear()
            elif not isinstance(row, state_log.SnapshotEnd):
                state_log._replay(self.queues, row)

    patch.setattr(StateLog, "load", load)


def retention_does_not_wait(patch: Patch) -> None:
    patch.setattr(QueueRegistry, "held_from", lambda *_: None)


def keys_in_any_order(patch: Patch) -> None:
    patch.setattr(KeyOrder, "add", lambda *_: None)


def lost_state_starts_at_the_end(patch: Patch) -> None:
    async def start_again(self: Loading, group: str, topic: str, old: Any, registration: Any) -> Any:
        partitions = self._logs.topics.get(topic).partitions()
        ends = {one.index: self._logs.records.bounds(one).high_watermark for one in partitions}
        return await original(self, group, topic, old, replace(registration, starts=ends))

    original = Loading._start_again
    patch.setattr(Loading, "_start_again", start_again)


def no_commit_before_a_take(patch: Patch) -> None:
    take_ready = takes.take_ready

    async def take_as_if_alone(queues: Any, request: Any, log: Any, logs: Any) -> Any:
        return await take_ready(queues, request, log, SimpleNamespace(alone=True, transit=logs.transit))

    patch.setattr(takes, "take_ready", take_as_if_alone)


def power_cuts(seed: int, directory: Path) -> list[str]:
    return run_single(seed, directory)[0].anomalies()


def backlog(seed: int, directory: Path) -> list[str]:
    return run_single(seed, directory, has_backlog=True)[0].anomalies()


def empty_log(seed: int, directory: Path) -> list[str]:
    return run_single(seed, directory, "empty log")[0].anomalies()


class DyingClients(Clients):
    """Their jobs stay locked for long, so a lock that a failover forgets is likely to matter."""

    death_weight = 100


def failovers(seed: int, directory: Path) -> list[str]:
    return run_cluster(seed, directory, kind=DyingClients).anomalies()


PLANTED = [
    (confirmed_before_it_is_stored, power_cuts, "repeated", scenarios.crash_after_a_result),
    (dead_letters_without_a_producer, power_cuts, "dead twice", scenarios.crash_after_a_dead_letter),
    (a_snapshot_without_delayed_jobs, power_cuts, "skipped", scenarios.snapshot_with_waiting_jobs),
    (a_snapshot_without_gaps, backlog, "skipped", scenarios.snapshot_after_an_urgent_job),
    (half_a_snapshot_counts, power_cuts, ("skipped", "repeated"), scenarios.crash_in_a_snapshot),
    (retention_does_not_wait, power_cuts, "skipped", scenarios.job_older_than_the_retention),
    (keys_in_any_order, power_cuts, "out of order", scenarios.two_jobs_with_one_key),
    (lost_state_starts_at_the_end, empty_log, "skipped", scenarios.loss_of_the_state),
    (no_commit_before_a_take, failovers, ("repeated", "held twice"), scenarios.failover_after_a_take),
]


@pytest.mark.parametrize(("plant", "scenario"), [(one[0], one[-1]) for one in PLANTED])
@pytest.mark.release
def test_a_stored_scenario_exposes_a_planted_bug(
    tmp_path: Path, plant: Callable[[Patch], None], scenario: scenarios.Scenario
) -> None:
    check_exposed(plant, lambda: scenarios.play(scenario, tmp_path))


@pytest.mark.parametrize(("plant", "campaign", "anomaly"), [one[:-1] for one in PLANTED])
@pytest.mark.long
def test_the_campaign_finds_a_planted_bug(
    tmp_path: Path,
    monkeypatch: Patch,
    plant: Callable[[Patch], None],
    campaign: Callable[[int, Path], list[str]],
    anomaly: str | tuple[str, ...],
) -> None:
    plant(monkeypatch)
    for seed in range(50):
        (directory := tmp_path / str(seed)).mkdir()
        if any(one.startswith(anomaly) for one in campaign(seed, directory)):
            return
    pytest.fail("no seed has shown it")
