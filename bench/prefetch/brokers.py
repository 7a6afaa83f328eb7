"""Brokers for which a worker has to wait: on a slow disk, far away, or in a cluster."""

import select
import socket
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.integration.cluster.tcp_proxy import TcpProxy

from bench.peers.logmq import LogMQServer
from bench.postgresql.servers import addresses, new_database, two_brokers
from bench.rounds import Run
from bench.slow_disk import slow_disk


class Addresses(NamedTuple):
    for_producers: str
    for_workers: str


class _Chunk(NamedTuple):
    due_s: float
    receiver: socket.socket
    data: bytes


class DelayingProxy(TcpProxy):
    """Delays each direction by half a round trip. Bytes that are under way do not hold up later ones."""

    def __init__(self, target: str, round_trip_ms: float) -> None:
        super().__init__(target)
        self._delay_s = round_trip_ms / 2000

    def _pass_on(self, pair: tuple[socket.socket, socket.socket]) -> None:
        for one in pair:
            one.settimeout(None)
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        chunks = deque[_Chunk]()
        while True:
            # `select` times out to the microsecond, whereas event loops round to milliseconds.
            timeout_s = max(0, chunks[0].due_s - time.monotonic()) if chunks else None
            senders, _, _ = select.select(pair, [], [], timeout_s)
            for sender in senders:
                if not (data := sender.recv(1 << 16)):
                    return
                chunks.append(_Chunk(time.monotonic() + self._delay_s, pair[1 - pair.index(sender)], data))

            while chunks and chunks[0].due_s <= time.monotonic():
                chunk = chunks.popleft()
                chunk.receiver.sendall(chunk.data)


@contextmanager
def on_slow_disk(run: Run) -> Iterator[Addresses]:
    with slow_disk(), run.temporary() as directory, LogMQServer(directory) as server:
        yield Addresses(str(server.address), str(server.address))


@contextmanager
def far_away(round_trip_ms: float, run: Run) -> Iterator[Addresses]:
    with (
        run.temporary() as directory,
        LogMQServer(directory) as server,
        DelayingProxy(str(server.address), round_trip_ms) as proxy,
    ):
        yield Addresses(str(server.address), proxy.address)


@contextmanager
def on_postgresql(run: Run) -> Iterator[Addresses]:
    with new_database(run) as database, two_brokers(run, database) as brokers:
        yield Addresses(addresses(brokers), addresses(brokers))


@contextmanager
def on_etcd(run: Run) -> Iterator[Addresses]:
    with run.temporary() as directory, Etcd(directory / "etcd") as etcd, Seaweed(directory / "s3") as seaweed:
        seaweed.await_ready()
        with Brokers(directory, etcd.address, "s3://test/prefetch", seaweed.variables) as brokers:
            brokers.start_some(2)
            yield Addresses(brokers.servers, brokers.servers)
