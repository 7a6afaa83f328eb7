"""The measurement of prefetching."""

import sys

import pytest
from bench.rounds import Run
from bench.scenarios import prefetch

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux")]


def test_the_worker_does_not_bypass_the_delay(tmp_path):
    """Eight threads get 200 jobs a second through the proxy, and thousands without it. A busy machine gets fewer."""
    ((row, rates),) = prefetch.measure("round trip of 40 ms", [""], Run(tmp_path, scale=0))
    assert row == "round trip of 40 ms: per second"
    assert 0 < rates["no prefetch"] < 400
