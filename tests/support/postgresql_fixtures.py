"""Fixtures for clusters on PostgreSQL. A test that uses them is marked `needs("postgresql")`."""

from collections.abc import Iterator
from uuid import uuid4

import psycopg
import pytest
from tests.support.postgresql import postgresql_server


def run_sql(directory: str, statement: str, database: str = "app") -> list[tuple]:
    """Run a statement as the superuser."""
    with psycopg.connect(host=directory, user="postgres", dbname=database, autocommit=True) as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else []


def create_database(directory: str) -> None:
    """The database `app`, which belongs to an ordinary user of that name."""
    run_sql(directory, "create user app", "postgres")
    run_sql(directory, "create database app owner app", "postgres")


def new_url(directory: str) -> str:
    """The address of a schema that does not exist yet."""
    return f"postgresql://app@/app?host={directory}&schema=s{uuid4().hex}"


@pytest.fixture(scope="session")
def postgresql_directory() -> Iterator[str]:
    """The directory with the socket of a server that the tests share."""
    with postgresql_server() as directory:
        create_database(directory)
        yield directory


@pytest.fixture
def postgresql_url(postgresql_directory: str) -> str:
    return new_url(postgresql_directory)
