"""What only PostgreSQL can do to a cluster's keys and objects. Their contract is in test_services.py."""

import asyncio
import os
import shutil
import signal
from contextlib import AsyncExitStack, closing, suppress
from functools import partial
from pathlib import Path

import psycopg
import pytest
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.support.certificates import Authority
from tests.support.pgbouncer import pgbouncer_before
from tests.support.ports import free_ports
from tests.support.postgresql import postgresql_server
from tests.support.postgresql_fixtures import create_database, new_url, run_sql
from tests.support.waiting import eventually, turns, until

from logmq.errors import StartupError
from logmq.limits import MIB
from logmq.storage.cluster.services.postgresql import database
from logmq.storage.cluster.services.postgresql.kv import PostgresKV
from logmq.storage.cluster.services.postgresql.objects import PostgresObjects
from logmq.storage.cluster.services.postgresql.pool import KeptConnections
from logmq.storage.cluster.services.services import ObjectMissing, ServiceRefused, ServiceTimeout, until_answered

pytestmark = [pytest.mark.needs("postgresql"), pytest.mark.usefixtures("patient_postgresql_calls")]


class Server:
    """Over TCP, the user `guarded` needs TLS and a password."""

    def __init__(self, directory, port):
        self.directory = directory
        self.port = port

    def sql(self, statement):
        return run_sql(self.directory, statement)

    def set(self, name, value):
        self.sql(f"alter system set {name} = '{value}'")
        self.sql("select pg_reload_conf()")
        until(lambda: self.sql(f"show {name}") == [(value,)])

    def waiting_for_standby(self):
        return self.sql("select pid from pg_stat_activity where wait_event = 'SyncRep'")


@pytest.fixture(scope="module")
def server():
    (port,) = free_ports(1)
    with postgresql_server(port) as directory:
        create_database(directory)
        server = Server(directory, port)
        server.sql("create user guarded password 'p@ss-word' in role app; create user powerless")
        pair = Authority(Path(directory)).sign("server")
        for source, name in [(pair.certificate, "server.crt"), (pair.key, "server.key")]:
            file = Path(shutil.copy(source, Path(directory, "data", name)))
            file.chmod(0o600)
            shutil.chown(file, Path(directory).stat().st_uid)
        rules = ["local all all trust", "hostssl all guarded all scram-sha-256", "host all app,powerless all trust"]
        Path(directory, "data/pg_hba.conf").write_text("\n".join(rules))
        server.set("ssl", "on")
        yield server


@pytest.fixture
def url(server):
    return new_url(server.directory)


@pytest.fixture
def schema(url):
    return url.rpartition("=")[2]


@pytest.fixture
async def connect():
    async with AsyncExitStack() as stack:

        async def connect(url):
            kv = await PostgresKV.connect(url)
            stack.push_async_callback(kv.close)
            return kv

        yield connect


def with_setting(url, name, value):
    return f"{url}&options=-c%20{name}%3D{value}"


# -- the start ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("isolation", ["read%5C%20committed", "serializable"])
async def test_several_create_the_schema_and_commit_at_once(connect, url, isolation):
    """Whatever the default isolation is. Their revisions have no gaps."""
    url = with_setting(url, "default_transaction_isolation", isolation)
    brokers = await asyncio.gather(*(connect(url) for _ in range(5)))
    revisions = await asyncio.gather(*(until_answered(partial(kv.commit, {}, {"a": b""})) for kv in brokers * 4))
    assert sorted(revisions) == list(range(1, 21))


async def test_clusters_share_a_database(connect, server):
    """Each has its own keys. A user without rights can use a schema that was made for it."""
    server.sql("create schema given authorization powerless")
    first = await connect(new_url(server.directory))
    second = await connect(f"postgresql://powerless@127.0.0.1:{server.port}/app?schema=given")
    await first.commit({}, {"a": b""})
    assert await second.under("") == {}


@pytest.mark.parametrize(
    "query",
    [
        "sslmode=require&channel_binding=require",
        "sslmode=verify-full&sslrootcert={}/authority.pem",
        "pgbouncer=true&connection_limit=1",
    ],
)
async def test_the_urls_of_providers_work(connect, server, query):
    """With TLS, also for objects that fill the socket's buffers."""
    kv = await connect(f"postgres://guarded:p%40ss-word@127.0.0.1:{server.port}/app?{query.format(server.directory)}")
    objects, data = PostgresObjects(kv.database), os.urandom(8 * MIB)
    await objects.put("large", data)
    for size in (8_100, 16_300, 16_400, 32_700, 70_000, len(data)):
        assert await objects.get("large", 0, size) == data[:size]


