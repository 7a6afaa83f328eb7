"""The transport through kombu's own API, without a worker: routing, acknowledgements, URLs and errors."""

import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import celery.exceptions
import pytest
import time_machine
from kombu import Connection, Exchange, Queue
from kombu.common import Broadcast
from kombu.exceptions import ChannelError, OperationalError
from tests.integration.broker import BrokerProcess, run
from tests.integration.celery.project import Project
from tests.integration.python.lost_workers import lose_worker
from tests.integration.python.network import Network
from tests.support.ports import free_ports, refusing_address
from tests.support.waiting import until

import logmq
from logmq.api.kafka import retry
from logmq.celery.bindings import matches
from logmq.results.namespace import Url

NEWS = Exchange("news", type="fanout")


def bodies(connection: Connection, queue: Queue) -> list:
    return [message.payload for message in iter(lambda: queue(connection).get(no_ack=True), None)]


@pytest.mark.parametrize(
    ("pattern", "matching", "others"),
    [
        ("#", ["", "a", "a.b"], []),
        ("a.#", ["a", "a.b.c"], ["ab", "b.a"]),
        ("*.b", ["a.b"], ["b", "a.a.b", "a.bb"]),
        ("a+.#.z", ["a+.z", "a+.b.c.z"], ["aa.z"]),
    ],
)
def test_topic_patterns(pattern: str, matching: list[str], others: list[str]) -> None:
    """They match whole words, as in AMQP."""
    assert [key for key in matching + others if matches("topic", pattern, key)] == matching


def test_bindings_are_shared_between_processes(url: str) -> None:
    """A producer that has declared nothing routes by the bindings of others, to durable and temporary queues alike."""
    news = Exchange("news", type="topic")
    sport, everything = Queue("sport", news, "sport.*"), Queue("all", news, "#", exclusive=True)
    # Connections with different options share no state, like those of different processes.
    with Connection(url) as consumer, Connection(url, transport_options={"timeout": 29}) as other:
        producer = other.Producer()
        producer.publish("too early", exchange="news", routing_key="sport.golf")
        sport(consumer).declare()
        everything(consumer).declare()
        for key in ("sport.golf", "weather"):
            producer.publish(key, exchange="news", routing_key=key)
        sport(consumer).unbind_from(news, "sport.*")
        producer.publish("too late", exchange="news", routing_key="sport.golf")
        assert bodies(consumer, sport) == ["sport.golf"]
        assert bodies(consumer, everything) == ["sport.golf", "weather", "too late"]


@pytest.mark.parametrize("queue", [Queue("all", NEWS), Broadcast("news", queue="all")], ids=["durable", "auto-delete"])
def test_a_named_fanout_queue_reaches_every_consumer(url: str, queue: Queue) -> None:
    """This holds within one process and across processes. A message that is sent to it by name still goes to one."""
    with ExitStack() as stack:
        connections = [stack.enter_context(Connection(url, transport_options={"timeout": n})) for n in (28, 29, 29)]
        received = []
        for connection in connections:
            stack.enter_context(connection.Consumer(queue, on_message=received.append, no_ack=True))
        connections[0].Producer().publish("to all", exchange="news")
        for connection in connections:
            connection.drain_events(timeout=30)
        assert [message.payload for message in received] == ["to all"] * 3
    with Connection(url) as connection, Connection(url, transport_options={"timeout": 29}) as other:
        connection.Producer().publish("to one", routing_key="all")
        assert (bodies(connection, queue), bodies(other, queue)) == (["to one"], [])


def test_a_shared_fanout_queue_stays_shared(url: str) -> None:
    """Its binding is stored, as all were by earlier releases, so it keeps its messages and hands each out once."""
    queue = Queue("all", NEWS)
    with Connection(url, transport_options={"shared_fanout_queues": True, "timeout": 28}) as connection:
        connection.Producer().publish(1, exchange="news", declare=[queue])
    with Connection(url) as one, Connection(url, transport_options={"timeout": 29}) as other:
        queue(one).declare()
        queue(other).declare()
        one.Producer().publish(2, exchange="news")
        assert (bodies(one, queue), bodies(other, queue)) == ([1, 2], [])


