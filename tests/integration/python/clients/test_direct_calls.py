"""Calls whose first attempt is made by the caller's own thread or task keep the guarantees of all others."""

import asyncio
import socket
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from tests.integration.broker import environment
from tests.integration.python import direct_calls
from tests.integration.python.direct_calls import ctrl_c, signalled, values, warmed_up
from tests.integration.python.network import Network
from tests.integration.python.programs import add_root, output_of, program
from tests.integration.python.queues import counts, filled
from tests.integration.python.short_timeouts import patiently
from tests.support.certificates import Authority
from tests.support.waiting import until

import logmq
from logmq.api.kafka import direct_link
from logmq.api.kafka.direct_link import DirectLink
from logmq.api.kafka.requests import INIT_PRODUCER_ID
from logmq.client.errors import ConnectionLost
from logmq.runtime.clock import monotonic
from logmq.testing import Broker

handovers = direct_calls.handovers
lasting_links = direct_calls.lasting_links


DELAY_S = 0.4
"""How long the broker holds back an answer, so that a test can act in the middle of a call."""


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def log(broker: Broker) -> Iterator[logmq.Client]:
    with logmq.Client(broker.address) as log:
        yield log
        broker.delay(0)
    broker.cut_connections()  # or stopping would wait for the answers that are held back


def has_stored(broker: Broker, name: str, count: int) -> Callable[[], bool]:
    return lambda: broker.describe_topic(name).partitions[0].end_offset == count


def is_running(broker: Broker, name: str) -> Callable[[], bool]:
    return lambda: broker.queue(name, name).info().running == 1


# -- the common path ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("format", ["batch", "plain"])
@pytest.mark.usefixtures("lasting_links")
def test_a_lone_sender_does_not_use_the_thread_of_the_client(
    broker: Broker, log: logmq.Client, name: str, handovers: list[object], format: str
) -> None:
    """Also for a message that is larger than the socket's buffer."""
    broker.append(name, b"plain") if format == "plain" else broker.topic(name).send(b"batch")
    topic, sent = warmed_up(log, name), [b"small", b"x" * 900_000, b""]
    handovers.clear()
    receipts = [topic.send(value) for value in sent]
    assert handovers == []
    assert [((one.partition, one.offset), one.value) for one in topic.read()][3:] == [*zip(receipts, sent, strict=True)]
    assert log.describe_topic(name).format == format


@pytest.mark.parametrize("prefetch", [0, 1, 3])
@pytest.mark.usefixtures("lasting_links")
def test_a_busy_worker_does_not_use_the_thread_of_the_client(
    log: logmq.Client, name: str, handovers: list[object], prefetch: int
) -> None:
    sent = [b"first", b"x" * 900_000, *[b"%d" % number for number in range(6)]]
    topic, queue = filled(log, name, *sent)
    jobs, seen = topic.jobs(name, prefetch=prefetch), []
    for _ in sent:
        with next(jobs) as job:
            seen.append(job.value)
            if job.value == b"first":
                handovers.clear()
    assert (handovers, seen) == ([], sent)
    assert counts(queue) == (0, 0, 0, 0)


@pytest.mark.usefixtures("lasting_links")
def test_direct_calls_use_tls_and_the_login(tmp_path: Path, handovers: list[object]) -> None:
    authority, data = Authority(tmp_path), tmp_path / "data"
    pair, large = authority.sign("broker"), b"x" * 900_000
    add_root(data)
    settings = {"authentication": "required", "tls": "require", "tls_cert": pair.certificate, "tls_key": pair.key}
    with logmq.Broker(data, **settings) as broker:
        address = f"logmqs://localhost:{broker.port}?ca={authority.file}"
        with logmq.Client(address, user="root", password="correct horse") as log:
            topic = log.topic("t")
            topic.send(b"first")
            jobs = topic.jobs("workers")
            job = next(jobs)
            handovers.clear()
            job.done()
            topic.send(large)
            with next(jobs) as job:
                pass
            assert (job.value, handovers) == (large, [])


