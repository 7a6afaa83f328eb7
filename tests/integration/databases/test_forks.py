"""The connections of SQLAlchemy and of plain drivers in the children of a worker."""

import sys

import pytest


@pytest.mark.needs("postgresql")
@pytest.mark.parametrize("driver", ["psycopg", pytest.param("psycopg2", marks=pytest.mark.release)])
def test_children_open_their_own_sessions_and_leave_the_parents_alone(check, new_database, driver):
    check("forking.py", URL=new_database("postgresql").replace("psycopg", driver))


@pytest.mark.needs("mariadb")
def test_children_open_their_own_sessions_in_mariadb(check, new_database):
    check("forking.py", URL=new_database("mariadb"))


def test_sqlite_in_memory_keeps_its_contents(check):
    check("forking_sqlite.py")


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, children are spawned")
@pytest.mark.parametrize(
    ("driver", "server"),
    [
        pytest.param(driver, server, marks=pytest.mark.needs(server))
        for driver, server in [
            ("psycopg", "postgresql"),
            ("psycopg_pool", "postgresql"),
            ("psycopg2", "postgresql"),
            ("asyncpg", "postgresql"),
            ("pymysql", "mariadb"),
        ]
    ],
)
def test_a_job_fails_on_an_inherited_connection_and_the_worker_says_why_once(check, new_database, driver, server):
    """The parent's session goes on, and jobs that do not use the connection run as usual."""
    output = check("forking_drivers.py", driver, URL=new_database(server))

    unused, used = output.split("now the inherited connection")
    assert "lifespan" not in unused
    assert used.count("open the connection or its pool in `lifespan`") == 1