def test_an_unused_queue_expires(url: str, namespace: str, log: logmq.Client) -> None:
    """A sender deletes it with its bindings, although messages keep arriving. Taking a message postpones that."""
    events = Exchange("events", type="topic")
    unused, used, kept = [Queue(name, events, "#", expires=s) for name, s in [("a", 60), ("b", 60), ("c", None)]]
    with Connection(url) as consumer, Connection(url, transport_options={"timeout": 29}) as sender:
        for queue in (unused, used, kept):
            queue(consumer).declare()
        for seconds, expected in [(50, "abc"), (100, "bc"), (150, "bc"), (300, "c")]:
            with time_machine.travel(time.time() + seconds):
                sender.Producer().publish(seconds, exchange="events")
                queues = [name.removeprefix(f"{namespace}.queue.") for name in log.topics() if f"{namespace}.q" in name]
                assert "".join(queues) == expected
                if "b" in expected:
                    assert bodies(consumer, used) == [seconds]


def test_a_consumer_keeps_its_queue_from_expiring(url: str, namespace: str, log: logmq.Client) -> None:
    """It renews the lease in the background, and the queue survives a clock that is far ahead."""
    queue, leases = Queue("work", expires=2), log.topic(f"{namespace}.leases")
    with Connection(url) as connection, Connection(url, transport_options={"timeout": 29}) as other:
        connection.Consumer(queue, on_message=lambda _: None).consume()
        connection.Producer().publish(1, routing_key="work")
        connection.drain_events(timeout=30)
        offset = leases.get("work").offset
        until(lambda: leases.get("work").offset > offset)
        with time_machine.travel(time.time() + 600):
            assert queue(other).queue_declare(passive=True).consumer_count == 1


@pytest.mark.parametrize("exclusive", [False, True])
def test_messages_expire(url: str, exclusive: bool) -> None:
    """The shorter of a message's `expiration` and its queue's `message_ttl` counts."""
    queue = Queue("work", message_ttl=100, exclusive=exclusive)
    with Connection(url) as connection:
        for seconds, expected in [(0, [10, 1000, None]), (50, [1000, None]), (150, [])]:
            for expiration in (10, 1000, None):
                connection.Producer().publish([expiration], routing_key="work", declare=[queue], expiration=expiration)
            with time_machine.travel(time.time() + seconds):
                assert [body[0] for body in bodies(connection, queue)] == expected


def test_an_expired_task_is_left_to_the_worker(url: str) -> None:
    """Only the worker can give it the state REVOKED."""
    with Project(url) as project, Connection(url) as connection:
        project.task("add").apply_async((1, 2), expires=1)
        with time_machine.travel(time.time() + 50):
            assert len(bodies(connection, Queue("celery"))) == 1


def test_any_queue_name_works(url: str) -> None:
    """Names that would be the same without their invalid characters, or their ends, stay different queues."""
    names = ["a b", "a/b", "a_b", "ü" * 300 + "1", "ü" * 300 + "2", "..", "ann@example.com"]
    with Connection(url) as connection:
        for name in names:
            connection.Producer().publish(name, routing_key=name, declare=[Queue(name)])
        assert [bodies(connection, Queue(name)) for name in names] == [[name] for name in names]


def test_prefetch_limits_what_a_consumer_holds(url: str) -> None:
    """An acknowledgement makes room for one more, and closing gives back the rest, marked as redelivered."""
    queue, received = Queue("work"), []
    with Connection(url) as connection:
        for number in range(5):
            connection.Producer().publish(number, routing_key="work", declare=[queue])
        with connection.Consumer(queue, on_message=received.append, prefetch_count=2):
            connection.drain_events(timeout=30)
            connection.drain_events(timeout=30)
            with pytest.raises(TimeoutError):
                connection.drain_events(timeout=0.1)
            received[0].ack()
            connection.drain_events(timeout=30)
        assert [message.payload for message in received] == [0, 1, 2]
        assert queue(connection).get().payload == 3
    with Connection(url) as connection:
        until(lambda: queue(connection).queue_declare(passive=True).message_count == 4)
        messages = list(iter(queue(connection).get, None))
        found = {message.payload: message.delivery_info["redelivered"] for message in messages}
        assert found == {1: True, 2: True, 3: True, 4: False}


@pytest.mark.parametrize("prefetch_count", [1, 10])
def test_higher_priorities_are_delivered_first(url: str, prefetch_count: int) -> None:
    """Also among those that are taken together. AMQP allows more than LogMQ's limit, and kombu allows anything."""
    with Project(url) as project, Connection(url) as connection:
        for priority in (None, -1, 9, "high", 100, 255, 1):
            project.task("add").apply_async((priority, 0), priority=priority)
        received = []
        with connection.Consumer(Queue("celery"), on_message=received.append, prefetch_count=prefetch_count):
            for _ in range(7):
                count = len(received)
                connection.drain_events(timeout=30)
                for message in received[count:]:
                    message.ack()
                if len(received) == 7:
                    break
    assert [message.payload[0][0] for message in received] == [100, 255, 9, 1, None, "high", -1]


