"""Bringing about, counting and interrupting a client's direct calls."""

import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from tests.support.waiting import until

import logmq
from logmq.api.session.runner import SessionThread


@pytest.fixture
def handovers(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """What the test's own thread has handed to the threads of clients."""
    handed, call_soon = [], SessionThread.call_soon

    def noted(runner: SessionThread, work: Callable[[], object]) -> None:
        if threading.current_thread() is threading.main_thread():
            handed.append(work)
        call_soon(runner, work)

    monkeypatch.setattr(SessionThread, "call_soon", noted)
    return handed


@pytest.fixture
def lasting_links(monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither a slow login nor a pause of some seconds makes a client leave a call to its own thread."""
    for limit in ("kafka.direct_link.SUSPICION_S", "kafka.direct_link._IDLE_S", "sending.routing._FRESH_S"):
        monkeypatch.setattr(f"logmq.api.{limit}", 600)


def warmed_up(log: logmq.Log, name: str) -> logmq.Topic[bytes]:
    """A topic with two messages, after which a send is made directly."""
    topic = log.topic(name)
    topic.send(b"0")
    topic.send(b"1")
    return topic


def values(log: logmq.Log, name: str) -> list[bytes]:
    return [message.value for message in log.topic(name).read()]


@contextmanager
def signalled(once: Callable[[], bool], handler: Callable[[], object]) -> Iterator[None]:
    """Run `handler` as a signal handler within this block, as soon as a condition holds."""

    def send() -> None:
        until(once)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, lambda *_: handler())
    try:
        with ThreadPoolExecutor(1) as pool:
            pool.submit(send)
            yield
    finally:
        signal.signal(signal.SIGUSR1, before)


def ctrl_c() -> None:
    raise KeyboardInterrupt
