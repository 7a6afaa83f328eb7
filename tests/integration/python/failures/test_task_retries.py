"""A task's `max_attempts` and `backoff` apply however its attempt fails."""

import asyncio
import threading
import time
from contextlib import suppress

import pytest

import logmq

DAY_S = 86_400


def by_hand():
    logmq.current_job().retry(reason="not yet")


def without_waiting():
    job = logmq.current_job()
    job.retry(reason="not yet", wait=False)
    with suppress(logmq.JobFinished):
        job.done()


async def awaited():
    await logmq.current_job().retry(reason="not yet")


def raising():
    raise ValueError("not yet")


@pytest.mark.parametrize("function", [by_hand, without_waiting, awaited, raising])
@pytest.mark.parametrize("processes", [None, pytest.param(1, marks=pytest.mark.slow)])
def test_a_retry_follows_the_policy_of_its_task(logmq_own_broker, function, processes):
    broker = logmq_own_broker
    job = broker.task(max_attempts=2, backoff=DAY_S)(function).enqueue()

    for wait_s, expected in [(0, ("delayed", 1)), (DAY_S / 2, ("delayed", 1)), (DAY_S / 2, ("failed", 2))]:
        broker.move_time(wait_s)
        broker.work(timeout=0, processes=processes)
        status = job.status()
        assert (status.state, status.attempts) == expected
    assert "not yet" in status.error


@pytest.mark.parametrize(
    ("error", "state"),
    [
        (ConnectionResetError(), "delayed"),
        (KeyError(), "failed"),
        (ExceptionGroup("", [ConnectionError(), ExceptionGroup("", [TimeoutError(), logmq.Snooze(1)])]), "delayed"),
        (ExceptionGroup("", [ConnectionError(), KeyError()]), "failed"),
    ],
)
def test_only_the_listed_exceptions_are_retried(logmq_own_broker, error, state):
    @logmq_own_broker.task(retry_on=(ConnectionError, TimeoutError), backoff=DAY_S)
    def fail():
        raise error

    job = fail.enqueue()
    logmq_own_broker.work(timeout=0)
    status = job.status()
    assert (status.state, status.attempts, type(error).__name__ in status.error) == (state, 1, True)


@pytest.mark.parametrize("wrong", [[KeyError], KeyError(), KeyboardInterrupt, None])
def test_retry_on_takes_only_exception_classes(wrong):
    with pytest.raises(TypeError, match="retry_on"):
        logmq.Client().task(retry_on=wrong)(raising)


def test_a_retry_without_attempts_left_says_so(logmq_own_broker):
    job = logmq_own_broker.task(name="once", max_attempts=1)(lambda: logmq.current_job().retry()).enqueue()
    logmq_own_broker.work(timeout=0)
    assert job.status().error == "retry() was called, but no attempts are left"


def hanging():
    time.sleep(DAY_S)


@pytest.mark.slow
def test_an_empty_retry_on_fails_a_job_at_the_time_limit_of_its_process(logmq_own_broker):
    job = logmq_own_broker.task(retry_on=(), time_limit=0.2, backoff=DAY_S)(hanging).enqueue()
    logmq_own_broker.work(timeout=0, processes=1)
    assert (job.status().state, job.status().attempts) == ("failed", 1)


@pytest.mark.parametrize("function", [raising, awaited])
@pytest.mark.parametrize("processes", [None, pytest.param(1, marks=pytest.mark.slow)])
def test_a_job_whose_only_attempt_has_lost_its_worker_fails_without_a_run(logmq_own_broker, function, processes):
    broker = logmq_own_broker
    job = broker.task(max_attempts=1)(function).enqueue()
    with broker.worker("tasks") as worker:
        held = worker.take(topics=["tasks.queue.default"])
        broker.expire_locks()
    assert len(held) == 1

    broker.move_time(60)
    broker.work(timeout=0, processes=processes)
    assert (job.status().state, job.status().attempts) == ("failed", 1)
    assert job.status().error.startswith("its worker was lost")


def test_a_call_of_to_thread_keeps_the_key_of_its_job_after_the_time_limit(logmq_own_broker):
    broker, steps, may_end = logmq_own_broker, [], threading.Event()

    def write():
        may_end.wait()
        steps.append("written")

    @broker.task(exclusive="account", time_limit=0.2, max_attempts=1)
    async def deposit(is_slow: bool):
        if not is_slow:
            steps.append("next")
            return
        try:
            await asyncio.to_thread(write)
        finally:
            threading.Timer(0.3, may_end.set).start()  # time enough for the next job, if the key were free

    broker.enqueue_many([deposit.bind(True), deposit.bind(False)])
    broker.work(timeout=0, concurrency=2)
    assert steps == ["written", "next"]
