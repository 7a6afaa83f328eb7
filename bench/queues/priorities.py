"""Priorities in a long backlog: how soon an urgent job starts, and what a backlog of mixed priorities costs."""

import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from itertools import repeat
from pathlib import Path
from random import Random

from confluent_kafka import Producer

from bench.peers.logmq import LogMQServer
from bench.queues.workers import PAYLOAD, connect, receive_until
from logmq import Client

_TAKEN_COUNT = 3_000
_FIRST_COUNT = 1_000
"""Jobs that are sent before the worker starts, so that it always finds one."""
_URGENT = 50


def urgent_job(directory: Path, count: int, priority: int) -> dict[str, float]:
    """While a worker runs, a backlog with one priority is sent, and then an urgent job."""
    starts: list[float] = []
    urgent_start = Future[float]()

    def work(worker: socket.socket) -> None:
        if _take(worker) == _URGENT:
            urgent_start.set_result(time.monotonic())
        starts.append(time.monotonic())

    with LogMQServer(directory) as server, Client(f"{server.address.host}:{server.address.port}") as client:
        _create(server, "jobs")
        jobs = client.topic("jobs")
        jobs.send_many(repeat(_value(priority), _FIRST_COUNT), priority=priority or None)
        with _repeating(server, work), _repeating(server, _work_elsewhere) as waits_s:
            jobs.send_many(repeat(_value(priority), count - _FIRST_COUNT), priority=priority or None)
            memory = server.memory_bytes()
            waits_s.clear()
            jobs.send(_value(_URGENT), priority=_URGENT)
            sent_s = time.monotonic()
            started_s = urgent_start.result(120)
            time.sleep(count / 5_000_000)  # storing the queue's state may still hold up the other group
        return {
            "until the most urgent job starts, s": max(0.0, started_s - sent_s),
            "jobs that start before it": sum([sent_s < one < started_s for one in starts]),
            "longest job of another group, ms": 1000 * max(waits_s, default=0),
            "memory before the urgent job, MB": memory / 1e6,
            "peak memory, MB": server.memory_peak_bytes() / 1e6,
        }


def mixed_jobs(directory: Path, count: int) -> dict[str, float]:
    """A backlog with random priorities from -100 to 100, which a new queue reads; then a crash and a restart."""
    random = Random(1)
    with LogMQServer(directory) as server, connect(server) as worker:
        _fill(server, "jobs", [*[random.randint(-100, 99) for _ in range(count)], 100])
        _fill(server, "usual", repeat(0, count))
        with _repeating(server, _work_elsewhere) as waits_s:
            began_s = time.monotonic()
            while _take(worker) != 100:
                time.sleep(0.05)
            read_s = time.monotonic() - began_s
            taken, jobs_per_s = _take_many(worker, b"g jobs")
            _, usual_per_s = _take_many(worker, b"g usual")
        assert taken == sorted(taken, reverse=True)
        peak = server.memory_peak_bytes()
        server.kill()
    with LogMQServer(directory) as server, connect(server) as worker:
        assert _take(worker) in {taken[-1], taken[-1] - 1}
        return {
            "until the most urgent job starts, s": read_s,
            "jobs per second": jobs_per_s,
            "ratio to a backlog without priorities": jobs_per_s / usual_per_s,
            "longest job of another group, ms": 1000 * max(waits_s),
            "from the start after `kill -9` to a job, s": time.monotonic() - server.started_s,
            "peak memory, MB": max(peak, server.memory_peak_bytes()) / 1e6,
        }


def _value(priority: int) -> bytes:
    """Each job has its priority as the first word of its value."""
    word = b"%d " % priority
    return word + PAYLOAD[len(word) :]


def _create(server: LogMQServer, topic: str) -> None:
    with connect(server) as admin:
        admin.sendall(f"CREATE {topic} 1 format=batch\n".encode())
        receive_until(admin, b"\n")


def _fill(server: LogMQServer, topic: str, priorities: Iterable[int]) -> None:
    _create(server, topic)
    producer = Producer({"bootstrap.servers": f"{server.address.host}:{server.address.port}"})
    for number, priority in enumerate(priorities, 1):
        headers = [("logmq-job-priority", b"%d" % priority)] if priority else []
        producer.produce(topic, _value(priority), headers=headers)
        if not number % 20_000:
            assert producer.flush(60) == 0
    assert producer.flush(60) == 0


def _take(worker: socket.socket, queue: bytes = b"g jobs") -> int:
    """Take and finish the next job, and return its priority."""
    worker.settimeout(None)
    worker.sendall(b"TAKE %s\n" % queue)
    words = receive_until(worker, b"\n").split(b" ")
    worker.sendall(b"DONE %s %s\n" % (queue, words[1]))
    receive_until(worker, b"OK\n")
    return int(words[4])


def _take_many(worker: socket.socket, queue: bytes) -> tuple[list[int], float]:
    """The priorities of the next jobs, and how many of them were taken and finished per second."""
    began_s = time.monotonic()
    taken = [_take(worker, queue) for _ in range(_TAKEN_COUNT)]
    return taken, _TAKEN_COUNT / (time.monotonic() - began_s)


def _work_elsewhere(client: socket.socket) -> None:
    """Send, take and finish a job of an unrelated group."""
    client.sendall(b"SEND others -- 0 job\n")
    receive_until(client, b"\n")
    _take(client, b"unrelated others")


@contextmanager
def _repeating(server: LogMQServer, action: Callable[[socket.socket], None]) -> Iterator[list[float]]:
    """Another client that does something every few milliseconds. Yields how long it has taken each time."""
    waits_s: list[float] = []
    is_over = threading.Event()

    def run(client: socket.socket) -> None:
        while not is_over.wait(0.005):
            began_s = time.monotonic()
            action(client)
            waits_s.append(time.monotonic() - began_s)

    with connect(server) as client, ThreadPoolExecutor(1) as pool:
        action(client)  # creates its queue
        running = pool.submit(run, client)
        try:
            yield waits_s
        finally:
            is_over.set()
        running.result()
