"""The transport through kombu's own API, without a worker: routing, acknowledgements, URLs and errors."""

from __future__ import annotations

import sys
from datetime import UTC, datetime

import pytest
from kombu import Connection, Exchange, Queue
from kombu.exceptions import ChannelError, OperationalError
from tests.integration.broker import run
from tests.integration.celery.project import Project, eventually
from tests.ports import refusing_address

import logmq
from logmq.celery.bindings import matches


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
        eventually(lambda: queue(connection).queue_declare(passive=True).message_count == 4)
        messages = list(iter(queue(connection).get, None))
        found = {message.payload: message.delivery_info["redelivered"] for message in messages}
        assert found == {1: True, 2: True, 3: True, 4: False}


def test_purge_counts_tasks_that_no_worker_has_seen(url: str) -> None:
    """It removes delayed tasks, too."""
    with Project(url) as project:
        project.task("add").delay(1, 2)
        project.task("add").apply_async((1, 2), eta=datetime(9999, 1, 1, tzinfo=UTC))
        assert [project.app.control.purge(), project.app.control.purge()] == [2, 0]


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


def test_a_channel_follows_a_failover(url: str) -> None:
    """kombu asks the transport of the first URL for the channel, and connects to the second while doing so."""
    with Connection(
        f"logmq://{refusing_address()};{url}", connect_timeout=0.2, transport_options={"timeout": 5}
    ) as one:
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
