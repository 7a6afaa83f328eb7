"""The package is replaced under a running worker, whose next children import another release."""

from __future__ import annotations

import re
import sys

import pytest
from tests.compatibility.releases import sources_of
from tests.integration.broker import run
from tests.needs import ROOT

from logmq.testing import Broker

pytestmark = [pytest.mark.slow, pytest.mark.needs("git-history")]


@pytest.fixture
def earlier(request, tmp_path_factory):
    """The variables with which a process runs the release whose commit is the parameter."""
    return {"PYTHONPATH": str(sources_of(request.param, tmp_path_factory.getbasetemp()))}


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


UPGRADE_IN_PLACE = """
import multiprocessing, os, sys
from app import mq, logmq, release

multiprocessing.set_start_method("forkserver")
multiprocessing.set_forkserver_preload(["app"])
for _ in range(2):
    job = release.enqueue()
    mq.work(processes=2, timeout=0)
    print("is the parent's:", job.result() == logmq.__version__, flush=True)
    os.remove("installed")
    os.symlink(sys.argv[1], "installed")
"""
RELEASE_TASK = """
@mq.task(name="release")
def release() -> str:
    return logmq.__version__
"""


@pytest.mark.parametrize("earlier", ["3756e8d3"], indirect=True)
def test_a_fork_server_that_has_loaded_the_earlier_release_is_replaced(earlier, tmp_path):
    (tmp_path / "app.py").write_text(APP + RELEASE_TASK)
    (tmp_path / "installed").symlink_to(earlier["PYTHONPATH"])
    with Broker() as broker:
        variables = {"PYTHONPATH": str(tmp_path / "installed"), "LOGMQ_SERVER": broker.address}
        _, output = run([sys.executable, "-c", UPGRADE_IN_PLACE, str(ROOT / "src")], cwd=tmp_path, variables=variables)
    assert re.findall(r"is the parent's: (\w+)", output) == ["True", "False"], output
    assert "fork server is replaced" in output
