"""`@mq.task` in a Django project, on the oldest and the newest version of Django."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import psycopg
import pytest
from tests.integration.broker import environment, run
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.needs import ROOT
from tests.support.ports import refusing_address
from tests.support.postgresql import postgresql_server

import logmq.testing

PROJECT = Path(__file__).with_name("client_project")
WORKER = ["-m", "django", "logmq_worker"]

needs_postgresql = pytest.mark.needs("postgresql")


@pytest.fixture(scope="module")
def postgresql() -> Iterator[str]:
    with postgresql_server(is_durable=False) as socket_directory:
        yield socket_directory


@pytest.fixture
def database(postgresql: str) -> dict[str, Any]:
    """The settings of a new database."""
    name = f"test_{uuid4().hex}"
    with psycopg.connect(host=postgresql, user="postgres", autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")
    return {"ENGINE": "django.db.backends.postgresql", "HOST": postgresql, "USER": "postgres", "NAME": name}


def variables_for(project: Path, **more: str) -> dict[str, str]:
    path = f"{ROOT / 'src'}{os.pathsep}{project}"
    return {"PYTHONPATH": path, "DJANGO_SETTINGS_MODULE": "settings", "LOGMQ_SERVER": refusing_address(), **more}


def check(command: list[str], directory: Path, variables: dict[str, str]) -> str:
    code, output = run(command, cwd=directory, variables=variables)
    assert code == 0, output
    return output


@pytest.mark.parametrize("outbox", ["default", pytest.param("", marks=pytest.mark.slow)], ids=["outbox", "direct"])
def test_the_tests_of_a_project(outbox: str, tmp_path: Path) -> None:
    check([sys.executable, "-m", "django", "test", "cases"], tmp_path, variables_for(PROJECT, OUTBOX=outbox))


@needs_postgresql
def test_the_tests_of_a_project_on_postgresql(database: dict[str, Any], tmp_path: Path) -> None:
    """Django could not drop the test's database if a thread had left a connection open."""
    variables = variables_for(PROJECT, DATABASE=json.dumps(database | {"CONN_MAX_AGE": None}))
    check([sys.executable, "-m", "django", "test", "--noinput", "cases"], tmp_path, variables)


@pytest.mark.slow
def test_the_setting_is_checked_although_nothing_imports_the_client(tmp_path: Path) -> None:
    variables = variables_for(PROJECT, OUTBOX="other")
    _, output = run([sys.executable, "-m", "django", "check"], cwd=tmp_path, variables=variables)
    assert "(logmq.E002) LOGMQ: OUTBOX must be a name in DATABASES" in output


@pytest.mark.slow
def test_the_project_in_the_guide(tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "__init__.py").touch()
    (tmp_path / "settings.py").write_text(
        'INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "shop"]\n'
        'DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}\n'
    )
    page = (ROOT / "docs/integrations/django.md").read_text().partition("\n## The backend")[0]
    for name, code in re.findall(r'```python title="(.+?)"\n(.*?)```', page, re.DOTALL):
        with (tmp_path / name).open("a") as file:
            file.write(code)
    (tmp_path / "shop" / "test_views.py").write_text(_TEST_OF_THE_VIEWS)

    variables = variables_for(tmp_path)
    assert "Ran 1 test" in check([sys.executable, "-m", "django", "test", "shop.tests"], tmp_path, variables)
    plugins = ["--disable-plugin-autoload", "-p", "logmq.pytest_plugin", "-p", "pytest_django.plugin"]
    assert "2 passed" in check([sys.executable, "-m", "pytest", *plugins], tmp_path, variables)


_TEST_OF_THE_VIEWS = """
import json
import pytest
from django.http import Http404
from logmq.django import mq
from shop import events, views

def test_the_views_and_the_event(db, rf, django_user_model):
    uuid = json.loads(views.sign_up(rf.post("/", {"name": "ada", "email": "ada@example.com"})).content)["job"]
    events.deactivate(django_user_model.objects.get())
    mq.work(timeout=0, raise_errors=True)
    assert json.loads(views.job_state(None, uuid).content) == {"state": "done"}
    assert len(list(events.accounts.read())) == 1
    with pytest.raises(Http404):
        views.job_state(None, "0-0")
"""


# -- real workers ------------------------------------------------------------------------------------------------------


@contextmanager
def working(command: list[str], directory: Path, database: dict[str, Any], **more: str) -> Iterator[logmq.Client]:
    """Run a worker whose import makes a query, and yield a client of its application."""
    with logmq.testing.Broker() as broker, logmq.Client(broker.address, application="library") as mq:
        variables = variables_for(PROJECT, DATABASE=json.dumps(database), LOGMQ_SERVER=broker.address, **more)
        check([command[0], "-m", "django", "migrate", "--run-syncdb"], directory, variables)
        with connected_to(database) as connection:
            connection.execute("INSERT INTO library_book SELECT n, 'book ' || n FROM generate_series(1, 60) n")

        with subprocess.Popen(command, cwd=directory, env=environment(variables | {"QUERY_AT_IMPORT": ""})) as worker:
            try:
                yield mq
            finally:
                worker.terminate()


