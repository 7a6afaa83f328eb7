"""Live streams: how long a message takes to all subscribers of its topic.

Messages carry the moment at which they were sent. They are produced over a connection of its own, one by one, each when
its time has come; subscribers are plain sockets in one process, read as soon as there is something.
"""

import multiprocessing
import re
import selectors
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress

from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from logmq.client.address import Address
from logmq.load.histogram import LatencyHistogram

_TOPIC = "live"
_SIZE = 100
_RATE = 100
_WARM_UP_S = 2.0
_SENT = re.compile(rb'"value":"(\d{19})')
_RECEIVE_SIZE = 1 << 18


def live(run: Run) -> Rows:
    duration_s = run.seconds(20)
    with run.temporary() as directory, LogMQServer(directory) as server, ExitStack() as stack:
        with server.client() as client:
            client.create(_TOPIC)
        sockets = [stack.enter_context(_subscribe(server.address)) for _ in range(run.count(200))]
        producer = multiprocessing.Process(target=_produce, args=(server.address, _RATE, _WARM_UP_S + duration_s))
        producer.start()
        stack.callback(producer.join)
        _receive(sockets, _WARM_UP_S)
        latency = _receive(sockets, duration_s)
    for percent in (50, 99):
        yield f"a record to 200 subscribers: p{percent}, ms", {"LogMQ": latency.percentile(percent) / 1e6}


def _subscribe(address: Address) -> socket.socket:
    connection = socket.create_connection((address.host, address.port))
    connection.sendall(f"GET /topics/{_TOPIC}/stream HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    while b"id: " not in connection.recv(_RECEIVE_SIZE):
        pass
    connection.setblocking(False)
    return connection


def _receive(sockets: list[socket.socket], duration_s: float) -> LatencyHistogram:
    """Read for a while, and note how many nanoseconds each event took."""
    latency = LatencyHistogram()
    deadline = time.monotonic() + duration_s
    with selectors.DefaultSelector() as selector:
        for connection in sockets:
            selector.register(connection, selectors.EVENT_READ)
        while time.monotonic() < deadline:
            for sent in _events(selector):
                latency.record(time.monotonic_ns() - sent)
    return latency


def _events(selector: selectors.BaseSelector) -> Iterator[int]:
    for key, _ in selector.select(0.1):
        assert isinstance(key.fileobj, socket.socket)
        for sent in _SENT.findall(key.fileobj.recv(_RECEIVE_SIZE)):
            yield int(sent)


def _produce(address: Address, rate: int, duration_s: float) -> None:
    """PRODUCE one by one at an even pace; at high rates some that are due at the same time go out together."""
    with socket.create_connection((address.host, address.port)) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        began, sent = time.monotonic(), 0
        while (now := time.monotonic()) < began + duration_s:
            due = int((now - began) * rate) - sent
            if due <= 0:
                time.sleep(min(1 / rate, 0.001))
                continue
            value = f"{time.monotonic_ns():019d}".ljust(_SIZE, "x")
            connection.sendall(f"PRODUCE {_TOPIC} {value}\n".encode() * due)
            sent += due
            connection.setblocking(False)
            with suppress(BlockingIOError):
                connection.recv(_RECEIVE_SIZE)  # the answers are of no interest
            connection.setblocking(True)
