"""The requests of a transactional producer."""

from datetime import timedelta
from typing import Any

from kio.schema.errors import ErrorCode
from tests.unit.protocols.kafka.admin_session import AdminSession
from tests.unit.protocols.kafka.kafka_session import fetch_fields

from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.model import TopicPartition
from logmq.records.batches import with_producer
from logmq.records.records import BatchRecord, decode, encode

SECOND = timedelta(seconds=1)
ORDERS = TopicPartition("orders", 0)
READ_COMMITTED = 1


async def begin(
    client: AdminSession, id: str = "pay", version: int = 5, patience: timedelta = 60 * SECOND
) -> ProducerIdentity:
    """Start a producer."""
    asked = await client.ask("init_producer_id", version, transactional_id=id, transaction_timeout=patience)
    assert asked.error_code is ErrorCode.none
    return ProducerIdentity(asked.producer_id, asked.producer_epoch)


async def produce(
    client: AdminSession,
    producer: ProducerIdentity,
    values: str,
    sequence: int = 0,
    version: int = 12,
    id: str | None = "pay",
) -> ErrorCode:
    """Send one record for each letter to the first partition; version 12 joins the transaction by itself."""
    records = [BatchRecord(number, 0, b"k", value.encode()) for number, value in enumerate(values)]
    data = with_producer(encode(records), *producer, sequence)
    topic = {"name": "orders", "partition_data": ({"index": 0, "records": data},)}
    asked = await client.ask(
        "produce", version, transactional_id=id, acks=-1, timeout=SECOND, topic_data=(topic,)
    )  # fmt: skip
    code: ErrorCode = asked.responses[0].partition_responses[0].error_code
    return code


async def add(
    client: AdminSession, producer: ProducerIdentity, topic: str = "orders", version: int = 3, id: str = "pay"
) -> ErrorCode:
    """Add the first partition to the transaction, as old clients do."""
    asked = await client.ask(
        "add_partitions_to_txn",
        version,
        v3_and_below_transactional_id=id,
        v3_and_below_producer_id=producer.producer_id,
        v3_and_below_producer_epoch=producer.epoch,
        v3_and_below_topics=({"name": topic, "partitions": (0,)},),
    )
    code: ErrorCode = asked.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    return code


async def end(
    client: AdminSession, producer: ProducerIdentity, *, commit: bool = True, version: int = 5, id: str = "pay"
) -> Any:
    """End the transaction."""
    fields = {"transactional_id": id, "producer_id": producer.producer_id, "producer_epoch": producer.epoch}
    return await client.ask("end_txn", version, **fields, committed=commit)


async def fetched(client: AdminSession, *, committed: bool) -> tuple[str, list[tuple[int, int]], int]:
    """The values of what a fetch returns, without markers; the aborted transactions, and the last stable offset."""
    fields = fetch_fields("orders", {0: 0}, wait_ms=0) | {"isolation_level": READ_COMMITTED if committed else 0}
    (one,) = (await client.ask("fetch", 12, **fields)).responses[0].partitions
    values, data = "", bytes(one.records or b"")
    while data:
        size = 12 + int.from_bytes(data[8:12])
        if not data[22] & 0x20:
            values += "".join([(record.value or b"").decode() for record in decode(data[:size], 1000)])
        data = data[size:]
    aborted = [(each.producer_id, each.first_offset) for each in one.aborted_transactions or ()]
    return values, aborted, one.last_stable_offset


async def commit_offset(client: AdminSession, producer: ProducerIdentity, offset: int, version: int = 5) -> ErrorCode:
    """Commit the offset of group `g` within the transaction."""
    partition = {
        "partition_index": 0, "committed_offset": offset, "committed_leader_epoch": -1, "committed_metadata": "",
    }  # fmt: skip
    asked = await client.ask(
        "txn_offset_commit",
        version,
        transactional_id="pay",
        group_id="g",
        producer_id=producer.producer_id,
        producer_epoch=producer.epoch,
        topics=({"name": "orders", "partitions": (partition,)},),
    )
    code: ErrorCode = asked.topics[0].partitions[0].error_code
    return code


async def fetch_offset(client: AdminSession, *, stable: bool) -> tuple[ErrorCode, int]:
    """The group's offset."""
    group = {"group_id": "g", "topics": ({"name": "orders", "partition_indexes": (0,)},)}
    asked = await client.ask("offset_fetch", 8, groups=(group,), require_stable=stable)
    (one,) = asked.groups[0].topics[0].partitions
    return one.error_code, one.committed_offset
