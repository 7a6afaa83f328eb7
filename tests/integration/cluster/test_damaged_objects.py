"""An object that is missing or damaged: its range is an error in every protocol, what lies around it is served."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from uuid import uuid4

import httpx2
import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.support.waiting import attempts, until

COUNT = 36
PER_OBJECT = 12
"""Of 100 KB each: an object this large stays where its commit put it."""
SIZE = 100_000
FRAME = SIZE + 4
BAD = range(PER_OBJECT * FRAME, 2 * PER_OBJECT * FRAME)
"""The offsets of the second object's records: those of a plain topic are positions."""


def payload(number: int) -> bytes:
    return (b"%06d" % number) * (SIZE // 6) + b"x" * (SIZE % 6)


@pytest.fixture(scope="module")
def stored(etcd: Etcd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Brokers, list[Path]]]:
    """A cluster that is stopped, and three objects that hold the topic's records; another topic has one of its own."""
    path = tmp_path_factory.mktemp("stored")
    with Brokers(path, etcd.address) as brokers:
        with brokers.start() as broker, broker.client() as client:
            assert client.ask(b"CREATE t 1") == b"OK"
            url = f"http://127.0.0.1:{broker.port}/topics/t/records"
            for first in range(0, COUNT, PER_OBJECT):  # a request is one append, however its bytes arrive
                records = [{"value": payload(number).decode()} for number in range(first, first + PER_OBJECT)]
                httpx2.post(url, json={"records": records}, timeout=30).raise_for_status()
            client.produce(b"other", b"well")
        found = [file for file in (path / "objects" / "wal").rglob("*") if file.is_file()]
        yield brokers, sorted(file for file in found if file.stat().st_size > SIZE)


def remove(path: Path) -> None:
    path.unlink()