@pytest.mark.parametrize(
    ("address", "cause"),
    [
        ("guarded:secret@{}/app", "password authentication failed"),
        ("guarded:secret@{}/app?sslmode=disable", "no encryption"),
        ("app:secret@{}/other", 'database "other" does not exist'),
        ("app:secret@{}/app?sslmode=verify-full&sslrootcert=/nowhere", "root certificate"),
        ("powerless@{}/app?schema=denied&password=secret", "grant this user CREATE"),
        ("app:secret@{}/app?options=-c%20default_transaction_read_only%3Don", "read-only"),
    ],
)
async def test_a_mistake_names_its_cause(connect, server, monkeypatch, address, cause):
    """And not the password."""
    monkeypatch.setattr(database, "_START_TIMEOUT_S", 0)
    with pytest.raises(StartupError, match=cause) as raised:
        await connect("postgresql://" + address.format(f"127.0.0.1:{server.port}"))
    assert "secret" not in str(raised.value)


async def test_foreign_tables_and_newer_versions_are_left_alone(connect, server, url, schema):
    """The start is refused."""
    server.sql(f"create schema {schema} authorization app; create table {schema}.objects ()")
    with pytest.raises(StartupError, match="a schema of its own"):
        await connect(url)

    server.sql(f"drop table {schema}.objects")
    await connect(url)
    server.sql(f"update {schema}.logmq_format set version = 1000")
    with pytest.raises(StartupError, match="upgrade LogMQ"):
        await connect(url)


async def test_two_ways_to_one_server_are_no_split(connect, server, schema):
    """As with two poolers. If the one in use fails, the other takes its place."""
    with TcpProxy(f"127.0.0.1:{server.port}") as proxy:
        kv = await connect(f"postgresql://app@127.0.0.1:{server.port},{proxy.address}/app?schema={schema}")
        assert await kv.split_problem() is None
    assert await until_answered(partial(kv.commit, {}, {"a": b""}))


async def test_a_provider_may_hide_the_timeline(connect, server, url):
    """Then each run of the server counts as another timeline."""
    server.sql("revoke execute on function pg_control_system from public")
    try:
        kv = await connect(url)
    finally:
        server.sql("grant execute on function pg_control_system to public")
    assert kv.database.server.timeline.startswith(kv.database.server.token)


# -- durability --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("default", "used"), [("off", "on"), ("local", "on"), ("remote_write", "on"), ("remote_apply", "remote_apply")]
)
async def test_commits_are_synchronous(connect, server, url, schema, default, used):
    """A deferred trigger notes the setting at the moment of each commit."""
    kv = await connect(with_setting(url, "synchronous_commit", default))
    server.sql(f"""
        set role app; set search_path = {schema};
        create table used (setting text);
        create function note() returns trigger language plpgsql as
            $$ begin insert into {schema}.used values (current_setting('synchronous_commit')); return null; end $$;
        create constraint trigger noting after insert on keys initially deferred for each row execute function note();
        create constraint trigger noting after insert on objects initially deferred for each row execute function note()
    """)
    await kv.commit({}, {"a": b""})
    await PostgresObjects(kv.database).put("a", b"")
    assert server.sql(f"select * from {schema}.used") == [(used,)] * 2


async def test_a_commit_that_the_standby_lacks_is_not_reported(connect, server, url):
    """If its wait is cancelled, PostgreSQL reports success and shows it to readers."""
    kv = await connect(with_setting(url, "client_min_messages", "error"))
    server.set("synchronous_standby_names", "absent")
    try:
        server.sql("checkpoint")  # the checkpointer puts the setting into effect
        committing = asyncio.create_task(kv.commit({}, {"a": b"1"}))
        await eventually(server.waiting_for_standby, 0.02)
        server.sql("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'")
        with pytest.raises(ServiceTimeout):
            await committing

        reading = asyncio.create_task(until_answered(lambda: kv.get("a")))
        await eventually(lambda: reading.done() or server.waiting_for_standby(), 0.02)
        assert not reading.done()
    finally:
        server.set("synchronous_standby_names", "")
    assert await reading == (b"1", 1)


async def test_an_object_is_stored_with_its_commit_or_not_at_all(connect, url):
    """So no head can name a missing object."""
    kv = await connect(url)
    objects = PostgresObjects(kv.database)
    assert await kv.commit_with_object({"head": 0}, {"head": b"1"}, "first", b"1")
    assert not await kv.commit_with_object({"head": 0}, {"head": b"2"}, "second", b"2")
    assert await objects.get("first", 0, 10) == b"1"
    with pytest.raises(ObjectMissing):
        await objects.get("second", 0, 10)


