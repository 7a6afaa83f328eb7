"""The figures of the healthy job's waits."""

import sys
from math import inf

import pytest
from bench import results
from bench.neighbours.app import Notes
from bench.neighbours.site import waits_s
from bench.scenarios.neighbours import figures_of

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux")


def test_a_wait_ends_with_the_first_start_and_is_infinite_without_one(tmp_path):
    (tmp_path / "started").write_text("0 10.25\n2 12.5\n0 40.0\n")

    figures = figures_of(waits_s({0: 10.0, 1: 11.0, 2: 12.0}, Notes(tmp_path)))

    assert figures == {"median, ms": 500, "longest, ms": inf, "never started": 1}
    assert results.format_number(figures["longest, ms"]) == "inf"
