"""The application of the soak with tasks, for `logmq worker` and for the producer.

Each job has a token that no other has. Every attempt appends it to a file, so the runs can be counted without asking
the broker, and after retention has deleted the records.
"""

import asyncio
import os
import time
from pathlib import Path

import logmq

RUNS_VARIABLE = "SOAK_RUNS"
"""The environment variable with the path of that file."""
QUEUES = ("default", "mail", "reports", "ranked")

mq = logmq.Client()


def _note(line: str) -> None:
    with Path(os.environ[RUNS_VARIABLE]).open("a") as runs:
        runs.write(f"{line}\n")


@mq.task(name="echo", other_queues=["mail", "reports", "ranked"])
def echo(token: str, padding: str = "") -> str:
    _note(token)
    return token + padding


@mq.task(name="tell_time", queue="mail")
async def tell_time(token: str) -> float:
    _note(token)
    await asyncio.sleep(0)
    return time.time()


@mq.task(name="fail_twice", queue="mail", backoff=0.02)
def fail_twice(token: str) -> int:
    _note(token)
    job = logmq.current_job()
    job.set_progress({"token": token})
    if job.attempt <= 2:
        raise ConnectionError(token)
    return job.attempt


@mq.task(name="fail", queue="mail", max_attempts=2, backoff=0.02)
def fail(token: str) -> None:
    _note(token)
    raise ValueError(token)


@mq.task(name="fail_until_repaired", retry_on=())
def fail_until_repaired(token: str, repair: Path) -> str:
    _note(token)
    if not repair.exists():
        raise ValueError(token)
    return token


@mq.task(name="snooze_once", queue="reports")
def snooze_once(token: str, marker: Path) -> int:
    _note(token)
    if not marker.exists():
        marker.touch()
        raise logmq.Snooze(0.05)
    marker.unlink()
    return logmq.current_job().attempt


@mq.task(name="rebuild", queue="reports", unique=True)
def rebuild(token: str) -> str:
    _note(token)
    return token


@mq.task(name="take_turn", exclusive=lambda call: call.arguments["key"])
def take_turn(token: str, key: str) -> None:
    _note(token)
    time.sleep(0.01)
    _note(f"{token} ends")


@mq.task(name="join", queue="reports")
def join(token: str) -> list[str]:
    _note(token)
    return [parent.result() for parent in echo.parents()]


@mq.task(name="unwanted", queue="reports")
def unwanted(token: str) -> None:
    _note(token)


@mq.task(name="run_until_cancelled")
async def run_until_cancelled(token: str) -> None:
    _note(token)
    logmq.current_job().set_progress("started")
    await asyncio.Event().wait()
