"""Generated programs on the whole product, judged by the model."""

import os
import socket
import subprocess
import sys
import threading
from itertools import count
from pathlib import Path

import pytest
from tests.simulation.product.jobs.campaign import Outcome, run_program, run_seed
from tests.simulation.product.jobs.known_faults import KNOWN_FAULTS, known_fault_of
from tests.simulation.product.jobs.model import Violation
from tests.simulation.product.jobs.program import (
    AUTO_LIMIT_SEEDS,
    AUTO_SEEDS,
    BATCH_SEEDS,
    LIMIT_SEEDS,
    OLD_JOB_SEEDS,
    PAUSE_SEEDS,
    SYNC_SEEDS,
    TENANT_SEEDS,
    generate,
)
from tests.simulation.seeds import at_length, before_release, fresh

from logmq.api.kafka.link import release_after_fork
from logmq.limits import JOBS_PREFETCHED_MAX
from logmq.runtime.sources import RANDOM

_COMMAND = "python -m tests.simulation.product.jobs"
_QUICK_COUNT = 4
_CI_COUNT = 10
_RELEASE_COUNT = 40
"""The themes of the programs repeat after twenty seeds, so a release has each of them twice."""
_RELEASE_AUTO_COUNT = 10
_RELEASE_FEATURE_COUNT = 10
_FEATURES = (BATCH_SEEDS, TENANT_SEEDS, SYNC_SEEDS, LIMIT_SEEDS, AUTO_LIMIT_SEEDS, PAUSE_SEEDS, OLD_JOB_SEEDS)
_FEATURE_SEEDS = [seed for seeds in _FEATURES for seed in seeds[:_RELEASE_FEATURE_COUNT]]
_CI_FEATURE_SEEDS = [seed for seed in _FEATURE_SEEDS if seed % 10 == 3]
"""One for each feature, on a single broker."""
_FRESH_COUNT = 160
_LONG_COUNT = 10_000
_LONG_AUTO_COUNT = 2_000
_LONG_BATCH_COUNT = 500
_LONG_TENANT_COUNT = 1_000
_LONG_LIMIT_COUNT = 1_000
_LONG_SYNC_COUNT = 500


def unexplained(outcome: Outcome) -> list[Violation]:
    return [violation for violation in outcome.violations if known_fault_of(violation, outcome.history) is None]


def check(seed: int) -> Outcome:
    outcome = run_seed(seed)
    for violation in unexplained(outcome):
        pytest.fail(f"{outcome.report(violation)}\nTo run it again: {_COMMAND} {seed}", pytrace=False)
    return outcome


@pytest.mark.parametrize(
    "seed",
    [
        *range(_QUICK_COUNT),
        *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(_QUICK_COUNT, _CI_COUNT)),
        *(pytest.param(seed, marks=pytest.mark.slow) for seed in _CI_FEATURE_SEEDS),
        pytest.param(38_028, marks=pytest.mark.slow),  # a task goes on after a refused save, and its job comes again
        pytest.param(81_889, marks=pytest.mark.slow),  # days pass just after a child has arrived
        pytest.param(20_130, marks=pytest.mark.slow),  # a lock would expire while its broker stops
        pytest.param(200_019, marks=pytest.mark.slow),  # a take gets jobs after its connection has closed
        *before_release(range(_CI_COUNT, _RELEASE_COUNT)),
        *before_release(seed for seed in _FEATURE_SEEDS if seed not in _CI_FEATURE_SEEDS),
        *fresh(_FRESH_COUNT),
        *at_length(range(_RELEASE_COUNT, _LONG_COUNT)),
        *at_length(BATCH_SEEDS[_RELEASE_FEATURE_COUNT:_LONG_BATCH_COUNT]),
        *at_length(TENANT_SEEDS[_RELEASE_FEATURE_COUNT:_LONG_TENANT_COUNT]),
        *at_length(LIMIT_SEEDS[_RELEASE_FEATURE_COUNT:_LONG_LIMIT_COUNT]),
        *at_length(AUTO_LIMIT_SEEDS[_RELEASE_FEATURE_COUNT:_LONG_LIMIT_COUNT]),
        *at_length(PAUSE_SEEDS[_RELEASE_FEATURE_COUNT:_LONG_LIMIT_COUNT]),
        *at_length(OLD_JOB_SEEDS[_RELEASE_FEATURE_COUNT:_LONG_LIMIT_COUNT]),
        *at_length(SYNC_SEEDS[_RELEASE_FEATURE_COUNT:_LONG_SYNC_COUNT]),
    ],
)
def test_the_product_follows_the_model(seed: int) -> None:
    check(seed)


