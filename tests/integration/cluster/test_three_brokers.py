"""Three brokers that all lead something: whichever a client asks, it gets the same; and it goes on when brokers go."""

import json
import re
import socket
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from uuid import uuid4

import httpx2
import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from tests.integration.cluster.asking import PARTITIONS, answers, http
from tests.integration.cluster.brokers import LONG_LEASE, Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.line_client import LineClient
from tests.support.group_members import leave
from tests.support.waiting import attempts, until
from tests.unit.protocols.kafka.kafka_session import decode_response, encode_request, metadata_fields
from websockets.sync.client import connect


@pytest.fixture(scope="module")
def three(etcd: Etcd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Brokers]:
    """Brokers that no test ends."""
    with Brokers(tmp_path_factory.mktemp("three"), etcd.address) as brokers:
        brokers.start_some(3)
        yield brokers


def kafka_topics(port: int) -> set[str]:
    """The names that this very broker lists in answer to Metadata."""
    with socket.create_connection(("127.0.0.1", port), timeout=40) as connection, connection.makefile("rb") as answer:
        connection.sendall(encode_request("metadata", 12, metadata_fields(everything=True)))
        size = answer.read(4)
        return {
            topic.name for topic in decode_response("metadata", 12, size + answer.read(int.from_bytes(size))).topics
        }


def http_topics(port: int) -> set[str]:
    """The same by HTTP."""
    return {topic["name"] for topic in http(port, "GET", "/topics")["topics"]}


@pytest.mark.parametrize("listed", [kafka_topics, http_topics])
def test_every_broker_lists_a_topic_at_once(three: Brokers, listed: Callable[[int], set[str]]) -> None:
    """As soon as one broker has answered that it is created; and no longer once it has answered that it is dropped."""
    first, *others = three.ports
    names = [f"listed-{number}" for number in range(12)]
    for name in names:
        assert answers(first, [f"CREATE {name} 1"]) == [b"OK", b"BYE"]
        assert all(name in listed(port) for port in others)
    for name in names:
        http(first, "DELETE", f"/topics/{name}")
        assert not any(name in listed(port) for port in others)


def test_text_is_answered_alike_by_every_broker(three: Brokers) -> None:
    """Topics made at one, messages sent to another, read, described and followed at all of them at once."""
    first, second, third = three.ports
    assert answers(first, [f"CREATE text {PARTITIONS}"]) == [b"OK", b"BYE"]
    stored = answers(second, [f"PRODUCE text/{index} message-{index}" for index in range(PARTITIONS)])
    assert stored == [b"OK 0"] * PARTITIONS + [b"BYE"]
    assert set(three.leaders("text").values()) == set(three.ports), "all of them lead some"
    asked = ["DESCRIBE text", "TOPICS"]
    for index in range(PARTITIONS):
        asked += [f"CONSUME text/{index} 0", f"CONSUME text/{index} earliest 5", f"CONSUME text/{index} latest"]
    told = [answers(port, asked) for port in three.ports]
    assert told[0] == told[1] == told[2]
    assert b"MESSAGE 0 9 message-7" in told[0]
    for port in three.ports:
        assert_followed(port, third)
    added = f"text/{PARTITIONS}"
    assert answers(third, [f"ALTER text partitions={PARTITIONS + 1} retention.ms=7d"])[0] == b"OK"
    assert answers(first, [f"PRODUCE {added} x", f"CONSUME {added} 0"])[:2] == [b"OK 0", b"MESSAGE 0 1 x"]


def assert_followed(port: int, elsewhere: int) -> None:
    """Who follows at one broker gets what another one is sent. The first message may come before the end is found."""
    sent: dict[int, bytes] = {}
    with LineClient(port, timeout_s=1) as client:
        client.send(b"FOLLOW text/3 latest\n")
        for _ in attempts(30, failure="nothing comes"):
            value = f"from-{port}-{len(sent)}"
            sent[int(answers(elsewhere, [f"PRODUCE text/3 {value}"])[0].split()[1])] = value.encode()
            with suppress(TimeoutError):
                followed = client.message()
                break
    assert followed in sent.items()


def test_messages_of_one_client_keep_their_order(three: Brokers) -> None:
    """A thousand lines over all partitions, in one go, to a broker that leads few of them."""
    name = f"order-{uuid4().hex[:6]}"
    assert answers(three.ports[0], [f"CREATE {name} {PARTITIONS}"])[0] == b"OK"
    lines = [f"PRODUCE {name}/{number % PARTITIONS} {number}" for number in range(1000)]
    stored = answers(three.ports[1], lines)
    assert len(stored) == 1001 and all(line.startswith(b"OK ") for line in stored[:-1])
    for index in range(PARTITIONS):
        found = answers(three.ports[2], [f"CONSUME {name}/{index} 0 1000"])
        assert [int(line.split()[3]) for line in found if line.startswith(b"MESSAGE")] == list(
            range(index, 1000, PARTITIONS)
        )


