"""Django's outbox on each database. The cases are in django/outbox_project, and run in a process that has Django 6."""

import json
import os
import sys

import pytest
import sqlalchemy as sa
from tests.integration.broker import run
from tests.needs import ROOT

PROJECT = ROOT / "tests" / "integration" / "django" / "outbox_project"

pytestmark = pytest.mark.slow


def check_cases(directory, modules: list[str], database: dict | None) -> None:
    variables = {"PYTHONPATH": f"{ROOT / 'src'}{os.pathsep}{PROJECT}", "DJANGO_SETTINGS_MODULE": "settings"}
    if database is not None:
        variables["DATABASE"] = json.dumps(database)
    code, output = run(
        [sys.executable, "-m", "django", "test", "--noinput", *modules], cwd=directory, variables=variables
    )
    assert code == 0, output


def test_on_sqlite(tmp_path):
    check_cases(tmp_path, ["databases"], None)


def test_on_sqlite_in_memory(tmp_path):
    check_cases(tmp_path, ["databases"], {"ENGINE": "django.db.backends.sqlite3", "NAME": "unused.db"})


@pytest.mark.parametrize("module", [pytest.param("cases", marks=pytest.mark.release), "databases"])
def test_on_a_server(tmp_path, server_url, module):
    """CI runs `cases` on SQLite, in django/test_tasks.py. Whatever depends on the database is in `databases`."""
    url = sa.make_url(server_url)
    database = {
        "ENGINE": f"django.db.backends.{url.get_backend_name()}",
        "HOST": url.query.get("host") or url.query["unix_socket"],
        "USER": url.username,
        "NAME": url.database,
        "TEST": {"NAME": url.database},
    }
    if url.get_backend_name() == "mysql":
        database["OPTIONS"] = {"isolation_level": "read uncommitted"}
    check_cases(tmp_path, [module], database)


def check_script(directory, url: str, script: str, *arguments: str) -> None:
    parsed = sa.make_url(url)
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": parsed.query["host"],
        "USER": parsed.username,
        "NAME": parsed.database,
    }
    variables = {"PYTHONPATH": ROOT / "src", "DJANGO_SETTINGS_MODULE": "settings", "DATABASE": json.dumps(database)}
    code, output = run([sys.executable, PROJECT / script, *arguments], cwd=directory, variables=variables)
    assert code == 0, output


@pytest.mark.needs("postgresql")
@pytest.mark.parametrize("mode", ["autocommit", "manual"])
def test_a_receiver_of_connection_created_applies(tmp_path, new_database, mode):
    check_script(tmp_path, new_database("postgresql"), "tenant.py", "receiver", mode)


@pytest.mark.needs("postgresql", "pgbouncer")
def test_behind_pgbouncer(tmp_path, pgbouncer_url):
    check_script(tmp_path, pgbouncer_url, "tenant.py")


@pytest.mark.slow
@pytest.mark.needs("postgresql")
@pytest.mark.parametrize("connections", ["own", "pool"])
def test_reading_the_outbox_does_not_fail_a_serializable_transaction(tmp_path, serializable_url, connections):
    check_script(tmp_path, serializable_url, "serializable.py", connections)
