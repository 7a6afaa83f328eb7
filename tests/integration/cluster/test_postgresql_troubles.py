"""Two brokers with the default lease, through the ordinary troubles of a managed database. Run with -s for figures.

These take real time. tests/simulation/product/test_database_troubles.py has quick counterparts.
"""

import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import httpx2
import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.on_postgresql import brokers_on, command, rejoining, url_of
from tests.integration.cluster.tcp_proxy import Direction, TcpProxy
from tests.support.pgbouncer import pgbouncer_before
from tests.support.postgresql_fixtures import run_sql
from tests.support.standbys import postgresql_servers
from tests.support.waiting import until

import logmq

pytestmark = [pytest.mark.needs("postgresql"), pytest.mark.release, pytest.mark.timeout(300)]

DEFAULT_LEASE = "--cluster-lease-ms=6s"
WITH_LOGINS = "--authentication=required"
LOGIN = {"user": "root", "password": "a long enough password"}


@pytest.fixture
def servers():
    with postgresql_servers() as servers:
        yield servers


def add_user(url: str, tmp_path) -> None:
    (tmp_path / "password").write_text(LOGIN["password"])
    command(url, "user", "add", "root", "--superuser", f"--password-file={tmp_path}/password", f"--cluster={url}")


@contextmanager
def repeating(work, thread_count: int = 1):
    is_over = threading.Event()

    def repeat():
        while not is_over.is_set():
            work()

    with ThreadPoolExecutor(thread_count) as threads:
        running = [threads.submit(repeat) for _ in range(thread_count)]
        try:
            yield
        finally:
            is_over.set()
        for one in running:
            one.result()


def statuses(brokers: Brokers, path: str) -> set[int]:
    return {httpx2.get(f"http://127.0.0.1:{port}/{path}", verify=False).status_code for port in brokers.ports}


def check_nothing_lost(mq: logmq.Client, values: list[bytes]) -> None:
    assert [message.value for message in mq.topic("t").read()] == values
    assert not mq.describe_topic("t").loss_epoch


@pytest.mark.needs("pgbouncer")
def test_a_busy_pooler_evicts_nobody(servers, tmp_path):
    """Each statement waits for 1 to 2 s. Sends go on, although they need recently confirmed access rules."""

    def query():
        run_sql(pooler, "select pg_sleep(0.5)")

    with pgbouncer_before(servers.address, pool_size=2) as pooler:
        add_user(url := url_of(pooler), tmp_path)
        with (
            brokers_on(url, tmp_path, DEFAULT_LEASE, WITH_LOGINS) as brokers,
            logmq.Client(brokers.servers, **LOGIN) as mq,
        ):
            mq.topic("t").send(b"a")
            time.sleep(2)  # a new topic makes the brokers reload the rules
            with repeating(query, thread_count=8):
                began_s = time.monotonic()
                for _ in range(12):
                    mq.topic("t").send(b"a")
                print(f"a send takes {(time.monotonic() - began_s) / 12:.1f} s")
            for broker in brokers.running.values():
                assert "no longer a member" not in broker.output.text
            check_nothing_lost(mq, [b"a"] * 13)


@pytest.mark.parametrize("stall_s", [7, 40])
def test_brokers_keep_their_connections_through_a_stall(servers, tmp_path, stall_s):
    """At the connection limit, where they would get none back."""
    with brokers_on(url_of(servers.address), tmp_path, DEFAULT_LEASE) as brokers, logmq.Client(brokers.servers) as mq:
        mq.topic("t").send(b"before")
        run_sql(servers.address, "alter user app connection limit 0")
        theirs = run_sql(servers.address, "select pid from pg_stat_activity where application_name = 'logmq'")
        with ExitStack() as stall:
            for (pid,) in theirs:
                os.kill(pid, signal.SIGSTOP)
                stall.callback(os.kill, pid, signal.SIGCONT)
            time.sleep(stall_s)
        mq.topic("t").send(b"after")
        until(lambda: statuses(brokers, "readyz") == {200}, pause_s=0.1)
        check_nothing_lost(mq, [b"before", b"after"])