def test_groups_are_known_to_every_broker(three: Brokers) -> None:
    """Offsets committed at one are told, reset and forgotten at others, by text and HTTP; lists are of all brokers."""
    name = f"groups-{uuid4().hex[:6]}"
    first, second, third = three.ports
    assert answers(first, [f"CREATE {name} 2", f"PRODUCE {name}/1 hello"])[:2] == [b"OK", b"OK 0"]
    groups = sorted(f"{name}-{number}" for number in range(12))
    committed = answers(second, [f"COMMIT {group} {name}/1 0" for group in groups])
    assert committed[:-1] == [b"OK"] * 12
    told = [answers(port, [f"COMMITTED {groups[0]} {name}/1", "GROUPS", f"GROUP {groups[5]}"]) for port in three.ports]
    assert told[0] == told[1] == told[2]
    assert told[0][0] == b"OFFSET 0" and f"OFFSET {name}/1 0 9 9".encode() in told[0]
    pages = [http(port, "GET", f"/groups?search={name}") for port in three.ports]
    assert pages[0] == pages[1] == pages[2]
    assert [line["group"] for line in pages[0]["groups"]] == groups and pages[0]["groups"][0]["lag_bytes"] == 9
    shown = [http(port, "GET", f"/groups/{groups[3]}") for port in three.ports]
    assert shown[0] == shown[1] == shown[2]
    assert int(shown[0]["coordinator"].rpartition(":")[2]) in three.ports
    http(third, "POST", f"/groups/{groups[3]}/reset", {"topic": name, "to": "latest"})
    assert answers(first, [f"COMMITTED {groups[3]} {name}/1"])[0] == b"OFFSET 9"
    assert answers(third, [f"FORGET {groups[0]}"])[0] == b"OK"
    assert answers(second, [f"GROUP {groups[0]}"])[0].startswith(b"ERR UNKNOWN_GROUP")
    assert answers(third, [f"DROP {name}"])[0] == b"OK"
    for port in three.ports:
        assert not [line for line in answers(port, ["GROUPS"]) if name.encode() in line]


