"""Priorities in a long backlog: how soon an urgent job starts, and what a backlog of mixed priorities costs."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

from confluent_kafka import Producer

from bench.peers.logmq import LogMQServer
from bench.queues.workers import PAYLOAD, connect, receive_until

_TAKEN_COUNT = 3_000


def urgent_job(directory: Path, count: int) -> dict[str, float]:
    """One urgent job behind a backlog without priorities."""
    with LogMQServer(directory) as server, connect(server) as worker:
        worker.sendall(b"CREATE jobs 1 format=batch\n")
        receive_until(worker, b"\n")
        _fill(server, [0] * count)
        began_s = time.monotonic()
        _take(worker)
        first_s, memory = time.monotonic() - began_s, server.memory_bytes()
        _fill(server, [1])
        began_s = time.monotonic()
        assert _take(worker) == 1
        return {
            "until the first job starts, s": first_s,
            "memory before the urgent job, MB": memory / 1e6,
            "until the most urgent job starts, s": time.monotonic() - began_s,
            "peak memory, MB": server.memory_peak_bytes() / 1e6,
        }


def mixed_jobs(directory: Path, count: int) -> dict[str, float]:
    """A backlog with random priorities from -100 to 100, which a new queue reads; then a crash and a restart."""
    random = Random(1)
    with LogMQServer(directory) as server, connect(server) as worker:
        worker.sendall(b"CREATE jobs 1 format=batch\n")
        receive_until(worker, b"\n")
        _fill(server, [*[random.randint(-100, 99) for _ in range(count)], 100])
        with _pinging(server) as waits_s:
            began_s = time.monotonic()
            while _take(worker) != 100:
                time.sleep(0.05)
            read_s, began_s = time.monotonic() - began_s, time.monotonic()
            taken = [_take(worker) for _ in range(_TAKEN_COUNT)]
            jobs_per_s = _TAKEN_COUNT / (time.monotonic() - began_s)
        assert taken == sorted(taken, reverse=True)
        peak = server.memory_peak_bytes()
        server.kill()
    with LogMQServer(directory) as server, connect(server) as worker:
        assert _take(worker) in {taken[-1], taken[-1] - 1}
        return {
            "until the most urgent job starts, s": read_s,
            "jobs per second": jobs_per_s,
            "longest wait of another client, ms": 1000 * max(waits_s),
            "from the start after `kill -9` to a job, s": time.monotonic() - server.started_s,
            "peak memory, MB": max(peak, server.memory_peak_bytes()) / 1e6,
        }


def _fill(server: LogMQServer, priorities: Iterable[int]) -> None:
    """Each job has its priority as the first word of its value."""
    producer = Producer({"bootstrap.servers": f"{server.address.host}:{server.address.port}"})
    for number, priority in enumerate(priorities, 1):
        text = b"%d" % priority
        headers = [("logmq-job-priority", text)] if priority else []
        producer.produce("jobs", text + b" " + PAYLOAD[len(text) + 1 :], headers=headers)
        if not number % 20_000:
            assert producer.flush(60) == 0
    assert producer.flush(60) == 0


def _take(worker: socket.socket) -> int:
    """Take and finish the next job, and return its priority."""
    worker.settimeout(None)
    worker.sendall(b"TAKE g jobs\n")
    words = receive_until(worker, b"\n").split(b" ")
    worker.sendall(b"DONE g jobs %s\n" % words[1])
    receive_until(worker, b"OK\n")
    return int(words[4])


@contextmanager
def _pinging(server: LogMQServer) -> Iterator[list[float]]:
    """Another client that asks every few milliseconds. Yields how long it has waited for each answer."""
    waits_s: list[float] = []
    is_over = threading.Event()

    def ping() -> None:
        with connect(server) as client:
            while not is_over.wait(0.005):
                began_s = time.monotonic()
                client.sendall(b"PING\n")
                receive_until(client, b"\n")
                waits_s.append(time.monotonic() - began_s)

    thread = threading.Thread(target=ping)
    thread.start()
    try:
        yield waits_s
    finally:
        is_over.set()
        thread.join()
