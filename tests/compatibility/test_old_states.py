"""The last release's client and commands get the states of jobs in their own words."""

import sys
from pathlib import Path

import pytest
from tests.compatibility.releases import last_release
from tests.integration.broker import BrokerProcess, run

pytestmark = [pytest.mark.slow, pytest.mark.needs("git-history")]

EXPECTED = """\
tasks: done finished finished failed cancelled delayed waiting cancelled
queue: finished finished finished dead finished delayed delayed running
result: 1000000000000000000000000000000 dead
counts: 2 1 3
lists: 2 1 1
searches: ['done'] ['finished', 'finished'] ['failed']
delayed: delayed delayed
waiting: delayed
dead: dead
table: GROUP READY DELAYED RUNNING DEAD WORKERS PROBLEMS tasks 0 2 1 1 1 0
lag: 3
counters: 1
partition: 8
seek: 0 0
parent: divide default delayed
exit codes: 0 4 5
changes: 2 0 1
"""


@pytest.mark.parametrize("is_broker_old", [False, pytest.param(True, marks=pytest.mark.release)])
def test_todays_broker_translates_the_states(tmp_path, tmp_path_factory, is_broker_old):
    """The same program on its own broker shows that the expected output is that of the last release."""
    old = last_release(tmp_path_factory)
    with BrokerProcess(tmp_path / "data", variables=old if is_broker_old else {}) as broker:
        variables = old | {"LOGMQ_SERVER": f"127.0.0.1:{broker.port}"}
        code, printed = run([sys.executable, str(Path(__file__).with_name("old_states.py"))], variables=variables)
    assert (code, printed) == (0, EXPECTED), printed
