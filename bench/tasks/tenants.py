"""Measures the application of tenants_app.py with one worker of eight slots, and prints the figures as JSON.

python -m bench.tasks.tenants BROKER_PID drain TASK COUNT
python -m bench.tasks.tenants BROKER_PID enter KEY_COUNT COUNT
"""

import json
import os
import sys
import time
from contextlib import AbstractContextManager
from pathlib import Path

from bench.peers.process import process_cpu_s
from bench.tasks import tenants_app as app
from bench.tasks.measuring import rate, running
from bench.tasks.work import PATIENCE_S, TICKS

_KEY_COUNT = 100
_NEW_TENANT = -1


def drain(task_name: str, count: int) -> dict[str, float]:
    """The backlog is enqueued before the worker starts."""
    task = getattr(app, task_name)
    app.mq.enqueue_many(task.bind(number % _KEY_COUNT, number) for number in range(count))
    with _worker(task_name, "--timeout=0") as worker:
        assert worker.wait(10 * PATIENCE_S) == 0
    return {"rate": rate([float(line) for line in TICKS.read_text().split()])}


def enter(broker_pid: int, key_count: int, count: int) -> dict[str, float]:
    """Enqueue a backlog while the worker runs, and then one job of another tenant.

    Behind many keys, that job is urgent, so that it starts as soon as the gate has got to it.
    """
    with _worker("exports"):
        app.export.enqueue(_NEW_TENANT, 0).result(PATIENCE_S)
        before_bytes, before_s, began_s = _memory_bytes(broker_pid), process_cpu_s(broker_pid), time.monotonic()
        app.mq.enqueue_many(app.export.bind(number % key_count, number) for number in range(count))
        enqueueing_s = time.monotonic() - began_s

        sent_s = time.time()
        task = app.export if key_count == 1 else app.export.using(priority=1)
        started_s = task.enqueue(_NEW_TENANT, 0).result(10 * PATIENCE_S)
        return {
            "enqueued in, s": enqueueing_s,
            "another tenant's wait, s": started_s - sent_s,
            "broker's µs a job": 1e6 * (process_cpu_s(broker_pid) - before_s) / count,
            "broker's bytes a job": (_memory_bytes(broker_pid) - before_bytes) / count,
        }


def _worker(queue: str, *flags: str) -> AbstractContextManager:
    command = ["logmq", "worker", f"{app.__name__}:mq", f"--queue={queue}", "--concurrency=8", "--log-level=warning"]
    return running([*command, *flags], Path("worker.out"), os.environ)


def _memory_bytes(pid: int) -> int:
    """The resident memory of a process."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


if __name__ == "__main__":
    pid, action, subject, job_count = sys.argv[1:]
    figures = drain(subject, int(job_count)) if action == "drain" else enter(int(pid), int(subject), int(job_count))
    print(json.dumps(figures))
