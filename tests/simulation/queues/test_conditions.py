"""Dependencies, keys and expiry under power cuts, a full disk, a stepping clock and failovers; and planted bugs."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from tests.simulation.queues import scenarios
from tests.simulation.queues.campaign import run_cluster, run_single
from tests.simulation.queues.graph_clients import GraphClients
from tests.simulation.seeds import more_at_length
from tests.simulation.stored_scenarios import check_exposed

from logmq.broker.queues.coordination import collecting
from logmq.broker.queues.gate import dependencies
from logmq.broker.queues.gate.jobs import Source
from logmq.broker.queues.gate.keys_and_places import KeysAndPlaces
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.rows import Scanned

Patch = pytest.MonkeyPatch


@pytest.mark.parametrize("seed", more_at_length(3, 200))
def test_power_cuts_start_no_job_early_and_leave_none_waiting(tmp_path: Path, seed: int) -> None:
    """Nor do they let two jobs hold one key, lose a change to a unique job, or lose the result of a parent."""
    history, _ = run_single(seed, tmp_path, kind=GraphClients, has_backlog=seed % 4 == 3)
    assert history.anomalies() == []
    assert len(history.jobs) > 40


@pytest.mark.parametrize("seed", more_at_length(1, 40))
@pytest.mark.slow
def test_the_same_holds_without_room_to_watch_all_parents(tmp_path: Path, monkeypatch: Patch, seed: int) -> None:
    monkeypatch.setattr(dependencies, "JOB_PARENTS_WATCHED_MAX", 0)
    history, _ = run_single(seed, tmp_path, kind=GraphClients)
    assert history.anomalies() == []


@pytest.mark.parametrize("seed", more_at_length(1, 60))
@pytest.mark.slow
def test_failovers_start_no_job_early_and_leave_none_waiting(tmp_path: Path, seed: int) -> None:
    """The queues, their results and their coordinator are on any of the brokers."""
    history = run_cluster(seed, tmp_path, kind=GraphClients)
    assert history.anomalies() == []
    assert len(history.jobs) > 40


# -- planted bugs ------------------------------------------------------------------------------------------------------


def no_commit_before_a_released_job_starts(patch: Patch) -> None:
    patch.setattr(collecting, "has_conditions", lambda *_: False)


def keys_are_forgotten_at_a_start(patch: Patch) -> None:
    def add_gated(self: KeysAndPlaces, source: Source, offsets: list[int]) -> None:
        add(self, source, list(filter(source.jobs.gated.get, offsets)))

    add = KeysAndPlaces.add
    patch.setattr(KeysAndPlaces, "add", add_gated)


def a_snapshot_opens_the_gate(patch: Patch) -> None:
    def snapshot(state: QueueState) -> Any:
        return [replace(row, gated=[]) if isinstance(row, Scanned) else row for row in original(state)]

    original = state_log.snapshot_of
    patch.setattr(state_log, "snapshot_of", snapshot)


def jobs_are_merged_into_running_ones(patch: Patch) -> None:
    original = PartitionState.is_unstarted
    patch.setattr(PartitionState, "is_unstarted", lambda self, offset: offset in self.running or original(self, offset))


PLANTED = [
    (no_commit_before_a_released_job_starts, ("held twice", "too early"), scenarios.crash_while_a_key_is_held),
    (keys_are_forgotten_at_a_start, "held twice", scenarios.crash_while_a_key_is_held),
    (a_snapshot_opens_the_gate, "too early", scenarios.snapshot_with_waiting_jobs),
    (jobs_are_merged_into_running_ones, "change lost", scenarios.unique_job_beside_a_running_one),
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
    tmp_path: Path, monkeypatch: Patch, plant: Callable[[Patch], None], anomaly: str | tuple[str, ...]
) -> None:
    plant(monkeypatch)
    for seed in range(50):
        (directory := tmp_path / str(seed)).mkdir()
        history, _ = run_single(seed, directory, kind=GraphClients)
        if any(one.startswith(anomaly) for one in history.anomalies()):
            return
    pytest.fail("no seed has shown it")
