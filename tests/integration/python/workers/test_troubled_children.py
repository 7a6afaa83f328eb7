"""Real workers whose processes are suspended, or cannot start."""

import os
import signal
import subprocess
import sys
import time

import pytest
from tests.integration.broker import run
from tests.support.waiting import until

import logmq

PROGRAM = """
import contextlib, multiprocessing, os, logmq

@contextlib.contextmanager
def lifespan():
    assert not os.path.exists("broken")
    yield

mq = logmq.Client()
mq.task(name="parent")(lambda: os.getppid())
mq.work(processes=1, max_jobs_per_process=1, lifespan=lifespan)
"""


@pytest.fixture
def mq(logmq_own_broker, tmp_path):
    environment = os.environ | {"LOGMQ_SERVER": logmq_own_broker.address}
    with subprocess.Popen([sys.executable, "-c", PROGRAM], cwd=tmp_path, env=environment) as worker:
        try:
            yield logmq_own_broker
        finally:
            worker.terminate()


def test_a_worker_goes_on_after_it_was_suspended(mq):
    """The process that forks the children is stopped for longer than any of its waits."""
    task = mq.remote_task("parent")
    template = task.enqueue().result(timeout=60)
    for _ in range(2):
        time.sleep(0.2)
        os.kill(template, signal.SIGSTOP)
        time.sleep(0.7)
        os.kill(template, signal.SIGCONT)
    assert [task.enqueue().result(timeout=30) for _ in range(2)] == [template, template]


def test_a_worker_whose_children_cannot_start_says_so(mq, tmp_path):
    task = mq.remote_task("parent")
    task.enqueue().result(timeout=60)
    (tmp_path / "broken").touch()
    task.enqueue()  # for a child that may have started already
    problem = "its child processes cannot start"
    until(lambda: [worker.problem for worker in mq.list_workers()] == [problem])

    job = task.enqueue()
    with pytest.raises(logmq.TimedOut, match=problem):
        job.result(timeout=0)
    assert problem in run([sys.executable, "-m", "logmq", "task", "workers", "--server", mq.address])[1]

    (tmp_path / "broken").unlink()
    job.result(timeout=60)
    assert mq.queue("tasks", "tasks.queue.default").info().problems == []
