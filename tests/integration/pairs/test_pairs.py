"""Every two integrations work together. application.py has the checks.

Each run combines all kinds of tasks. The additions run all at once and also alone, since one can hide the fault of
another: a middleware that adds a header changes what tracing has to do.
"""

import os
import sys
from pathlib import Path

import pytest
from tests.integration.broker import run
from tests.needs import ROOT

ADDITIONS = ["gevent", "middleware", "opentelemetry", "processes", "pydantic", "sentry", "testing"]


def check(broker, directory: Path, additions: list[str]) -> None:
    path = os.pathsep.join(map(str, [ROOT / "src", ROOT, Path(__file__).parent]))
    command = [sys.executable, "-c", "import application; application.main()", broker.address, *additions]
    code, output = run(command, cwd=directory, variables={"PYTHONPATH": path})
    assert code == 0, output
    assert "cannot relay" not in (directory / "outbox.log").read_text()


def test_tracing_without_django(logmq_own_broker, tmp_path):
    check(logmq_own_broker, tmp_path, ["opentelemetry"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "additions", [*(pytest.param(one, marks=pytest.mark.release) for one in ADDITIONS), " ".join(ADDITIONS)]
)
def test_all_kinds_of_tasks(logmq_own_broker, tmp_path, additions):
    """CI runs all additions together, and a release also each of them alone."""
    check(logmq_own_broker, tmp_path, ["django", *additions.split()])
