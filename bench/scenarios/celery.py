"""LogMQ and Redis as the broker and result backend of the same Celery app."""

import json
import os
import subprocess
import sys
from importlib.metadata import version

from bench.peers.logmq import LogMQ
from bench.peers.redis import Redis
from bench.programs import celery_app
from bench.rounds import Rows, Run, column

_SERVERS = [("LogMQ", LogMQ()), ("Redis, `always`", Redis()), ("Redis, `everysec`", Redis(appendfsync="everysec"))]
_FIRST_SENDS = {
    "Celery, in a new process, ms": "celery",
    "Celery, in a child of a process that has sent, ms": "forked",
    "a script, with the import of its client, ms": "script",
}


def celery(run: Run) -> Rows:
    command = [sys.executable, "-m", celery_app.__name__, str(run.count(1000, 20))]
    run.versions.update({"LogMQ": LogMQ().version(), "Redis": Redis().version(), "celery": version("celery")})
    for title, peer in run.in_turns(_SERVERS):
        with run.temporary() as directory, peer.start(directory) as server:
            url = f"{peer.name.lower()}://{server.address}"
            output = subprocess.check_output(command, env={**os.environ, celery_app.URL_VARIABLE: url})
        yield from column(title, json.loads(output.splitlines()[-1]))


def first_send(run: Run) -> Rows:
    run.versions.update({"LogMQ": LogMQ().version(), "Redis": Redis().version(), "celery": version("celery")})
    for peer in run.in_turns([LogMQ(), Redis()]):
        with run.temporary() as directory, peer.start(directory) as server:
            for row, function in _FIRST_SENDS.items():
                url = f"{peer.name.lower()}://{server.address}"
                command = [sys.executable, "-m", "bench.programs.first_send", function, url]
                subprocess.check_output(command)  # creates the queue, and compiles the modules
                yield row, {peer.name: float(subprocess.check_output(command))}