def test_tasks_that_have_lost_two_workers_are_delivered_one_at_a_time(
    url: str, namespace: str, log: logmq.Client, broker: BrokerProcess
) -> None:
    """One of them may be what kills its workers."""
    queue = Queue("work")
    received = []
    with Connection(url) as connection:
        for number in range(2):
            connection.Producer().publish(number, routing_key="work", declare=[queue])
        for _ in range(2):
            lose_worker(log.queue(namespace, f"{namespace}.queue.work"), broker.port)
        with connection.Consumer(queue, on_message=received.append, prefetch_count=8):
            connection.drain_events(timeout=30)
            with pytest.raises(TimeoutError):
                connection.drain_events(timeout=0.2)
            received[0].ack()
            connection.drain_events(timeout=30)
    assert [message.payload for message in received] == [0, 1]


def test_purge_counts_tasks_that_no_worker_has_seen(url: str) -> None:
    """It removes delayed tasks, too."""
    with Project(url) as project:
        project.task("add").delay(1, 2)
        project.task("add").apply_async((1, 2), eta=datetime(9999, 1, 1, tzinfo=UTC))
        assert [project.app.control.purge(), project.app.control.purge()] == [2, 0]


def test_purge_removes_jobs_that_wait_for_their_key(url: str, namespace: str, log: logmq.Client) -> None:
    """Otherwise the purge would free the key, and they would run."""
    topic = f"{namespace}.queue.celery"
    with Project(url) as project:
        project.task("add").delay(1, 2)
        for _ in range(2):
            log.topic(topic).send(b"{}", headers={"logmq-job-exclusive": "key"})
        assert log.queue(namespace, topic).info().waiting == 1
        assert project.app.control.purge() == 3


def test_a_deleted_queue_leaves_nothing(url: str, namespace: str, log: logmq.Client) -> None:
    """A passive declaration then fails, as in AMQP."""
    with Connection(url) as connection:
        queue = Queue("work", Exchange("work"), "work")(connection)
        connection.Producer().publish(1, exchange="work", routing_key="work", declare=[queue])
        queue.delete(if_empty=True)
        assert queue.queue_declare(passive=True).message_count == 1
        queue.delete()
        connection.Producer().publish(2, exchange="work", routing_key="work")
        with pytest.raises(ChannelError, match="NOT_FOUND"):
            queue.queue_declare(passive=True)
        assert [name for name in log.topics() if name.startswith(f"{namespace}.")] == [f"{namespace}.bindings"]


def test_a_task_that_is_too_large_is_refused(url: str) -> None:
    """The error names the size and the setting, and the next task is sent as usual."""
    with Project(url) as project:
        with pytest.raises(OperationalError, match=r"too large.*max\.message\.bytes"):
            project.task("echo").delay("x" * 2_000_000)
        project.task("echo").delay("x")
        assert project.app.control.purge() == 1


def test_an_unreachable_broker_is_an_operational_error() -> None:
    """The error names the address."""
    address = refusing_address()
    project = Project(f"logmq://{address}", broker_connection_timeout=0.1)
    with project, pytest.raises(OperationalError, match=address):
        project.task("add").delay(1, 2)


def test_without_retry_a_task_fails_at_once(tmp_path: Path) -> None:
    """This holds for an open connection and a new one, whatever the timeouts, and the task is not sent later."""
    (port,) = free_ports(1)
    patient = {"broker_transport_options": {"timeout": 3600}, "broker_connection_timeout": 3600}
    url = f"logmq://127.0.0.1:{port}"
    with Project(url, **patient) as project, Project(f"{url}/new", task_publish_retry=False, **patient) as new:
        add = project.task("add")
        with BrokerProcess(tmp_path / "data", f"--port={port}"):
            add.apply_async((1, 2), retry=False)
        for send in (
            lambda: add.apply_async((1, 2), retry=False),
            lambda: add.apply_async((1, 2), retry=False, queue="undeclared"),
            lambda: new.task("add").delay(1, 2),
        ):
            with pytest.raises(OperationalError, match=f"cannot reach a broker at 127.0.0.1:{port}"):
                send()
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(add.delay, 1, 2)
            with BrokerProcess(tmp_path / "data", f"--port={port}"):
                waiting.result()
                add.apply_async((1, 2), retry=False)
                assert project.app.control.purge() == 3


