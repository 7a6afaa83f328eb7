"""Runs the user programs in `programs/` with the release that they were written for, and with today's code."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess, environment
from tests.integration.cluster import releases
from tests.support.postgresql import postgresql_server

pytestmark = [pytest.mark.slow, pytest.mark.needs("git-history")]
earlier = releases.earlier

MARKS = {"outbox_listeners": pytest.mark.needs("postgresql")}
PROGRAMS = [
    pytest.param(path, id=path.stem, marks=MARKS.get(path.stem, ()))
    for path in sorted(Path(__file__).with_name("programs").glob("*.py"))
]
CLIENTS_AND_BROKERS = [
    ("new", "new"),
    pytest.param("old", "new", marks=pytest.mark.long),
    pytest.param("new", "old", marks=pytest.mark.long),
]


@pytest.fixture
def database(program):
    """The variables that name the program's database server, if it needs one."""
    if program.stem == "outbox_listeners":
        with postgresql_server() as directory:
            yield {"DATABASE_URL": f"postgresql+psycopg://postgres@/postgres?host={directory}"}
    else:
        yield {}


def run_python(arguments, directory, variables) -> str:
    """Require exit code 0, and return the standard output. pytest shows the standard error if the test fails."""
    command = [sys.executable, *arguments]
    return subprocess.check_output(command, cwd=directory, env=environment(variables), text=True, timeout=240)


@pytest.mark.parametrize("earlier", [releases.WITHOUT_RECORDS], indirect=True, ids=["23754b51"])
@pytest.mark.parametrize(("client", "broker"), CLIENTS_AND_BROKERS)
@pytest.mark.parametrize("program", PROGRAMS)
def test_a_program_prints_the_same_after_an_upgrade(program, client, broker, earlier, database, tmp_path):
    """Upgrading the client, the broker or both changes nothing that the program's user sees."""
    sources = {"old": earlier, "new": {}}
    imported = run_python(["-c", "import logmq; print(logmq.__file__)"], tmp_path, earlier)
    assert Path(imported.strip()).is_relative_to(earlier["PYTHONPATH"])

    def output_with(client, broker):
        directory = tmp_path / f"{client}-{broker}"
        directory.mkdir()
        with BrokerProcess(directory / "data", variables=sources[broker], cwd=directory) as server:
            variables = database | {"LOGMQ_SERVER": f"127.0.0.1:{server.port}"}
            if program.stem == "cached_pickles":  # the cache is from before the upgrade
                run_python([program, "--fill"], directory, variables | earlier)
            return run_python([program], directory, variables | sources[client])

    expected = output_with("old", "old")
    assert expected.strip()
    assert output_with(client, broker) == expected
