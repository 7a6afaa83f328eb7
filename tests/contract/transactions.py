"""Builds the appends of transactional producers, and the markers of their coordinator."""

from tests.support.batches import in_transaction

from logmq.model import TopicPartition
from logmq.records.markers import encode_marker
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, ProducerBatch, Role

T0 = TopicPartition("t", 0)


def data(*values: str, producer: ProducerBatch | None = None, partition: TopicPartition = T0) -> Append:
    """Records with these values, in one batch."""
    encoded = encode([BatchRecord(number, 0, None, value.encode()) for number, value in enumerate(values)])
    if producer is not None:
        encoded = in_transaction(encoded, producer.producer_id, producer.epoch, producer.base_sequence)
    return Append(partition, encoded, (0,), (0,), len(values), 0, producer)


def part(producer_id: int, sequence: int, *values: str, epoch: int = 0, partition: TopicPartition = T0) -> Append:
    """A batch in the transaction of a producer."""
    producer = ProducerBatch(producer_id, epoch, sequence, len(values), Role.PART)
    return data(*values, producer=producer, partition=partition)


def marker(
    producer_id: int, role: Role, *, epoch: int = 0, partition: TopicPartition = T0, decision: int = 0
) -> Append:
    """What ends a transaction."""
    encoded = encode_marker(producer_id, epoch, 0, commit=role is Role.COMMIT)
    return Append(partition, encoded, (0,), (0,), 1, 0, ProducerBatch(producer_id, epoch, -1, 1, role, decision))
