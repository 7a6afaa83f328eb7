"""A broker inside a program: its start, its appends against sqlite3, and what one more test costs."""

import os
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import logmq
from bench.rounds import Rows, Run
from logmq.client import Client
from logmq.testing import Broker

ROUND_S = 0.3
PROGRAMS = {
    "import logmq": "import logmq",
    "first message": "import logmq; logmq.Broker().append('orders', 'first')",
    "asyncio and sqlite3 alone": "import asyncio, sqlite3",
}
TIMED = "import time; began = time.perf_counter(); {}; print(time.perf_counter() - began, flush=True)"


def program(text: str) -> float:
    """Run a program in a new process."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    command = [sys.executable, "-c", TIMED.format(text)]
    return float(subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout)


def repeated(work: Callable[[], object]) -> float:
    """The time of one call among many."""
    work()  # the first call creates the topic
    count = 0
    began = time.perf_counter()
    while (took_s := time.perf_counter() - began) < ROUND_S:
        work()
        count += 1
    return took_s / count


def measure_appends(directory: Path) -> dict[str, float]:
    """Each way to store messages of 100 bytes durably."""
    payload, many = b"x" * 100, [b"x" * 100] * 1000
    database = sqlite3.connect(directory / "rows.sqlite", isolation_level=None)
    for statement in ("PRAGMA journal_mode = WAL", "PRAGMA synchronous = FULL", "CREATE TABLE rows (payload BLOB)"):
        database.execute(statement)

    def insert(rows: list[bytes]) -> None:
        database.execute("BEGIN")
        database.executemany("INSERT INTO rows VALUES (?)", [(row,) for row in rows])
        database.execute("COMMIT")

    with logmq.Broker(directory / "data") as broker, Client(broker.address) as client:
        works = {
            "one message": lambda: broker.append("one", payload),
            "one message over a connection": lambda: client.produce("one", payload),
            "one row of sqlite3": lambda: insert([payload]),
            "1,000 messages": lambda: broker.append_many("many", many),
            "1,000 messages over a connection": lambda: client.produce_many("many", many),
            "1,000 rows of sqlite3": lambda: insert(many),
        }
        found = {name: repeated(work) for name, work in works.items()}
    database.close()
    return found


def measure_tests() -> dict[str, float]:
    """What the fixtures do for one more test."""

    def own_broker() -> None:
        with Broker() as own:
            own.append("orders", "first")

    with Broker() as shared:
        names = iter(range(10**9))

        def topic() -> None:
            name = f"test-{next(names)}"
            shared.create_topic(name, 1)
            shared.append(name, "first")

        return {"a new topic": repeated(topic), "a new broker": repeated(own_broker)}


def embedded(run: Run) -> Rows:
    seconds = {name: program(text) for name, text in PROGRAMS.items()}
    with run.temporary() as directory:
        seconds |= measure_appends(directory)
    seconds |= measure_tests()
    for name, took_s in seconds.items():
        yield name, {"ms": 1000 * took_s}
