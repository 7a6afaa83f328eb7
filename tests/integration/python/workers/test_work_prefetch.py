"""`work` with `prefetch`, on threads, in tasks, in child processes and on the command line."""

import multiprocessing
import os
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from tests.integration.broker import run
from tests.integration.python.programs import script
from tests.integration.python.queues import counts, filled
from tests.integration.python.workers import test_work, test_work_processes
from tests.integration.python.workers.test_work import WAIT_S, Gate, work, working
from tests.support.waiting import until

import logmq
from logmq.testing import Broker

broker = test_work.broker
log = test_work.log
leaving_no_child = test_work_processes.leaving_no_child


def test_prefetched_jobs_wait_for_a_slot_and_are_released_at_a_stop(log: Any, name: str) -> None:
    topic, queue = filled(log, name, *[b"job"] * 9)
    gate = Gate()
    stop = threading.Event()
    with working(topic, gate, concurrency=2, prefetch=3, stop=stop):
        until(lambda: len(gate.started) == 2 and counts(queue) == (4, 0, 5, 0))
        stop.set()
        until(lambda: counts(queue) == (7, 0, 2, 0))
        gate.open.set()

    work(topic, gate, prefetch=3, timeout=0)
    assert [(job.offset, job.attempt) for job in gate.started[2:]] == [(offset, 1) for offset in range(2, 9)]
    assert counts(queue) == (0, 0, 0, 0)


@pytest.mark.parametrize(
    ("prefetch", "error", "message"),
    [(-1, ValueError, "prefetch must be"), (1.5, TypeError, "prefetch must be"), (9_999, ValueError, "at most 9998")],
)
def test_a_wrong_prefetch_is_refused(log: Any, name: str, prefetch: Any, error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message):
        work(log.topic(name), print, concurrency=2, prefetch=prefetch)


def test_a_child_that_crashes_costs_the_prefetched_jobs_no_attempt(broker: Broker, name: str) -> None:
    def handle(job: logmq.Job[bytes]) -> None:
        if job.value == b"crash":
            assert may_crash.wait(WAIT_S)
            os._exit(1)
        assert job.attempt == 1

    may_crash = multiprocessing.Event()
    stop = threading.Event()
    with logmq.Client(broker.address) as log:
        topic, queue = filled(log, name, b"crash", *[b"job"] * 5, max_attempts=2)  # a last attempt is not prefetched
        with working(topic, handle, processes=1, prefetch=3, stop=stop):
            until(lambda: counts(queue) == (2, 0, 4, 0))
            may_crash.set()
            until(lambda: counts(queue) == (0, 0, 0, 1))


def test_a_worker_with_a_count_prefetches_no_more_than_it_will_run(broker: Broker, name: str) -> None:
    _, queue = filled(broker, name, *[b"job"] * 9)
    command = ["work", name, "--group", name, "--prefetch", "5", "--count", "3", "--", "true"]
    code, output = run([sys.executable, "-m", "logmq", *command], variables={"LOGMQ_SERVER": broker.address})
    assert code == 0, output
    assert counts(queue) == (6, 0, 0, 0)


@pytest.mark.slow
def test_the_worker_command_prefetches(broker: Broker, name: str, tmp_path: Path) -> None:
    application = f"""
        import logmq

        log = logmq.Client()

        @log.task(queue="{name}")
        def show() -> None:
            print("holds", log.queue("tasks", "tasks.queue.{name}").info().running)

        for _ in range(5):
            show.enqueue()
    """
    script(tmp_path, application)
    command = [sys.executable, "-m", "logmq", "worker", "app:log", "--prefetch", "2", "--timeout", "0"]
    code, output = run(command, variables={"LOGMQ_SERVER": broker.address, "PYTHONPATH": str(tmp_path)})
    assert code == 0, output
    holds = [line for line in output.splitlines() if line.startswith("holds")]
    assert (holds[0], len(holds)) == ("holds 3", 5)
