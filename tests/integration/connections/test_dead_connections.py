"""Real clients and commands whose packets a router drops or delays.

`tests/simulation/product/test_dead_connections.py` proves the time limits. Here, the timeouts are so long that only the
rule for dead connections ends a wait before the test's own limit.
"""

import os
import re
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random

import celery
import httpx2
import pytest
from tests.integration.broker import BrokerProcess, environment
from tests.integration.cluster.networks import Networks
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.integration.output import Output
from tests.support.certificates import Authority
from tests.support.ports import free_ports

import logmq
from logmq.client import Client, ConnectionLost

BROKER = "broker"
NEVER_S = 3600
LIMIT_S = 60


@pytest.fixture
def networks() -> Iterator[Networks]:
    with Networks([BROKER]) as networks:
        yield networks


@contextmanager
def broker_behind(
    networks: Networks, directory: Path, *, has_tls: bool = False, is_http_only: bool = False
) -> Iterator[str]:
    """Yields its URL."""
    host = networks.address(BROKER)
    flags = [f"--host={host}", f"--listen=http://{host}:0", "--insecure"]
    if has_tls:
        pair = Authority(directory).sign("broker")
        flags += f"--tls-cert={pair.certificate}", f"--tls-key={pair.key}"
    with BrokerProcess(directory / "data", *flags, under=networks.under(BROKER)) as broker:
        port = broker.output.wait_for(r":(\d+), for HTTP")[1] if is_http_only else broker.port
        yield f"logmqs://{host}:{port}?verify=no" if has_tls else f"logmq://{host}:{port}"


class Command:
    """`logmq` between two pipes."""

    def __init__(self, stack: ExitStack, url: str, *words: str) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "logmq", *words],
            env=environment({"LOGMQ_SERVER": url}),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        stack.enter_context(self._process)
        stack.callback(self._process.kill)
        self.output = Output(self._process.stdout)

    def write(self, line: str) -> None:
        os.write(self._process.stdin.fileno(), f"{line}\n".encode())

    def finish(self) -> int:
        """End the input, and return the exit code."""
        self._process.stdin.close()
        self.output.join()
        return self._process.wait(LIMIT_S)


@contextmanager
def celery_app(url: str) -> Iterator[celery.Celery]:
    with celery.Celery(broker=url, backend=url, set_as_current=False) as app:
        app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"timeout": NEVER_S}
        try:
            yield app
        finally:
            for client in app.backend._namespace._clients.values():
                client.close()


@pytest.mark.needs("nftables")
@pytest.mark.parametrize("has_tls", [False, True], ids=["tcp", "tls"])
def test_clients_continue_after_silent_drops(networks: Networks, tmp_path: Path, has_tls: bool) -> None:
    with (
        ThreadPoolExecutor(8) as pool,
        broker_behind(networks, tmp_path, has_tls=has_tls) as url,
        logmq.Client(url, timeout=NEVER_S) as mq,
        celery_app(url) as app,
        Client(url) as low_level,
    ):
        topic = mq.topic("t")
        app.backend.mark_as_done("first", 1)
        calls = [lambda: app.send_task("add"), mq.topics, lambda: topic.send(b"")]
        for call in 2 * calls:  # the second send is made on the caller's own connection
            call()
        is_waiting = threading.Event()
        result = pool.submit(app.AsyncResult("second").get, on_interval=is_waiting.set)
        assert is_waiting.wait(LIMIT_S)

        assert networks.drop_connections(BROKER)
        pinging = pool.submit(low_level.ping)
        storing = pool.submit(app.backend.mark_as_done, "second", 2)
        for outcome in [storing, *map(pool.submit, calls)]:
            outcome.result(LIMIT_S)
        assert result.result(LIMIT_S) == 2
        assert isinstance(pinging.exception(LIMIT_S), ConnectionLost)
        assert len(list(topic.read())) == 3


