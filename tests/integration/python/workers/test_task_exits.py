"""Tasks that call `sys.exit`, as every click command does, in `logmq worker`."""

import sys

import pytest
from tests.integration.broker import run

pytestmark = pytest.mark.slow

APP = """
import asyncio, os, signal, sys, click, logmq

mq = logmq.Client({address!r}, application={name!r})
command = click.Command("report")

async def call_command():
    command([])

@mq.task(name="blocking", max_attempts=2, backoff=0)
def blocking():
    command([])

@mq.task(name="awaiting", max_attempts=2, backoff=0)
async def awaiting():
    await call_command()

@mq.task(name="gathering", max_attempts=2, backoff=0)
async def gathering():
    await asyncio.gather(call_command())

@mq.task(name="healthy")
async def healthy():
    await asyncio.sleep(0)

@mq.task(name="signalled")
async def signalled():
    signal.signal(signal.SIGUSR1, lambda *_: sys.exit(7))
    signal.raise_signal(signal.SIGUSR1)
"""


@pytest.fixture
def work_on(broker, name, tmp_path):
    """Runs these tasks in one worker. Returns its exit code, and the state and attempts of each job."""
    source = APP.format(address=broker.address, name=name)
    (tmp_path / "app.py").write_text(source)
    app = {"__name__": "app"}
    exec(source, app)

    def work_on(tasks, *flags):
        jobs = [app[task].enqueue() for task in tasks]
        code, output = run([sys.executable, "-m", "logmq", "worker", "app:mq", "--timeout=0", *flags], cwd=tmp_path)
        print(output)
        return code, [job.status() for job in jobs]

    with app["mq"]:
        yield work_on


@pytest.mark.parametrize("slots", ["--concurrency=1", "--processes=1"])
def test_an_exit_fails_only_its_attempt(work_on, slots):
    code, (*exited, healthy) = work_on(["blocking", "awaiting", "gathering", "healthy"], slots)
    assert [(job.state, job.attempts, job.error.splitlines()[0]) for job in exited] == [
        ("failed", 2, "SystemExit: 0")
    ] * 3
    assert (code, healthy.state) == (0, "done")


def test_the_programs_own_signal_handler_still_ends_the_worker(work_on):
    """Its exception is raised in whichever task is running."""
    code, (_, healthy) = work_on(["signalled", "healthy"])
    assert (code, healthy.state) == (7, "ready")
