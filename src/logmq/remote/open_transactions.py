"""Finds the open transactions that would end a read early, and waits for them."""

import asyncio
from collections.abc import Collection

from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink
from logmq.client.records import offset_at
from logmq.runtime.clock import monotonic
from logmq.wire.http.open_transactions import (
    TRANSACTION_OPEN,
    TRANSACTION_WAIT_S,
    hidden_records,
    hidden_records_problem,
)
from logmq.wire.http.topics import DESCRIBE_TOPIC, PartitionAnswer

_PAUSE_S = 0.2


async def find_hidden(link: HttpLink, topic: str, partitions: Collection[int], until: str | None) -> str | None:
    """Name a transaction that hides messages of these partitions before `until`, if any does. Raises: ClientError."""
    found = await link.call(DESCRIBE_TOPIC(topic=topic))
    held_back = _held_back(found.partitions, partitions)
    ends = {one.partition: await _end_of(link, topic, one, until) for one in held_back}
    return hidden_records(found.open_transactions, ends)


async def wait_for_stable_ends(
    link: HttpLink, topic: str, partitions: Collection[int], until: str | None
) -> dict[int, int]:
    """Wait until readers see all that these partitions have now, or all before the position `until`.

    Returns the last stable offset of each partition of the topic. Raises: ServerError, ClientError.
    """
    deadline_s = monotonic() + TRANSACTION_WAIT_S
    found = await link.call(DESCRIBE_TOPIC(topic=topic))
    held_back = _held_back(found.partitions, partitions)
    ends = {one.partition: await _end_of(link, topic, one, until) for one in held_back}

    while any(one.last_stable_offset < ends.get(one.partition, 0) for one in found.partitions):
        problem = hidden_records_problem(found.open_transactions, ends)  # None if the transaction has just ended
        if problem is not None and monotonic() >= deadline_s:
            raise ServerError(TRANSACTION_OPEN, problem)
        await asyncio.sleep(_PAUSE_S)
        found = await link.call(DESCRIBE_TOPIC(topic=topic))
        # The topic may have been created again, and never reach the former ends.
        ends = {one.partition: min(one.log_end_offset, ends.get(one.partition, 0)) for one in found.partitions}
    return {one.partition: one.last_stable_offset for one in found.partitions}


def _held_back(partitions: list[PartitionAnswer], wanted: Collection[int]) -> list[PartitionAnswer]:
    """The wanted partitions whose readers do not see all messages."""
    return [one for one in partitions if one.partition in wanted and one.last_stable_offset < one.log_end_offset]


async def _end_of(link: HttpLink, topic: str, partition: PartitionAnswer, until: str | None) -> int:
    """The offset before which the export of a partition ends."""
    if until is None or until == "latest":
        return partition.log_end_offset
    offset = int(until) if until.isdigit() else await offset_at(link, topic, partition.partition, until)
    return min(offset, partition.log_end_offset)
