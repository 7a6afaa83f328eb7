"""The database servers, and a way to run the programs in this directory."""

import sys
from pathlib import Path
from uuid import uuid4

import pytest
from tests.integration.broker import run
from tests.integration.outbox.conftest import mariadb, new_database, pgbouncer_url, postgresql, shared_url  # noqa: F401
from tests.needs import ROOT


@pytest.fixture
def check(logmq_broker, tmp_path):
    """A function that runs a program, whose assertions have to hold."""

    def check(program, *arguments, **variables):
        here = Path(__file__).parent
        variables |= {"LOGMQ_SERVER": logmq_broker.address, "NAME": uuid4().hex}
        variables["PYTHONPATH"] = f"{ROOT / 'src'}:{ROOT}:{here}"
        code, output = run([sys.executable, here / program, *arguments], cwd=tmp_path, variables=variables)
        assert code == 0, output
        return output

    return check