def test_http_is_answered_alike_by_every_broker(three: Brokers) -> None:
    """Records over all partitions by one request; topics, records and a search at each broker."""
    name = f"http-{uuid4().hex[:6]}"
    first, second, _ = three.ports
    http(first, "POST", "/topics", {"name": name, "partitions": PARTITIONS})
    records = [{"value": f"v{number}", "partition": number % PARTITIONS} for number in range(3 * PARTITIONS)]
    placed = http(second, "POST", f"/topics/{name}/records", {"records": records})["offsets"]
    assert placed == [{"partition": n % PARTITIONS, "offset": n // PARTITIONS} for n in range(3 * PARTITIONS)]
    for path in (f"/topics/{name}", f"/topics?search={name}", f"/topics/{name}/records?partition=5&offset=-2"):
        told = [http(port, "GET", path) for port in three.ports]
        assert told[0] == told[1] == told[2], path
    for port in three.ports:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/topics/{name}/search?query=v17") as found:
            assert b'"value":"v17"' in found.read()
        read = http(port, "GET", f"/topics/{name}/records?partition=1&offset=latest&timeout_ms=1")
        assert read["last_stable_offset"] == 3


def test_durable_streams_are_at_every_broker(three: Brokers) -> None:
    """One has the table, the others forward: made, appended to, followed, closed and read at any of them."""
    name = f"streams/s-{uuid4().hex[:6]}"

    def send(port: int, method: str, body: bytes | None = None, query: str = "", **headers: str) -> Any:
        url, sent = f"http://127.0.0.1:{port}/{name}{query}", {"content-type": "text/plain"}
        named = {key.replace("_", "-"): value for key, value in headers.items()}
        return urllib.request.urlopen(urllib.request.Request(url, body, sent | named, method=method), timeout=40)

    first, second, _ = three.ports
    made = send(first, "PUT")
    assert made.status == 201 and made.headers["location"] == f"http://127.0.0.1:{first}/{name}"
    following = [send(port, "GET", query="?offset=-1&live=sse") for port in three.ports]
    for number, port in enumerate(three.ports):
        producer = {"Producer_Id": "p", "Producer_Epoch": "0", "Producer_Seq": str(number)}
        assert send(port, "POST", b"part-%d." % number, **producer).status == 200
        assert send(port, "POST", b"part-%d." % number, **producer).status == 204, "it is there already"
    assert send(second, "POST", b"end", Stream_Closed="true").status in {200, 204}
    for port in three.ports:
        answer = send(port, "GET")
        assert answer.read() == b"part-0.part-1.part-2.end" and answer.headers["stream-closed"] == "true"
    for events in following:
        text = events.read().decode()
        assert "".join(re.findall("data:(part-.[.]|end)", text)) == "part-0.part-1.part-2.end"
        assert '"streamClosed":true' in text


def test_durable_streams_ask_who_their_client_is_wherever_they_are(etcd: Etcd, tmp_path: Path) -> None:
    """Each of two brokers, of which one has the table, serves who may, refuses who may not, and says who made it."""
    with Brokers(tmp_path, etcd.address, flags=("--authentication=required",)) as brokers:
        for user in ("ann", "bob"):
            added = subprocess.run(
                [sys.executable, "-m", "logmq", "user", "add", user, "--cluster", brokers.cluster]
                + ["--superuser"] * (user == "ann"),
                input=f"password of {user}\n", text=True, capture_output=True, timeout=60, check=False,
            )  # fmt: skip
            assert added.returncode == 0, added.stderr
        brokers.start_some(2)
        url = "http://127.0.0.1:{}/streams/s"
        ann, bob = ((user, f"password of {user}") for user in ("ann", "bob"))
        first, second = brokers.ports
        text = {"content-type": "text/plain"}
        assert httpx2.put(url.format(first), auth=ann, headers=text, content=b"one").status_code == 201
        closing = httpx2.post(url.format(second), auth=ann, headers={**text, "stream-closed": "true"}, content=b"two")
        assert closing.status_code == 204
        for port in brokers.ports:
            read = httpx2.get(url.format(port), params={"offset": "-1", "live": "sse"}, auth=ann)
            assert "data:onetwo" in read.text and '"streamClosed":true' in read.text
            assert httpx2.get(url.format(port), auth=bob).status_code == 403
            assert httpx2.get(url.format(port)).status_code == 401
            assert httpx2.delete(url.format(port), auth=bob).status_code == 403


# -- while brokers go --------------------------------------------------------------------------------------------------


@contextmanager
def at_work(*workers: Callable[[threading.Event], None]) -> Iterator[list[BaseException]]:
    """Some threads at work; what they raised is in the list."""
    over = threading.Event()
    raised: list[BaseException] = []

    def run(worker: Callable[[threading.Event], None]) -> None:
        try:
            worker(over)
        except BaseException as error:
            raised.append(error)

    threads = [threading.Thread(target=run, args=(worker,)) for worker in workers]
    for thread in threads:
        thread.start()
    try:
        yield raised
    finally:
        over.set()
        for thread in threads:
            thread.join(60)


class Seen:
    """What came to whom, by partition: offset and value."""

    def __init__(self) -> None:
        self.by_reader: dict[str, dict[int, list[tuple[int, int]]]] = defaultdict(lambda: defaultdict(list))
        self.acknowledged: dict[int, list[int]] = defaultdict(list)
        self.errors: list[str] = []

    def count(self) -> int:
        return sum(map(len, self.acknowledged.values()))

    def await_more(self, count: int, timeout_s: float = 40) -> None:
        wanted = self.count() + count
        until(lambda: self.count() >= wanted, timeout_s, failure="nothing is acknowledged any more")

    def await_reader(self, reader: str, timeout_s: float = 40) -> None:
        """Wait until a reader has seen all that was acknowledged, each once and in order."""
        until(
            lambda: (
                not any(len(self.by_reader[reader][index]) < len(values) for index, values in self.acknowledged.items())
            ),
            timeout_s,
            failure=f"{reader} does not get everything",
        )
        for index, values in self.acknowledged.items():
            found = self.by_reader[reader][index]
            assert [offset for offset, _ in found] == list(range(len(found))), reader
            assert [value for _, value in found] == values, reader


def producer_of(servers: str, topic: str, seen: Seen) -> Callable[[threading.Event], None]:
    """An idempotent Kafka producer, to all partitions in turn."""

    def told(error: object, message: Any) -> None:
        if error is None:
            seen.acknowledged[message.partition()].append(int(message.value()))
        else:
            seen.errors.append(str(error))

    def run(over: threading.Event) -> None:
        producer = Producer(
            {"bootstrap.servers": servers, "enable.idempotence": True, "message.timeout.ms": 60_000, "log_level": 0}
        )
        number = 0
        while not over.is_set():
            producer.produce(topic, value=b"%d" % number, partition=number % PARTITIONS, on_delivery=told)
            number += 1
            producer.poll(0.01)
        producer.flush(60)

    return run


def member_of(servers: str, topic: str, group: str, seen: Seen) -> Callable[[threading.Event], None]:
    """A member of a group; what a rebalance lets come twice is seen once."""

    def run(over: threading.Event) -> None:
        consumer = Consumer(
            {
                "bootstrap.servers": servers, "group.id": group, "auto.offset.reset": "earliest", "log_level": 0,
                "session.timeout.ms": 10_000, "auto.commit.interval.ms": 200,
            }
        )  # fmt: skip
        consumer.subscribe([topic])
        while not over.is_set():
            for message in consumer.consume(500, 0.2):
                if message.error() is None:
                    place = (message.offset(), int(message.value()))
                    read = seen.by_reader["group"][message.partition()]
                    if place not in read[-2000:]:
                        read.append(place)
        leave(consumer)

    return run


def events_of(port: int, topic: str, seen: Seen) -> Callable[[threading.Event], None]:
    """Server-Sent Events of all partitions."""

    def run(over: threading.Event) -> None:
        url = f"http://127.0.0.1:{port}/topics/{topic}/stream?offset=earliest"
        with urllib.request.urlopen(url, timeout=40) as stream:
            while not over.is_set():
                line = stream.readline()
                if line.startswith(b"data: {") and b'"offset"' in line:
                    record = json.loads(line[6:])
                    seen.by_reader["events"][record["partition"]].append((record["offset"], int(record["value"])))

    return run


def socket_of(port: int, topic: str, seen: Seen) -> Callable[[threading.Event], None]:
    """The same over a WebSocket."""

    def run(over: threading.Event) -> None:
        with connect(f"ws://127.0.0.1:{port}/topics/{topic}/stream?offset=earliest", max_size=None) as socket:
            while not over.is_set():
                try:
                    message = json.loads(socket.recv(0.5))
                except TimeoutError:
                    continue
                if message["type"] == "record":
                    record = message["record"]
                    place = (record["offset"], int(record["value"]))
                    seen.by_reader["socket"][record["partition"]].append(place)

    return run


def follower_of(port: int, topic: str, index: int, seen: Seen) -> Callable[[threading.Event], None]:
    """FOLLOW of one partition."""

    def run(over: threading.Event) -> None:
        with LineClient(port, timeout_s=40) as client:
            client.send(f"FOLLOW {topic}/{index} 0\n".encode())
            while not over.is_set():
                offset, value = client.message()
                seen.by_reader["text"][index].append((offset, int(value)))

    return run


def test_all_goes_on_when_brokers_go(etcd: Etcd, tmp_path: Path) -> None:
    """One of three stops as planned, then another one dies: an idempotent producer loses and doubles nothing, and all
    who read at the third one, each in its way, get every record once, in order."""
    with Brokers(tmp_path, etcd.address, flags=("--cluster-linger-ms=100ms", LONG_LEASE)) as brokers:
        brokers.start_some(3)
        here, stops, dies = brokers.ports
        admin = AdminClient({"bootstrap.servers": brokers.servers})
        for future in admin.create_topics([NewTopic("t", PARTITIONS, 1)]).values():
            future.result()
        seen = Seen()
        workers = [
            producer_of(brokers.servers, "t", seen),
            *[member_of(brokers.servers, "t", "g", seen) for _ in range(3)],
            events_of(here, "t", seen),
            socket_of(here, "t", seen),
            *[follower_of(here, "t", index, seen) for index in range(PARTITIONS)],
        ]

        def wake_readers(over: threading.Event) -> None:
            """Those who wait for records look whether they may go home when one comes."""
            over.wait()
            answers(here, [f"PRODUCE t/{index} -1" for index in range(PARTITIONS)])

        with at_work(*workers[1:], wake_readers) as raised:
            with at_work(workers[0]):
                seen.await_more(100)
                brokers.running[stops].stop()
                seen.await_more(100)
                brokers.running[dies].kill()
                seen.await_more(300)
            for reader in ("events", "socket", "text", "group"):
                seen.await_reader(reader)
            assert not raised and not seen.errors
        assert set(brokers.leaders("t").values()) == {here}
