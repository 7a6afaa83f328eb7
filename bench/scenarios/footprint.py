"""How long a broker takes to start, empty and with 1 GiB of small messages, and its memory when idle."""

import threading
import time
from contextlib import ExitStack
from pathlib import Path

from bench.peers.logmq import LogMQServer
from bench.peers.peer import TOPIC
from bench.queues.workers import connect, receive_until
from bench.rounds import Rows, Run, column
from bench.scenarios.streams import DEPTH, SIZE
from logmq.load.plan import Load, LoadPlan
from logmq.load.run import run as run_load

FRAME_SIZE = 4 + SIZE


def footprint(run: Run) -> Rows:
    with run.temporary() as directory:
        yield from column("LogMQ", idle(directory, run.count(1000)))
    with run.temporary() as directory:
        yield from column("LogMQ", restarts(directory, run.count((1 << 30) // FRAME_SIZE, 1000)))


def idle(directory: Path, connection_count: int) -> dict[str, float]:
    with LogMQServer(directory) as server, ExitStack() as connections:
        with connect(server) as connection:
            connection.sendall(b"PRODUCE first hello-world\n")
            receive_until(connection, b"OK 0\n")
        start_s = time.monotonic() - server.started_s
        time.sleep(1)
        alone = server.memory_bytes()

        for _ in range(connection_count):
            connection = connections.enter_context(connect(server))
            connection.sendall(b"CONSUME first 0\n")
            receive_until(connection, b"\n")
        time.sleep(1)
        return {
            "start to the first `OK`, s": start_s,
            "memory when idle, MB": alone / 1e6,
            "more memory for 1,000 connections, MB": (server.memory_bytes() - alone) / 1e6,
        }


def restarts(directory: Path, count: int) -> dict[str, float]:
    with LogMQServer(directory) as server:
        server.drive(Load("fill", server.produce(SIZE), 1, DEPTH, budget=count))

    with LogMQServer(directory) as server:
        clean_s = first_read_s(server, count // 2)
        killer = threading.Timer(2, server.kill)
        killer.start()
        load = Load("killed", server.produce(SIZE), 1, DEPTH)
        (result,) = run_load(LoadPlan(server.address, (load,), 20))  # not `drive`, since errors are expected
        killer.join()

    with LogMQServer(directory) as server:
        killed_s = first_read_s(server, count // 2)
        assert server.stored_count(SIZE) >= count + result.message_count_total, "acknowledged messages are missing"
    return {"start with 1 GiB of data, s": clean_s, "the same after `kill -9`, s": killed_s}


def first_read_s(server: LogMQServer, number: int) -> float:
    """Seconds from the start of the process until it has returned this message."""
    with server.client() as client:
        assert len(client.consume(TOPIC, number * FRAME_SIZE).payload) == SIZE
    return time.monotonic() - server.started_s