@pytest.mark.needs("nftables")
@pytest.mark.parametrize("is_http_only", [False, True], ids=["all protocols", "http"])
def test_commands_continue_after_silent_drops(networks: Networks, tmp_path: Path, is_http_only: bool) -> None:
    with broker_behind(networks, tmp_path, is_http_only=is_http_only) as url, ExitStack() as stack:
        producer = Command(stack, url, "produce", "t", "--offsets", *(["--key=k"] if is_http_only else []))
        producer.write("before")
        producer.output.wait_for(r"0\n")
        readers = [Command(stack, url, "consume", "t", "-f"), Command(stack, url, "work", "t", "-g", "g", "--", "cat")]
        for reader in readers:
            reader.output.wait_for("before")

        assert networks.drop_connections(BROKER)
        producer.write("afterwards")
        for reader in readers:
            reader.output.wait_for("afterwards")


@pytest.mark.needs("nftables")
@pytest.mark.parametrize("has_tls", [False, True], ids=["tcp", "tls"])
def test_an_upload_may_take_longer_than_the_timeout(networks: Networks, tmp_path: Path, has_tls: bool) -> None:
    """It takes eight seconds. With TLS it runs on the event loop, and without on the caller's thread."""
    value = Random(1).randbytes(500_000)
    with broker_behind(networks, tmp_path, has_tls=has_tls) as url, logmq.Client(url, timeout=5) as mq:
        with logmq.Client(url) as patient:
            patient.topic("t").send(b"")
        networks.limit_rate_to(BROKER, 512)
        topic = mq.topic("t")
        topic.send(b"")
        if has_tls:
            topic.send_many([value])
        else:
            topic.send(value)
        assert [message.value for message in topic.read()] == [b"", b"", value]


@pytest.mark.slow
@pytest.mark.parametrize("flags", [(), ("--key=k",)], ids=["text", "http"])
def test_a_piped_produce_outlasts_a_restart(tmp_path: Path, flags: tuple[str, ...]) -> None:
    with ExitStack() as stack:
        with BrokerProcess(tmp_path, f"--port={free_ports(1)[0]}") as broker:
            producer = Command(stack, f"127.0.0.1:{broker.port}", "produce", "t", "--offsets", *flags)
            producer.write("before")
            producer.output.wait_for(r"0\n")
        time.sleep(0.2)  # the input has to pause
        producer.write("afterwards")
        producer.output.wait_for("retrying")
        with BrokerProcess(tmp_path, f"--port={broker.port}"):
            producer.output.wait_for(r"\n(0/)?1\n")


def long_pipe(stack: ExitStack, url: str, *flags: str) -> Command:
    """A `produce` that has stored `a` and `b` with a pause between them."""
    producer = Command(stack, url, "produce", "t", "--offsets", *flags)
    producer.write("a")
    producer.output.wait_for_count("\n", 1)
    time.sleep(0.3)
    producer.write("b")
    producer.output.wait_for_count("\n", 2)
    return producer


