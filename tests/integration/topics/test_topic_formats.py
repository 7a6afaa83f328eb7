"""How a topic gets its format and changes it, for clients of every protocol."""

import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path

import httpx2
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from tests.integration.line_client import LineClient
from tests.unit.cli.logmq_command import logmq

from logmq import ServerError
from logmq.testing import Broker

NUMBERS = count()


@pytest.fixture
def topic(logmq_broker: Broker, monkeypatch: pytest.MonkeyPatch) -> str:
    """The name of a topic that does not exist yet."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_broker.address)
    return f"formats-{next(NUMBERS)}"


@pytest.fixture(scope="module")
def http(logmq_broker: Broker) -> Iterator[httpx2.Client]:
    with httpx2.Client(base_url=f"http://{logmq_broker.address}", timeout=60) as client:
        yield client


def ask(broker: Broker, *commands: str) -> list[str]:
    with LineClient(broker.port) as client:
        client.send("".join(f"{command}\n" for command in [*commands, "QUIT"]).encode())
        return client.rest().decode().splitlines()[:-1]


def format_of(http: httpx2.Client, topic: str) -> str:
    return http.get(f"/topics/{topic}").json()["format"]


def by_kafka(broker: Broker, topic: str, transactional: bool = False, **fields: object) -> None:
    settings = {"transactional.id": topic} if transactional else {"enable.idempotence": True}
    producer, errors = Producer({"bootstrap.servers": broker.address, **settings}), []
    if transactional:
        producer.init_transactions(30)
        producer.begin_transaction()
    producer.produce(topic, "v", on_delivery=lambda error, _: errors.append(error), **fields)
    producer.flush(30)
    assert errors == [None]
    if transactional:
        producer.commit_transaction(30)


def by_http(broker: Broker, topic: str, **fields: object) -> httpx2.Response:
    records = {"records": [{"value": "v", **fields}]}
    return httpx2.post(f"http://{broker.address}/topics/{topic}/records", json=records, timeout=60)


def from_now(**distance: int) -> datetime:
    return datetime.now(UTC) + timedelta(**distance)


def ms_from_now(**distance: int) -> int:
    return int(from_now(**distance).timestamp() * 1000)


def by_python(broker: Broker, topic: str, **fields: object) -> None:
    broker.topic(topic).send(b"v", **fields)


FIRST_MESSAGES: dict[str, tuple[Callable[[Broker, str], object], str]] = {
    "text": (lambda broker, topic: ask(broker, f"PRODUCE {topic} v"), "plain"),
    "http value": (by_http, "plain"),
    "http key": (lambda broker, topic: by_http(broker, topic, key="k"), "batch"),
    "http time": (lambda broker, topic: by_http(broker, topic, timestamp_ms=ms_from_now()), "batch"),
    "kafka value": (by_kafka, "plain"),
    "kafka key": (lambda broker, topic: by_kafka(broker, topic, key="k"), "batch"),
    "kafka headers": (lambda broker, topic: by_kafka(broker, topic, headers={"a": "b"}), "batch"),
    "kafka transaction": (lambda broker, topic: by_kafka(broker, topic, transactional=True), "batch"),
    "kafka time": (lambda broker, topic: by_kafka(broker, topic, timestamp=ms_from_now(days=-3)), "batch"),
    "kafka slow clock": (lambda broker, topic: by_kafka(broker, topic, timestamp=ms_from_now(minutes=-50)), "plain"),
    "kafka refusable time": (lambda broker, topic: by_kafka(broker, topic, timestamp=ms_from_now(days=3)), "plain"),
    "python value": (by_python, "plain"),
    "python time": (lambda broker, topic: by_python(broker, topic, timestamp=from_now()), "batch"),
    "command line": (lambda _, topic: logmq("produce", topic, "v"), "batch"),
    "embedded key": (lambda broker, topic: broker.append(topic, "v", key="k"), "batch"),
}


@pytest.mark.parametrize("kind", FIRST_MESSAGES)
def test_the_first_message_decides(logmq_broker: Broker, http: httpx2.Client, topic: str, kind: str) -> None:
    """If nobody chose a format. A follower that was waiting already gets the message."""
    send, format = FIRST_MESSAGES[kind]
    assert ask(logmq_broker, f"CREATE {topic}") == ["OK"]
    with LineClient(logmq_broker.port) as follower:
        follower.send(f"FOLLOW {topic} 0\n".encode())
        send(logmq_broker, topic)
        assert next(line for line in iter(follower.line, None) if b"MESSAGE" in line).rstrip() == b"MESSAGE 0 1 v"
    assert format_of(http, topic) == format


def test_a_time_that_the_topic_does_not_allow_is_refused(logmq_broker: Broker, topic: str) -> None:
    ask(logmq_broker, f"CREATE {topic} message.timestamp.before.max.ms=1d")
    with pytest.raises(ServerError, match=r"message\.timestamp\.before\.max\.ms"):
        by_python(logmq_broker, topic, timestamp=from_now(days=-3))


def test_a_time_that_would_not_be_kept_leaves_the_topic_plain(
    logmq_broker: Broker, http: httpx2.Client, topic: str
) -> None:
    ask(logmq_broker, f"CREATE {topic} message.timestamp.type=LogAppendTime")
    by_python(logmq_broker, topic, timestamp=from_now(days=-3))
    assert format_of(http, topic) == "plain"


@pytest.mark.parametrize("commands", [["CREATE {} format=plain"], ["PRODUCE {} a"], ["CREATE {}", "PRODUCE {} a"]])
def test_a_format_that_is_decided_stays(logmq_broker: Broker, topic: str, commands: list[str]) -> None:
    """Also when the topic is emptied. The refusal names the command that helps."""
    ask(logmq_broker, *[command.format(topic) for command in commands])
    assert logmq("topic", "empty", topic, "--yes") == 0
    assert by_http(logmq_broker, topic, key="k").json()["detail"].endswith(f"logmq topic convert {topic}")
    assert ask(logmq_broker, f"ALTER {topic} cleanup.policy=compact")[0].endswith(f"logmq topic convert {topic}")
    assert logmq("topic", "convert", topic) == 0
    assert by_http(logmq_broker, topic, key="k").is_success


@pytest.mark.parametrize("first", ["v", "", " two\nlines\r", "x" * 5000])
def test_logmq_produce_creates_topics_that_take_keys(logmq_broker: Broker, topic: str, first: str) -> None:
    """Also from a file. A topic that PRODUCE has created stays plain."""
    assert logmq("produce", topic, first) == logmq("produce", topic, "later", "--key", "k", "--delay", "1h") == 0
    assert [(one.offset, one.payload) for one in logmq_broker.read(topic)] == [(0, first.encode()), (1, b"later")]
    assert logmq("produce", f"{topic}-file", "--file", __file__, "--format", "raw") == 0
    assert [one.offset for one in logmq_broker.read(f"{topic}-file", count=3)] == [0, 1, 2]
    ask(logmq_broker, f"PRODUCE {topic}-plain a")
    assert logmq("produce", f"{topic}-plain", first) == 0
    assert [one.offset for one in logmq_broker.read(f"{topic}-plain")] == [0, 5]


def test_two_first_messages_at_once_are_stored_or_refused_whole(logmq_broker: Broker, topic: str) -> None:
    """The one without a key is always stored, and the one with a key unless it came second."""
    with ThreadPoolExecutor(3) as pool:
        for name in [f"{topic}-{number}" for number in range(8)]:
            ask(logmq_broker, f"CREATE {name}")
            keyed = [pool.submit(logmq_broker.append, name, "keyed", key="k") for _ in range(2)]
            plain = pool.submit(logmq_broker.append, name, "plain")
            wanted = {one.result(): b"keyed" for one in keyed if one.exception() is None} | {plain.result(): b"plain"}
            assert {message.offset: message.payload for message in logmq_broker.read(name)} == wanted


def test_compaction_implies_batch(logmq_broker: Broker, http: httpx2.Client, topic: str) -> None:
    """When the topic is created, and later as long as it is unused; but never against what was chosen."""
    commands = f"CREATE {topic} cleanup.policy=compact", f"CREATE {topic}-2", f"ALTER {topic}-2 cleanup.policy=compact"
    assert ask(logmq_broker, *commands) == ["OK"] * 3
    assert format_of(http, topic) == format_of(http, f"{topic}-2") == "batch"
    assert "compaction needs keys" in ask(logmq_broker, f"CREATE {topic}-3 cleanup.policy=compact format=plain")[0]


def test_groups_and_readers_continue_after_a_conversion(logmq_broker: Broker, http: httpx2.Client, topic: str) -> None:
    """Wherever in a frame their clients commit, and without noticing another topic."""

    def consumer(group: str) -> Consumer:
        made = Consumer({"bootstrap.servers": logmq_broker.address, "group.id": group, "enable.auto.commit": False})
        made.assign([TopicPartition(topic, 0)])
        return made

    assert ask(logmq_broker, *[f"PRODUCE {topic} {word}" for word in ("one", "two", "three")])[1] == "OK 7"
    positions = {"after-for-text": 1, "after-for-kafka": 7, "at-for-kafka": 13}
    for group, offset in positions.items():
        logmq_broker.commit(f"{topic}-{group}", topic, offset)
    running = consumer(f"{topic}-after-for-kafka")
    assert [message.value() for message in running.consume(2, 30)] == [b"two", b"three"]
    with http.stream("GET", f"/topics/{topic}/stream", headers={"accept": "text/event-stream"}) as live:
        assert http.post(f"/topics/{topic}/conversion").json() == {"done": 23, "total": 23}
        assert by_http(logmq_broker, topic, key="k").json()["offsets"] == [{"partition": 0, "offset": 23}]
        assert '"key":"k"' in next(line for line in live.iter_lines() if '"value"' in line)
    assert running.poll(30).key() == b"k"
    running.close()
    assert ask(logmq_broker, f"CONSUME {topic} 7", f"PRODUCE {topic} last") == ["MESSAGE 7 3 two", "OK 24"]
    for group in positions:
        resumed = consumer(f"{topic}-{group}")
        assert [message.value() for message in resumed.consume(4, 30)] == [b"two", b"three", b"v", b"last"], group
        resumed.close()


@pytest.mark.parametrize("kept", ["everything", "logs", "an older meta.sqlite"])
def test_a_converted_topic_opens_again(tmp_path: Path, kept: str, capsys: pytest.CaptureFixture[str]) -> None:
    """And passes the check of all its bytes."""
    data = tmp_path / "data"
    with Broker(data) as broker:
        offsets = broker.append_many("orders", [f"message {number}" for number in range(3000)])
    shutil.copy(data / "meta.sqlite", tmp_path)
    with Broker(data) as broker:
        assert logmq("topic", "convert", "orders", "--server", broker.address) == 0
        offsets.append(broker.append("orders", "message 3000", key="k"))
    if kept == "logs":
        for file in set(data.iterdir()) - set(data.glob("*.log")):
            file.unlink()
    elif kept != "everything":
        shutil.copy(tmp_path / "meta.sqlite", data)
    with Broker(data) as broker:
        found = [(message.offset, message.payload.decode()) for message in broker.read("orders")]
        assert found == [(offset, f"message {number}") for number, offset in enumerate(offsets)]
        assert broker.append("orders", "next", key="k") == offsets[-1] + 1
    assert logmq("verify", "--data-dir", str(data)) == 0, capsys.readouterr()


def test_converted_messages_keep_their_age(logmq_own_broker: Broker) -> None:
    """So they expire when they would have, and can be found by their time."""
    broker = logmq_own_broker
    for _ in range(2):
        broker.append("orders", "x" * 20_000)
        broker.move_time(3600)
    assert logmq("topic", "convert", "orders", "--server", broker.address) == 0
    broker.append("orders", "new")
    first, second, new = [message.timestamp_ms for message in broker.read("orders")]
    assert (round((new - first) / 3_600_000), round((new - second) / 3_600_000)) == (2, 1)
