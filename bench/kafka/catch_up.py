"""Consumers that read a backlog from the disk, and what a producer notices of them.

The clients build their requests by hand, and the consumers decode no records. Eight real consumers would use up a small
machine's processors, and so hide the difference between brokers.
"""

import multiprocessing
import socket
import struct
import time
from collections.abc import Callable
from concurrent.futures import Executor, ProcessPoolExecutor
from pathlib import Path
from typing import NamedTuple

from bench import page_cache
from bench.kafka import client, requests
from bench.peers.process import ServerProcess
from logmq.client.address import Address
from logmq.load.text import payload

CONSUMER_COUNT = 8
"""Each has a partition of its own, so that none finds in the page cache what another has read."""
MESSAGE_SIZE = 1024
_BATCH_SIZE = 64 << 10
_FETCH_SIZE = 1 << 20
"""The default of `max.partition.fetch.bytes`."""
_BACKLOG = "backlog"
_LIVE = "live"
_LIVE_SIZE = 100
_PRODUCER_RATE = 1000
_FROM_DISK_MIN = 0.95
_RETURNED_BYTES_PER_S = 128 << 20
"""How fast a virtual machine returns evicted pages to its host, at least. It does so every two seconds (free page
reporting), and its disk may stand still meanwhile. That is an effect of the eviction, so we wait until it is over."""
_TIMEOUT_S = 60.0
_BATCH_HEADER = struct.Struct(">qi11xi")
"""The base offset, the size of what follows that size, and the last offset delta."""
_BATCH_PREFIX_SIZE = 12


class Figures(NamedTuple):
    bytes_per_s: float
    """The payload that all consumers together have received."""
    from_disk: float
    """What the broker has read from the disk, as a part of that payload."""
    cpu_s_per_byte: float
    alone_s: list[float]
    """The producer's latencies without the consumers."""
    beside_s: list[float]
    """Its latencies during the catch-up."""


class _CatchUp(NamedTuple):
    duration_s: float
    disk_bytes: int
    cpu_s: float
    latencies_s: list[float]


def measure(server: ServerProcess, directory: Path, message_count: int, warm_up_s: float, duration_s: float) -> Figures:
    """Store so many messages for each consumer, and then catch up again and again for so long.

    The producer runs alone after each catch-up, so that both of its figures cover the same time.
    Raises: RuntimeError, if the backlog was not read from the disk, or a request has failed.
    """
    client.create(server.address, _LIVE)
    _fill(server.address, message_count)

    backlog_size = CONSUMER_COUNT * message_count * MESSAGE_SIZE
    alone_s: list[float] = []
    catch_ups: list[_CatchUp] = []
    with ProcessPoolExecutor(CONSUMER_COUNT, multiprocessing.get_context("spawn")) as consumers:
        warm_s = time.monotonic() + warm_up_s
        while time.monotonic() < warm_s:
            _evict_backlog(directory)
            _catch_up(server, consumers, message_count)

        while sum(one.duration_s for one in catch_ups) < duration_s:
            _evict_backlog(directory)
            time.sleep(backlog_size / _RETURNED_BYTES_PER_S)
            catch_ups.append(_catch_up(server, consumers, message_count))
            alone_s += _produce_for(server.address, catch_ups[-1].duration_s)

    size = len(catch_ups) * backlog_size
    from_disk = sum(one.disk_bytes for one in catch_ups) / size
    if from_disk < _FROM_DISK_MIN:
        raise RuntimeError(f"only {from_disk:.0%} of the backlog was read from the disk")
    return Figures(
        bytes_per_s=size / sum(one.duration_s for one in catch_ups),
        from_disk=from_disk,
        cpu_s_per_byte=sum(one.cpu_s for one in catch_ups) / size,
        alone_s=alone_s,
        beside_s=[latency_s for one in catch_ups for latency_s in one.latencies_s],
    )


