"""Each error that the reference and the docstrings name for a call is the one that the call raises."""

import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.integration.broker import environment
from tests.integration.python.logs import opened
from tests.integration.python.programs import add_root
from tests.support.ports import refusing_address

import logmq

ANY_CALL = [
    "topic.send(b'')",
    "topic.get('k')",
    "list(topic.read())",
    "list(topic.subscribe('readers', timeout=0))",
    "list(topic.jobs('workers', timeout=0))",
    "log.worker('workers', ['t']).take(timeout=0)",
    "topic.schedule('s', b'', every=60)",
    "in_transaction(topic, b'')",
    "log.create_topic('t')",
    "log.seek_group('idle', 't', 0)",
    "queue.info()",
]
"""One call for each way in which the client reaches a broker."""

CALLS = {
    logmq.UnknownTopic: [
        "log.describe_topic('missing')",
        "log.alter_topic('missing', 2)",
        "log.alter_topic('missing', settings={'retention.ms': '1d'})",
        "log.alter_topic('missing')",
        "log.convert_topic('missing')",
        "log.queue('workers', 'missing').info()",
        "log.queue('missing', 'missing').info()",
        "log.queue('workers', 'missing').list_jobs('ready')",
        "log.queue('workers', 'missing').delete()",
        "log.queue('workers', 'missing').cancel_all()",
        "log.delete_topic('missing')",
        "log.lag('idle', 'missing')",
        "log.lag('workers', 'missing')",
        "log.seek_group('idle', 'missing', 'earliest')",
        "log.topic('missing').get('k')",
        "list(log.topic('missing').read())",
        "list(broker.read('missing'))",
        "next(broker.follow('missing'))",
        "broker.commit('idle', 'missing', 0)",
    ],
    logmq.UnknownPartition: [
        "topic.send(b'', partition=7)",
        "list(topic.read(partition=7))",
        "list(topic.read(start={7: 0}))",
        "list(topic.subscribe(partition=7, timeout=0))",
        "log.seek_group('idle', 't', 0, partition=7)",
        "list(broker.read('t', partition=7))",
        "broker.commit('idle', 't', 0, partition=7)",
        "broker.append('t', b'', partition=7)",
        "in_transaction(topic, b'', partition=7)",
    ],
    logmq.UnknownGroup: ["log.describe_group('missing')", "log.delete_group('missing')", "log.lag('missing', 't')"],
    logmq.TopicExists: ["log.create_topic('t')"],
    logmq.GroupHasMembers: [
        "log.seek_group('readers', 't', 'earliest')",
        "log.delete_group('readers')",
        "log.delete_group('workers')",
        "broker.commit('readers', 't', 0)",
        "queue.delete()",
    ],
    logmq.GroupInUse: [
        "list(topic.jobs('readers', timeout=0))",
        "list(topic.jobs('idle', timeout=0))",
        "log.queue('readers', 't').create()",
        "list(topic.subscribe('workers', timeout=0))",
        "broker.commit('workers', 't', 0)",
    ],
    logmq.MessageTooLarge: [
        "topic.send(bytes(2000))",
        "topic.schedule('s', bytes(2000), every=60)",
        "log.topic('plain').schedule('s', bytes(3_000_000), every=60)",
        "in_transaction(topic, bytes(2000))",
        "broker.append('t', bytes(2000))",
    ],
    logmq.OffsetOutOfRange: [
        "list(topic.read(start=99))",
        "list(topic.subscribe(start=99, timeout=0))",
        "list(topic.subscribe('new', start=99, timeout=0))",
        "log.seek_group('idle', 't', 99)",
    ],
    logmq.InvalidTopicName: [
        "log.topic('a b')",
        "log.create_topic('a/b')",
        "log.describe_topic('..')",
        "log.queue('workers', '')",
        "broker.append('a b', b'')",
    ],
    logmq.InvalidGroupName: [
        "topic.subscribe('')",
        "topic.jobs('')",
        "log.describe_group('')",
        "log.queue('', 't')",
        "log.worker('')",
        "broker.commit('', 't', 0)",
    ],
    logmq.InvalidSetting: [
        "log.create_topic('new', settings={'no.such': 1})",
        "log.create_topic('new', settings={'retention.ms': 'soon'})",
        "log.alter_topic('t', settings={'no.such': 1})",
        "log.alter_topic('t', settings={'no.such': None})",
        "log.alter_topic('t', settings={'cleanup.policy': 'never'})",
        "queue.configure(max_attempts=10**9)",
        "queue.configure(max_attempts=0)",
        "queue.configure(max_attempts=-1)",
        "queue.configure(lock_time=0)",
        "queue.configure(lock_time=-1)",
        "queue.configure(backoff=10**12)",
        "queue.configure(backoff=float('inf'))",
        "queue.configure(max_in_progress=-2)",
        "queue.configure(rate_limit=-2)",
        "queue.configure(rate_limit=float('nan'))",
        "queue.configure(start='middle')",
        "queue.configure(dead_letter_topic='a b')",
    ],
    logmq.RequestError: [
        "log.alter_topic('wide', 1)",
        "log.alter_topic('wide', 0)",
        "log.alter_topic('wide', 10**9)",
        "log.topic('plain').send(b'', key='k')",
    ],
    logmq.UnknownQueue: [
        "log.queue('workers', 'wide').info()",
        "log.queue('missing', 't').info()",
        "log.queue('missing', 't').list_jobs('ready')",
        "log.queue('missing', 't').job('0-0')",
        "log.queue('missing', 't').retry('0-0')",
        "log.queue('missing', 't').delete()",
        "log.queue('missing', 't').resume()",
        "log.queue('idle', 't').info()",
    ],
    logmq.UnknownJob: ["queue.job('0-99')", "queue.job('7-0')", "queue.retry('0-99')", "queue.cancel('7-0')"],
    logmq.JobFinished: ["queue.retry('0-0')", "queue.cancel('0-0')"],
    logmq.WrongJobState: ["queue.retry('0-1')", "queue.cancel('0-1')"],
    logmq.InvalidSchedule: [
        "topic.schedule('', b'', every=60)",
        "topic.schedule('a/b', b'', every=60)",
        "topic.schedule('..', b'', every=60)",
        "topic.schedule('s' * 9999, b'', every=60)",
        "topic.schedule('s', b'', cron='often')",
        "topic.schedule('s', b'', cron='')",
        "topic.schedule('s', b'', cron='@daily', timezone='Mars/Olympus')",
        "topic.schedule('s', b'', every=0)",
        "topic.schedule('s', b'', every=-1)",
        "topic.schedule('s', b'', every=10**18)",
        "topic.schedule('s', b'', every=float('inf'))",
        "topic.schedule('s', b'')",
        "topic.schedule('s', b'', cron='@daily', every=60)",
    ],
    logmq.UnknownSchedule: ["topic.delete_schedule('missing')", "log.topic('missing').delete_schedule('s')"],
    logmq.SendError: ["topic.send_many([bytes(2000)])"],
    logmq.DecodeError: ["list(log.topic('t', type=dict).read())[0].value"],
    logmq.InvalidConfig: ["logmq.Broker(sync='sometimes')", "logmq.Broker(no_such=1)", "logmq.Broker(port=-1)"],
    TypeError: [
        "log.topic('t', type=Exception)",
        "log.topic('t', type='dict')",
        "topic.send(1)",
        "topic.send(b'', delay='1s')",
        "log.topic('t', type=dict).send({'a': object()})",
        "topic.schedule(1, b'', every=60)",
        "topic.schedule('s', b'', cron=1)",
        "topic.work(lambda: None, 'workers')",
        "queue.configure(no_such=1)",
        "queue.configure(max_attempts='3')",
        "in_transaction('t', b'')",
    ],
    ValueError: [
        "logmq.Client('127.0.0.1:port')",
        "logmq.Client('')",
        "logmq.Client(broker.address, user='ada')",
        "topic.read().commit()",
        "queue.configure(lock_time=-1)",
        "topic.send(b'', delay=float('inf'))",
        "list(topic.read(start='middle'))",
        "queue.list_jobs('sleeping')",
    ],
}


