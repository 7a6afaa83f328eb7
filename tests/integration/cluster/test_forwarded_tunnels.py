"""A tunnel is forwarded only to a member, which treats its client as if it had connected there."""

import os
import socket
import ssl
import time
from contextlib import ExitStack, contextmanager, suppress

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.on_postgresql import brokers_on, url_of
from tests.integration.http.test_tunnels import ask
from tests.integration.http.test_tunnels import tunnel as plain_tunnel
from tests.support.certificates import Authority
from tests.support.nginx import Nginx
from tests.support.ports import free_ports, refusing_address
from tests.support.waiting import until
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

import logmq
import logmq.client
from logmq.client.tls import ClientTls
from logmq.peers import MAGIC
from logmq.wire.acl import parse_rule

pytestmark = pytest.mark.needs("postgresql")

PER_ADDRESS_MAX = 12


class Pair:
    """Two brokers with mutual TLS. Their own certificate is a superuser's, which no client may inherit."""

    def __init__(self, brokers, authority, own):
        self.first, self.second = brokers.running.values()
        self._ada = tls_of(authority, authority.sign("ada")).context()
        # The client of `websockets` reads and writes on two threads, which races with the tickets of TLS 1.3.
        self._ada.maximum_version = ssl.TLSVersion.TLSv1_2
        self.admin = logmq.client.Address("127.0.0.1", self.second.port, tls_of(authority, own))

    @contextmanager
    def tunnel(self, source, wanted_port=None, entry=None):
        """Of `ada` at the address `source`; by default through the first broker to the second."""
        port = (entry or self.first).port
        url = f"wss://127.0.0.1:{port}/tunnel?broker=127.0.0.1:{wanted_port or self.second.port}"
        with (
            socket.create_connection(("127.0.0.1", port), source_address=(source, 0)) as plain,
            connect(url, sock=plain, ssl=self._ada, open_timeout=60) as tunnel,
        ):
            yield tunnel


def tls_of(authority, pair):
    return ClientTls(str(authority.file), str(pair.certificate), str(pair.key))


@pytest.fixture(scope="module")
def pair(tmp_path_factory, postgresql_directory):
    directory = tmp_path_factory.mktemp("pair")
    authority = Authority(directory)
    own = authority.sign("broker")
    flags = [
        *("--websocket-tunnel", "--authentication=required", "--superusers=User:CN=broker"),
        *("--tls=require", f"--tls-cert={own.certificate}", f"--tls-key={own.key}"),
        *(f"--tls-client-ca={authority.file}", f"--connections-per-address-max={PER_ADDRESS_MAX}"),
    ]
    with brokers_on(url_of(postgresql_directory), directory, *flags) as brokers:
        yield Pair(brokers, authority, own)


def test_rules_and_the_audit_log_see_the_clients_certificate_and_address(pair):
    with logmq.client.Client(pair.admin) as admin:
        admin.add_acl(parse_rule("allow User:CN=ada all topic:* 127.0.0.2"))
    with pair.tunnel("127.0.0.3") as tunnel:
        assert ask(tunnel, b"CREATE forbidden\n").startswith(b"ERR NOT_AUTHORIZED")
    with pair.tunnel("127.0.0.2") as tunnel:
        assert ask(tunnel, b"CREATE allowed\n").startswith(b"OK")

    line = pair.second.output.wait_for(r".*topic\.create.*done.*allowed.*\n")[0]
    assert "CN=ada" in line
    assert "127.0.0.2" in line


def test_an_address_that_is_no_member_is_never_connected_to(pair):
    with socket.create_server(("127.0.0.1", 0)) as stranger:
        with pytest.raises(InvalidStatus, match="503"), pair.tunnel("127.0.0.4", stranger.getsockname()[1]):
            pass
        stranger.setblocking(False)
        with pytest.raises(BlockingIOError):
            stranger.accept()


def test_no_tunnel_carries_the_protocol_of_the_brokers(pair):
    for broker in (pair.first, pair.second):
        with pair.tunnel("127.0.0.5", broker.port) as tunnel, pytest.raises(ConnectionClosed):
            ask(tunnel, MAGIC + bytes(42))  # a broker would answer that it speaks another version


