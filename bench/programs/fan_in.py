"""A job that sums the results of many others, on LogMQ or as Celery's chord. As a program, it measures one."""

import json
import os
import socket
import subprocess
import sys
import threading
import time

NAME, ADDRESS = os.environ["BENCH_TASKS"].split()
MODULE = "bench.programs.fan_in"
PATIENCE_S = 180
PROBE_PAUSE_S = 0.005


def part(number: int) -> int:
    return number


# Each has two processes that run one task at a time, and otherwise its default settings.
if NAME == "LogMQ":
    import logmq

    client = logmq.Client(ADDRESS)
    part = client.task(name="part")(part)
    total = client.task(name="total")(lambda: sum(job.result() for job in part.parents()))
    WORKER = ["logmq", "worker", f"{MODULE}:client", "--processes", "2", "--log-level", "warning"]

    def fan_in(count: int) -> int:
        parts = client.enqueue_many(part.bind(number) for number in range(count))
        return total.using(after=parts).enqueue().result(PATIENCE_S)

else:
    from celery import Celery, chord

    app = Celery("bench", broker=f"redis://{ADDRESS}", backend=f"redis://{ADDRESS}")
    part = app.task(name="part")(part)
    WORKER = ["celery", "-q", "-A", MODULE, "worker", "-c", "2", "--without-mingle", "-l", "error"]

    @app.task(name="total")
    def total(numbers: list[int]) -> int:
        return sum(numbers)

    def fan_in(count: int) -> int:
        result = chord(part.s(number) for number in range(count))(total.s())
        return result.get(PATIENCE_S, follow_parents=False)  # by default it would poll all parts again and again


def longest_ping_ms() -> float:
    """Ask the server until standard input ends. It runs in a process of its own, apart from the client."""
    host, port = ADDRESS.split(":")
    ended = threading.Thread(target=sys.stdin.read)
    ended.start()
    longest_s = 0.0
    with socket.create_connection((host, int(port))) as connection:
        while ended.is_alive():
            began_s = time.perf_counter()
            connection.sendall(b"PING\r\n")
            connection.recv(100)
            longest_s = max(longest_s, time.perf_counter() - began_s)
            time.sleep(PROBE_PAUSE_S)
    return 1000 * longest_s


def measure(count: int) -> dict[str, float]:
    with subprocess.Popen([sys.executable, "-m", *WORKER], env={**os.environ, "C_FORCE_ROOT": "1"}) as worker:
        try:
            probing = [sys.executable, "-m", MODULE, "ping"]
            fan_in(10)
            with subprocess.Popen(probing, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as probe:
                fan_in(10)
                began_s = time.perf_counter()
                assert fan_in(count) == sum(range(count))
                duration_s = time.perf_counter() - began_s
                ping_ms = float(probe.communicate()[0])
        finally:
            worker.terminate()
    return {"from enqueueing to the sum, s": duration_s, "longest wait of another client, ms": ping_ms}


if __name__ == "__main__":
    print(longest_ping_ms() if sys.argv[1] == "ping" else json.dumps(measure(int(sys.argv[1]))))
