"""The Python API when connections break and brokers restart, hang or refuse."""

import asyncio
import gc
import itertools
import logging
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, suppress
from pathlib import Path

import httpx2
import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.python.load import check_under_faults
from tests.integration.python.logs import KINDS, opened
from tests.integration.python.programs import add_root
from tests.integration.python.short_timeouts import patiently
from tests.support.ports import free_ports, refusing_address
from tests.support.waiting import until

import logmq
from logmq.api.kafka.cluster import CoordinatorClient
from logmq.client import Client as TextClient
from logmq.client import connect
from logmq.testing import Broker
from logmq.wire.acl import parse_rule


@pytest.fixture
def faulty() -> Iterator[Broker]:
    with Broker(consumer_heartbeat_interval_ms=100) as broker:
        yield broker


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.slow
def test_restarts_under_load(kind: str, faulty: Broker, name: str) -> None:
    """No message is lost, repeated or reordered, and each is copied once."""
    faults = [faulty.restart, faulty.cut_connections, lambda: faulty.refuse_next(5), faulty.restart]
    with opened(kind, faulty, faulty.address) as log:
        check_under_faults(log, name, faults)


@pytest.mark.parametrize(
    ("kind", "kill_count"), [("Client", 1), *[pytest.param(kind, 15, marks=pytest.mark.long) for kind in KINDS[:2]]]
)
def test_kills_under_load(kind: str, kill_count: int, tmp_path: Path, name: str) -> None:
    """The same with kill -9."""
    (port,) = free_ports(1)
    brokers = [BrokerProcess(tmp_path, f"--port={port}")]

    def kill() -> None:
        brokers[-1].kill()
        brokers.append(BrokerProcess(tmp_path, f"--port={port}"))

    try:
        with opened(kind, None, f"127.0.0.1:{port}") as log:
            check_under_faults(log, name, [kill] * kill_count)
    finally:
        brokers[-1].kill()


@pytest.fixture
def no_garbage_collection() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("no_garbage_collection")
def test_a_loop_that_ends_with_an_error_leaves_its_group(faulty: Broker) -> None:
    """Nothing of the client refers to the subscription, so this does not wait for the garbage collector."""
    topic = faulty.topic("orders")
    topic.send(b"first")
    with suppress(logmq.UnknownTopic):
        for _ in topic.subscribe("billing"):
            faulty.delete_topic("orders")

    with TextClient(faulty.address) as client:
        until(lambda: not client.group("billing").members)


def test_a_message_whose_answer_is_lost_is_stored_once(faulty: Broker) -> None:
    """The connection breaks after the broker has stored it."""
    topic = faulty.topic("orders")
    topic.send(b"first")
    faulty.delay(600)
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(topic.send, b"second")
        until(lambda: faulty.describe_topic("orders").partitions[0].end_offset == 2)
        faulty.delay(0)
        faulty.cut_connections()
        assert sending.result() == (0, 1)
    assert [message.value for message in topic.read()] == [b"first", b"second"]


def test_a_send_without_an_answer_says_so_and_the_next_one_is_stored(faulty: Broker) -> None:
    """The next message must not be taken for a repetition of the one in doubt."""
    faulty.topic("orders").send(b"first")
    with logmq.Client(faulty.address, timeout=1) as log:
        topic = log.topic("orders")
        faulty.delay(600)
        with pytest.raises(logmq.SendError, match="0 messages were stored, and 2 may have been") as raised:
            topic.send_many([b"a", b"b"])
        assert (raised.value.unknown, type(raised.value.__cause__)) == ({0, 1}, logmq.OutcomeUnknown)
        faulty.delay(0)
        faulty.cut_connections()
        log._runner().session._cluster.timeout_s = 60  # a repeated call would store its messages twice
        topic.send_many([b"c", b"d"])
    assert [message.value for message in faulty.topic("orders").read()] == [b"first", b"a", b"b", b"c", b"d"]


@pytest.mark.usefixtures("patient_attempts")
def test_refusals_until_the_deadline_are_not_in_doubt(faulty: Broker) -> None:
    """Nor is a full disk, although Kafka's code for it could mean either."""
    faulty.topic("orders").send(b"first")
    faulty.refuse_next(10_000)
    with logmq.Client(faulty.address, timeout=1) as log:
        for words in ("rejected by refuse_next", "the disk is full"):
            with pytest.raises(logmq.TimedOut, match=words) as raised:
                log.topic("orders").send(b"refused")
            assert not isinstance(raised.value, logmq.OutcomeUnknown)
            faulty.fill()
    faulty.fill(False)