@pytest.fixture(scope="module", autouse=True)
def scene(broker: logmq.Broker) -> Iterator[None]:
    """The group `readers` has a member and `idle` has none. Of the jobs of `workers`, 0-0 is done and 0-1 runs."""
    broker.create_topic("t", 1, {"max.message.bytes": 1000})
    broker.create_topic("wide", 2)
    broker.append("plain", b"a")
    topic = broker.topic("t")
    topic.send_many([b"a", b"b"])
    broker.commit("idle", "t", 0)
    with topic.subscribe("readers") as subscription, topic.jobs("workers") as jobs:
        next(subscription)
        next(jobs).done()
        with next(jobs):
            yield


def check(calls: list[str], expected: type[Exception], log: Any, broker: logmq.Broker | None = None) -> None:
    def in_transaction(*arguments: Any, **named: Any) -> None:
        with log.transaction() as transaction:
            transaction.send(*arguments, **named)

    def outcome(call: str) -> object:
        try:
            return eval(call, names)
        except Exception as error:
            return error

    names = {
        "logmq": logmq,
        "broker": broker,
        "log": log,
        "topic": log.topic("t"),
        "queue": log.queue("workers", "t"),
        "in_transaction": in_transaction,
    }
    wrong = [f"{call}: {found!r}" for call in calls if not isinstance(found := outcome(call), expected)]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("expected", CALLS, ids=lambda kind: kind.__name__)
