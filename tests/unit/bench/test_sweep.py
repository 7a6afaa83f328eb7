"""The sweep of features and interfaces."""

import subprocess
import sys

import pytest
from bench.results import ROOT
from bench.sweep.ranking import Cost, Row, compare

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux")


def test_rows_are_compared_with_their_usual_size_and_with_the_same_feature_on_the_same_brokers():
    costs = {
        Row("single", "read", "Python"): [Cost(10, 1, 1, 99), Cost(100, 1, 1, 99)],
        Row("single", "read", "HTTP"): [Cost(10, 1, 1, 99), Cost(100, 2, 4, 99)],
        Row("single", "send", "HTTP"): [Cost(10, 1, 1, 99), Cost(100, 0.5, 0.5, 99)],
        Row("cluster", "read", "HTTP"): [Cost(10, 4, 4, 99), Cost(100, 4, 4, 99)],
    }
    assert [(one.growth, one.gap) for one in compare(costs)] == [(1, 1), (3, 3), (0.5, 1), (1, 1)]


@pytest.mark.slow
def test_a_feature_is_measured_through_each_interface():
    command = [sys.executable, "-m", "bench.sweep", "single / run tasks", "--scale", "0", "--seed", "1"]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=300)
    assert ended.returncode == 0, ended.stderr
    for interface in ("Python", "async", "command", "Celery", "Django"):
        assert f"| single / run tasks / {interface} | 20 |" in ended.stdout
