"""The package is replaced under a running worker, whose next children import another release."""

from __future__ import annotations

import sys

import pytest
from tests.integration.broker import run
from tests.integration.cluster import releases
from tests.needs import ROOT

from logmq.testing import Broker

pytestmark = [pytest.mark.slow, pytest.mark.needs("git-history")]
earlier = releases.earlier

APP = """
import multiprocessing, os, sys, threading, logmq

mq = logmq.Client()

@mq.task(name="where")
def where() -> str:
    logmq.current_job().set_progress(logmq.current_job().is_stopping)
    return logmq.__file__

@mq.task(name="fail", max_attempts=2, backoff=0)
async def fail() -> None:
    raise ValueError("no")

@mq.task(name="hang", max_attempts=1, time_limit=0.5)
def hang() -> None:
    threading.Event().wait()

if __name__ == "__main__":
    multiprocessing.set_start_method("spawn")
    first, *failing = where.enqueue(), fail.enqueue(), hang.enqueue()
    sys.path.insert(0, sys.argv[1])  # children get this path
    mq.work(processes=1, timeout=0)
    errors = [(job.status().attempts, job.status().error.partition(":")[0]) for job in failing]
    print("found:", first.result().startswith(sys.argv[1]), first.result() != logmq.__file__, errors)
"""


@pytest.mark.parametrize(
    ("earlier", "is_upgrade"), [("91bad194", True), ("3756e8d3", True), ("3756e8d3", False)], indirect=["earlier"]
)
def test_parent_and_child_may_be_of_different_releases(earlier, is_upgrade, tmp_path):
    """Results, progress, failures and interruptions all pass between them."""
    old, new = earlier["PYTHONPATH"], str(ROOT / "src")
    parent, child = (old, new) if is_upgrade else (new, old)
    (tmp_path / "app.py").write_text(APP)
    with Broker() as broker:
        variables = {"PYTHONPATH": parent, "LOGMQ_SERVER": broker.address}
        _, output = run([sys.executable, "app.py", child], cwd=tmp_path, variables=variables)
    assert "found: True True [(2, 'ValueError'), (1, 'TimeoutError')]" in output, output
