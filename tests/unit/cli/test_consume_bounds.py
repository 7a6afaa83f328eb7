"""Where `logmq consume` starts and ends, and what it keeps in memory."""

import gc
import io
import re
import select
import shlex
import socket
import socketserver
import threading
import tracemalloc
from collections.abc import Callable
from contextlib import suppress

import httpx2
import pytest
from tests.unit.cli import stored_messages
from tests.unit.cli.logmq_command import logmq
from tests.unit.cli.stored_messages import store

from logmq.testing import Broker

server = stored_messages.server


class Output(io.RawIOBase):
    """Standard output that passes on what is written."""

    def __init__(self, take: Callable[[bytes], None]) -> None:
        self._take = take

    def writable(self) -> bool:
        return True

    def write(self, data: bytes) -> int:
        self._take(bytes(data))
        return len(data)


@pytest.mark.parametrize(("stored_as", "form"), [("plain", "raw"), ("batch", "raw"), ("batch", "json")])
def test_consume_exits_although_the_topic_grows(
    stored_as: str, form: str, logmq_broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in `logmq consume t | logmq produce t`: only what was there at the start is printed."""
    topic, counts = f"growing-{stored_as}-{form}", []
    assert logmq("topic", "create", topic, "--partitions", "2", "--stored-as", stored_as) == 0
    store(logmq_broker, topic, 6000)

    def feed_back(data: bytes) -> None:
        counts.append(data.count(b"\n"))
        assert sum(counts) <= 6000
        for partition in (0, 1):
            store(logmq_broker, topic, 10, partition=partition)

    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(Output(feed_back)))
    assert logmq("consume", topic, "--format", form) == 0
    assert sum(counts) == 6000


@pytest.mark.parametrize("form", ["raw", "json", "json --decode"])
@pytest.mark.slow
def test_memory_is_freed_without_the_garbage_collector(
    form: str, logmq_broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A reference cycle would keep each response until a collection, which large messages hardly ever cause."""
    topic, sizes = f"large-{len(form)}", []
    for _ in range(4):
        store(logmq_broker, topic, 40, "x" * 100_000)
    output = Output(lambda _: sizes.append(tracemalloc.get_traced_memory()[0]))
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(output))
    gc.disable()
    tracemalloc.start()
    try:
        assert logmq("consume", topic, "--format", *form.split()) == 0
    finally:
        tracemalloc.stop()
        gc.enable()
    assert sizes[-1] - sizes[2] < 6_000_000


@pytest.mark.parametrize("stored_as", ["plain", "batch"])
def test_error_for_deleted_messages_names_the_seek_command(
    stored_as: str, logmq_broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command in the message works as it is printed."""
    topic, group = f"emptied-group-{stored_as}", f"readers-{stored_as}"
    assert logmq("topic", "create", topic, "--partitions", "2", "--stored-as", stored_as) == 0
    for partition in (0, 1):
        store(logmq_broker, topic, 3, "old", partition)
        assert logmq("consume", f"{topic}/{partition}", "--group", group, "--count", "1") == 0
    assert logmq("topic", "empty", topic, "--yes") == 0
    store(logmq_broker, topic, 1, "new", 1)
    capsys.readouterr()
    assert logmq("consume", topic, "--group", group) == 1
    (command,) = re.findall(r"were deleted .* run: logmq (.*)", capsys.readouterr().err)
    assert logmq(*shlex.split(command)) == 0
    assert logmq("consume", topic, "--group", group) == 0
    assert capsys.readouterr().out == "new\n"


class WithoutKafka(socketserver.BaseRequestHandler):
    """A proxy that passes on only the text protocol and HTTP, whose requests begin with a letter."""

    def handle(self) -> None:
        if not self.request.recv(1, socket.MSG_PEEK).isalpha():
            return
        with socket.create_connection(self.server.target) as broker, suppress(OSError):
            while True:
                ready = select.select([self.request, broker], [], [])[0][0]
                if not (data := ready.recv(65536)):
                    return
                (broker if ready is self.request else self.request).sendall(data)


def test_records_are_the_same_if_the_leaders_cannot_be_reached(
    logmq_broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    """As with a tunnel to one broker of a cluster, which then forwards the requests."""
    assert logmq("topic", "create", "tunnelled", "--partitions", "2", "--stored-as", "batch") == 0
    records = [
        {"key": {"base64": "/w=="}, "value": None, "partition": 1, "headers": [{"name": "h", "value": None}] * 2},
        {"key": "", "value": {"base64": "AP8="}, "partition": 0, "timestamp_ms": 5},
    ]
    httpx2.post(f"http://{logmq_broker.address}/topics/tunnelled/records", json={"records": records}).raise_for_status()
    capsys.readouterr()
    assert logmq("consume", "tunnelled", "--format", "json") == 0
    direct = capsys.readouterr().out
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), WithoutKafka) as proxy:
        proxy.target = tuple(logmq_broker.address.rsplit(":", 1))
        threading.Thread(target=proxy.serve_forever, args=(0.01,)).start()
        try:
            assert logmq("consume", "tunnelled", "--format", "json", "--server", str(proxy.server_address[1])) == 0
        finally:
            proxy.shutdown()
    assert (capsys.readouterr().out, direct.count("\n")) == (direct, 2)


@pytest.mark.parametrize("form", ["raw", "json"])
def test_offsets_outside_the_log(form: str, logmq_broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    """Beyond the end there is nothing to print, and a deleted offset is refused, in every format."""
    topic = f"short-{form}"
    store(logmq_broker, topic, 2)
    assert logmq("consume", f"{topic}/0", "--from", "9", "--format", form) == 0
    assert capsys.readouterr() == ("", "")
    assert logmq("topic", "empty", topic, "--yes") == 0
    assert logmq("consume", f"{topic}/0", "--from", "1", "--format", form) == 1
    assert "offset 1 is no longer kept" in capsys.readouterr().err
