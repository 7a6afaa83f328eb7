"""The scenario of lookups by key, for either engine."""

from contextlib import closing
from typing import Any

import httpx2
from confluent_kafka import Producer
from tests.integration.broker import logmq
from tests.support.waiting import attempts

KEYS = [f"key-{number}" for number in range(20)]
FLAGS = ("--retention-check-interval-ms=100ms", "--checkpoint-interval-ms=1s")
_SETTINGS = {"cleanup.policy": "compact", "segment.ms": "1s", "delete.retention.ms": 0, "min.cleanable.dirty.ratio": 0}


class Table:
    """The topic `table`, through one broker."""

    def __init__(self, port: int) -> None:
        self.server = f"127.0.0.1:{port}"
        self.http = httpx2.Client(base_url=f"http://{self.server}", timeout=30, trust_env=False)
        self.http.post(
            "/topics", json={"name": "table", "partitions": 6, "format": "batch", "settings": _SETTINGS}
        ).raise_for_status()

    def producer(self, **settings: Any) -> Producer:
        return Producer({"bootstrap.servers": self.server, **settings})

    def write(self, producer: Producer, keys: list[str], value: str | None) -> None:
        for key in keys:
            producer.produce("table", key=key, value=value)
        assert producer.flush(30) == 0

    def get(self, key: str) -> dict[str, Any]:
        answer = self.http.get(f"/topics/table/keys/{key}")
        assert answer.status_code in {200, 404}, answer.text
        return answer.json()

    def values(self) -> set[str | None]:
        return {self.get(key)["value"] for key in KEYS}


def check_both_hashes(table: Table) -> None:
    """The broker places keys as librdkafka does, and a client that does not hides no later value."""
    producer = table.producer()
    table.write(producer, KEYS, "1")
    partitions = [table.get(key)["partition"] for key in KEYS]
    placed = table.http.post("/topics/table/records", json={"records": [{"key": key, "value": "2"} for key in KEYS]})
    assert [each["partition"] for each in placed.json()["offsets"]] == partitions
    assert logmq("produce", "table", "3", "--key", KEYS[1], "--server", table.server)[0] == 0
    assert (table.get(KEYS[1])["value"], table.get(KEYS[1])["partition"]) == ("3", partitions[1])
    table.write(table.producer(partitioner="murmur2"), KEYS, "4")
    assert table.values() == {"4"}
    table.write(producer, KEYS, "5")
    assert table.values() == {"5"}


def check_transactions(table: Table) -> None:
    """Only committed values count."""
    producer = table.producer(**{"transactional.id": "writer"})
    producer.init_transactions(30)
    for value, end in (("committed", producer.commit_transaction), ("aborted", producer.abort_transaction)):
        before = table.values()
        producer.begin_transaction()
        table.write(producer, KEYS, value)
        assert table.values() == before
        end(30)
        assert table.values() == {"committed"}


def check_compaction(table: Table) -> None:
    """A key is found while its older values are removed, and a deleted one is gone once its tombstone is."""
    producer = table.producer()
    table.write(producer, ["kept", "deleted"], "old")
    assert table.get("deleted")["value"] == "old"
    table.write(producer, ["kept"], "new")
    table.write(producer, ["deleted"], None)
    for _ in attempts(pause_s=0.3):
        deleted = table.get("deleted")
        if "code" in deleted:
            break
        assert (deleted["value"], table.get("kept")["value"]) == (None, "new")
        table.write(producer, KEYS, "more")
        assert table.values() == {"more"}
    assert table.get("kept")["value"] == "new"


def check_table(port: int) -> None:
    table = Table(port)
    with closing(table.http):
        check_both_hashes(table)
        check_transactions(table)
        check_compaction(table)
