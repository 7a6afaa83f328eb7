"""What `logmq topic` and `logmq group` print about a real broker with compaction and transactions, and `group seek`."""

import json
import time
from collections.abc import Iterator
from typing import Any

import httpx2
import pytest
from confluent_kafka import Producer
from tests.support.waiting import attempts
from tests.unit.cli.logmq_command import logmq

from logmq.broker.reporting import counts
from logmq.testing import Broker

Output = pytest.CaptureFixture[str]


@pytest.fixture
def http(monkeypatch: pytest.MonkeyPatch) -> Iterator[httpx2.Client]:
    monkeypatch.setattr(counts, "COUNT_TIME_MAX_S", 60.0)
    with (
        Broker(retention_check_interval_ms="100ms", checkpoint_interval_ms="1s") as broker,
        httpx2.Client(base_url=f"http://{broker.address}", timeout=60) as client,
    ):
        monkeypatch.setenv("LOGMQ_SERVER", broker.address)
        yield client


def lines(output: Output, *args: str) -> list[str]:
    """What a command prints, with single spaces between its columns."""
    assert logmq(*args) == 0
    return [" ".join(line.split()) for line in output.readouterr().out.splitlines()]


def described(output: Output, *args: str) -> Any:
    assert logmq(*args, "--format", "json") == 0
    return json.loads(output.readouterr().out)


def fill(http: httpx2.Client, topic: str, *sizes: int, format: str = "batch") -> None:
    """A topic with so many messages in each partition."""
    http.post("/topics", json={"name": topic, "partitions": len(sizes), "format": format}).raise_for_status()
    records = [{"value": "v", "partition": index} for index, size in enumerate(sizes) for _ in range(size)]
    http.post(f"/topics/{topic}/records", json={"records": records}).raise_for_status()


def test_seek_moves_all_partitions_of_a_topic(http: httpx2.Client, capsys: Output) -> None:
    """Or the one that is named. A number that one of them does not have moves none."""
    fill(http, "orders", 3, 5, 4)

    def after(target: str, offset: str, status: int = 0) -> list[int]:
        assert logmq("group", "seek", "a/b", target, offset) == status
        return [one["offset"] for one in http.get("/groups/a%2Fb/offsets").json()["offsets"]]

    assert after("orders", "latest") == [3, 5, 4]
    assert after("orders/1", "earliest") == [3, 0, 4]
    assert after("orders", "4", status=2) == [3, 0, 4]
    assert "orders/0 has offsets from 0 to 3, not 4" in capsys.readouterr().err
    assert after("orders", "2") == [2, 2, 2]
    assert after("orders", "earliest") == [0, 0, 0]


def test_lag_has_a_unit_and_includes_partitions_without_a_commit(http: httpx2.Client, capsys: Output) -> None:
    """Programs find only committed offsets under `offsets`, as before."""
    fill(http, "orders", 3, 5)
    fill(http, "lines", 4, format="plain")
    assert logmq("group", "seek", "g", "orders/0", "1") == logmq("group", "seek", "g", "lines", "5") == 0
    assert lines(capsys, "group", "list")[1] == "g Empty 0 7 messages and 15 bytes"
    assert lines(capsys, "group", "describe", "g") == [
        "group g, Empty, members: 0, lag: 7 messages and 15 bytes",
        "",
        "TOPIC PARTITION OFFSET HIGH WATERMARK LAG UNIT",
        "lines 0 5 20 15 bytes",
        "orders 0 1 3 2 messages",
        "orders 1 - 5 5 messages",
    ]
    group = described(capsys, "group", "describe", "g")
    assert [(one["offset"], one["high_watermark"], one["lag"]) for one in group["offsets"]] == [(5, 20, 15), (1, 3, 2)]
    assert [(one["partition"], one["lag_messages"]) for one in group["uncommitted"]] == [(1, 5)]


def test_a_compacted_topic_has_as_many_messages_as_can_be_read(
    http: httpx2.Client, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if it was counted before its compaction. If it is too large to be counted, the list says "at most"."""
    settings = {"cleanup.policy": "compact", "segment.bytes": "64KiB", "min.compaction.lag.ms": "1d"}
    http.post("/topics", json={"name": "table", "settings": settings}).raise_for_status()
    for _ in range(20):
        records = [{"key": str(number), "value": "v" * 1000} for number in range(10)]
        http.post("/topics/table/records", json={"records": records}).raise_for_status()
    assert described(capsys, "topic", "list")[0]["messages"] == 200
    http.patch("/topics/table", json={"settings": {"min.compaction.lag.ms": 0}}).raise_for_status()
    for _ in attempts(60, pause_s=0.2, failure="the list does not show the compacted count"):
        count = len(http.get("/topics/table/records?offset=earliest&count=1000").json()["records"])
        row = lines(capsys, "topic", "list")[1].split()
        if count < 200 and row[3] == str(count):
            break
    assert row[5] == "yes"
    assert lines(capsys, "topic", "describe", "table")[0] == "topic table, format batch, compacted"
    monkeypatch.setattr(counts, "COUNT_SIZE_MAX", 0)
    assert lines(capsys, "topic", "list")[1].split()[3] == "<=200"


def test_an_open_transaction_is_described_until_it_ends(http: httpx2.Client, capsys: Output) -> None:
    """With the topic, and with a group that waits for it. Its marker is not a message."""
    fill(http, "orders", 2)
    assert logmq("group", "seek", "g", "orders", "latest") == 0
    producer = Producer({"bootstrap.servers": http.base_url.netloc.decode(), "transactional.id": "billing-1"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("orders", b"open")
    assert producer.flush(60) == 0
    topic = described(capsys, "topic", "describe", "orders")
    (transaction,), (partition,) = topic["open_transactions"], topic["partitions"]
    assert (partition["last_stable_offset"], partition["log_end_offset"], partition["messages"]) == (2, 3, 2)
    since = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(transaction["began_ms"] // 1000))
    for printed in (lines(capsys, "topic", "describe", "orders"), lines(capsys, "group", "describe", "g")):
        assert printed[-1].startswith(f"orders/0 2 billing-1 {transaction['producer_id']} {since} ")
        assert not any("HIGH WATERMARK" in line for line in printed)
    producer.commit_transaction(60)
    assert lines(capsys, "topic", "describe", "orders")[-1].split()[-1] == "3"
    assert lines(capsys, "group", "list")[1] == "g Empty 0 1 message"