def test_waiting_for_a_result_ends_in_time_while_the_broker_is_down() -> None:
    """Whatever the backend's own timeout is."""
    (port,) = free_ports(1)
    with (
        Project(f"logmq://127.0.0.1:{port}", result_backend_transport_options={"timeout": 3600}) as project,
        pytest.raises(celery.exceptions.TimeoutError, match="cannot reach a broker"),
    ):
        project.app.AsyncResult("id").get(timeout=0.1)


def test_a_channel_follows_a_failover(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """kombu asks the transport of the first URL for the channel, and connects to the second while doing so."""
    monkeypatch.setattr(retry, "ATTEMPT_MIN_S", 30)  # the short timeout is only for the address that refuses
    with Connection(f"logmq://{refusing_address()};{url}", connect_timeout=0.2) as one:
        assert Queue("work")(one.channel()).queue_declare().message_count == 0


WITHOUT_CELERY = """
import sys
sys.modules["celery"] = None
import kombu, logmq.celery
with kombu.Connection(sys.argv[1]) as connection, connection.SimpleQueue("work") as queue:
    queue.put("hello")
    print(queue.get(timeout=30).payload)
"""


def test_kombu_works_without_celery(url: str) -> None:
    """It can send and consume, although Celery cannot be imported."""
    assert run([sys.executable, "-c", WITHOUT_CELERY, url]) == (0, "hello\n")


def test_the_password_is_never_shown() -> None:
    """Celery shows `as_uri` in logs, and `info` without its `password` in `inspect stats`."""
    url = "logmqs://ann:s%40cret@a:1,b:2/shop?ca=ca.pem"
    for connection in (Connection(url), Connection(url).clone()):
        assert connection.as_uri() == "logmqs://ann:**@a:1,b:2/shop?ca=ca.pem"
        assert connection.as_uri(include_password=True) == url
        assert "cret" not in str({**connection.info(), "password": None})


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({"hostname": "logmq://a:1/no good"}, "invalid namespace 'no good'"),
        ({"hostname": "logmq://ann:se/cret@a:1"}, "percent-encoded"),
        ({"hostname": "logmq://a:1", "ssl": True}, "logmqs://"),
    ],
)
def test_a_wrong_url_is_explained(arguments: dict, words: str) -> None:
    """In particular, asking for TLS in Celery's usual way never leads to a connection without it."""
    with pytest.raises(ValueError, match=words) as raised:
        Connection(**arguments).as_uri()
    assert "cret" not in str(raised.value)


@pytest.mark.slow
def test_a_task_that_celery_sends_again_is_queued_once(log: logmq.Client, url: str, namespace: str) -> None:
    """The network delivers the task only after the timeout. Sending one with the same id on purpose queues it again."""
    outages = []

    def deliver_after_timeout(error: Exception, _: float) -> None:
        if network.held_count and not outages:
            outages.append(error.__cause__)
            network.deliver()

    address = Url.parse(url).hosts
    options = {"broker_transport_options": {"timeout": 2}, "task_publish_retry_policy": {"max_retries": None}}
    with Network(address) as network, Project(url.replace(address, network.address), **options) as project:
        send = partial(project.app.send_task, "add", ignore_result=True)
        first = send(["first"])
        network.hold(b"second", 100)
        send(["second"], retry_policy={"errback": deliver_after_timeout})
        send(["third"], task_id=first.id)

    assert isinstance(outages[0], logmq.OutcomeUnknown)
    stored = [json.loads(record.value)[0] for record in log.topic(f"{namespace}.queue.celery").read()]
    assert stored == [["first"], ["second"], ["third"]]


def test_large_tasks_are_compressed_and_have_no_job_headers(url: str, namespace: str, log: logmq.Client) -> None:
    """A batch with job headers is sent uncompressed, and makes the search for urgent tasks decode it."""
    with Project(url, result_backend=None, broker_transport_options={"compression": "zstd"}) as project:
        project.app.send_task("report", [[{"id": number, "status": "shipped"} for number in range(5000)]])

    [record] = log.topic(f"{namespace}.queue.celery").read()
    [partition] = log.describe_topic(record.topic).partitions
    assert not [name for name in record.headers if name.startswith("logmq-job")]
    assert partition.size_bytes < len(record.value) / 5
