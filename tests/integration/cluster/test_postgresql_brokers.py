"""Brokers on PostgreSQL: with a pooler, an outage, a full disk and a bucket, and on the dump of an earlier release."""

import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from uuid import uuid4

import httpx2
import pytest
from tests.faults.small_disk import fill, small_disk
from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.support.pgbouncer import pgbouncer_before
from tests.support.ports import free_ports
from tests.support.postgresql import postgresql_server
from tests.support.postgresql_fixtures import create_database, new_url, run_sql
from tests.support.waiting import until

from logmq import Client
from logmq.storage.cluster.services.connecting import connect_kv

pytestmark = pytest.mark.needs("postgresql")

PARTITIONS = range(8)


def start(directory, url, *flags):
    return BrokerProcess(directory / "unused", f"--cluster={url}", f"--port={free_ports(1)[0]}", *flags)


def client_of(*brokers):
    return Client(",".join(f"127.0.0.1:{broker.port}" for broker in brokers), timeout=120)


def send_to_all(mq, value):
    for partition in PARTITIONS:
        mq.topic("t").send(value, partition=partition)


def values_in(mq):
    return sorted(message.value for message in mq.topic("t").read())


@pytest.mark.needs("pgbouncer")
def test_a_killed_broker_is_replaced_behind_a_pooler(tmp_path, postgresql_directory):
    """Without waiting for its lease, and with small and large commits."""
    values, lease = [b"a", b"b" * 300_000, b"c"], "--cluster-lease-ms=600s"
    with pgbouncer_before(postgresql_directory) as pooler:
        url = new_url(pooler)
        with start(tmp_path, url, lease) as first, start(tmp_path, url, lease) as second, client_of(second) as mq:
            mq.create_topic("t", partitions=len(PARTITIONS))
            send_to_all(mq, values[0])
            send_to_all(mq, values[1])
            first.kill()
            send_to_all(mq, values[2])
            assert values_in(mq) == sorted(values * len(PARTITIONS))


def test_both_brokers_return_after_an_outage_that_outlasts_their_leases(tmp_path, postgresql_directory):
    """The requests that the network has held arrive afterwards."""
    schema, lease = f"s{uuid4().hex}", "--cluster-lease-ms=3s"

    def lease_count(condition):
        return len(run_sql(postgresql_directory, f"select key from {schema}.leases where {condition}"))

    with TcpProxy(f"{postgresql_directory}/.s.PGSQL.5432") as proxy:
        url = f"postgresql://app@{proxy.address}/app?schema={schema}"
        with start(tmp_path, url, lease) as first, start(tmp_path, url, lease) as second:
            with client_of(first, second) as mq:
                mq.create_topic("t", partitions=len(PARTITIONS))
                send_to_all(mq, b"a")
                proxy.freeze()
                until(lambda: lease_count("expires > now() - interval '1 s'") == 0, pause_s=0.2)
                proxy.mend()
                send_to_all(mq, b"b")
                assert values_in(mq) == sorted([b"a", b"b"] * len(PARTITIONS))
            until(lambda: lease_count("true") == 2, pause_s=0.2)


@pytest.mark.needs("tmpfs")
def test_a_full_database_is_reported_until_it_has_space(tmp_path):
    """Meanwhile readers are served, and a send waits."""
    value = b"b" + os.urandom(100_000)
    with postgresql_server() as directory, small_disk(Path(directory, "small"), 16 << 20) as disk:
        create_database(directory)
        shutil.chown(disk, "nobody")
        run_sql(directory, f"create tablespace small owner app location '{disk}'")
        run_sql(directory, "alter user app set default_tablespace = small")
        with start(tmp_path, new_url(directory)) as broker, client_of(broker) as mq, ThreadPoolExecutor() as threads:

            def is_reported():
                answer = httpx2.get(f"http://127.0.0.1:{broker.port}/broker", verify=False).raise_for_status()
                return sum("PostgreSQL is full" in problem for problem in answer.json()["problems"])

            mq.topic("t").send(b"a")
            fill(disk / "filler")
            sending = threads.submit(mq.topic("t").send, value)
            try:
                until(is_reported, pause_s=0.2)
                assert values_in(mq) == [b"a"]
                assert not sending.done()
                broker.output.wait_for("this broker cannot use PostgreSQL")
                assert is_reported() == 1
            finally:
                (disk / "filler").unlink()

            sending.result()
            assert values_in(mq) == [b"a", value]
            until(lambda: not is_reported(), pause_s=0.2)


