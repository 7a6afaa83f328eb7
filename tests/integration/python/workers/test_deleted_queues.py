"""A worker that serves several queues outlives the deletion of one queue's topic."""

import logging
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from tests.support.waiting import until

import logmq

CRM = "tasks.queue.crm"
pytestmark = pytest.mark.slow


@pytest.fixture
def mq(logmq_own_broker):
    with logmq.Client(logmq_own_broker.address) as client:
        yield client


@contextmanager
def working(mq):
    stop = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        worker = thread.submit(mq.work, stop=stop, concurrency=2)
        try:
            yield worker
        finally:
            stop.set()
        worker.result()


def errors(caplog) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR]


def test_the_other_queues_go_on_and_the_queue_is_served_again(mq, caplog):
    started, may_end = threading.Event(), threading.Event()

    @mq.task(name="export")
    def export() -> int:
        started.set()
        may_end.wait()
        return logmq.current_job().attempt

    @mq.task(name="ping")
    def ping() -> str:
        return "pong"

    @mq.task(name="sync", queue="crm", every=3600)
    def sync() -> str:
        return "synced"

    with working(mq):
        try:
            long_job = export.enqueue()
            assert started.wait(30)
            mq.delete_topic(CRM)
            until(lambda: errors(caplog))
            assert ping.enqueue().result(timeout=30) == "pong"
            assert CRM not in mq.topics()
        finally:
            may_end.set()
        assert long_job.result(timeout=30) == 1

        job = sync.enqueue()
        until(lambda: mq.topic(CRM).schedules())
        assert job.result(timeout=30) == "synced"

    (error,) = errors(caplog)
    assert CRM in error
    assert "deleted" in error


@pytest.mark.parametrize("has_other_queue", [False, True])
def test_a_periodic_task_goes_on_if_its_topic_is_back_before_the_worker_has_missed_it(mq, caplog, has_other_queue):
    started, may_end = threading.Semaphore(0), threading.Event()
    sync = mq.task(name="sync", queue="crm", every=3600)(lambda: "synced")
    if has_other_queue:
        mq.task(name="ping")(lambda: "pong")

    @mq.task(name="export", queue="crm")
    def export() -> None:
        started.release()
        may_end.wait()

    with working(mq):
        try:
            for _ in range(2):  # a worker without a free slot asks for no jobs
                export.enqueue()
                assert started.acquire(timeout=30)
            time.sleep(0.5)  # the request that follows a delivery would miss the topic
            mq.delete_topic(CRM)
            job = sync.enqueue()
            until(lambda: mq.topic(CRM).schedules())
        finally:
            may_end.set()
        assert job.result(timeout=30) == "synced"
    assert f"topic {CRM} has been replaced" in caplog.text


def test_a_handler_whose_topic_is_back_gets_its_events_in_key_order(mq, caplog):
    """The handler's group has no other topic, but the worker has other groups."""
    seen = []
    events = mq.topic("events", type=int)
    ping = mq.task(name="ping")(lambda: "pong")

    @events.handler(group="audit", name="audit")
    def audit(number: int) -> None:
        seen.append(number)

    with working(mq):
        events.send(1, key="k")
        until(lambda: seen)
        mq.delete_topic("events")
        until(lambda: errors(caplog))
        assert ping.enqueue().result(timeout=30) == "pong"

        events.send(2, key="k")
        until(lambda: seen == [1, 2])
        assert mq.queue("audit", "events").settings().key_order


def test_a_worker_with_a_timeout_still_ends_when_it_is_idle(mq):
    @mq.task(name="drop")
    def drop() -> None:
        mq.delete_topic(CRM)

    mq.task(name="sync", queue="crm")(lambda: None)
    job = drop.enqueue()
    mq.work(timeout=0, raise_errors=True)
    assert job.status().state == "done"
