"""A broker for each test, and workers that run in the background."""

import threading
from contextlib import ExitStack

import pytest


@pytest.fixture
def mq(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def start_worker(mq):
    """A function that starts a worker on a thread, until the end of the test."""
    stop = threading.Event()

    def start(**options):
        thread = threading.Thread(target=mq.work, kwargs={"stop": stop, **options})
        thread.start()
        stack.callback(thread.join)
        stack.callback(stop.set)

    with ExitStack() as stack:
        yield start