def test_brokers_stay_healthy_through_a_long_failover(servers, tmp_path):
    """So no supervisor replaces them, and they can vouch for the new primary."""
    standby = servers.synchronous_standby()
    with brokers_on(url_of(servers.address), tmp_path, DEFAULT_LEASE) as brokers, logmq.Client(brokers.servers) as mq:
        mq.topic("t").send(b"before")
        with rejoining(brokers):
            servers.crash()
            for _ in range(30):
                time.sleep(2)
                assert statuses(brokers, "healthz") == {200}
            assert statuses(brokers, "readyz") == {503}
            servers.fail_over(standby)
            promoted_s = time.monotonic()
            mq.topic("t").send(b"after")
            print(f"sends continue {time.monotonic() - promoted_s:.1f} s after the promotion")
        check_nothing_lost(mq, [b"before", b"after"])


def test_a_server_gets_a_new_name(servers, tmp_path):
    with brokers_on(url_of(servers.address, "logmq"), tmp_path, DEFAULT_LEASE) as brokers:
        with logmq.Client(brokers.servers) as mq:
            mq.topic("t").send(b"before")
        cluster_id = httpx2.get(f"http://127.0.0.1:{brokers.ports[0]}/broker", verify=False).json()["cluster_id"]
    servers.restart()

    url = url_of(servers.new_name("renamed"), "logmq")
    assert f"LOGMQ_CLUSTER_ID={cluster_id}" in command(url, "serve", "--port=0", code=1)
    with (
        brokers_on(url, tmp_path, DEFAULT_LEASE, f"--cluster-id={cluster_id}") as brokers,
        logmq.Client(brokers.servers) as mq,
    ):
        check_nothing_lost(mq, [b"before"])
        command(url, "cluster", "status")


def test_sends_continue_after_a_synchronous_promotion(servers, tmp_path):
    """The simulation asserts the pause, which here depends on the machine."""
    standby = servers.synchronous_standby()
    with brokers_on(url_of(servers.address), tmp_path, DEFAULT_LEASE) as brokers, logmq.Client(brokers.servers) as mq:
        mq.topic("t").send(b"before")
        servers.crash()
        with ThreadPoolExecutor() as threads:
            sending = threads.submit(mq.topic("t").send, b"after")
            servers.fail_over(standby)
            promoted_s = time.monotonic()
            sending.result()
        print(f"sends continue {time.monotonic() - promoted_s:.1f} s after the promotion")
        check_nothing_lost(mq, [b"before", b"after"])


def download_rate(proxy: TcpProxy) -> float:
    time.sleep(5)  # the last checkpoints and reports of the start
    before = dict(proxy.sizes)
    time.sleep(20)
    upload, download = [(proxy.sizes[direction] - before[direction]) / 20 for direction in Direction]
    print(f"{download:.0f} bytes a second down, and {upload:.0f} up")
    return download


def test_idle_brokers_download_little(servers, tmp_path):
    with TcpProxy(f"{servers.address}/.s.PGSQL.5432") as proxy:
        add_user(url := f"postgresql://app@{proxy.address}/app", tmp_path)
        with brokers_on(url, tmp_path, DEFAULT_LEASE, WITH_LOGINS):
            rate = download_rate(proxy)
            print(
                len(run_sql(servers.address, "select pid from pg_stat_activity where usename = 'app'")), "connections"
            )
    assert rate < 2000


@pytest.mark.needs("etcd")
def test_idle_brokers_download_little_from_etcd(etcd, tmp_path):
    with TcpProxy(etcd.address) as proxy, Brokers(tmp_path, proxy.address) as brokers:
        brokers.start_some(2)
        assert download_rate(proxy) < 2500
