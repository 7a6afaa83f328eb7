"""Real brokers under a supervisor's health checks: outages of their database, and overlapping deployments."""

import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from itertools import count, pairwise
from select import select
from socketserver import BaseRequestHandler, ThreadingTCPServer

import pytest
from tests.integration.broker import BrokerProcess, run
from tests.integration.cluster.networks import CLIENTS, Networks
from tests.integration.cluster.on_postgresql import url_of
from tests.integration.cluster.processes import Etcd
from tests.integration.deployment import shipped
from tests.support.ports import free_ports
from tests.support.standbys import postgresql_servers
from tests.support.waiting import until

import logmq

PORT = 8080


@pytest.fixture
def servers():
    with postgresql_servers() as servers:
        yield servers


def status_of(path: str, port: int, host: str = "127.0.0.1") -> int:
    with closing(HTTPConnection(host, port, timeout=60)) as connection:
        connection.request("GET", path)
        return connection.getresponse().status


def is_listening(port: int) -> bool:
    with socket.socket() as trial:
        return trial.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def repeating(action):
    """Call `action` again and again while the block runs. It must never raise."""
    ended = threading.Event()

    def repeat():
        while not ended.wait(0.02):
            action()

    with ThreadPoolExecutor() as threads:
        running = threads.submit(repeat)
        try:
            yield
        finally:
            ended.set()
            running.result()


