"""Workers of `work` whose streams lose deliveries, confirmations and connections, or meet a broker without streams."""

import re
import threading
from collections.abc import Iterator
from typing import Any
from urllib.request import urlopen

import pytest
from tests.integration.python.network import Network
from tests.integration.python.queues import counts, filled
from tests.integration.python.workers.test_work import Gate, working
from tests.support.waiting import until

import logmq
from logmq.api.worker.sources import stream
from logmq.testing import Broker
from logmq.wire.job_messages import STREAM_JOBS
from logmq.wire.protocol import PROTOCOL


@pytest.fixture
def network(broker: Broker) -> Iterator[Network]:
    with Network(broker.address) as made:
        yield made


def stream_request_count(broker: Broker) -> float:
    with urlopen(f"http://{broker.address}/metrics", timeout=30) as answer:
        (count,) = re.findall(r'^logmq_requests_total{.*"StreamJobs".*} (.+)$', answer.read().decode(), re.MULTILINE)
    return float(count)


def test_a_delivery_that_is_lost_costs_no_attempt_and_no_lock_time(broker: Broker, network: Network, name: str) -> None:
    """The job that arrived before it keeps running, and is not handed out again."""
    topic, queue = filled(broker, name, b"running", lock_time=3600)
    gate = Gate()
    with logmq.Client(network.address) as log, working(log.topic(name), gate, concurrency=3):
        until(lambda: len(gate.started) == 1)
        network.lost_marker = b"lost once"
        topic.send(b"lost once")
        until(lambda: len(gate.started) == 2)
        gate.open.set()
    assert network.lost_marker is None
    assert [(job.value, job.attempt) for job in gate.started] == [(b"running", 1), (b"lost once", 1)]
    assert counts(queue) == (0, 0, 0, 0)


def test_an_outcome_whose_confirmation_is_lost_counts_once(
    broker: Broker, network: Network, name: str, caplog: Any
) -> None:
    def handle(job: Any) -> None:
        seen.append(job.value)
        if job.value == b"first":
            network.lost_marker = b""

    topic, queue = filled(broker, name, b"first", lock_time=3600)
    seen: list[bytes] = []
    with logmq.Client(network.address) as log, working(log.topic(name), handle):
        until(lambda: seen and network.lost_marker is None)
        topic.send(b"second")
        until(lambda: len(seen) == 2)
    assert (seen, counts(queue)) == ([b"first", b"second"], (0, 0, 0, 0))
    assert "cannot acknowledge" not in caplog.text


def test_outcomes_that_arrive_while_a_request_is_under_way_share_the_next_one(
    broker: Broker, network: Network, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a request for each, a worker with many threads would drain a backlog a third slower."""
    monkeypatch.setattr(stream, "HEARTBEAT_S", 3600)
    _, queue = filled(broker, name, *[b"job"] * 20, lock_time=3600)
    started, ended, turns = [], threading.Semaphore(0), threading.Semaphore(0)

    def handle(job: Any) -> None:
        started.append(job)
        assert turns.acquire(timeout=60)
        ended.release()

    with logmq.Client(network.address) as log, working(log.topic(name), handle, concurrency=20):
        until(lambda: len(started) == 20)
        before = stream_request_count(broker)
        network.hold(STREAM_JOBS.to_bytes(2) + PROTOCOL.to_bytes(2), 1)  # its key and version
        for _ in range(20):
            turns.release()
            assert ended.acquire(timeout=60)
            until(lambda: network.held_count and queue.info().running == 20)
        network.deliver()
        until(lambda: counts(queue) == (0, 0, 0, 0))
        assert stream_request_count(broker) - before <= 5
