"""SQLAlchemy's connections in the children of a worker."""

import pytest


@pytest.mark.needs("postgresql")
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_children_open_their_own_sessions_and_leave_the_parents_alone(check, new_database, driver):
    check("forking.py", URL=new_database("postgresql").replace("psycopg", driver))


@pytest.mark.needs("mariadb")
def test_children_open_their_own_sessions_in_mariadb(check, new_database):
    check("forking.py", URL=new_database("mariadb"))


def test_sqlite_in_memory_keeps_its_contents(check):
    check("forking_sqlite.py")
