"""Appending to a plain log, and reading all of it."""

from tests.contract.stores import append

from logmq.model import TopicPartition
from logmq.records import frames
from logmq.storage.engine import Appended, LogStore

T0 = TopicPartition("t", 0)


async def put(store: LogStore, partition: TopicPartition, *payloads: bytes) -> Appended:
    (result,) = await store.append([append(partition, *payloads)])
    assert isinstance(result, Appended), result
    return result


async def read_all(store: LogStore, partition: TopicPartition, offset: int = 0) -> list[bytes]:
    found: list[bytes] = []
    while (chunk := await store.read(partition, offset, 100)).data:
        starts, end = frames.walk(chunk.data)
        assert end == len(chunk.data), "whole frames"
        found += frames.cut(chunk.data, starts, end)
        offset = chunk.next_offset
    return found