def _fill(address: Address, message_count: int) -> None:
    client.create(address, _BACKLOG, CONSUMER_COUNT)
    producer = client.producer(address, 50, **{"batch.size": _BATCH_SIZE, "delivery.report.only.error": True})
    value = payload(MESSAGE_SIZE)
    for partition in range(CONSUMER_COUNT):
        sent_count = 0
        while sent_count < message_count:
            try:
                producer.produce(_BACKLOG, value, None, partition)
                sent_count += 1
            except BufferError:
                producer.poll(0.001)
    producer.flush(_TIMEOUT_S)  # the consumers notice if a message is missing


def _evict_backlog(directory: Path) -> None:
    for path in directory.rglob("*.log"):
        if _BACKLOG in str(path.relative_to(directory)):
            page_cache.evict(path)


def _catch_up(server: ServerProcess, consumers: Executor, message_count: int) -> _CatchUp:
    """Read the whole backlog once."""
    disk_bytes = server.disk_read_bytes()
    cpu_s = server.cpu_s()
    began_s = time.monotonic()
    readings = [consumers.submit(_consume, server.address, index, message_count) for index in range(CONSUMER_COUNT)]
    latencies_s = _produce(server.address, until=lambda: all(reading.done() for reading in readings))
    ended_s = max(reading.result() for reading in readings)
    return _CatchUp(ended_s - began_s, server.disk_read_bytes() - disk_bytes, server.cpu_s() - cpu_s, latencies_s)


def _consume(address: Address, partition: int, message_count: int) -> float:
    """Fetch a partition from its start. Returns the time of the end. Raises: RuntimeError, if a message is missing."""
    buffer = memoryview(bytearray(2 * _FETCH_SIZE))
    offset = 0
    with _connect(address) as connection:
        while offset < message_count:
            connection.sendall(requests.fetch(_BACKLOG, partition, offset, _FETCH_SIZE))
            (size,) = struct.unpack(">i", requests.receive(connection, 4))
            connection.recv_into(buffer, size, socket.MSG_WAITALL)
            offset = offset_after(requests.fetched_records(buffer[:size], _BACKLOG), offset)
    return time.monotonic()


def offset_after(records: memoryview, offset: int) -> int:
    """The offset after the last whole batch. Raises: RuntimeError, unless batches follow `offset` without a gap."""
    position = 0
    while position + _BATCH_HEADER.size <= len(records):
        base_offset, size, last_delta = _BATCH_HEADER.unpack_from(records, position)
        if position + _BATCH_PREFIX_SIZE + size > len(records):
            break  # Kafka cuts off the last batch
        if base_offset != offset:
            raise RuntimeError(f"expected offset {offset}, but got {base_offset}")
        position += _BATCH_PREFIX_SIZE + size
        offset += last_delta + 1
    if not position:
        raise RuntimeError(f"there is no batch at offset {offset}")
    return offset


def _produce_for(address: Address, duration_s: float) -> list[float]:
    end_s = time.monotonic() + duration_s
    return _produce(address, until=lambda: time.monotonic() > end_s)


def _produce(address: Address, until: Callable[[], bool]) -> list[float]:
    """Send messages at a fixed rate, all that are due in one batch. Returns the time from due to acknowledged."""
    latencies_s: list[float] = []
    with _connect(address) as connection:
        requests.ask_on(connection, requests.api_versions())
        began_s = time.monotonic()
        while not until():
            time.sleep(max(0.0, began_s + len(latencies_s) / _PRODUCER_RATE - time.monotonic()))
            due = range(len(latencies_s), int((time.monotonic() - began_s) * _PRODUCER_RATE) + 1)
            if due:
                answer = requests.ask_on(connection, requests.produce(_LIVE, _LIVE_SIZE, len(due)))
                elapsed_s = time.monotonic() - began_s
                requests.check_produced(answer, _LIVE)
                latencies_s += [elapsed_s - number / _PRODUCER_RATE for number in due]
    return latencies_s


def _connect(address: Address) -> socket.socket:
    """A blocking socket. With one of Python's timeouts, `MSG_WAITALL` would have no effect."""
    connection = socket.create_connection((address.host, address.port))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", int(_TIMEOUT_S), 0))
    return connection
