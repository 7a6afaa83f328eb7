"""The Python API against other Python clients of the same broker. Each measurement has a new process."""

import json
import subprocess
import sys
from collections.abc import Callable

import logmq
from bench.peers.logmq import LogMQServer
from bench.peers.process import ServerProcess
from bench.peers.redis import RedisServer
from bench.programs.json_events import CLIENTS as JSON_CLIENTS
from bench.programs.python_clients import CLIENTS, send_and_read, send_logmq
from bench.rounds import Rows, Run

TOPIC = "bench"
PARTITION_COUNT = 4
TITLES = {"send": "buffered send", "subscribe": "subscribe in a group", "tasks": "64 tasks that each await their send"}


def python_api(run: Run) -> Rows:
    with (
        run.temporary() as directory,
        LogMQServer(directory) as broker,
        RedisServer(directory) as redis,
        logmq.Client(broker.address) as log,
    ):
        for kind, clients in CLIENTS.items():
            rates = {}
            for name, (load, full_count) in run.in_turns(list(clients.items())):
                count = run.count(full_count, 100)
                log.create_topic(TOPIC, PARTITION_COUNT)
                if kind == "subscribe":
                    measure(send_logmq, broker, count)
                figures = measure(load, redis if name == "redis-py" else broker, count)
                log.delete_topic(TOPIC)
                rates[name] = figures["rate"]
                yield f"{TITLES[kind]}: CPU, µs", {name: figures["cpu_us"]}

            peers = [name for name in rates if not name.startswith("logmq")]
            slower = min(rate for name, rate in rates.items() if name not in peers)
            yield TITLES[kind], {"messages per second": slower}
            yield TITLES[kind], {f"ratio to {name}": slower / rates[name] for name in peers}

        for count in (100_000, 10_000_000):
            log.create_topic(TOPIC, PARTITION_COUNT)
            figures = measure(send_and_read, broker, run.count(count))
            log.delete_topic(TOPIC)
            yield f"memory for {count:,} messages, MB", {"logmq.Client": figures["peak_mb"]}


def json_events(run: Run) -> Rows:
    count = run.count(1_000_000, 100)
    with run.temporary() as directory, LogMQServer(directory) as broker, logmq.Client(broker.address) as log:
        for name in run.in_turns(list(JSON_CLIENTS)):
            log.create_topic(TOPIC, PARTITION_COUNT)
            for action in ("send", "read"):
                figures = run_program(["bench.programs.json_events", name, action], broker, count)
                yield f"{action}, events per second", {name: figures["rate"]}
                yield f"{action}: the client's CPU, µs", {name: figures["cpu_us"]}
            log.delete_topic(TOPIC)


def measure(load: Callable, server: ServerProcess, count: int) -> dict[str, float]:
    return run_program(["bench.programs.python_clients", load.__name__], server, count)


def run_program(program: list[str], server: ServerProcess, count: int) -> dict[str, float]:
    command = [sys.executable, "-m", *program, str(server.address), TOPIC, str(count)]
    return json.loads(subprocess.check_output(command, timeout=1200))
