"""Logs of eight messages whose first three are deleted, so that they start inside a batch.

    | 0  1  2  3  4  5 | 6  7 |
               ^ start

Each message has its number in its key and value. The deleted messages 1 and 2 have later timestamps than some that
are kept, and 1 has the latest of all.
"""

import time
from dataclasses import dataclass

import httpx2
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from tests.support.waiting import until

import logmq

DELETED_COUNT = 3
VALUES = [b"message %d " % number + b"x" * 100 for number in range(8)]
KEPT = VALUES[DELETED_COUNT:]
KEYS = [f"key-{number}" for number in range(8)]
BASE_MS = (int(time.time()) - 600) * 1000
TIMES_MS = [BASE_MS + 1000 * seconds for seconds in (0, 90, 45, 30, 60, 40, 50, 55)]
LATEST_KEPT = VALUES[4]

_SETTINGS = {
    "deleted": {},
    "compressed": {"compression.type": "zstd"},
    "transactional": {},
    "compacted": {"cleanup.policy": "compact,delete"},
    "expired": {},
    "plain": {},
    "converted": {},
}
"""The name of a topic says how it is made. "converted" was plain."""
NAMES = list(_SETTINGS)
_UNKEYED_NAMES = {"plain", "converted"}
KEYED_NAMES = [name for name in NAMES if name not in _UNKEYED_NAMES]
"""The topics whose messages have keys and timestamps of their own, and consecutive offsets."""


@dataclass
class Server:
    """The clients of one broker."""

    port: int
    http: httpx2.Client
    python: logmq.Client
    kafka: AdminClient
    is_cluster: bool

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"


def offsets_of(name: str) -> list[int]:
    """The offsets of all messages, including the deleted ones."""
    step = 4 + len(VALUES[0]) if name in _UNKEYED_NAMES else 1
    return [number * step for number in range(len(VALUES))]


def create_all(server: Server) -> None:
    for name in NAMES:
        _fill(server, name)
    server.python.convert_topic("converted")

    _postpone_erasure(server)
    _delete_first_messages(server, [name for name in NAMES if name != "expired"])
    _expire_first_messages(server, "expired")


def _fill(server: Server, name: str) -> None:
    is_keyed = name not in _UNKEYED_NAMES
    topic = {"name": name, "format": "batch" if is_keyed else "plain", "settings": _SETTINGS.get(name, {})}
    server.http.post("/topics", json=topic).raise_for_status()

    records = [{"value": value.decode()} for value in VALUES]
    if is_keyed:
        for record, key, time_ms in zip(records, KEYS, TIMES_MS, strict=True):
            record.update(key=key, timestamp_ms=time_ms)
    if name == "transactional":
        body = {"records": [{"topic": name, **record} for record in records]}
        server.http.post("/transactions", json=body).raise_for_status()
        return
    for batch in (records[:6], records[6:]):
        server.http.post(f"/topics/{name}/records", json={"records": batch}).raise_for_status()


def _postpone_erasure(server: Server) -> None:
    """A single broker cuts deleted messages out of their batch at once, but only once in a checkpoint interval."""

    def size() -> int:
        return server.http.get("/topics/erased").json()["size_bytes"]

    if server.is_cluster:
        return
    _fill(server, "erased")
    whole_size = size()
    _delete_first_messages(server, ["erased"])
    until(lambda: size() < whole_size)


def _delete_first_messages(server: Server, names: list[str]) -> None:
    """Kafka's offset of a message in a plain topic is that of its last byte."""
    starts = [TopicPartition(name, 0, offsets_of(name)[DELETED_COUNT + 1] - 1) for name in names]
    for deletion in server.kafka.delete_records(starts).values():
        deletion.result(30)


def _expire_first_messages(server: Server, name: str) -> None:
    """Retention stops at the oldest unfinished job, wherever in its batch that is."""
    with server.python.topic(name).jobs("holder") as jobs:
        for _ in range(DELETED_COUNT):
            next(jobs).done()
    server.python.alter_topic(name, settings={"retention.ms": "1s"})
    until(lambda: server.http.get(f"/topics/{name}").json()["partitions"][0]["log_start_offset"] == DELETED_COUNT)
    server.python.alter_topic(name, settings={"retention.ms": None})