def test_a_buffer_stops_taking_messages_while_the_broker_does_not_answer(faulty: Broker) -> None:
    """Its memory is bounded, also for an endless iterable."""
    faulty.topic("orders").send(b"first")
    faulty.delay(600)
    taken = itertools.count()
    with logmq.Client(faulty.address, timeout=1) as log, pytest.raises(logmq.SendError):
        log.topic("orders").send_many(bytes(1000) for _ in taken)
    faulty.cut_connections()
    assert next(taken) < 5000


def test_a_flush_does_not_wait_for_later_messages(faulty: Broker) -> None:
    """Another task may keep adding to the buffer."""

    async def main() -> None:
        buffer = faulty.aio.topic("orders").buffered()
        await buffer.send(b"first")
        flushing = asyncio.create_task(buffer.flush())
        while not flushing.done():
            await buffer.send(bytes(600_000))
        await buffer.flush()

    asyncio.run(asyncio.wait_for(main(), 60))


def test_without_a_broker_every_call_times_out() -> None:
    """The error names the address, and matches the `except` clause of the low-level client."""
    address = refusing_address()
    with logmq.Client(address, timeout=0.1) as log:
        for call in (lambda: log.topic("t").send(b""), log.topic("t").subscribe, log.topics):
            with pytest.raises(logmq.TimedOut, match=f"within 0.1 s: cannot reach a broker at {address}") as raised:
                call()
            assert isinstance(raised.value, logmq.CannotConnect)


def test_the_next_address_is_tried(broker: logmq.Broker, name: str) -> None:
    with logmq.Client(f"{refusing_address()},{broker.address}") as log:
        assert log.topic(name).send(b"one") == (0, 0)


def test_an_outage_does_not_count_towards_the_idle_timeout(tmp_path: Path) -> None:
    """A subscription with a `timeout` raises instead of ending as if it had read everything, and can then go on."""
    with Broker(tmp_path) as first:
        first.topic("orders").send(b"one")
        port, log = first.port, logmq.Client(first.address, timeout=1)
        messages = patiently(lambda: log.topic("orders").subscribe(timeout=0.5))
        assert patiently(lambda: next(messages)).value == b"one"
    with pytest.raises(logmq.TimedOut, match="cannot read orders"):
        next(messages)
    with Broker(tmp_path, port=port) as second, log:
        second.topic("orders").send(b"two")
        assert patiently(lambda: next(messages)).value == b"two"


def test_a_slow_handler_stays_a_member(faulty: Broker, name: str) -> None:
    """Its handler takes twice as long as a session lasts without heartbeats, and it can still commit."""
    topic = faulty.topic(name)
    topic.send(b"slow")
    with topic.subscribe(name) as messages:
        message, members = next(messages), faulty.describe_group(name).members
        for count in range(2, 8):
            faulty.move_time(15)
            faulty.alter_topic(name, partitions=count)  # the member gets the new one with its next heartbeat
            until(lambda: all(one.member for one in faulty.describe_group(name).partitions))
        messages.commit(message)
        assert faulty.describe_group(name).members == members


def test_an_expelled_member_commits_nothing_and_joins_again(faulty: Broker, name: str) -> None:
    """Its transaction is aborted, since another member may have processed the message meanwhile."""
    source, target = faulty.topic(name), faulty.topic("target")
    source.send(b"one")
    with source.subscribe(name) as messages:
        message = next(messages)
        with pytest.raises(logmq.PartitionLost), faulty.transaction() as transaction:
            transaction.send(target, b"zombie")
            transaction.consumed(message)
            # A heartbeat that is handled just after a move renews the session before its timer fires.
            until(lambda: messages._cursor.is_stopped or faulty.move_time(3600), pause_s=0.2)
        assert next(messages) == message
    assert list(target.read()) == []