def connected_to(database: dict[str, Any]) -> psycopg.Connection[Any]:
    return psycopg.connect(host=database["HOST"], user="postgres", dbname=database["NAME"], autocommit=True)


def results_of(mq: logmq.Client, task: str, calls: list[tuple[Any, ...]]) -> list[Any]:
    remote = mq.remote_task(f"library.tasks.{task}")
    return [job.result(timeout=120) for job in mq.enqueue_many(remote.bind(*call) for call in calls)]


@needs_postgresql
@pytest.mark.parametrize(
    ("command", "start_method", "options"),
    [
        (["-m", "logmq", "worker", "program:mq"], "", {"CONN_MAX_AGE": None}),
        (["-m", "logmq", "worker", "program:mq"], "", {"OPTIONS": {"pool": {"min_size": 1}}}),
        (WORKER, "spawn", {}),
    ],
    ids=["fork", "pool", "spawn"],
)
def test_children_share_no_connection(
    database: dict[str, Any], tmp_path: Path, command: list[str], start_method: str, options: dict
) -> None:
    command = [sys.executable, *command, "--processes", "3", "--log-level", "warning"]
    with working(command, tmp_path, database | options, START_METHOD=start_method) as mq:
        assert results_of(mq, "title_of", [(n,) for n in range(1, 61)]) == [f"book {n}" for n in range(1, 61)]
        sessions = set(map(tuple, results_of(mq, "session_of_process", [()] * 30)))
        assert len(sessions) == len(dict(sessions))
        assert results_of(mq, "async_title_of", [(1,)]) == ["book 1"]


@needs_postgresql
@pytest.mark.parametrize("flags", [[], ["--processes", "1"]], ids=["threads", "processes"])
def test_jobs_outlast_a_lost_connection(database: dict[str, Any], tmp_path: Path, flags: list[str]) -> None:
    """Without health checks, it takes a failed query to notice the loss, as in a request."""
    lasting = database | {"CONN_MAX_AGE": None}
    with working([sys.executable, *WORKER, *flags], tmp_path, lasting) as mq:
        lost = end_session(mq, database, "session_of_process")
        with pytest.raises(logmq.TaskFailed, match="OperationalError"):
            results_of(mq, "session_of_process", [()])
        assert results_of(mq, "session_of_process", [()]) != [lost]


@needs_postgresql
@pytest.mark.parametrize("flags", [[], ["--processes", "1"]], ids=["threads", "processes"])
def test_async_jobs_keep_their_connection_until_it_is_lost(
    database: dict[str, Any], tmp_path: Path, flags: list[str]
) -> None:
    """CONN_MAX_AGE is 0, but the rest of the program may be using the same connection."""
    with working([sys.executable, *WORKER, *flags], tmp_path, database) as mq:
        lost = end_session(mq, database, "async_session_of_process")
        assert results_of(mq, "async_session_of_process", [()]) != [lost]


def end_session(mq: logmq.Client, database: dict[str, Any], task: str) -> list[int]:
    """End the session that two jobs have shared, and return their result."""
    first, second = results_of(mq, task, [(), ()])
    assert first == second
    with connected_to(database) as connection:
        connection.execute("SELECT pg_terminate_backend(%s, 60000)", first[:1])
    return first


@needs_postgresql
def test_jobs_keep_the_connection_of_their_lifespan(database: dict[str, Any], tmp_path: Path) -> None:
    flags = ["--processes", "1", "--lifespan", "prepared:lifespan"]
    with working([sys.executable, "-m", "logmq", "worker", "prepared:mq", *flags], tmp_path, database) as mq:
        assert results_of(mq, "read_prepared", [(), ()]) == [7, 7]


@needs_postgresql
def test_the_relay_replaces_a_pool_that_a_proxy_has_forgotten(database: dict[str, Any], tmp_path: Path) -> None:
    enqueue = "from library.tasks import title_of; print(title_of.enqueue(1).result(timeout=60))"
    with logmq.testing.Broker() as broker, TcpProxy(f"{database['HOST']}/.s.PGSQL.5432") as proxy:
        direct = variables_for(PROJECT, DATABASE=json.dumps(database), LOGMQ_SERVER=broker.address)
        check([sys.executable, "-m", "django", "migrate", "--run-syncdb"], tmp_path, direct)
        with connected_to(database) as connection:
            connection.execute("INSERT INTO library_book VALUES (1, 'book 1')")

        host, port = proxy.address.split(":")
        proxied = {"DATABASE": json.dumps(database | {"HOST": host, "PORT": port, "OPTIONS": {"pool": True}})}
        with subprocess.Popen([sys.executable, *WORKER], cwd=tmp_path, env=environment(direct | proxied)) as worker:
            try:
                for _ in range(2):
                    assert "book 1" in check([sys.executable, "-m", "django", "shell", "-c", enqueue], tmp_path, direct)
                    proxy.forget()
            finally:
                worker.kill()
