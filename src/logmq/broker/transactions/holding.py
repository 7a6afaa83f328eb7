"""Finds the open transactions that hold back the readers of partitions, so that people can be told about them.

A partition's leader knows the producer id and the first offset of each such transaction. Its transactional id and its
start are known to its coordinator. A producer id does not say which broker that is, so all of them are asked.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress

from msgspec import Struct

from logmq.broker.transactions.transactions import Transactions
from logmq.errors import Damaged, NotLeader, OffsetOutOfRange, UnknownPartition, UnknownTopic
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.storage.engine import RecordStore

_COORDINATOR_TIMEOUT_S = 2.0
"""A broker that has died may be the reason for an open transaction, so the answer does not wait long for it."""


class OpenTransaction(Struct, frozen=True):
    """A transaction without a marker in one partition. Readers there stop at the first offset of the oldest one."""

    partition: TopicPartition
    producer_id: int
    first_offset: int
    transactional_id: str | None
    """None if no coordinator knows the producer, or its coordinator did not answer."""
    began_ms: int | None
    """As its coordinator says, or else the timestamp of its first record here; None if neither is known."""
    timeout_ms: int | None
    """How long after its start the coordinator aborts it; None if no coordinator has it as an open transaction."""


async def open_transactions(
    records: RecordStore, transactions: Transactions, partitions: Iterable[TopicPartition]
) -> list[OpenTransaction]:
    """The open transactions in these partitions, ordered by partition and first offset.

    Pass only partitions whose last stable offset is below their high watermark: in a cluster each one costs a request.
    Raises: NotLeader, Unavailable.
    """
    undecided = {partition: await _undecided(records, partition) for partition in sorted(partitions)}
    producer_ids = {producer_id for first_offsets in undecided.values() for producer_id in first_offsets}
    owners = (await transactions.find(producer_ids, _COORDINATOR_TIMEOUT_S)).rows if producer_ids else {}
    found = []
    for partition, first_offsets in undecided.items():
        for producer_id, offset in sorted(first_offsets.items(), key=lambda item: item[1]):
            owner = owners.get(producer_id)
            id = None if owner is None else owner.id
            if owner is not None and owner.is_open:
                found.append(OpenTransaction(partition, producer_id, offset, id, owner.began_ms, owner.timeout_ms))
            elif (await _undecided(records, partition)).get(producer_id) == offset:  # else it has just ended
                began_ms = await _timestamp_at(records, partition, offset)
                found.append(OpenTransaction(partition, producer_id, offset, id, began_ms, None))
    return found


async def _undecided(records: RecordStore, partition: TopicPartition) -> Mapping[int, int]:
    """The first offset of each undecided transaction by producer id, whichever broker leads the partition."""
    with suppress(UnknownTopic, UnknownPartition):  # it was just dropped
        try:
            return records.undecided(partition)
        except NotLeader:
            producers = await records.producers(partition)
            return {one.producer_id: one.transaction_offset for one in producers if one.transaction_offset >= 0}
    return {}


async def _timestamp_at(records: RecordStore, partition: TopicPartition, offset: int) -> int | None:
    """The timestamp of the batch at an offset; None if it has none or can no longer be read."""
    try:
        chunk = await records.read(partition, offset, 1, uncommitted=True)
    except OffsetOutOfRange, Damaged, UnknownTopic, UnknownPartition:
        return None
    header = next((header for _, header in batches.headers(chunk.data) if header.base_offset == offset), None)
    return header.max_timestamp_ms if header is not None and header.is_dated else None
