"""LogMQ and Redis as the broker and result backend of the same Celery app."""

from __future__ import annotations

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


def celery(run: Run) -> Rows:
    command = [sys.executable, "-m", celery_app.__name__, str(run.count(1000, 20))]
    run.versions.update({"LogMQ": LogMQ().version(), "Redis": Redis().version(), "celery": version("celery")})
    for title, peer in run.in_turns(_SERVERS):
        with run.temporary() as directory, peer.start(directory) as server:
            url = f"{peer.name.lower()}://{server.address}"
            output = subprocess.check_output(command, env={**os.environ, celery_app.URL_VARIABLE: url})
        yield from column(title, json.loads(output.splitlines()[-1]))