@pytest.mark.release
@pytest.mark.timeout(600)
def test_auto_prefetch_follows_the_model() -> None:
    """Its programs really prefetch, also several jobs of a key, and also under tiny limits."""
    second_cluster_seed = AUTO_SEEDS[19]  # the first has few jobs, and its faults cut prefetching short
    histories = [check(seed).history for seed in (*AUTO_SEEDS[:_RELEASE_AUTO_COUNT], second_cluster_seed)]
    on_a_cluster = [history for history in histories if history.settings.broker_count > 1]
    with_tiny_limits = [history for history in histories if history.prefetched_max < JOBS_PREFETCHED_MAX]
    for some in (histories, on_a_cluster, with_tiny_limits):
        handouts = [one for history in some for of_job in history.handouts.values() for one in of_job]
        assert sum(one.is_prefetched for one in handouts) > 10 * len(some)
        assert sum(one.is_follower for one in handouts) > 5 * len(some)


@pytest.mark.parametrize(
    "number", [0, *fresh(_RELEASE_AUTO_COUNT), *at_length(range(_RELEASE_AUTO_COUNT, _LONG_AUTO_COUNT))]
)
def test_a_program_with_auto_prefetch_follows_the_model(number: int) -> None:
    check(AUTO_SEEDS[number])


@pytest.mark.slow
@pytest.mark.parametrize("fault", KNOWN_FAULTS)
def test_a_known_fault_still_exists(fault) -> None:
    outcome = fault.scenario.run()
    found = [known_fault_of(violation, outcome.history) for violation in outcome.violations]
    assert fault in found, f"if {fault.name} is fixed, delete it"


_PRINT_STORY = """
import socket, sys
socket.gethostname = lambda: "a-machine-with-a-much-longer-name.example.com"
from tests.simulation.product.jobs.campaign import run_seed
print(run_seed(int(sys.argv[1])).history.whole_story(), end="")
"""


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(3, id="single", marks=pytest.mark.release),
        pytest.param(4, id="failing jobs"),
        pytest.param(9, id="cluster"),
        pytest.param(81_889, id="several leaders", marks=pytest.mark.release),
    ],
)
@pytest.mark.slow
def test_a_seed_gives_the_same_run_in_another_process(seed: int, tmp_path: Path, monkeypatch) -> None:
    """That process has other addresses, hashes of strings, paths and host name, and has run nothing before."""
    root = tmp_path / "checkout"
    root.symlink_to(Path(__file__).parents[4])
    environment = {**os.environ, "PYTHONHASHSEED": "random", "PYTHONPATH": f"{root}:{root / 'src'}"}
    printed = subprocess.check_output(
        [sys.executable, "-c", _PRINT_STORY, str(seed)], cwd=tmp_path, env=environment, text=True
    )
    monkeypatch.setattr("logmq.api.jobs.handles._save_numbers", count(300))  # as after the saves of earlier tests
    with socket.socket() as leftover:  # as from the client of an earlier test
        release_after_fork(leftover, leftover.fileno())
        assert run_seed(seed).history.whole_story() == printed


@pytest.mark.slow
def test_a_seed_gives_the_same_run_beside_another_thread() -> None:
    """A client or a broker that an earlier test has left running can draw random numbers at any time."""
    story, has_ended = run_seed(3).history.whole_story(), threading.Event()

    def draw() -> None:
        while not has_ended.wait(0.001):
            RANDOM.random()

    threading.Thread(target=draw).start()
    try:
        assert run_seed(3).history.whole_story() == story
    finally:
        has_ended.set()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, *before_release([2, 9])])
def test_the_product_follows_the_model_in_tunnels(seed: int) -> None:
    outcome = run_program(seed, generate(seed), in_tunnels=True)
    assert [outcome.report(violation) for violation in unexplained(outcome)] == []
