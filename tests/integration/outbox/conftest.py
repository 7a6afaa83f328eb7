"""Each test that takes `database_url` runs on SQLite, PostgreSQL and MariaDB."""

from uuid import uuid4

import pytest
import sqlalchemy as sa
from tests.integration.outbox.shop import new_shop
from tests.support.mariadb import mariadb_server
from tests.support.pgbouncer import pgbouncer_before
from tests.support.postgresql import postgresql_server

_SERVERS = [pytest.param(name, marks=pytest.mark.needs(name)) for name in ("postgresql", "mariadb")]


@pytest.fixture(scope="session")
def postgresql():
    with postgresql_server(is_durable=False) as socket_directory:
        yield f"postgresql+psycopg://postgres@/postgres?host={socket_directory}"


@pytest.fixture(scope="session")
def mariadb():
    with mariadb_server() as socket:
        yield f"mysql+pymysql://root@localhost/mysql?unix_socket={socket}"


def _create_database(server_url: str) -> str:
    name = f"test_{uuid4().hex}"
    server = sa.create_engine(server_url, isolation_level="AUTOCOMMIT", poolclass=sa.NullPool)
    with server.connect() as connection:
        connection.exec_driver_sql(f"CREATE DATABASE {name}")
    return server.url.set(database=name).render_as_string()


@pytest.fixture
def new_database(request, tmp_path):
    """A function that creates an empty database of the given kind, and returns its URL."""

    def create(kind: str) -> str:
        if kind == "sqlite":
            return f"sqlite:///{tmp_path}/app.db"
        return _create_database(request.getfixturevalue(kind))

    return create


@pytest.fixture(params=["sqlite", *_SERVERS])
def database_url(request, new_database) -> str:
    return new_database(request.param)


@pytest.fixture(params=_SERVERS)
def server_url(request, new_database) -> str:
    return new_database(request.param)


@pytest.fixture
def serializable_url(new_database) -> str:
    """A PostgreSQL database in which even a statement in autocommit mode is serializable."""
    url = new_database("postgresql")
    engine = sa.create_engine(url, poolclass=sa.NullPool)
    with engine.begin() as connection:
        setting = "default_transaction_isolation = serializable"
        connection.exec_driver_sql(f"ALTER DATABASE {engine.url.database} SET {setting}")
    return url


@pytest.fixture(scope="module")
def shared_url(postgresql) -> str:
    """One database for all tests of a file, which is quicker."""
    return _create_database(postgresql)


@pytest.fixture
def pgbouncer_url(shared_url):
    url = sa.make_url(shared_url)
    with pgbouncer_before(url.query["host"]) as socket_directory:
        yield url.update_query_dict({"host": socket_directory}).render_as_string()


@pytest.fixture
def engine(database_url):
    engine = sa.create_engine(database_url)
    yield engine
    engine.dispose()


@pytest.fixture
def shop(logmq_own_broker, engine):
    return new_shop(logmq_own_broker, engine)
