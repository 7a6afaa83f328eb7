"""Clients read over the empty batches of compacted logs, wherever these are."""

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from msgspec.structs import replace
from tests.integration.broker import BrokerProcess
from tests.unit.protocols.kafka.kafka_session import fetch_fields, stage

from logmq.model import Format
from logmq.model import TopicPartition as Partition
from logmq.protocols.kafka import fetch_reading
from logmq.records import batches
from logmq.records.compacting import gap
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append

LAYOUT = "---r--r-R---r--"
"""One batch for each offset: empty, with a small record, or with a record that exceeds a small fetch."""
OFFSETS = [offset for offset, kind in enumerate(LAYOUT) if kind != "-"]


def _batch(offset: int, kind: str) -> bytes:
    if kind == "-":
        return gap(offset, offset + 1)[0]
    data = encode([BatchRecord(0, 1_700_000_000_000, b"key", bytes(5_000 if kind == "R" else 5))])
    return bytes(batches.place(data, (0,), offset))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a broker with this log in the topic `t`."""
    data_dir = tmp_path_factory.mktemp("data")
    (data_dir / "t.log").write_bytes(b"".join([_batch(offset, kind) for offset, kind in enumerate(LAYOUT)]))
    with BrokerProcess(data_dir) as broker:
        yield f"127.0.0.1:{broker.port}"


@pytest.fixture(scope="module")
def kafka_go(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A program that reads a topic with segmentio/kafka-go."""
    program = tmp_path_factory.mktemp("go") / "read"
    subprocess.run(["go", "build", "-o", program, "."], cwd=Path(__file__).with_name("kafka_go"), check=True)
    return program


@pytest.mark.long
@pytest.mark.parametrize("size_max", [200, 1_000_000])
@pytest.mark.needs("go")
def test_kafka_go_reads_each_record_once(server: str, kafka_go: Path, size_max: int) -> None:
    """It neither panics at consecutive empty batches, nor starts over at those that end the log."""
    done = subprocess.run([kafka_go, server, "t", str(size_max)], capture_output=True, text=True, check=False)
    assert (done.stderr, [int(line) for line in done.stdout.split()]) == ("", OFFSETS)


@pytest.mark.parametrize("size_max", [200, 1_000_000])
@pytest.mark.parametrize("first", [0, 4, 7, 9, 13])
async def test_an_empty_batch_only_ends_a_response(tmp_path: Path, first: int, size_max: int) -> None:
    """A response begins with the next record if there is one, however small the fetch is."""
    appends = [Append(Partition("t", 0), _batch(offset, kind), (0,), (0,), 1) for offset, kind in enumerate(LAYOUT)]
    async with stage(tmp_path) as staged:
        await staged.broker.topics.create("t", format=Format.BATCH)
        await staged.broker.records.append(appends)
        fields = fetch_fields("t", {0: first}, partition_max_bytes=size_max)
        response = await staged.session().ask("fetch", 10, **fields)
    found = [header for _, header in batches.headers(response.responses[0].partitions[0].records)]
    assert found[0].base_offset == next((offset for offset in OFFSETS if offset >= first), len(LAYOUT) - 1)
    assert all(header.record_count for header in found[:-1])


@pytest.mark.parametrize(
    ("name", "mistake"),
    [
        ("has_records", lambda data: batches.header_at(data, 0).record_count > 0),
        ("without_gaps", lambda chunk, _: replace(chunk, data=_batch(2, "r"))),
    ],
)
async def test_a_fetch_fails_if_it_would_leave_out_what_it_has_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, name: str, mistake: Callable
) -> None:
    layout = "-rr" + "R" * 20
    appends = [Append(Partition("t", 0), _batch(offset, kind), (0,), (0,), 1) for offset, kind in enumerate(layout)]
    monkeypatch.setattr(fetch_reading, name, mistake)
    async with stage(tmp_path) as staged:
        await staged.broker.topics.create("t", format=Format.BATCH)
        await staged.broker.records.append(appends)
        response = await staged.session().ask("fetch", 10, **fetch_fields("t", {0: 0}, partition_max_bytes=300))
    assert response.responses[0].partitions[0].error_code
    assert "report this bug" in caplog.text


@pytest.mark.parametrize("first", [0, 4, len(LAYOUT) - 2])
def test_librdkafka_reaches_the_end(server: str, first: int) -> None:
    """It is told that it is at the end of the partition, although the last offsets have no records."""
    settings = {"group.id": "g", "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    consumer = Consumer({"bootstrap.servers": server, **settings})
    try:
        consumer.assign([TopicPartition("t", 0, first)])
        found = []
        while (message := consumer.poll(20)).error() is None:
            found.append(message.offset())
        assert (message.error().code(), message.offset()) == (KafkaError._PARTITION_EOF, len(LAYOUT))
        assert found == [offset for offset in OFFSETS if offset >= first]
    finally:
        consumer.close()
