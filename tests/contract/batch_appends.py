"""Appends of record batches, and their offsets."""

from tests.support.batches import with_producer

from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.records import BatchRecord, decode, encode
from logmq.storage.engine import Append, LogStore, ProducerBatch

T0 = TopicPartition("t", 0)


def batch(count: int, value: bytes = b"x", producer: ProducerBatch | None = None) -> Append:
    data = encode([BatchRecord(number, 0, b"k", value) for number in range(count)])
    if producer is not None:
        data = with_producer(data, producer.producer_id, producer.epoch, producer.base_sequence)
    return Append(T0, data, (0,), (0,), count, 0, producer)


async def offsets(store: LogStore, offset: int = 0) -> list[int]:
    found: list[int] = []
    while (chunk := await store.read(T0, offset, 1000)).data:
        for position, header in batches.check(chunk.data):
            data = chunk.data[position : position + header.size]
            found += [record.offset for record in decode(data, 1 << 20)]
        offset = chunk.next_offset
    return found