@pytest.mark.parametrize("full", ["first", "second"])
def test_a_forwarded_tunnel_counts_at_both_brokers(pair, full):
    broker = getattr(pair, full)
    source = "127.0.0.6" if broker is pair.first else "127.0.0.7"
    with ExitStack() as stack:
        for _ in range(PER_ADDRESS_MAX - 1):
            stack.enter_context(pair.tunnel(source, broker.port, entry=broker))
        stack.enter_context(pair.tunnel(source))
        with pytest.raises(InvalidStatus, match="503") as refusal:
            stack.enter_context(pair.tunnel(source))
    assert b"connections_per_address_max" in refusal.value.response.body


def test_a_closed_tunnel_counts_at_neither_broker(pair):
    def is_served():
        with suppress(InvalidStatus), pair.tunnel("127.0.0.9") as tunnel:
            return ask(tunnel, b"PING\n")

    for _ in range(PER_ADDRESS_MAX + 1):
        until(is_served)


def test_a_client_that_does_not_read_is_not_buffered_for(pair):
    """The backpressure passes through both brokers, and ends when the client reads."""
    size = 1_000_000
    count = 64
    with logmq.client.Client(pair.admin) as admin:
        admin.add_acl(parse_rule("allow User:CN=ada read topic:large"))
        admin.produce("large", bytes(size))
    mark = pair.first.memory_mark()
    with pair.tunnel("127.0.0.8") as tunnel:
        tunnel.send(b"CONSUME large 0\n" * count)
        time.sleep(1)  # for a broker without backpressure to fill its memory
        received_size = 0
        while received_size < count * size:
            received_size += len(tunnel.recv(60))
    assert mark.growth_bytes() < count * size / 2


@pytest.mark.needs("nginx")
def test_one_url_reaches_all_leaders_but_no_member_without_the_setting(tmp_path, postgresql_directory):
    with brokers_on(url_of(postgresql_directory), tmp_path, "--insecure", count=1) as brokers:
        (closed,) = brokers.running.values()
        first, second = [brokers.start(variables={"LOGMQ_WEBSOCKET_TUNNEL": "true"}) for _ in range(2)]
        brokers.await_share(closed, first, second)
        with (
            pytest.raises(InvalidStatus, match="503") as refusal,
            plain_tunnel(first, f"?broker=127.0.0.1:{closed.port}"),
        ):
            pass
        assert b"start every broker with --websocket-tunnel" in refusal.value.response.body
        closed.stop()

        values = [os.urandom(500_000) for _ in range(16)]
        with Nginx(tmp_path, [f"127.0.0.1:{first.port}"]) as router, logmq.Client(router.url, timeout=120) as mq:
            mq.create_topic("t", partitions=64)
            for partition in range(64):
                mq.topic("t").send(values[partition] if partition < 16 else b"", partition=partition)
            assert sorted(message.value for message in mq.topic("t").read() if message.value) == sorted(values)
            first.stop()
        assert f"broker=127.0.0.1%3A{second.port}" in router.requests()


@pytest.mark.needs("nginx")
def test_a_standby_with_the_same_unreachable_address_takes_the_clients_over(tmp_path, postgresql_directory):
    flags = ["--insecure", "--websocket-tunnel", f"--advertise={refusing_address()}", "--cluster-lease-ms=30s"]
    flags.append(f"--cluster={url_of(postgresql_directory)}")
    ports = free_ports(2)
    with (
        BrokerProcess(tmp_path / "unused", *flags, f"--port={ports[0]}") as old,
        BrokerProcess(tmp_path / "unused", *flags, f"--port={ports[1]}", await_ready=False) as new,
        Nginx(tmp_path, [f"127.0.0.1:{port}" for port in ports]) as router,
        logmq.Client(router.url, timeout=120) as mq,
    ):
        new.output.wait_for("stands by")
        mq.create_topic("t")
        topic = mq.topic("t")
        topic.send(b"old")
        with topic.jobs("g") as jobs:
            job = next(jobs)
            old.stop()
            topic.send(b"new")
            job.done()
        assert [message.value for message in topic.read()] == [b"old", b"new"]
        assert '" 503 ' in router.requests()
