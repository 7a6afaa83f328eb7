"""Clients behind a network that delays single connections, forgets idle ones, or is slow."""

import asyncio
import select
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.integration.python.direct_calls import ctrl_c, handovers, signalled, values, warmed_up  # noqa: F401
from tests.integration.python.logs import opened
from tests.integration.python.network import Network
from tests.integration.python.queues import filled
from tests.integration.python.short_timeouts import patiently
from tests.support.waiting import until

import logmq
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import open_link
from logmq.api.kafka.requests import METADATA
from logmq.api.kafka.retry import Retry
from logmq.client.address import Address
from logmq.client.errors import ConnectionLost
from logmq.testing import Broker


@pytest.fixture
def network(broker: logmq.Broker) -> Iterator[Network]:
    with Network(broker.address) as network:
        yield network


# -- delayed requests --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("later", ["send", "send_many", "transaction", "signal handler"])
def test_an_interrupted_send_does_not_land_after_a_later_one(network: Network, name: str, later: str) -> None:
    def interrupt() -> None:
        if later == "signal handler":
            topic.send(b"new")
        ctrl_c()

    with logmq.Client(network.address) as log:
        topic = warmed_up(log, name)
        network.hold(b"old", 1)
        with pytest.raises(KeyboardInterrupt), signalled(lambda: network.held_count, interrupt):
            topic.send(b"old")
        if later == "send":
            topic.send(b"new")
        elif later == "send_many":
            topic.send_many([b"new"])
        elif later == "transaction":
            with log.transaction() as transaction:
                transaction.send(topic, b"new")
        network.deliver()
        assert values(log, name)[2:] == [b"old", b"new"]


@pytest.mark.parametrize(("kind", "format"), [("Client", "plain"), ("AsyncClient", "batch")])
def test_a_send_that_timed_out_does_not_land_after_a_later_one(
    broker: logmq.Broker, network: Network, name: str, kind: str, format: str
) -> None:
    broker.append(name, b"plain") if format == "plain" else broker.topic(name).send(b"batch")
    with opened(kind, None, network.address, timeout=1) as log:
        topic = patiently(lambda: warmed_up(log, name))
        count = len(values(broker, name))
        network.hold(b"old", 100)
        with pytest.raises(logmq.OutcomeUnknown):
            topic.send(b"old")
        session = log._runner().session if kind == "Client" else log._session()
        session._cluster.timeout_s = 60  # a repeated call would store its message twice
        topic.send(b"new")
        network.deliver()
    assert values(broker, name)[count:] == [b"new"]


