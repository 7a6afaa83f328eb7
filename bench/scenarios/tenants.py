"""What exclusive keys cost: the rate of a backlog, another tenant's wait behind a large one, and a job's memory."""

import json
import os
import subprocess
import sys

from bench import results
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from bench.tasks import work


def tenants(run: Run) -> Rows:
    backlog_count = run.count(20_000, 10 * work.TICK_INTERVAL)
    rates = {task: _measure(run, "drain", task, backlog_count)["rate"] for task in run.in_turns(["plain", "keyed"])}
    yield (
        "a backlog of empty tasks, per second",
        {"without keys": rates["plain"], "100 keys": rates["keyed"], "ratio": rates["keyed"] / rates["plain"]},
    )
    yield "200,000 jobs of one tenant", _measure(run, "enter", 1, run.count(200_000, 100))


def many_tenants(run: Run) -> Rows:
    count = run.count(1_000_000, 100)
    yield "a million tenants with one job each", _measure(run, "enter", count, count)


def _measure(run: Run, *arguments: object) -> dict[str, float]:
    with run.temporary() as directory, LogMQServer(directory) as server:
        command = [sys.executable, "-m", "bench.tasks.tenants", *map(str, [server.pid, *arguments])]
        environment = {**os.environ, work.ADDRESS_VARIABLE: str(server.address), "PYTHONPATH": str(results.ROOT)}
        output = subprocess.check_output(command, cwd=directory, env=environment)
        server.kill()  # a clean stop would only take time
    return json.loads(output)
