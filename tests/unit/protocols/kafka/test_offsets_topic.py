"""`__consumer_offsets` as Kafka clients read it."""

import json
import struct
from typing import Any

from tests.unit.protocols.kafka.kafka_session import KafkaSession, Stage, fetch_fields

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.member import NO_GENERATION
from logmq.broker.groups.offsets import StoredOffset
from logmq.broker.tables.table import NO_ROWS
from logmq.model import OFFSETS_TOPIC, Format, TopicPartition
from logmq.protocols.kafka.offsets_topic import LINES_SIZE_MAX, encode_lines
from logmq.records.batches import headers
from logmq.records.records import BatchRecord, decode

ORDERS = TopicPartition("orders", 0)


class Fields:
    """Reads fields one after the other."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.position = 0

    def number(self, form: str) -> int:
        (value,) = struct.unpack_from(f">{form}", self.data, self.position)
        self.position += struct.calcsize(form)
        return int(value)

    def octets(self, length_form: str) -> bytes | None:
        length = self.number(length_form)
        self.position += max(0, length)
        return None if length < 0 else self.data[self.position - length : self.position]

    def text(self) -> str | None:
        data = self.octets("h")
        return None if data is None else data.decode()


def offset_key(data: bytes) -> tuple[Any, ...]:
    fields = Fields(data)
    return fields.number("h"), fields.text(), fields.text(), fields.number("i")


def offset_value(data: bytes) -> tuple[Any, ...]:
    fields = Fields(data)
    return fields.number("h"), fields.number("q"), fields.number("i"), fields.text(), fields.number("q")


async def read_topic(client: KafkaSession, size_max: int = 1 << 20) -> list[BatchRecord]:
    """All records, over as many requests as it takes."""
    found: list[BatchRecord] = []
    offset, end = 0, 1
    while offset < end:
        fields = fetch_fields(OFFSETS_TOPIC, {0: offset}, partition_max_bytes=size_max)
        (partition,) = (await client.ask("fetch", 11, **fields)).responses[0].partitions
        end, data = partition.high_watermark, bytes(partition.records)
        for position, header in headers(data):
            found += decode(data[position : position + header.size], 1 << 20)
            offset = header.next_offset
    return found


async def commit(staged: Stage, group: str, offset: int, metadata: str = "", epoch: int = -1) -> None:
    committed = StoredOffset(offset, staged.clock.ms, metadata, epoch)
    await staged.broker.groups.of(group).commit(group, Caller(""), NO_GENERATION, {ORDERS: committed})


async def test_offsets_are_as_kafka_writes_them(staged: Stage) -> None:
    """Also deletions, which are null values: of an offset, and of a group."""
    await staged.broker.topics.create("orders", format=Format.BATCH)
    await commit(staged, "billing", 4711, "half way", 0)
    await commit(staged, "r\u00fcck", -1)
    await staged.broker.groups.of("billing").delete("billing")
    first, second, *gone = await read_topic(staged.session())
    assert offset_key(first.key or b"") == (1, "billing", "orders", 0)
    assert offset_value(first.value or b"") == (3, 4711, 0, "half way", staged.clock.ms)
    assert offset_key(second.key or b"") == (1, "r\u00fcck", "orders", 0)
    assert offset_value(second.value or b"") == (3, -1, -1, "", staged.clock.ms)
    assert [(one.key, one.value) for one in gone] == [(first.key, None), (b"\0\2\0\7billing", None)]


async def test_many_offsets_are_read_in_pieces(staged: Stage) -> None:
    """Each once and in order, whatever the client's limit."""
    await staged.broker.topics.create("orders", format=Format.BATCH)
    for number in range(2 * LINES_SIZE_MAX // 100):
        await commit(staged, "billing", number)
    for size_max in (1 << 20, 5000):
        found = await read_topic(staged.session(), size_max)
        assert [offset_value(one.value or b"")[1] for one in found] == list(range(len(found)))
        assert len(found) == 2 * LINES_SIZE_MAX // 100


def test_members_are_as_kafka_writes_them() -> None:
    """Those of a classic group, with the subscription and assignment of each. Other lines have no record in Kafka."""
    member = {
        "member_id": "c1-7", "instance_id": None, "client_id": "c1", "client_host": "/10.0.0.1",
        "session_timeout_ms": 45_000, "rebalance_timeout_ms": 300_000,
        "protocols": [["roundrobin", "b3RoZXI="], ["range", "c3Vi"]], "assignment": "YXNz",
    }  # fmt: skip
    of_group = {
        "generation": 3, "protocol_type": "consumer", "protocol_name": "range", "leader": "c1-7", "members": [member],
    }  # fmt: skip
    lines = [
        json.dumps({"group": "g", "membership": membership}).encode()
        for membership in (of_group, {"type": "consumer", "epoch": 1, "members": []}, None)
    ]
    body, count = encode_lines([NO_ROWS, *lines], [10, 20, 30, 40])
    assert count == 2
    record = Fields(body)
    assert body.count(b"\0\2\0\1g") == 2
    record.position = body.index(b"\0\2\0\1g") + 5 + 2  # behind the key and the length of the value
    assert (record.number("h"), record.text(), record.number("i"), record.text(), record.text()) == (
        3, "consumer", 3, "range", "c1-7",
    )  # fmt: skip
    assert (record.number("q"), record.number("i")) == (-1, 1)
    assert [record.text() for _ in range(4)] == ["c1-7", None, "c1", "/10.0.0.1"]
    assert (record.number("i"), record.number("i")) == (300_000, 45_000)
    assert (record.octets("i"), record.octets("i")) == (b"sub", b"ass")
