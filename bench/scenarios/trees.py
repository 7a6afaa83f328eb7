"""A tree of 100,000 empty members in three levels, against the same jobs without a tree and against Celery's chord."""

import os
import subprocess
import sys
from importlib.metadata import version

from bench import results
from bench.peers.logmq import LogMQ
from bench.peers.redis import Redis
from bench.rounds import Rows, Run
from bench.tasks import work

_LEAF_COUNT = 249
"""For each branch."""


def trees(run: Run) -> Rows:
    """Redis syncs once a second. The chord has a tenth of the jobs, since all of them would take minutes."""
    run.versions.update({"redis-server": Redis().version(), "celery": version("celery")})
    rates = {kind: _rate(kind, run) for kind in run.in_turns(["tree", "plain", "chord"])}
    yield "jobs a second", {"a tree": rates["tree"], "no tree": rates["plain"], "Celery's chord": rates["chord"]}
    yield "a tree's rate, divided by", {"no tree": rates["tree"] / rates["plain"]}
    yield "a tree's rate, divided by", {"Celery's chord": rates["tree"] / rates["chord"]}


def _rate(kind: str, run: Run) -> float:
    peer, branch_count = (Redis(appendfsync="everysec"), 40) if kind == "chord" else (LogMQ(), 400)
    command = [sys.executable, "-m", "bench.programs.trees", str(run.count(branch_count)), str(_LEAF_COUNT)]
    with run.temporary() as directory, peer.start(directory) as server:
        variables = {"BENCH_KIND": kind, work.ADDRESS_VARIABLE: str(server.address), "PYTHONPATH": str(results.ROOT)}
        output = subprocess.check_output(command, env={**os.environ, **variables})
        server.kill()  # a clean stop would only take time
    return float(output.splitlines()[-1])
