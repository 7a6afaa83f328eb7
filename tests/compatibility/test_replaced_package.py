"""The package is replaced under a running worker, whose next spawned children would import another version."""

import shutil
import sys

import pytest
from tests.integration.broker import run
from tests.needs import ROOT

from logmq.testing import Broker

pytestmark = pytest.mark.slow

APP = """
import multiprocessing, pathlib, logmq, logmq.version

mq = logmq.Client()

@mq.task(name="upgrade")
def upgrade() -> str:
    file = pathlib.Path(logmq.version.__file__)
    file.write_text(file.read_text() + "__version__ = '99.0.0'")
    return "upgraded"

@mq.task(name="later")
def later() -> None:
    pass

if __name__ == "__main__":
    multiprocessing.set_start_method("spawn")
    first, second = upgrade.enqueue(), later.enqueue()
    try:
        mq.work(processes=1, max_jobs_per_process=1, timeout=0)
    except RuntimeError as error:
        print("stopped:", error)
    print("jobs:", first.result(), second.status().state, second.status().attempts)
"""


def test_a_worker_whose_child_has_another_version_stops_and_asks_for_a_restart(tmp_path):
    shutil.copytree(ROOT / "src" / "logmq", tmp_path / "installed" / "logmq")
    (tmp_path / "app.py").write_text(APP)
    with Broker() as broker:
        variables = {"PYTHONPATH": str(tmp_path / "installed"), "LOGMQ_SERVER": broker.address}
        _, output = run([sys.executable, "app.py"], cwd=tmp_path, variables=variables)
    assert "has found another version; restart the worker" in output, output
    assert "jobs: upgraded ready 0" in output