def test_calls_raise_the_documented_error(broker: logmq.Broker, log: Any, expected: type[Exception]) -> None:
    check(CALLS[expected], expected, log, broker)


@pytest.mark.parametrize("kind", ["Client", "AsyncClient"])
def test_all_calls_report_a_missing_broker_and_a_closed_client(kind: str) -> None:
    with opened(kind, None, refusing_address(), connect_timeout=0) as log:
        check(ANY_CALL, logmq.TimedOut, log)
        check(ANY_CALL, logmq.CannotConnect, log)
        log.close()
        check(ANY_CALL, logmq.ClientClosed, log)


def test_all_calls_report_a_closed_broker() -> None:
    with logmq.Broker() as broker:
        broker.topic("t").send(b"")
    check([*ANY_CALL, "log.append('t', b'')", "list(log.read('t'))"], logmq.BrokerClosed, broker)


@pytest.mark.long
def test_all_calls_report_a_missing_login_or_right(tmp_path: Path) -> None:
    add_root(tmp_path)
    with logmq.Broker(tmp_path, authentication="required") as broker:
        with logmq.Client(broker.address) as log:
            check(ANY_CALL, logmq.NotAuthenticated, log)
        add = [sys.executable, "-m", "logmq", "user", "add", "ada", "--server", broker.address]
        login = {"LOGMQ_USER": "root", "LOGMQ_PASSWORD": "correct horse"}
        subprocess.run(add, input=b"correct horse\n", env=environment() | login, check=True, capture_output=True)
        with logmq.Client(broker.address, user="ada", password="correct horse") as log:
            check(ANY_CALL, logmq.NotAuthorized, log)
        with logmq.Client(broker.address, user="root", password="wrong") as log:
            check(ANY_CALL, logmq.AuthenticationFailed, log)


@pytest.mark.slow
def test_the_subscription_of_a_deleted_user_reports_the_missing_login(tmp_path: Path) -> None:
    def user_command(*words: str) -> None:
        command = [sys.executable, "-m", "logmq", "user", *words, "--server", broker.address]
        login = {"LOGMQ_USER": "root", "LOGMQ_PASSWORD": "correct horse"}
        subprocess.run(command, input=b"correct horse\n", env=environment() | login, check=True, capture_output=True)

    add_root(tmp_path)
    with logmq.Broker(tmp_path, authentication="required") as broker:
        user_command("add", "ada", "--superuser")
        with logmq.Client(broker.address, user="ada", password="correct horse") as log:
            log.topic("t").send(b"a")
            with pytest.raises(logmq.NotAuthenticated):
                for _ in log.topic("t").subscribe("readers", start="earliest", timeout=60):
                    user_command("delete", "ada", "--yes")


def test_all_calls_report_another_kind_of_server() -> None:
    class Greeter(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.recv(1 << 16)
            self.request.sendall(b"220 mail ready\r\n")

    with socketserver.TCPServer(("127.0.0.1", 0), Greeter) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            with logmq.Client(f"127.0.0.1:{server.server_address[1]}") as log:
                check(ANY_CALL, logmq.ProtocolViolation, log)
        finally:
            server.shutdown()


def test_damage_is_reported_with_the_offset_at_which_reading_continues(tmp_path: Path) -> None:
    with logmq.Broker(tmp_path) as broker:
        for letter in (b"a", b"b", b"c", b"d"):
            broker.topic("t").send(letter * 40_000)
    (file,) = [one for one in tmp_path.rglob("*.log") if b"bbbb" in one.read_bytes()]
    file.write_bytes(file.read_bytes().replace(b"bbbb", b"xxxx", 1))
    with logmq.Broker(tmp_path) as broker:
        with pytest.raises(logmq.Damaged, match="next readable offset is 2"):
            list(broker.topic("t").read())
        assert [message.offset for message in broker.topic("t").read(start=2)] == [2, 3]