def test_sending_goes_on_after_the_last_epoch(network: Network, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logmq.api.sending.numbering._EPOCH_MAX", 0)
    with logmq.Client(network.address) as log:
        topic = warmed_up(log, name)
        network.hold(b"old", 2)
        with pytest.raises(KeyboardInterrupt), signalled(lambda: network.held_count, ctrl_c):
            topic.send(b"old")
        until(lambda: network.held_count == 2)
        network.cut()
        network.mend()
        assert [topic.send(b"new").offset for _ in range(2)] == [2, 3]


def test_a_delayed_send_does_not_hold_up_other_threads(network: Network, name: str) -> None:
    """When it arrives at last, the broker no longer remembers that it has stored its repetition."""
    with logmq.Client(network.address) as log, ThreadPoolExecutor(1) as pool:
        topic = warmed_up(log, name)
        network.hold(b"old", 1)
        delayed = pool.submit(topic.send, b"old")
        until(lambda: network.held_count)
        for _ in range(8):
            topic.send(b"new")
        network.deliver()
        assert delayed.result().offset == 2
        assert values(log, name)[2:] == [b"old", *[b"new"] * 8]


# -- idle connections --------------------------------------------------------------------------------------------------


class Clock:
    """The time by which a client finds its connections idle and its routes old."""

    moved_s = 0.0

    def __call__(self) -> float:
        return time.monotonic() + self.moved_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    for module in ("kafka.link", "kafka.direct_link", "kafka.watchdog", "sending.routing"):
        monkeypatch.setattr(f"logmq.api.{module}.monotonic", clock)
    monkeypatch.setattr("logmq.runtime.liveness.monotonic", clock)
    monkeypatch.setattr("logmq.client.http_link.monotonic", clock)
    return clock


def catch_up(client: logmq.Client) -> None:
    """Wait for a turn of the client's event loop. Otherwise the clock would make a short stall of it a long one."""
    with suppress(logmq.ClientClosed):
        client._runner().call(asyncio.sleep(0))


@pytest.mark.parametrize("interval_s", [6, 60])
def test_a_burst_after_rare_sends_uses_no_forgotten_connection(
    broker: logmq.Broker,
    name: str,
    clock: Clock,
    handovers: list[object],  # noqa: F811
    interval_s: int,
) -> None:
    """And it soon returns to the caller's own thread."""
    with Network(broker.address, clock, idle_max_s=20) as network, logmq.Client(network.address) as log:
        topic = warmed_up(log, name)
        for _ in range(4):
            clock.moved_s += interval_s
            topic.send(b"rare")
        handovers.clear()
        for _ in range(30):
            topic.send(b"burst")
        assert network.forgotten_count == 0
        assert len(handovers) < 30


@pytest.mark.parametrize(("kind", "job_s"), [("Client", 1), ("Client", 60), ("AsyncClient", 60)])
def test_a_worker_uses_no_forgotten_connection(
    broker: logmq.Broker, name: str, clock: Clock, kind: str, job_s: int
) -> None:
    """Short jobs leave the event loop's connection idle until the queue is empty, and long ones all connections."""
    filled(broker, name, *[b""] * 22)
    with Network(broker.address, clock, idle_max_s=20) as network, opened(kind, None, network.address) as log:
        for job in log.topic(name).jobs(name, timeout=0):
            if kind == "Client":  # its own thread may still be keeping the idle connection alive
                catch_up(log)
                until(lambda: not log._runner().session._cluster.watchdog._waits, pause_s=0.001)
            clock.moved_s += job_s
            job.done()
        assert network.forgotten_count == 0


@pytest.mark.parametrize("kind", ["Client", "AsyncClient"])
def test_a_worker_with_a_long_job_uses_no_forgotten_connection(
    broker: logmq.Broker, name: str, clock: Clock, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Of the idle connections, only the one for which the broker keeps the long job's lock stays open."""
    links = []

    async def open_and_note(*arguments):
        links.append(await open_link(*arguments))
        return links[-1]

    monkeypatch.setattr("logmq.api.kafka.job_links.open_link", open_and_note)
    filled(broker, name, *[b""] * 5, lock_time=3600)
    with Network(broker.address, clock, idle_max_s=20) as network, opened(kind, None, network.address) as log:
        jobs = log.topic(name).jobs(name)
        long_job = next(jobs)
        for _ in range(4):
            clock.moved_s += 60
            next(jobs).done()
        assert network.forgotten_count == 0
        assert [link.is_open for link in links] == [True, False, False, False, True]
        long_job.done()


# -- slow answers ------------------------------------------------------------------------------------------------------


async def test_overdue_background_work_waits_as_long_for_an_answer_as_at_first() -> None:
    retry = Retry("read", 30)
    retry.began_s -= 3600
    assert retry.attempt_s == 10


async def test_a_call_that_runs_out_of_time_does_not_close_the_shared_connection(network: Network) -> None:
    cluster = ClusterClient([Address("127.0.0.1", int(network.address.rpartition(":")[2]))], 30)
    request = {"topics": [], "create": False}
    await cluster.ask_any(METADATA, request, 10)
    network.hold(b"", 1)
    patient = asyncio.create_task(cluster.ask_any(METADATA, request, 10))
    with pytest.raises(ConnectionLost, match="no answer"):
        await cluster.ask_any(METADATA, request, 0.01)
    network.deliver()
    await patient
    await cluster.close()


@pytest.mark.long
@pytest.mark.parametrize("group", [None, "readers"])
def test_a_client_with_a_subscription_recovers_from_an_outage_despite_slow_answers(group: str | None) -> None:
    with Broker() as broker, Network(broker.address) as network, logmq.Client(network.address, timeout=3) as log:
        topic = log.topic("t")
        topic.send(b"before")
        with topic.subscribe(group) as subscription:
            assert next(subscription).value == b"before"
            network.cut()
            time.sleep(9)
            broker.delay(0.7)
            network.mend()
            for _ in range(8):
                topic.send(b"after")
            assert next(subscription).value == b"after"
            broker.delay(0)


# -- little bandwidth --------------------------------------------------------------------------------------------------


class NarrowNetwork(TcpProxy):
    """Passes on 10 kB of an answer for each second of the clock, which it moves."""

    client: logmq.Client

    def __init__(self, target: str, clock: Clock) -> None:
        super().__init__(target)
        self._clock = clock

    def _pass_on(self, pair: tuple[socket.socket, socket.socket]) -> None:
        client, server = pair
        while data := (source := select.select(pair, [], [])[0][0]).recv(10_000):
            if source is client:
                server.sendall(data)
                continue
            client.sendall(data)
            if len(data) == 10_000:
                time.sleep(0.02)  # the client's timers run in real time
                catch_up(self.client)
                self._clock.moved_s += 1


@pytest.mark.slow
@pytest.mark.parametrize("call", ["work", "jobs", "read"])
def test_an_answer_may_take_longer_than_the_timeout_while_it_keeps_arriving(
    broker: logmq.Broker, name: str, clock: Clock, call: str
) -> None:
    """A worker that gave up and asked again would never get the job, and would keep it from the others."""
    sent = [b"small", bytes(900_000)]
    filled(broker, name, *sent)
    received = []
    with NarrowNetwork(broker.address, clock) as network, logmq.Client(network.address) as log:
        network.client = log
        topic = log.topic(name)
        if call == "work":
            topic.work(lambda job: received.append(job.value), "g", timeout=0.1)
        elif call == "jobs":
            for job in topic.jobs("g", timeout=0):
                received.append(job.value)
                job.done()
        else:
            received = [record.value for record in topic.read()]
    assert received == sent
    assert clock.moved_s <= 90, "a part of the message was transferred twice"
