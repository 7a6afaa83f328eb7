"""SQLAlchemy's connections in the children of a worker."""

import pytest


@pytest.mark.needs("postgresql")
@pytest.mark.parametrize(("driver", "start"), [("psycopg", "fork"), ("psycopg2", "forkserver inherited")])
def test_children_open_their_own_sessions_and_leave_the_parents_alone(check, new_database, driver, start):
    check("forking.py", *start.split(), URL=new_database("postgresql").replace("psycopg", driver))


@pytest.mark.needs("mariadb")
def test_children_open_their_own_sessions_in_mariadb(check, new_database):
    check("forking.py", "fork", URL=new_database("mariadb"))


@pytest.mark.needs("postgresql")
def test_the_child_of_a_fork_server_keeps_what_it_has_opened_itself(check, new_database):
    check("forking.py", "forkserver", URL=new_database("postgresql"))


def test_sqlite_in_memory_keeps_its_contents(check):
    check("forking_sqlite.py")