class LostAcknowledgement(TcpProxy):
    """Once a request with the word `lost` is answered, it is cut until it is mended."""

    def __init__(self, target: str) -> None:
        super().__init__(target)
        self.has_happened = threading.Event()

    def _pass_on(self, pair) -> None:
        client, server = pair
        while data := (source := select.select(pair, [], [])[0][0]).recv(1 << 16):
            (server if source is client else client).sendall(data)
            if b"lost" in data and not self.has_happened.is_set():
                select.select([server], [], [], LIMIT_S)
                self.cut()
                self.has_happened.set()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "flags", "crashes", "code"),
    [
        ("batch", (), True, 0),
        ("batch", ("--key=k", "--header=h=v"), False, 0),
        ("plain", (), False, 3),
    ],
)
def test_piped_lines_in_flight_are_stored_once(tmp_path: Path, form: str, flags, crashes: bool, code: int) -> None:
    with ExitStack() as stack:
        broker = stack.enter_context(BrokerProcess(tmp_path, f"--port={free_ports(1)[0]}"))
        url = f"127.0.0.1:{broker.port}"
        assert broker.ask(f"CREATE t 1 format={form}".encode())[0].startswith(b"OK")
        proxy = stack.enter_context(LostAcknowledgement(url))
        producer = long_pipe(stack, proxy.address, *flags)
        producer.write("lost\nc")
        assert proxy.has_happened.wait(LIMIT_S)
        if crashes:
            broker.kill()
            stack.enter_context(BrokerProcess(tmp_path, f"--port={broker.port}"))
        proxy.mend()

        assert producer.finish() == code
        messages = list(stack.enter_context(logmq.Client(url)).topic("t").read())
    assert [message.value for message in messages] == [b"a", b"b", b"lost", b"c"]
    assert (messages[3].key, messages[3].headers) == (messages[0].key, messages[0].headers)
    if code:
        assert "the lines before line 3 are stored; lines 3 to 4 may or may not be" in producer.output.text
    else:
        assert re.findall(r"(?m)^(?:0/)?(\d+)$", producer.output.text) == [str(one.offset) for one in messages]


@pytest.mark.parametrize("flags", [(), ("--key=k", "--delay=1s")])
def test_all_lines_of_a_pipe_have_the_time_of_the_broker(logmq_own_broker, flags) -> None:
    """The command's clock is two days behind."""
    logmq_own_broker.move_time(2 * 86_400)
    with ExitStack() as stack:
        assert long_pipe(stack, logmq_own_broker.address, *flags).finish() == 0

    topic = logmq_own_broker.topic("t")
    first, second = topic.read()
    assert 0 < second.timestamp_ms - first.timestamp_ms < 3_600_000
    assert [message.value for message in topic.read(start=second.timestamp)] == [b"b"]
    page = httpx2.get(f"http://{logmq_own_broker.address}/topics/t/records?offset=1", verify=False).json()
    assert page["records"][0]["timestamp_ms"] == second.timestamp_ms


def test_a_piped_job_needs_no_header_for_its_arrival(logmq_own_broker) -> None:
    with ExitStack() as stack:
        assert long_pipe(stack, logmq_own_broker.address, "--header=logmq-job-expires=1h").finish() == 0

    first, second = logmq_own_broker.topic("t").read()
    assert second.raw_headers == first.raw_headers


@pytest.mark.slow
def test_a_long_pipe_reports_a_refused_line(tmp_path: Path) -> None:
    with BrokerProcess(tmp_path) as broker, ExitStack() as stack:
        assert broker.ask(b"CREATE t 1 max.message.bytes=1024")[0].startswith(b"OK")
        producer = long_pipe(stack, f"127.0.0.1:{broker.port}")
        producer.write(f"c\n{'x' * 2000}\nd")
        assert producer.finish() == 1
    assert re.search("line 4 was refused.*\n.*the other lines up to 5 are stored", producer.output.text)


@pytest.mark.slow
def test_a_command_uses_the_first_server_that_answers(tmp_path: Path) -> None:
    with BrokerProcess(tmp_path) as broker, TcpProxy(f"127.0.0.1:{broker.port}") as gone, ExitStack() as stack:
        gone.cut()
        assert Command(stack, f"{gone.address},127.0.0.1:{broker.port}", "produce", "t", "a").finish() == 0


@pytest.mark.slow
def test_a_frozen_broker_does_not_hold_up_celerys_get(tmp_path: Path) -> None:
    with (
        ThreadPoolExecutor(1) as pool,
        BrokerProcess(tmp_path) as broker,
        celery_app(f"logmq://127.0.0.1:{broker.port}") as app,
    ):
        app.backend.mark_as_done("first", 1)
        os.kill(broker.pid, signal.SIGSTOP)
        try:
            error = pool.submit(app.AsyncResult("second").get, timeout=1).exception(LIMIT_S)
        finally:
            os.kill(broker.pid, signal.SIGCONT)
    assert isinstance(error, celery.exceptions.TimeoutError)