@contextmanager
def router(host: str, targets: list[tuple[str, int] | str]):
    """Yields an address whose connections go to the targets in turn. A string is the path of a Unix socket."""
    turns = count()

    class Relay(BaseRequestHandler):
        def handle(self):
            current = targets.copy()
            target = current[next(turns) % len(current)]
            with suppress(OSError), socket.socket(socket.AF_UNIX if isinstance(target, str) else socket.AF_INET) as far:
                far.connect(target)
                other = {far: self.request, self.request: far}
                for end in other:
                    if end.family == socket.AF_INET:
                        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while data := (source := select(list(other), [], [])[0][0]).recv(65536):
                    other[source].sendall(data)

    with ThreadingTCPServer((host, 0), Relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{host}:{server.server_address[1]}"
        finally:
            server.shutdown()


@pytest.mark.needs("postgresql")
def test_brokers_stay_healthy_while_their_database_is_away(servers, tmp_path):
    """One that starts meanwhile waits too, but must not pass for their replacement.

    A supervisor allows for the one probe that a closing broker may drop.
    """
    url = url_of(servers.address)
    (late_port,) = free_ports(1)
    statuses = []

    def check():
        try:
            statuses.append(status_of("/healthz", member.port))
        except ConnectionResetError:
            statuses.append(None)

    with ExitStack() as stack:
        member = stack.enter_context(BrokerProcess(tmp_path, f"--cluster={url}"))
        assert member.ask(b"PRODUCE t hello") == [b"OK 0"]
        with repeating(check):
            with servers.stopped(servers.primary):
                late = BrokerProcess(tmp_path, f"--cluster={url}", f"--port={late_port}", await_ready=False)
                stack.callback(late.kill)
                for broker, port, health in ((member, member.port, 200), (late, late_port, 503)):
                    broker.output.wait_for("joins the cluster as soon as")
                    assert [status_of(path, port) for path in ("/healthz", "/readyz", "/topics")] == [health, 503, 503]
                    image_check = [sys.executable, *shipped.image().health_check[1:]]
                    assert run(image_check, variables={"LOGMQ_PORT": str(port)})[0] == (0 if health == 200 else 1)
            late.await_ready()
            member.output.wait_for("(?s)rejoins the cluster.*ready on")
        assert set(statuses) <= {200, None} and statuses.count(None) <= 1
        assert late.ask(b"CONSUME t 0") == [b"MESSAGE 0 5 hello"]
        assert "Traceback" not in member.output.text + late.output.text


@pytest.mark.needs("postgresql")
def test_a_client_that_comes_during_the_start_is_served(postgresql_directory, tmp_path):
    (port,) = free_ports(1)
    with BrokerProcess(
        tmp_path, f"--cluster={url_of(postgresql_directory)}", f"--port={port}", await_ready=False
    ) as broker:
        until(lambda: is_listening(port))
        with socket.create_connection(("127.0.0.1", port), 60) as client, client.makefile("rb") as answers:
            client.sendall(b"PRODUCE t hello\n")
            client.shutdown(socket.SHUT_WR)
            assert status_of("/topics", port) == 200
            assert answers.read() == b"OK 0\n"
        broker.await_ready()


@pytest.fixture(scope="module")
def waiting_and_serving(tmp_path_factory):
    """The addresses of a broker whose database is absent, and of one that serves."""
    directory = tmp_path_factory.mktemp("brokers")
    (port,) = free_ports(1)
    absent = f"--cluster={url_of(str(directory))}"
    with (
        BrokerProcess(directory / "unused", absent, f"--port={port}", await_ready=False) as waiting,
        BrokerProcess(directory / "data") as serving,
    ):
        waiting.output.wait_for("joins the cluster as soon as")
        assert serving.ask(b"PRODUCE t hello") == [b"OK 0"]
        yield [("127.0.0.1", port), ("127.0.0.1", serving.port)]


@pytest.mark.parametrize(
    "words", ["topic list", "topic create u", "user list", "produce t x", "produce k x --key k", "consume t --group g"]
)
def test_a_command_finds_the_broker_that_serves(waiting_and_serving, words):
    with router("127.0.0.1", waiting_and_serving) as address:
        code, printed = run([sys.executable, "-m", "logmq", *words.split(), "--server", address])
    assert code == 0, printed


def test_a_waiting_brokers_refusal_leaves_no_doubt(waiting_and_serving):
    """So even a call that must not be carried out twice is repeated."""
    with router("127.0.0.1", waiting_and_serving) as address, logmq.Client(address) as mq:
        with logmq.Client("{}:{}".format(*waiting_and_serving[1])) as direct:
            direct.topic("ticks").schedule("rare", b"tick", cron="0 0 29 2 *")
        mq.topic("ticks").run_schedule("rare")
        assert [message.value for message in mq.topic("ticks").read()] == [b"tick"]


@pytest.fixture
def networks():
    with Networks(["a", "b"]) as networks:
        yield networks


@pytest.fixture(
    params=[
        pytest.param("postgresql", marks=pytest.mark.needs("postgresql")),
        pytest.param("etcd", marks=[pytest.mark.needs("etcd"), pytest.mark.release]),
    ]
)
def services(request, networks, tmp_path):
    """The flags for a cluster whose services all namespaces reach."""
    if request.param == "postgresql":
        yield [f"--cluster={url_of(request.getfixturevalue('postgresql_directory'))}"]
        return
    with Etcd(tmp_path / "etcd") as etcd:
        host, port = etcd.address.split(":")
        with router(networks.address(CLIENTS), [(host, int(port))]) as address:
            yield [f"--cluster=etcd://{address}/test", f"--objects=file://{tmp_path}/objects"]


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize(
    "advertise",
    ["{router}", *(pytest.param(one, marks=pytest.mark.release) for one in (f"127.0.0.1:{PORT}", "none"))],
)
def test_overlapping_deployments_without_a_private_network(networks, services, tmp_path, advertise):
    """The containers have the same settings and host name. No call raises, and every job is done."""
    if advertise == "none" and len(services) == 1:
        advertise = f"{{host}}:{PORT}"  # a Unix socket to the database shows no address
    networks.cut("a", "b")
    targets, sent, done, times = [], [], set(), []

    def start(name: str) -> BrokerProcess:
        advertised = advertise.format(router=address, host=networks.address(name))
        flags = [*services, "--insecure", "--host=0.0.0.0", f"--port={PORT}", f"--advertise={advertised}"]
        broker = BrokerProcess(
            tmp_path, *flags, "--cluster-lease-ms=30s", under=networks.under(name), await_ready=False
        )
        stack.callback(broker.kill)
        broker.output.wait_for("stands by" if targets else "ready on")
        assert status_of("/healthz", PORT, networks.address(name)) == 200
        targets.append((networks.address(name), PORT))
        return broker

    def send():
        value = b"%d" % len(sent)
        mq.topic("t").send(value)
        sent.append(value)
        times.append(time.monotonic())

    def work():
        with mq.topic("t").jobs("workers", timeout=1) as jobs:
            for job in jobs:
                with job:
                    done.add(job.value)

    with ExitStack() as stack:
        address = stack.enter_context(router(networks.address(CLIENTS), targets))
        old = start("a")
        mq = stack.enter_context(logmq.Client(address, timeout=120))
        send()
        with repeating(work):
            with repeating(send):
                for name in "ba":
                    new = start(name)
                    for number in range(4):
                        with logmq.Client(address) as fresh:
                            fresh.create_topic(f"{name}{number}")
                            fresh.topic(f"{name}{number}").send(b"hello")
                    assert (
                        "stands by: broker" in run([sys.executable, "-m", "logmq", "cluster", "status", services[0]])[1]
                    )
                    old.stop()
                    del targets[0]
                    new.await_ready()
                    old = new
            until(lambda: done == set(sent))
        assert [message.value for message in mq.topic("t").read()] == sent
    print(f"the longest pause: {max(b - a for a, b in pairwise(times)):.2f} s")
