"""The measurement of tasks. The other libraries are not among the packages for development, so only LogMQ runs here."""

import subprocess
import sys
from dataclasses import replace

import pytest
from bench import results
from bench.rounds import Run
from bench.scenarios import task_costs, tasks
from bench.tasks.measuring import rate

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux")

OURS = [one for one in tasks.CONTENDERS if one.title == "LogMQ"]


def stored_rows(*scenarios):
    """The titles by which the pages choose their figures."""
    return {row for figures in results.stored(scenarios).values() for row in figures}


def test_the_rate_leaves_out_the_start_of_the_worker():
    """A tick stands for 100 tasks. Processes may write theirs out of order."""
    assert rate([0, 10, 10.5, 11, 11.5, 12, 13, 12.5]) == 200


@pytest.mark.slow
@pytest.mark.parametrize("contender", OURS, ids=lambda one: one.row)
def test_each_worker_gives_rows_of_the_main_tables(tmp_path, contender):
    figures = tasks.measure(contender, Run(tmp_path, scale=0))
    assert len(figures) == 2
    assert figures.keys() <= stored_rows("tasks")
    assert min(figures.values()) > 0


@pytest.mark.slow
def test_typed_tasks_and_their_costs_give_rows_of_the_main_tables(tmp_path):
    run = Run(tmp_path, scale=0)
    rows = [*dict(tasks.compare_orders([OURS[1]], run)), *tasks.measure_moderate(OURS[1], run)]
    rows += [*dict(task_costs.arguments(run)), *dict(task_costs.job_status(run))]
    assert set(rows) <= stored_rows("orders", "moderate", "arguments", "job-status")


@pytest.mark.slow
def test_a_worker_that_exits_is_reported_with_its_output(tmp_path, capfd):
    with pytest.raises(subprocess.CalledProcessError):
        tasks.measure(replace(OURS[0], worker="no_such_worker"), Run(tmp_path, scale=0))
    assert "No module named no_such_worker" in capfd.readouterr().err
