"""DescribeLogDirs (35): the data directory, and the size of each partition in it. Source: KIP-113, KIP-827."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterable, Iterator
from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import code_of
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns

_UNKNOWN = -1


async def handle(request: Any, context: Context) -> Fields:
    """Return the named partitions that exist; all partitions if none are named."""
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
    except LogMQError as error:
        return {"error_code": code_of(error), "results": ()}
    directory = str(context.config.data_dir.absolute())
    total, usable = await asyncio.to_thread(_room, directory)
    result = {
        "error_code": ErrorCode.none,
        "log_dir": directory,
        "topics": await _sizes(_asked_for(request, context), context),
        "total_bytes": total,
        "usable_bytes": usable,
    }
    return {"error_code": ErrorCode.none, "results": (result,)}


def _room(directory: str) -> tuple[int, int]:
    """The size of the file system and its free space, in bytes."""
    try:
        usage = shutil.disk_usage(directory)
    except OSError:
        return _UNKNOWN, _UNKNOWN
    return usage.total, usage.free


def _asked_for(request: Any, context: Context) -> Iterable[TopicPartition]:
    if request.topics is None:
        return (partition for topic in context.broker.topics for partition in topic.partitions())
    return _each_once(TopicPartition(topic.topic, index) for topic in request.topics for index in topic.partitions)


def _each_once(partitions: Iterable[TopicPartition]) -> Iterator[TopicPartition]:
    seen = set()
    for partition in partitions:
        if partition not in seen:
            seen.add(partition)
            yield partition


async def _sizes(partitions: Iterable[TopicPartition], context: Context) -> list[Fields]:
    by_topic: dict[str, list[Fields]] = {}
    async for partition in in_turns(partitions):
        try:
            size = context.broker.records.statistics(partition).size_bytes
            context.broker.check_leader(partition)
        except LogMQError:
            continue  # left out, as by Kafka
        found = {"partition_index": partition.index, "partition_size": size, "offset_lag": 0, "is_future_key": False}
        by_topic.setdefault(partition.topic, []).append(found)
    return [{"name": name, "partitions": found} for name, found in by_topic.items()]
