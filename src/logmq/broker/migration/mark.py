"""The mark that keeps brokers off an unfinished store, and the preparation of a target that every migration needs.

The mark is the topic `__migration`. Its last row is a JSON object, whose field "source" says which migration may go on.
"""

import asyncio
from collections.abc import Sequence

from logmq.broker.migration import MARK
from logmq.broker.tables.table import read_rows
from logmq.errors import Damaged, MigrationRefused
from logmq.model import TopicMetadata, TopicPartition
from logmq.records import frames
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append, LogStore, Meta

_PARTITION = TopicPartition(MARK, 0)
_LEAD_TIMEOUT_S = 30.0

OTHER_SOURCE = "the target holds an interrupted migration of another source: choose an empty one"


async def read_mark(store: LogStore) -> bytes | None:
    """The last row of the mark; None if it has none yet. Raises: Damaged, Unavailable."""
    last = None
    async for row in read_rows(store, _PARTITION):
        if isinstance(row, Damaged):
            raise row
        last = row
    return last


async def write_mark(store: LogStore, row: bytes) -> None:
    """Replace the row of the mark. Durability: as for an append."""
    data, starts = frames.encode([row])
    (appended,) = all_stored(await store.append([Append(_PARTITION, data, starts, starts, len(data))]))
    if appended.first_offset:
        await store.trim(_PARTITION, appended.first_offset)


async def remove_mark(meta: Meta, store: LogStore) -> None:
    """Let brokers start on the store."""
    await drop_topic(meta, store, MARK)


async def drop_topic(meta: Meta, store: LogStore, name: str) -> None:
    """Delete a topic with its records. Raises: UnknownTopic."""
    topic = await meta.begin_drop(name)
    await store.drop(topic.partitions())
    await meta.finish_drop(name)


async def clear(meta: Meta, store: LogStore) -> None:
    """Drop the topics that a broker creates at its first start. Raises: MigrationRefused: there are others."""
    topics = await meta.topics()
    filled = [
        topic.name
        for topic in topics
        if not topic.internal or any(store.bounds(one).high_watermark for one in topic.partitions())
    ]
    if filled:
        raise MigrationRefused(f"the target already has topics ({', '.join(filled[:5])}): choose an empty one")
    for topic in topics:
        await drop_topic(meta, store, topic.name)


async def await_lead(store: LogStore, topics: Sequence[TopicMetadata]) -> None:
    """Wait until this process leads these topics, which takes a lone broker of a cluster a few moments."""
    partitions = [partition for topic in topics for partition in topic.partitions()]
    for _ in range(int(_LEAD_TIMEOUT_S * 10)):
        if all(store.leads(partition) for partition in partitions):
            return
        await asyncio.sleep(0.1)
    raise MigrationRefused("another broker leads a part of the cluster: stop it first")
