"""A relay finds the table where the application does, however the engine is configured, and also behind PgBouncer."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from uuid import uuid4

import psycopg
import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine
from tests.integration.outbox.shop import Shop, at_step, relay_batch
from tests.support.waiting import until

import logmq

pytestmark = pytest.mark.needs("postgresql")

SET = "SET search_path = tenant"
SET_LOCAL = "SET LOCAL search_path = tenant"
IN_TENANT = {"schema_translate_map": {None: "tenant"}}
SERIALIZABLE = {"isolation_level": "SERIALIZABLE"}
DRIVERS = ["psycopg", "psycopg_async", "asyncpg"]


def listen(event: str, statement: str, engine) -> None:
    def run(connection, *arguments):
        if event == "before_cursor_execute":
            arguments[0].execute(statement)
        elif isinstance(connection, sa.Connection):
            connection.exec_driver_sql(statement)
        else:
            with closing(connection.cursor()) as cursor:
                cursor.execute(statement)

    sa.event.listen(engine, event, run)


SETTINGS = {
    "connect": partial(listen, "connect", SET),
    "checkout": partial(listen, "checkout", SET),
    "checkout, local": partial(listen, "checkout", SET_LOCAL),
    "engine_connect": partial(listen, "engine_connect", SET_LOCAL),
    "begin": partial(listen, "begin", SET_LOCAL),
    "before_cursor_execute": partial(listen, "before_cursor_execute", SET_LOCAL),
    "options": lambda engine: engine.update_execution_options(**IN_TENANT, yield_per=10),
}


class Tenant:
    """Enqueues into the schema `tenant`. `public` has the table too, so that a wrong schema causes no error."""

    def __init__(self, broker, url: str, stack: ExitStack) -> None:
        self.url = sa.make_url(url)
        self._stack = stack
        self._broker = broker
        engine = sa.create_engine(url, poolclass=sa.NullPool)
        self.web = self._shop(engine.execution_options(**IN_TENANT))
        self.execute("DROP SCHEMA IF EXISTS tenant CASCADE")
        self.execute("CREATE SCHEMA tenant")
        self.web.metadata.create_all(engine)
        self.web.metadata.create_all(self.web.engine)

    def _shop(self, engine) -> Shop:
        return Shop(self._stack.enter_context(logmq.Client(self._broker.address)), engine)

    def execute(self, statement: str) -> None:
        with self.web.engine.begin() as connection:
            connection.exec_driver_sql(statement)

    def start_relay(self, driver: str = "psycopg", **options) -> sa.Engine:
        url = self.url.set(drivername=f"postgresql+{driver}")
        if driver == "psycopg":
            engine = sa.create_engine(url, **options)
            self._stack.callback(engine.dispose)
        else:
            engine = create_async_engine(url, **options).sync_engine
        self.worker = self._shop(engine)
        self.relay = self.worker.outbox._relay(self.worker.log)
        self._stack.callback(self.relay._table.disconnect)
        return engine

    def check_relaying(self) -> None:
        for order in range(2):
            with self.web.engine.begin() as connection:
                job = self.web.outbox.enqueue(connection, self.web.ship, order)
            assert self.worker.ship.job(job.uuid).status().state == "ready"
            # psycopg prepares a statement when it has run five times.
            assert [self.relay.relay_batch() for _ in range(4)] == [True, False, False, False]
            assert self.web.outbox._find(job.uuid) is None
        assert len(list(self._broker.topic("tasks.queue.default").read())) == 2


@pytest.fixture
def tenant(logmq_own_broker, shared_url):
    with ExitStack() as stack:
        yield Tenant(logmq_own_broker, shared_url, stack)


@pytest.fixture
def pooled_tenant(logmq_own_broker, pgbouncer_url):
    with ExitStack() as stack:
        yield Tenant(logmq_own_broker, pgbouncer_url, stack)


@pytest.mark.parametrize("driver", ["psycopg", pytest.param("psycopg_async", marks=pytest.mark.release), "asyncpg"])
@pytest.mark.parametrize("setting", SETTINGS)
def test_a_setting_applies_even_if_the_relay_has_already_connected(tenant, driver, setting):
    engine = tenant.start_relay(driver)
    assert not tenant.relay.relay_batch()
    SETTINGS[setting](engine)
    tenant.check_relaying()


@pytest.mark.needs("pgbouncer")
@pytest.mark.parametrize("driver", [pytest.param("psycopg", marks=pytest.mark.release), "asyncpg"])
@pytest.mark.parametrize("setting", SETTINGS)
def test_behind_pgbouncer(pooled_tenant, driver, setting):
    """With the engine that SQLAlchemy's manual recommends for it."""
    arguments = {"prepared_statement_name_func": lambda: uuid4().hex} if driver == "asyncpg" else {}
    SETTINGS[setting](pooled_tenant.start_relay(driver, poolclass=sa.NullPool, connect_args=arguments))
    pooled_tenant.check_relaying()


@pytest.mark.needs("pgbouncer")
@pytest.mark.parametrize("setting", ["checkout", "begin", "options"])
def test_behind_pgbouncer_with_an_exhausted_pool(pooled_tenant, setting):
    engine = pooled_tenant.start_relay(pool_size=1, max_overflow=0, pool_timeout=0)
    SETTINGS[setting](engine)
    with engine.connect():
        pooled_tenant.check_relaying()


