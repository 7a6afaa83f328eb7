"""Real workers whose jobs are given up in a slow query, or lose their database session."""

import pytest
import sqlalchemy as sa
from tests.support.waiting import until

pytestmark = pytest.mark.needs("postgresql")

POSTGRESQL = {
    "SLOW": "SELECT pg_sleep(120)",
    "COUNT": "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()",
    "PROCEDURE": "CREATE FUNCTION slow(int) RETURNS void LANGUAGE sql AS '{SLOW}'",
}
MARIADB = {
    "SLOW": "SELECT benchmark(600000, sleep(0.01))",  # one long sleep would notice that its client is gone
    "COUNT": "SELECT count(*) FROM information_schema.PROCESSLIST WHERE DB = database() AND INFO RLIKE '^SELECT bench'",
    "PROCEDURE": "CREATE PROCEDURE slow(number INT) {SLOW}",
}
COMMON = "django sqlalchemy sync_to_async to_thread"
OF_MYSQL = "callproc call connector aiomysql"


def wait_for_no_query(url, statements):
    with sa.create_engine(url, poolclass=sa.NullPool, isolation_level="AUTOCOMMIT").connect() as connection:
        until(lambda: not connection.scalar(sa.text(statements["COUNT"])), 10, failure="a query is still running")


@pytest.mark.parametrize(
    ("driver", "slots", "cause", "ways"),
    [
        ("psycopg", "concurrency", "limit", f"{COMMON} driver own_loop executor async_engine asyncpg"),
        ("psycopg", "concurrency", "stop", "driver asyncio_run to_thread async_engine asyncpg"),
        ("psycopg", "processes", "limit", f"{COMMON} driver async_engine asyncpg slow_clean_up"),
        ("psycopg2", "concurrency", "limit", f"{COMMON} callproc"),
        pytest.param("psycopg2", "processes", "limit", "django sqlalchemy driver", marks=pytest.mark.release),
        ("psycopg2", "processes", "stop", "django to_thread"),
        pytest.param("pymysql", "concurrency", "stop", f"{COMMON} {OF_MYSQL}", marks=pytest.mark.needs("mariadb")),
        pytest.param(
            "pymysql",
            "processes",
            "limit",
            f"django sqlalchemy {OF_MYSQL}",
            marks=[pytest.mark.needs("mariadb"), pytest.mark.release],
        ),
    ],
)
def test_a_job_that_is_given_up_leaves_no_query_running(check, new_database, driver, slots, cause, ways):
    server, statements = ("mariadb", MARIADB) if driver == "pymysql" else ("postgresql", POSTGRESQL)
    url = new_database(server).replace("psycopg", driver)
    with sa.create_engine(url, poolclass=sa.NullPool).begin() as connection:
        connection.exec_driver_sql(statements["PROCEDURE"].format(**statements))
    output = check("slow_jobs.py", slots, cause, *ways.split(), URL=url, **statements)
    wait_for_no_query(url, statements)

    assert "could not cancel" not in output
    if cause == "limit":
        timeouts = [line for line in output.splitlines() if line.startswith("result:") and "time limit" in line]
        assert len(timeouts) == len(ways.split()), output


@pytest.mark.parametrize(
    ("driver", "server", "cause", "state"),
    [
        ("psycopg", "postgresql", "limit", "failed"),
        ("psycopg", "postgresql", "cancel atomic", "cancelled"),
        ("psycopg", "postgresql", "stop", "ready"),
        pytest.param("psycopg", "pgbouncer", "cancel", "cancelled", marks=pytest.mark.needs("pgbouncer")),
        pytest.param(
            "psycopg2", "pgbouncer", "cancel", "cancelled", marks=[pytest.mark.needs("pgbouncer"), pytest.mark.release]
        ),
        pytest.param("pymysql", "mariadb", "cancel", "cancelled", marks=pytest.mark.needs("mariadb")),
    ],
)
def test_an_interrupted_job_can_use_its_connection_to_clean_up(check, request, driver, server, cause, state):
    """An error of the clean-up is logged, and does not change the outcome."""
    fixture = request.getfixturevalue
    url = fixture("pgbouncer_url") if server == "pgbouncer" else fixture("new_database")(server)
    statements = MARIADB if server == "mariadb" else POSTGRESQL
    output = check("cleaning_up.py", *cause.split(), URL=url.replace("psycopg", driver), **statements)

    assert "LookupError: the clean-up has got 42" in output, output
    assert "ordinary exception" not in output
    assert f"state: {state}" in output


def test_a_driver_that_the_job_imports(check, new_database):
    url = new_database("postgresql")
    assert "time limit" in check("late_import.py", URL=url, **POSTGRESQL)
    wait_for_no_query(url, POSTGRESQL)


@pytest.mark.slow
@pytest.mark.parametrize("slots", ["concurrency", "processes"])
def test_a_task_of_the_django_backend_leaves_no_query_running(check, new_database, slots):
    url = new_database("postgresql")
    check("django_jobs.py", "backend", slots, URL=url, **POSTGRESQL)
    wait_for_no_query(url, POSTGRESQL)


@pytest.mark.parametrize("kind", ["mq", pytest.param("backend", marks=pytest.mark.slow)])
def test_djangos_orm_reconnects_within_asyncio_run(check, shared_url, kind):
    check("django_jobs.py", kind, "lost", URL=shared_url)