# -- faults ------------------------------------------------------------------------------------------------------------


async def test_a_frozen_broker_holds_no_lock(connect, server, url):
    """Whether it stops in the middle of a request or of an answer. This test blocks its loop."""
    kv = await connect(url)
    objects, data = PostgresObjects(kv.database), bytes(4 * MIB)
    await objects.put("large", data)
    ((pid,),) = await kv.database.query("select pg_backend_pid()")
    stuck = f"""
        select backend_xid, (select count(*) from pg_locks where pid = {pid} and locktype <> 'virtualxid')
        from pg_stat_activity where pid = {pid} and state = 'active' and wait_event = '{{}}'
    """
    for request, event in [(objects.get("large", 0, len(data)), "ClientWrite"), (objects.put("b", data), "ClientRead")]:
        os.kill(pid, signal.SIGSTOP)  # or it might keep up with the whole request
        asking = asyncio.create_task(request)
        await turns()
        os.kill(pid, signal.SIGCONT)
        ((transaction, lock_count),) = until(lambda: server.sql(stuck.format(event)))  # noqa: B023
        assert (transaction, lock_count) == (None, 0)
        await asking


async def test_a_change_that_finds_no_space_is_a_problem_until_it_is_made(connect, server, url, schema):
    """Such as a new topic. Other changes may still fit."""
    kv = await connect(url)
    server.sql(f"""
        set search_path = {schema};
        create function refuse() returns trigger language plpgsql as $$ begin raise disk_full; end $$;
        create trigger quota before insert on keys for each row when (new.key = 'topic') execute function refuse()
    """)
    with pytest.raises(ServiceRefused):
        await kv.commit({}, {"topic": b""})
    await kv.commit({}, {"other": b""})
    assert kv.problems.messages() == ["PostgreSQL is full: give it more space (disk_full)"]

    server.sql(f"drop trigger quota on {schema}.keys")
    await kv.commit({}, {"topic": b""})
    assert kv.problems.messages() == []


async def test_a_server_that_turns_read_only_is_noticed(connect, server, url):
    """Even by reads, which could be stale. Afterwards it is used again."""
    kv = await connect(url)
    server.set("default_transaction_read_only", "on")
    try:
        for _ in range(2):  # on the old connection, and on a new one
            with pytest.raises(ServiceTimeout, match="read-only"):
                await kv.get("a")
    finally:
        server.set("default_transaction_read_only", "off")
    assert await kv.commit({}, {"a": b""})


@pytest.mark.parametrize("fault", ["rewound", "replaced"])
async def test_a_database_that_changes_under_a_connection_is_refused(connect, server, url, schema, fault):
    """For good, although its revisions repeat."""
    kv = await connect(url)
    await kv.commit({}, {"a": b"ours"})
    server.sql(f"update {schema}.counter set revision = 0" if fault == "rewound" else f"drop schema {schema} cascade")
    other = await connect(url)
    if fault == "replaced":
        await other.commit({}, {"a": b"theirs"})

    with pytest.raises(ServiceTimeout):
        await kv.commit({"a": 1}, {"a": b"wrong"})
    for _ in range(2):
        with pytest.raises(ServiceRefused, match="replaced or restored"):
            await PostgresObjects(kv.database).get("a", 0, 1)
        await other.commit({}, {})
    assert (await other.get("a")).value != b"wrong"


@pytest.mark.parametrize("change", ["server = 'former', expires = '2000-01-01'", "expires = '2999-01-01'"])
async def test_a_lease_starts_again_on_another_clock(connect, server, url, schema, change):
    """Neither the time of an outage nor a difference between the clocks counts."""
    kv = await connect(url)
    await kv.announce("a", b"", 600)
    server.sql(f"update {schema}.leases set {change}")
    assert 300 < await kv.lease_left_s("a") <= 600


async def test_a_silently_dropped_connection_is_replaced(connect, server, schema, monkeypatch):
    """Long before the statement's timeout."""
    with TcpProxy(f"127.0.0.1:{server.port}") as proxy:
        kv = await connect(f"postgresql://app@{proxy.address}/app?schema={schema}")
        proxy.forget()
        monkeypatch.setattr("logmq.runtime.liveness.SILENCE_S", 2.0)
        with pytest.raises(ServiceTimeout, match="new connections work"):
            await kv.get("a")
        assert await until_answered(partial(kv.get, "a")) is None