@pytest.mark.needs("pgbouncer")
def test_behind_pgbouncer_with_a_pool_and_without_asyncpgs_caches(pooled_tenant):
    arguments = {"statement_cache_size": 0, "prepared_statement_cache_size": 0}
    pooled_tenant.start_relay("asyncpg", connect_args=arguments, execution_options=IN_TENANT)
    pooled_tenant.check_relaying()


def test_a_creator_applies(tenant):
    address = {"host": tenant.url.query["host"], "dbname": tenant.url.database, "user": "postgres"}
    tenant.start_relay(creator=lambda: psycopg.connect(**address, options="-c search_path=tenant"))
    tenant.check_relaying()


@pytest.mark.parametrize("event", ["checkout", "begin"])
def test_a_setting_for_row_level_security_applies(tenant, event):
    tenant.execute("ALTER TABLE tenant.logmq_outbox ENABLE ROW LEVEL SECURITY")
    tenant.execute("CREATE POLICY own ON tenant.logmq_outbox USING (current_setting('app.tenant', true) = 'acme')")
    role = f"role_{uuid4().hex}"
    tenant.execute(f"CREATE ROLE {role} IN ROLE pg_read_all_data, pg_write_all_data")

    engine = tenant.start_relay(connect_args={"options": f"-c role={role} -c search_path=tenant"})
    listen(event, "SET LOCAL app.tenant = 'acme'", engine)
    tenant.check_relaying()


def test_the_first_connection_of_the_applications_pool_keeps_its_setting(tenant):
    engine = tenant.start_relay()
    SETTINGS["connect"](engine)
    tenant.relay.relay_batch()
    with engine.connect() as connection:
        assert connection.scalar(sa.text("SHOW search_path")) == "tenant"


@pytest.mark.parametrize(
    ("setting", "pool", "expected"),
    [
        ("connect", sa.QueuePool, ["after_cursor_execute"]),
        ("checkout", sa.QueuePool, ["checkout", "after_cursor_execute", "commit"]),
        ("begin", sa.NullPool, ["after_cursor_execute", "after_cursor_execute", "commit"]),
    ],
)
def test_an_idle_relay_does_no_more_than_the_setting_needs(tenant, setting, pool, expected):
    engine = tenant.start_relay(poolclass=pool)
    SETTINGS[setting](engine)
    events = []
    for name in ("connect", "checkout", "after_cursor_execute", "commit"):
        sa.event.listen(engine, name, lambda *_, name=name: events.append(name))

    for _ in range(3):
        events.clear()
        tenant.relay.relay_batch()
    assert events == expected


@pytest.mark.parametrize("setting", ["checkout", "begin"])
def test_a_transaction_is_repeated_after_a_serialization_failure(tenant, setting):
    engine = tenant.start_relay()
    SETTINGS[setting](engine)
    listen(setting, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", engine)
    tenant.web.order(1)
    waiting = sa.text("SELECT count(*) FROM pg_locks WHERE NOT granted")
    with ThreadPoolExecutor() as pool, tenant.web.engine.begin() as other:
        other.exec_driver_sql("UPDATE tenant.logmq_outbox SET try_count = 0")
        relayed = pool.submit(tenant.relay.relay_batch)
        until(lambda: relayed.done() or other.scalar(waiting))
    assert relayed.result()


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize(
    ("event", "options"),
    [
        ("checkout", SERIALIZABLE),
        ("engine_connect", SERIALIZABLE),
        ("begin", SERIALIZABLE),
        ("begin", {"execution_options": SERIALIZABLE}),
    ],
)
def test_polling_does_not_fail_a_serializable_transaction(tenant, driver, event, options):
    engine = tenant.start_relay(driver, **options)
    listen(event, "SELECT set_config('search_path', 'tenant', true)", engine)
    tenant.execute("CREATE TABLE tenant.prices AS SELECT 1 AS price")

    web = sa.create_engine(tenant.url, poolclass=sa.NullPool, execution_options=IN_TENANT, **SERIALIZABLE)
    with web.begin() as connection:
        connection.exec_driver_sql("SELECT * FROM tenant.prices")
        with web.begin() as other:
            other.exec_driver_sql("UPDATE tenant.prices SET price = 2")
        assert [tenant.relay.relay_batch() for _ in range(2)] == [False, False]
        tenant.web.outbox.enqueue(connection, tenant.web.ship, 1)
    assert tenant.relay.relay_batch()


def test_a_local_setting_has_no_effect_if_the_engine_has_no_transactions(tenant):
    engine = tenant.start_relay(isolation_level="AUTOCOMMIT", connect_args={"options": "-c search_path=tenant"})
    listen("begin", "SET LOCAL search_path = public", engine)
    tenant.check_relaying()


def test_the_application_keeps_its_isolation_level(tenant):
    engine = tenant.start_relay(**SERIALIZABLE)
    tenant.relay.relay_batch()
    with engine.connect() as connection:
        assert connection.get_isolation_level() == "SERIALIZABLE"


def test_the_server_ends_the_transaction_of_a_frozen_relay(tenant):
    frozen, thawed = threading.Event(), threading.Event()
    engine = tenant.start_relay()
    SETTINGS["begin"](engine)
    at_step(engine, "during the claim", lambda: frozen.set() or thawed.wait())
    tenant.web.order(1)

    with ThreadPoolExecutor() as pool:
        relayed = pool.submit(tenant.relay.relay_batch)
        try:
            until(lambda: frozen.is_set() or relayed.done())
            assert pool.submit(relay_batch, tenant.web).result(60)
        finally:
            thawed.set()
    assert isinstance(relayed.exception(), sa.exc.DBAPIError)