def damage(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


@pytest.fixture(params=[remove, damage])
def broker(request: pytest.FixtureRequest, stored: tuple[Brokers, list[Path]]) -> Iterator[BrokerProcess]:
    """It leads what is stored, with the second object spoiled until it has stopped."""
    brokers, objects = stored
    assert len(objects) == COUNT // PER_OBJECT
    good = objects[1].read_bytes()
    spoil: Callable[[Path], None] = request.param
    spoil(objects[1])
    try:
        with brokers.start() as broker:
            broker.await_ready()
            yield broker
    finally:
        objects[1].write_bytes(good)


def test_every_protocol_says_which_range_and_serves_the_others(
    broker: BrokerProcess, stored: tuple[Brokers, list[Path]]
) -> None:
    """Text, HTTP and Kafka; reading on behind it, writing on, and other topics, as if nothing were; verify finds it."""
    said = f"t/0 is damaged in the object store from offset {BAD.start} to {BAD.stop}"
    with broker.client() as client:
        for number in range(COUNT):
            answer = client.ask(b"CONSUME t %d" % (number * FRAME))
            if number * FRAME in BAD:
                assert answer == f"ERR DAMAGED {said}; the next readable offset is {BAD.stop}".encode()
            else:
                assert answer == b"MESSAGE %d %d %b" % (number * FRAME, SIZE, payload(number))
        client.send(b"CONSUME t 0 100\n")
        assert [client.message() for _ in range(PER_OBJECT)] == [(n * FRAME, payload(n)) for n in range(PER_OBJECT)]
        assert client.line().startswith(b"ERR DAMAGED ")
    assert broker.ask(b"CONSUME other 0") == [b"MESSAGE 0 4 well"]

    records = f"http://127.0.0.1:{broker.port}/topics/t/records"
    refused = httpx2.get(records, params={"offset": BAD.start})
    assert refused.status_code == 500
    assert refused.json()["code"] == "DAMAGED"
    assert said in refused.json()["detail"]
    assert httpx2.get(records, params={"offset": BAD.stop}).status_code == 200

    read, errors = consume(broker, 0, PER_OBJECT, until_error=True)
    assert read == [number * FRAME - 1 for number in range(1, PER_OBJECT + 1)]
    assert errors, "a consumer is told that it cannot go on"
    read, errors = consume(broker, BAD.stop, PER_OBJECT)
    assert read == [BAD.stop + number * FRAME - 1 for number in range(1, PER_OBJECT + 1)]
    assert not errors

    brokers, _ = stored
    code, printed = logmq("cluster", "verify", "--cluster", brokers.cluster, "--objects", brokers.objects)
    assert code == 1
    assert f"offsets {BAD.start} to {BAD.stop}" in printed
    assert "1 findings" in printed or "1 finding" in printed
    assert broker.is_running()


def consume(broker: BrokerProcess, start: int, count: int, *, until_error: bool = False) -> tuple[list[int], set[str]]:
    """The offsets and errors that a consumer gets from `start` on.

    It waits for `count` records, with `until_error` also for an error, and then for one more second.
    """
    errors: set[str] = set()
    read: list[int] = []
    settings = {"bootstrap.servers": f"127.0.0.1:{broker.port}", "group.id": uuid4().hex, "log_level": 0}
    with closing(Consumer({**settings, "error_cb": lambda error: errors.add(error.name())})) as consumer:

        def poll() -> None:
            message = consumer.poll(0.2)
            if message is not None and message.error() is None:
                read.append(message.offset())
            elif message is not None and message.error().code() != KafkaError._PARTITION_EOF:
                errors.add(message.error().name())

        consumer.assign([TopicPartition("t", 0, start)])
        for _ in attempts(pause_s=0, failure=lambda: f"it got {read} and {errors}"):
            poll()
            if len(read) >= count and (errors or not until_error):
                break

        end = time.monotonic() + 1
        while time.monotonic() < end:
            poll()
    return read, errors


@pytest.mark.long
def test_an_object_that_the_chain_needs_is_missing(etcd: Etcd, tmp_path: Path) -> None:
    """No checkpoint covers it yet: nobody begins a log with a hole, it is said which object is to be restored, the
    other lanes are led, who asks for this one is told at once, and it is led once the object is back."""
    with Brokers(tmp_path, etcd.address) as brokers:
        broker = brokers.start()
        broker.await_ready()
        broker.ask(b"PRODUCE t one")
        broker.ask(b"PRODUCE t two")
        broker.kill()
        objects = sorted((tmp_path / "objects" / "wal").rglob("0*"))
        kept = objects[-1].read_bytes()
        objects[-1].unlink()
        successor = brokers.start()
        name = objects[-1].relative_to(tmp_path / "objects")
        successor.output.wait_for(rf"lane \d+ cannot be read completely.*{name} is missing; restore it")
        assert successor.ask(b"PRODUCE other well") == [b"OK 0"]
        began = time.monotonic()
        for request in (b"PRODUCE t three", b"CONSUME t 7"):
            (refused,) = successor.ask(request)
            assert refused.startswith(b"ERR NOT_LEADER t/0 has no leader")
        assert time.monotonic() - began < 5
        assert successor.ask(b"CONSUME t earliest") == [b"MESSAGE 0 3 one"]
        status = ("cluster", "status", "--cluster", brokers.cluster)
        until(lambda: logmq(*status)[0] == 1)
        assert f"{name} is missing" in logmq(*status)[1]
        objects[-1].write_bytes(kept)
        until(lambda: successor.ask(b"CONSUME t 7") == [b"MESSAGE 7 3 two"])
        until(lambda: logmq(*status)[0] == 0)
        assert "Traceback" not in successor.output.text


@pytest.mark.long
def test_a_committed_offset_returns_with_its_object(etcd: Etcd, tmp_path: Path) -> None:
    """Without a restart. Until then, asking for it is an error."""
    with Brokers(tmp_path, etcd.address) as brokers:
        with brokers.start() as broker:
            broker.await_ready()
            assert broker.ask(b"PRODUCE t one", b"COMMIT billing t 7") == [b"OK 0", b"OK"]
        files = [file for file in (tmp_path / "objects").rglob("*") if file.is_file()]
        removed = {file: data for file in files if b'"group":"billing"' in (data := file.read_bytes())}
        for file in removed:
            file.unlink()

        broker = brokers.start()
        broker.await_ready()
        assert broker.ask(b"COMMITTED billing t")[0].startswith(b"ERR DAMAGED")
        for file, data in removed.items():
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(data)
        until(lambda: broker.ask(b"COMMITTED billing t") == [b"OFFSET 7"])