def test_both_ways_of_sending_choose_the_same_partitions(log: logmq.Client, name: str) -> None:
    """Keys stay where `send_many` puts them. Other messages take turns, also after a failure has ended direct sends."""
    log.create_topic(name, 2)
    topic, keys = log.topic(name), [b"%d" % number for number in range(8)]
    topic.send_many(keys, key=lambda value: value)
    partitions = {message.value: message.partition for message in topic.read()}
    assert {key: topic.send(b"", key=key).partition for key in keys} == partitions
    assert Counter(topic.send(b"").partition for _ in range(4)) == {0: 2, 1: 2}
    with pytest.raises(logmq.MessageTooLarge):
        topic.send(b"x" * 5_000_000)
    assert Counter(topic.send(b"").partition for _ in range(4)) == {0: 2, 1: 2}
    with pytest.raises(logmq.UnknownPartition):
        topic.send(b"", partition=2)


def test_threads_that_share_a_client_store_each_message_once_and_in_order(log: logmq.Client, name: str) -> None:
    def send(thread: int) -> list[tuple[int, bytes]]:
        return [(topic.send(value).offset, value) for value in [b"%d/%d" % (thread, one) for one in range(100)]]

    topic = warmed_up(log, name)
    with ThreadPoolExecutor(3) as pool:
        sent = list(pool.map(send, range(3)))
    assert all(own == sorted(own) for own in sent)
    assert sorted(one for own in sent for one in own) == list(enumerate(values(log, name)))[2:]


# -- failures ----------------------------------------------------------------------------------------------------------


def test_a_send_whose_answer_is_lost_is_repeated_and_stored_once(broker: Broker, log: logmq.Client, name: str) -> None:
    def cut() -> None:
        broker.delay(0)
        broker.cut_connections()

    topic = warmed_up(log, name)
    broker.delay(600)
    with signalled(has_stored(broker, name, 3), cut):
        assert topic.send(b"2") == (0, 2)
    assert topic.send(b"3") == (0, 3)
    assert values(log, name) == [b"0", b"1", b"2", b"3"]


def test_a_refused_send_is_repeated(broker: Broker, log: logmq.Client, name: str) -> None:
    topic = warmed_up(log, name)
    broker.refuse_next(2)
    assert topic.send(b"2") == (0, 2)
    assert values(log, name) == [b"0", b"1", b"2"]


def test_a_send_after_the_broker_has_stopped_is_not_in_doubt() -> None:
    with Broker() as broker, logmq.Client(broker.address, connect_timeout=0) as log:
        topic = warmed_up(log, "t")
        broker.close()
        with pytest.raises(logmq.CannotConnect):
            topic.send(b"2")


@pytest.mark.parametrize("call", ["send", "done"])
def test_the_first_attempt_counts_towards_the_deadline(broker: Broker, name: str, call: str) -> None:
    """Only its answer is held back, so a second attempt with a deadline of its own would succeed."""
    with logmq.Client(broker.address, timeout=1) as log:
        topic = patiently(lambda: warmed_up(log, name))
        jobs = topic.jobs(name)  # which has to stay open for a direct acknowledgement
        job = patiently(lambda: next(jobs))
        count = len(values(broker, name)) + 1
        has_arrived = has_stored(broker, name, count) if call == "send" else lambda: not is_running(broker, name)()
        broker.delay(1.8)
        with signalled(has_arrived, lambda: broker.delay(0)), pytest.raises(logmq.OutcomeUnknown, match="in 1 s"):
            topic.send(b"2") if call == "send" else job.done()


def test_ctrl_c_while_a_value_is_decoded_gives_the_job_back(broker: Broker, log: logmq.Client, name: str) -> None:
    @dataclass
    class Interrupted:
        def __post_init__(self) -> None:
            ctrl_c()

    _, queue = filled(broker, name, b"{}")
    with log.topic(name, type=Interrupted).jobs(name) as jobs, pytest.raises(KeyboardInterrupt):
        next(jobs)
    assert [one.attempts for one in queue.list_jobs("ready")] == [0]