@pytest.mark.long
def test_a_missing_right_for_transactions_loses_no_message(tmp_path: Path) -> None:
    """The loop catches the error, and gets its message again until the rule is added."""
    add_root(tmp_path)
    with (
        Broker(tmp_path, authentication="required") as broker,
        TextClient(f"logmq://root:correct%20horse@{broker.address}") as admin,
        logmq.Client(broker.address, user="ada", password="another horse") as log,
    ):
        admin.add_user("ada", "another horse")
        admin.produce_many("payments", [b"1", b"2"])
        for rule in ("read topic:*", "write topic:*", "read group:*", "create topic:*"):
            admin.add_acl(parse_rule(f"allow User:ada {rule}"))
        for message in log.topic("payments").subscribe("receipts", timeout=0):
            try:
                with log.transaction() as transaction:
                    transaction.send(log.topic("receipts"), message.value)
                    transaction.consumed(message)
            except logmq.NotAuthorized:
                admin.add_acl(parse_rule("allow User:ada write transactional_id:logmq-client-*"))
        assert [message.value for message in log.topic("receipts").read()] == [b"1", b"2"]


def test_reading_continues_after_messages_that_were_deleted(
    faulty: Broker, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    """With a warning that names them."""
    topic = faulty.topic(name)
    topic.send_many([b"a", b"b"])
    faulty.seek_group(name, name, 1)
    httpx2.delete(f"http://{faulty.address}/topics/{name}/records", trust_env=False).raise_for_status()
    topic.send(b"c")
    with caplog.at_level(logging.WARNING, "logmq.client"):
        assert [message.value for message in topic.subscribe(name, timeout=0)] == [b"c"]
    until(lambda: f"offsets 1 to 1 of {name}/0 were deleted unread" in caplog.text)


def test_closing_reports_a_buffer_that_nobody_flushed(broker: logmq.Broker, name: str) -> None:
    """Its failure is raised. After that, every call raises `ClientClosed`."""
    log = logmq.Client(broker.address)
    topic = log.topic(name)
    topic.buffered().send(b"stored")
    topic.buffered().send(bytes(2_000_000))
    with pytest.raises(logmq.SendError):
        log.close()
    with pytest.raises(logmq.ClientClosed):
        topic.send(b"late")
    assert [message.value for message in broker.topic(name).read()] == [b"stored"]


async def test_cancelling_loses_no_message(broker: logmq.Broker, name: str) -> None:
    """A wait that timed out can be repeated, and a cancelled send does not disturb those that share its batch."""
    async with logmq.AsyncClient(broker.address) as log, log.topic(name).subscribe(name) as messages:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(messages), 0.05)
        sends = [asyncio.create_task(log.topic(name).send(b"%d" % number)) for number in range(3)]
        await asyncio.sleep(0)
        sends[1].cancel()
        assert [(await sends[0]).offset, (await sends[2]).offset] == [0, 1]
        assert [(await anext(messages)).value for _ in range(2)] == [b"0", b"2"]


def test_a_broker_that_hangs_is_given_up(tmp_path: Path) -> None:
    """Requests have a timeout of their own."""
    with BrokerProcess(tmp_path) as process, logmq.Client(f"127.0.0.1:{process.port}", timeout=1) as log:
        for _ in range(2):  # the second opens the connection for the next one
            patiently(lambda: log.topic("orders").send(b"one"))
        process.freeze()
        with pytest.raises(logmq.OutcomeUnknown, match="no answer within"):
            log.topic("orders").send(b"two")
        process.signal(signal.SIGCONT)


def test_a_commit_whose_response_was_lost_is_never_reported_as_failed(
    broker: logmq.Broker, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the retry is rejected for an unrelated reason, the first attempt may still have committed."""
    ask = CoordinatorClient.ask
    failures = [logmq.ConnectionLost("lost"), logmq.ServerError("AUTHENTICATION_FAILED", "the password has changed")]

    async def lose_commit_responses(self, api, request, timeout_s):
        response = await ask(self, api, request, timeout_s)
        if request.get("commit"):
            raise failures.pop(0)
        return response

    monkeypatch.setattr(CoordinatorClient, "ask", lose_commit_responses)
    with pytest.raises(logmq.OutcomeUnknown), broker.transaction() as transaction:
        transaction.send(broker.topic(name), b"one")
    assert [message.value for message in broker.topic(name).read()] == [b"one"]


@pytest.mark.parametrize("exists", [True, False])
async def test_the_low_level_follow_begins_at_the_call(broker: logmq.Broker, name: str, exists: bool) -> None:
    """A message that is produced between the call and the iteration is not skipped."""
    async with connect(broker.address) as connection, asyncio.timeout(10):
        if exists:
            await connection.produce(name, b"old")
        stream = connection.follow(name)
        await connection.produce(name, b"new")
        async with aclosing(aiter(stream)) as messages:
            assert (await anext(messages)).payload == b"new"
