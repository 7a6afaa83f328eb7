"""LogMQ and Redis as the broker and result backend of the same Celery app."""

from __future__ import annotations

import json
import os
import subprocess
import sys

from bench.peers.logmq import LogMQ
from bench.peers.redis import Redis
from bench.programs import celery_app
from bench.rounds import Rows, Run, column


def celery(run: Run) -> Rows:
    command = [sys.executable, "-m", celery_app.__name__, str(run.count(1000, 20))]
    for peer in run.installed(LogMQ(), Redis()):
        with run.temporary() as directory, peer.start(directory) as server:
            url = f"{peer.name.lower()}://{server.address}"
            output = subprocess.check_output(command, env={**os.environ, celery_app.URL_VARIABLE: url})
        yield from column(peer.name, json.loads(output.splitlines()[-1]))
