"""Workers that wait: how soon they get a new job, and a delayed one among millions."""

import socket
import time
from pathlib import Path
from random import Random
from statistics import median

from confluent_kafka import Producer

from bench.peers.logmq import LogMQServer
from bench.queues.workers import PAYLOAD, connect, receive_until
from logmq.config import DAY, HOUR

_PAUSE_S = 0.003
_PROBE_COUNT = 1_000
_PROBE_SPAN_MS = 5_000


def latencies_ms(directory: Path, count: int) -> dict[str, float]:
    """The median time from sending a message until a waiting worker has it, and until a follower has it, in turns."""
    times: dict[str, list[float]] = {"worker": [], "follower": []}
    with (
        LogMQServer(directory) as server,
        connect(server) as producer,
        connect(server) as worker,
        connect(server) as follower,
    ):
        producer.sendall(b"CREATE worker 1\nCREATE follower 1\n")
        receive_until(producer, b"OK", 2)
        worker.sendall(b"TAKE g worker wait=30s\n")
        follower.sendall(b"FOLLOW follower 0\n")
        for _ in range(count):
            for name, reader in (("worker", worker), ("follower", follower)):
                time.sleep(_PAUSE_S)
                began = time.perf_counter()
                producer.sendall(b"PRODUCE %s %s\n" % (name.encode(), PAYLOAD))
                received = receive_until(reader, b"!\n")
                times[name].append(1000 * (time.perf_counter() - began))
                receive_until(producer, b"\n")
                if reader is worker:
                    worker.sendall(b"DONE g worker %s\n" % received.split(b" ")[1])
                    receive_until(worker, b"OK\n")
                    worker.sendall(b"TAKE g worker wait=30s\n")
    return {name: median(values) for name, values in times.items()}


def delayed_jobs(directory: Path, count: int) -> dict[str, float]:
    """Store jobs that are due within a month, and among them some that are due soon; kill and restart the broker."""
    with LogMQServer(directory) as server, connect(server) as worker:
        worker.sendall(b"CREATE later 1 format=batch\nTAKE g later\n")
        receive_until(worker, b"NONE\n")
        began_s = time.time()
        _fill(server, worker, count // 10, None)
        first_due_ms = round(1000 * (began_s + 14 * (time.time() - began_s) + 5))  # well after the restart
        _fill(server, worker, count - count // 10, first_due_ms)
        worker.sendall(b"PRODUCE later ready!\n")
        time.sleep(1)
        peak = server.memory_peak_bytes()
        server.kill()
    with LogMQServer(directory) as server, connect(server) as worker:
        worker.sendall(b"TAKE g later lock=1h\n")
        assert receive_until(worker, b"\n").endswith(b"ready!\n")
        restart_s = time.monotonic() - server.started_s
        assert time.time() * 1000 < first_due_ms, "the broker was filled too slowly"
        late_ms = []
        worker.settimeout(None)
        for _ in range(_PROBE_COUNT):
            worker.sendall(b"TAKE g later wait=1h lock=1h\n")
            due_ms = int(receive_until(worker, b"\n").split(b" ")[4])
            late_ms.append(1000 * time.time() - due_ms)
        assert min(late_ms) > -1, f"a job was {-min(late_ms):.0f} ms early"
        return {
            "memory after a restart, MB": server.memory_bytes() / 1e6,
            "peak memory, MB": max(peak, server.memory_peak_bytes()) / 1e6,
            "from the start after `kill -9` to a job, s": restart_s,
            "median lateness of 1,000 jobs, ms": median(late_ms),
            "their greatest lateness, ms": max(late_ms),
        }


def _fill(server: LogMQServer, worker: socket.socket, count: int, first_due_ms: int | None) -> None:
    """Each job has its due time as the first word of its value. With `first_due_ms`, some are probes."""
    producer, random = Producer({"bootstrap.servers": f"{server.address.host}:{server.address.port}"}), Random(1)
    now_ms = round(1000 * time.time())
    for number in range(count):
        due = b"%d" % (now_ms + random.randrange(HOUR, 30 * DAY))
        if first_due_ms is not None and number % (count // _PROBE_COUNT) == 0:
            due = b"%d" % (first_due_ms + random.randrange(_PROBE_SPAN_MS))
        producer.produce("later", due + b" " + PAYLOAD[len(due) + 1 :], headers=[("logmq-job-due", due)])
        if number % 20_000 == 19_999:
            assert producer.flush(60) == 0
    assert producer.flush(60) == 0
    worker.settimeout(None)
    worker.sendall(b"TAKE g later\n")  # answered once the queue has read everything
    assert receive_until(worker, b"\n") == b"NONE\n", "the broker was filled too slowly"