def test_a_refusal_in_the_text_protocol_is_retried(broker: Broker, name: str) -> None:
    """A broker with too many connections sends it before it knows the client's protocol."""

    def refuse() -> None:
        with listener.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"ERR TOO_MANY_CONNECTIONS connection limit reached\n")

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(30)
        pool.submit(refuse)
        with logmq.Client(f"127.0.0.1:{listener.getsockname()[1]},{broker.address}") as log:
            assert log.topic(name).send(b"0") == (0, 0)


# -- the program around a call -----------------------------------------------------------------------------------------


def test_the_message_after_ctrl_c_is_not_taken_for_a_repetition(
    broker: Broker, log: logmq.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt() -> None:
        broker.delay(0)
        ctrl_c()

    topic = warmed_up(log, name)
    broker.delay(600)
    with signalled(has_stored(broker, name, 3), interrupt), pytest.raises(KeyboardInterrupt):
        topic.send(b"2")
    monkeypatch.setattr(direct_link, "monotonic", lambda: monotonic() + direct_link.REST_S)
    assert [topic.send(value).offset for value in (b"3", b"4", b"5")] == [3, 4, 5]
    assert values(log, name) == [b"0", b"1", b"2", b"3", b"4", b"5"]


@pytest.mark.parametrize("kind", [TimeoutError, ConnectionError])
def test_an_os_error_from_a_signal_handler_ends_the_send(
    broker: Broker, log: logmq.Client, name: str, kind: type[OSError]
) -> None:
    """It is the program's own deadline, and not a failure of the connection that a retry could cure."""

    def expire() -> None:
        raise kind("my deadline")

    topic = warmed_up(log, name)
    broker.delay(DELAY_S)
    with pytest.raises(kind, match="my deadline"), signalled(has_stored(broker, name, 3), expire):
        topic.send(b"2")


def test_close_waits_for_the_retry_of_another_threads_send(broker: Broker, log: logmq.Client, name: str) -> None:
    topic = warmed_up(log, name)
    broker.delay(30)
    with ThreadPoolExecutor(2) as pool:
        sending = pool.submit(topic.send, b"2")
        until(has_stored(broker, name, 3))
        closing = pool.submit(log.close)
        assert not wait([closing], DELAY_S).done
        broker.delay(0)
        broker.cut_connections()
        assert sending.result() == (0, 2)


def test_a_refusal_after_a_lost_answer_leaves_the_outcome_unknown(broker: Broker, log: logmq.Client, name: str) -> None:
    """The first attempt was stored before the topic's limit was lowered."""
    topic = warmed_up(log, name)
    broker.delay(30)
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(topic.send, bytes(3000))
        until(has_stored(broker, name, 3))
        broker.delay(0)
        broker.alter_topic(name, settings={"max.message.bytes": 2000})
        broker.cut_connections()
        assert isinstance(sending.exception(), logmq.OutcomeUnknown)


def test_a_silent_connection_costs_only_one_attempt(broker: Broker, log: logmq.Client, name: str) -> None:
    """The event loop does not wait again on its own connection, which a firewall may have dropped too."""
    (link,) = warmed_up(log, name)._runner().session._sender.links._links.values()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        link = DirectLink(link.twin, link._watchdog, link._loop)
        link._peer = silent.getsockname()
        with pytest.raises(ConnectionLost, match="no answer"):
            link.ask(INIT_PRODUCER_ID, {"timeout_ms": 0}, 0.05)
    until(lambda: not link.twin.is_open)


def test_a_signal_handler_can_send_and_close_in_the_middle_of_a_send(
    broker: Broker, log: logmq.Client, name: str
) -> None:
    def handler() -> None:
        broker.delay(0)
        topic.send(b"3")
        log.close()

    topic = warmed_up(log, name)
    broker.delay(DELAY_S)
    with signalled(has_stored(broker, name, 3), handler):
        assert topic.send(b"2") == (0, 2)
    assert values(broker, name) == [b"0", b"1", b"2", b"3"]


@pytest.mark.parametrize("end", ["Ctrl-C", "closing the loop", "closing the client"])
def test_a_take_that_is_ended_midway_costs_no_attempt(
    broker: Broker, log: logmq.Client, name: str, end: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As by a signal handler that runs while the answer is on its way."""

    def read_later(*arguments: Any) -> bytes:
        monkeypatch.undo()
        until(is_running(broker, name))
        {"Ctrl-C": ctrl_c, "closing the loop": jobs.close, "closing the client": log.close}[end]()
        return DirectLink._read(*arguments)

    _, queue = filled(broker, name, b"a", b"b", lock_time=3600)
    jobs = log.topic(name).jobs(name)
    next(jobs).done()
    monkeypatch.setattr(DirectLink, "_read", read_later)
    with pytest.raises(KeyboardInterrupt if end == "Ctrl-C" else StopIteration):
        next(jobs)
    jobs.close()
    assert [(one.message.value, one.attempts) for one in queue.list_jobs("ready")] == [(b"b", 0)]


def test_an_acknowledgement_outlasts_ctrl_c(broker: Broker, log: logmq.Client, name: str, caplog: Any) -> None:
    _, queue = filled(broker, name, b"a")
    jobs = log.topic(name).jobs(name)
    job = next(jobs)
    broker.delay(DELAY_S)
    with signalled(lambda: not queue.info().running, ctrl_c), pytest.raises(KeyboardInterrupt):
        job.done()
        time.sleep(60)
    log.close()
    assert counts(queue) == (0, 0, 0, 0)
    assert "cannot acknowledge" not in caplog.text


async def test_a_cancelled_take_gives_its_job_back(broker: Broker, name: str) -> None:
    _, queue = filled(broker, name, b"a", b"b", lock_time=3600)
    async with logmq.AsyncClient(broker.address) as log:
        jobs = log.topic(name).jobs(name)
        await (await anext(jobs)).done()
        taking = asyncio.ensure_future(anext(jobs))
        await asyncio.sleep(0)
        until(is_running(broker, name))  # which keeps the event loop from reading the answer
        taking.cancel()
        await asyncio.to_thread(until, lambda: counts(queue) == (1, 0, 0, 0))
        async with await anext(jobs) as job:
            assert job.attempt == 1


def test_a_forked_child_does_not_use_the_connections_of_its_parent(broker: Broker, name: str) -> None:
    text = f"""
        import os, sys, logmq
        topic = logmq.Client().topic("{name}", type=int)
        topic.send(0), topic.send(1)
        jobs = topic.jobs("{name}")
        next(jobs).done()
        job = next(jobs)
        if not os.fork():
            topic.send(2), topic.send(3)
            try:
                job.done()
            except logmq.ClientClosed:
                sys.exit()
            sys.exit(1)
        assert os.wait()[1] == 0
        job.done()
        topic.send(4)
        print(*[message.value for message in topic.read()])
    """
    assert output_of(text, broker) == "0 1 2 3 4\n"


def test_a_greenlet_that_sends_lets_the_others_run(broker: Broker, name: str) -> None:
    """Its request is held back until they have run, since it need not wait for an answer that is there already."""
    text = f"""
        from gevent import monkey; monkey.patch_all(select=False)
        import gevent, logmq
        topic = logmq.Client(timeout=3600).topic("{name}")
        topic.send(b""), topic.send(b"")
        other = gevent.spawn(print, "other", flush=True)
        topic.send(b"held back")
        print("sent")
    """
    with Network(broker.address) as network:
        network.hold(b"held back", 1)
        variables = environment({"LOGMQ_SERVER": network.address})
        with subprocess.Popen(program(text), stdout=subprocess.PIPE, env=variables) as process:
            try:
                assert process.stdout.readline() == b"other\n"
                until(lambda: network.held_count)
                network.deliver()
                assert (process.stdout.read(), process.wait()) == (b"sent\n", 0)
            finally:
                process.kill()