async def test_a_slow_statement_keeps_its_connection(connect, server, url, schema, monkeypatch):
    """Although new connections work."""
    kv = await connect(url)
    monkeypatch.setattr("logmq.runtime.liveness.SILENCE_S", 2.0)
    assert await kv.database.query(f'select "{schema}".last_revision() from pg_sleep(3.5)') == [(0,)]


def test_a_kept_connection_works_on_the_next_event_loop(server, url, schema):
    """At the connection limit. The answer to its unfinished statement is not taken for that of the next."""
    server.sql(f"create user {schema} in role app connection limit 1")
    url = url.replace("app@", f"{schema}@")

    async def live(value):
        kv = await PostgresKV.connect(url, kept=kept)
        presence = await kv.announce("a", value, 60)
        is_renewed, stored = await asyncio.gather(presence.renew(), kv.get("a"))
        assert is_renewed and stored.value == value

        unfinished = asyncio.create_task(kv.database.query("select 1 from pg_sleep(0.3)"))
        await turns(1)
        await kv.close()
        with pytest.raises(ServiceTimeout):
            await unfinished

    with closing(KeptConnections()) as kept:
        asyncio.run(live(b"first"))
        server.sql(f"alter user {schema} connection limit 0")
        asyncio.run(live(b"second"))


@pytest.mark.parametrize("change", ["update {}.counter set revision = 0", "update {}.leases set expires = now()"])
async def test_a_quiet_poll_notices_what_no_commit_shows(connect, server, url, schema, change):
    kv = await connect(url)
    await kv.announce("a", b"", 600)
    assert [await kv.revision() for _ in range(3)] == [1, 1, 1]
    assert await kv.is_current("a", 1)

    server.sql(change.format(schema))
    with suppress(ServiceTimeout):
        assert await kv.revision() == 2
        assert not await kv.is_current("a", 1)
    assert kv.is_broken == ("counter" in change)


@pytest.mark.needs("pgbouncer")
@pytest.mark.parametrize(("user", "project"), [("postgres.abc", ".abc"), ("postgres", ""), ("app", "")])
async def test_the_part_of_a_name_that_a_pooler_removes_is_the_project(connect, server, schema, user, project):
    with pgbouncer_before(server.directory) as pooler:
        kv = await connect(f"postgresql://{user}@/app?host={pooler}&schema={schema}")
    assert (kv.run.user, kv.run.project) == (user, project)


# -- a good guest ------------------------------------------------------------------------------------------------------


async def test_the_connections_are_few(connect, server, url, schema):
    """However many calls are made or cancelled."""
    kv = await connect(f"{url}&application_name={schema}")
    objects = PostgresObjects(kv.database)
    calls = [
        asyncio.create_task(call)
        for name in map(str, range(30))
        for call in (kv.get(name), kv.commit({}, {name: b""}), objects.put(name, b""))
    ]
    await turns(1)
    calls.pop(0).cancel()
    await asyncio.gather(*calls)
    assert len(server.sql(f"select pid from pg_stat_activity where application_name = '{schema}'")) <= 5


async def test_a_long_transaction_does_not_slow_down_the_keys(connect, server, url, schema):
    """A commit and a read touch few pages, although old versions fill more than a hundred."""
    await connect(url)
    with psycopg.connect(url.partition("&")[0]) as application:
        application.execute("select pg_current_xact_id()")
        server.sql(f"""
            do $$ begin
                set synchronous_commit = off; set enable_seqscan = off; set enable_bitmapscan = off; set jit = off;
                for i in 1 .. 10000 loop perform {schema}.write_keys('{{a}}', '{{1}}'); commit; end loop;
            end $$
        """)
        server.sql(f"analyze {schema}.keys, {schema}.counter")
        page_counts = f"""
            select sum(pg_stat_get_xact_blocks_fetched(oid)) from pg_class where relnamespace = '{schema}'::regnamespace
        """
        server.sql(f"""
            do $$ declare token text := {schema}.server_token(); n bigint; k bytea[]; v bytea[]; r bigint[]; begin
                call {schema}.commit_keys(token, 0, '{{a}}', '{{10000}}', '{{a}}', '{{2}}', null, null, n);
                call {schema}.read_keys(token, 0, '{{""}}', null, n, k, v, r);
                assert r = '{{10001}}';
                assert ({page_counts}) between 1 and 50, ({page_counts});
            end $$
        """)
