"""The records of transactions: before the first ones for a partition are stored, it must take part.

Old clients have added the partition with AddPartitionsToTxn, which is checked with the coordinator. Clients since Kafka
4 leave that to the broker. Either way the transaction may end before the records are stored, so they carry a guard that
the partition checks when it orders them (`ProducerBatch.decision`). Source: KIP-890.
"""

from collections.abc import Iterator
from typing import NamedTuple

from kio.schema.errors import ErrorCode

from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.errors import (
    CoordinatorLoading,
    InvalidTransactionState,
    LogMQError,
    NotCoordinator,
    ProducerFenced,
    Throttled,
    TransactionFenced,
)
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.produce_request import ProduceRequest
from logmq.records.batches import HEADER_SIZE, header_at
from logmq.security.access import Operation, ResourceType
from logmq.storage.engine import CONTINUES

_ABORTABLE_SINCE = 11
_ADDS_SINCE = 12


class Admission(NamedTuple):
    """Whether the records of a request may be appended, and with which guard."""

    guard: int
    """The `decision` for its batches; 0 if the request has no transactional id."""
    error: LogMQError | None = None


NO_TRANSACTION = Admission(0)
_CONTINUED = Admission(CONTINUES)


def admit_nowait(request: ProduceRequest, context: KafkaContext) -> Admission | None:
    """The admission if the coordinator need not be asked: the producer has begun its transaction in all partitions."""
    if request.transactional_id is None:
        return NO_TRANSACTION
    undecided = context.broker.led.undecided
    try:
        has_begun = all(producer.producer_id in undecided(partition) for partition, producer in _parts(request))
    except LogMQError:
        return None
    return _CONTINUED if has_begun else None


async def admit(frame: Frame, request: ProduceRequest, context: KafkaContext) -> Admission:
    """Let all partitions of a request take part in its producer's transaction, if it has one."""
    id = request.transactional_id
    if id is None:
        return NO_TRANSACTION
    by_producer: dict[ProducerIdentity, list[TopicPartition]] = {}
    for partition, producer in _parts(request):
        by_producer.setdefault(producer, []).append(partition)
    last_decision = 0
    adds = frame.version >= _ADDS_SINCE
    try:
        context.access.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, id)
        for producer, partitions in by_producer.items():
            last_decision = await context.broker.transactions.take_part(id, producer, partitions, adds=adds)
    except LogMQError as error:
        return Admission(0, _for_client(error, frame.version))
    return Admission(last_decision + 1)


def _for_client(error: LogMQError, version: int) -> LogMQError:
    """The coordinator's error, as clients expect it in a response to Produce."""
    if isinstance(error, TransactionFenced):
        return ProducerFenced(error.producer_id, error.epoch, error.current_epoch)
    if isinstance(error, InvalidTransactionState) and version >= _ABORTABLE_SINCE:
        return ApiError(ErrorCode.transaction_abortable, str(error))
    if isinstance(error, NotCoordinator | CoordinatorLoading):  # clients do not retry a Produce after these codes
        return Throttled(str(error))
    return error


def _parts(request: ProduceRequest) -> Iterator[tuple[TopicPartition, ProducerIdentity]]:
    """The partitions of a request, each with the producer of its records."""
    for topic in request.topics:
        for one in topic.partitions:
            if len(one.records) >= HEADER_SIZE:  # others are refused as malformed
                header = header_at(one.records, 0)
                yield (
                    TopicPartition(topic.name, one.partition),
                    ProducerIdentity(header.producer_id, header.producer_epoch),
                )