def test_a_bucket_alone_is_enough(tmp_path, postgresql_directory, postgresql_url):
    """G13: with --objects, the database has no messages, and a recovery replaces it."""
    bucket, schema = f"--objects=file://{tmp_path}/objects", postgresql_url.rpartition("=")[2]
    with start(tmp_path, postgresql_url, bucket) as broker, client_of(broker) as mq:
        mq.topic("t").send(b"a")
        broker.kill()
    assert run_sql(postgresql_directory, f"select name from {schema}.objects") == []
    run_sql(postgresql_directory, f"drop schema {schema} cascade")

    assert logmq("cluster", "recover", f"--cluster={postgresql_url}", bucket)[0] == 0
    with start(tmp_path, postgresql_url, bucket) as broker, client_of(broker) as mq:
        assert values_in(mq) == [b"a"]


def new_database(directory):
    name = f"d{uuid4().hex}"
    run_sql(directory, f"create database {name}")
    return name, f"postgresql://postgres@/{name}?host={directory}"


@pytest.fixture
def restored(tmp_path, postgresql_directory):
    name, url = new_database(postgresql_directory)
    unpack("postgresql-killed.tar.xz", tmp_path)
    run_sql(postgresql_directory, (tmp_path / "dump.sql").read_text(), name)
    return name, url


def test_the_dump_of_the_first_version_opens_whole(tmp_path, restored):
    """Its last message and its offset are in no checkpoint."""
    _, url = restored
    assert logmq("cluster", "recover", f"--cluster={url}", "--replacement")[0] == 0
    with start(tmp_path, url) as broker, client_of(broker) as mq:
        mq.topic("t").send(b"d")
        assert values_in(mq) == [b"a", b"b" * 300_000, b"c", b"d"]
        assert broker.ask(b"COMMITTED billing t") == [b"OFFSET 2"]


async def test_a_stored_schema_equals_a_new_one(postgresql_directory, restored):
    """So a change of schema.sql needs a new version, and an upgrade."""
    query = """
        select pg_get_functiondef(oid) from pg_proc where pronamespace = 'logmq'::regnamespace
        union select indexdef from pg_indexes where schemaname = 'logmq'
        union select concat(table_name, column_name, data_type) from information_schema.columns
        where table_schema = 'logmq' order by 1
    """
    definitions = []
    for name, url in (restored, new_database(postgresql_directory)):
        await (await connect_kv(url)).close()
        definitions.append(run_sql(postgresql_directory, query, name))
    assert definitions[0] == definitions[1]


@pytest.mark.release
def test_copied_jobs_outlast_the_loss_of_all_brokers_and_can_be_deleted(tmp_path, postgresql_directory):
    url, flags = new_url(postgresql_directory), ("--cluster-lease-ms=600s", "--retention-check-interval-ms=1s")
    with start(tmp_path, url, *flags) as first, start(tmp_path, url, *flags) as second:
        with client_of(first, second) as mq:
            mq.create_topic("t", partitions=len(PARTITIONS), settings={"retention.ms": "2s"})
            mq.queue("g", "t").create()
            for partition in PARTITIONS:
                mq.topic("t").send(b"old", partition=partition, delay=3600)
            send_to_all(mq, b"done")
            jobs = mq.topic("t").jobs("g")
            for _ in PARTITIONS:
                next(jobs).done()
            jobs.close()
            until(lambda: not values_in(mq), pause_s=0.5)
        first.kill()
        with start(tmp_path, url, *flags) as third, client_of(third) as mq:
            second.kill()
            trimmed = httpx2.delete(f"http://127.0.0.1:{third.port}/topics/t/records?before=0:2", timeout=60)
            assert trimmed.is_success, trimmed.text
            mq.queue("g", "t").retry_all("delayed")
            assert [job.value for job in mq.worker("g", ["t"]).take(20)] == [b"old"] * (len(PARTITIONS) - 1)
