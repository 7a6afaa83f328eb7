"""The requests of idempotent and transactional producers. TxnOffsetCommit is in `group_offsets`."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, NamedTuple

from kio.schema.errors import ErrorCode

from logmq.broker.groups.offsets import check_group_name
from logmq.broker.transactions.transaction import NOBODY, ProducerIdentity
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidTransactionState, InvalidTransactionTimeout, LogMQError, Throttled
from logmq.model import TopicPartition
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import code_of, transaction_code
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import Turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_log = logger(__name__)

_INIT_PRODUCER_FENCED_SINCE = 4

_PRODUCER_FENCED_SINCE = 2

_BUMPS_EPOCH_SINCE = 5


# -- InitProducerId ----------------------------------------------------------------------------------------------------


async def init_producer_id(request: requests.InitProducerId, context: KafkaContext) -> Fields:
    """Issue an id to a producer that numbers its records, so that none is stored twice.

    Return an id and an epoch. Durability: they are not issued again after a restart. An idempotent producer always
    gets a new id. One with a transactional id gets a new epoch, which fences whoever had the id before, after an
    unfinished transaction was aborted. Source: KIP-98, KIP-360.
    """
    if request.transactional_id == "":
        return _init_response(ErrorCode.invalid_request, NOBODY)
    try:
        _authorize_init(request.transactional_id, context)
        if request.transactional_id is None:
            producer = ProducerIdentity(await context.broker.producer_ids.next(), 0)
        else:
            producer = await _init_transactional(request.transactional_id, request, context)
    except LogMQError as error:
        if isinstance(error, InvalidTransactionTimeout | Throttled):  # the response has no room for the reason
            _log.info("refused a producer", extra={"transactional_id": request.transactional_id, "reason": str(error)})
        return _init_response(transaction_code(error, request.__version__, _INIT_PRODUCER_FENCED_SINCE), NOBODY)
    return _init_response(ErrorCode.none, producer)


async def _init_transactional(id: str, request: requests.InitProducerId, context: KafkaContext) -> ProducerIdentity:
    await context.broker.transactions.coordinators.open()
    timeout_ms = round(request.transaction_timeout / timedelta(milliseconds=1))
    before = ProducerIdentity(
        getattr(request, "producer_id", NOBODY.producer_id), getattr(request, "producer_epoch", NOBODY.epoch)
    )
    return await context.broker.transactions.of(id).begin(id, timeout_ms, before)


def _authorize_init(transactional_id: str | None, context: KafkaContext) -> None:
    """Check the client's right: writing to any topic is enough (KIP-679). Raises: NotAuthorized."""
    if transactional_id is not None:
        context.access.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, transactional_id)
    elif not context.access.may_somewhere(Operation.WRITE, ResourceType.TOPIC):
        context.access.require(Operation.IDEMPOTENT_WRITE, ResourceType.CLUSTER)


def _init_response(code: ErrorCode, producer: ProducerIdentity) -> Fields:
    return {
        "error_code": code,
        "producer_id": producer.producer_id,
        "producer_epoch": producer.epoch,
    }


# -- AddPartitionsToTxn ------------------------------------------------------------------------------------------------


class _Transaction(NamedTuple):
    """One transaction of a request, with the fields that it has from version 4 on."""

    transactional_id: str
    producer_id: int
    producer_epoch: int
    topics: Sequence[requests.TxnTopic]
    verify_only: bool = False


async def add_partitions_to_txn(request: requests.AddPartitionsToTxn, context: KafkaContext) -> Fields:
    """Add the partitions that a producer is about to write to its transaction.

    Clients since Kafka 4 leave it out: the first records add their partition (produce.py). From version 4 on, a
    request has several transactions, and may only ask whether partitions take part. Source: KIP-98, KIP-890.
    """
    turns = Turns()
    if not hasattr(request, "transactions"):
        only = _Transaction(
            request.v3_and_below_transactional_id,
            request.v3_and_below_producer_id,
            request.v3_and_below_producer_epoch,
            request.v3_and_below_topics,
        )
        return {"results_by_topic_v3_and_below": await _add_topics(only, request, context, turns)}
    results = [
        {"transactional_id": one.transactional_id, "topic_results": await _add_topics(one, request, context, turns)}
        async for one in turns.over(request.transactions)
    ]
    return {"error_code": ErrorCode.none, "results_by_transaction": results}


async def _add_topics(
    transaction: _Transaction | requests.TxnPartitions,
    request: requests.AddPartitionsToTxn,
    context: KafkaContext,
    turns: Turns,
) -> list[Fields]:
    """Add all partitions, or none of them if one is wrong: the others get OPERATION_NOT_ATTEMPTED."""
    named = [
        TopicPartition(topic.name, index)
        async for topic in turns.over(transaction.topics)
        for index in topic.partitions
    ]
    codes: dict[TopicPartition, ErrorCode]
    codes = {
        one: code async for one in turns.over(named) if (code := _check_partition(one, context)) is not ErrorCode.none
    }
    others = ErrorCode.operation_not_attempted
    if not codes and transaction.verify_only:
        codes = {one: await _add_or_verify(transaction, [one], request, context) async for one in turns.over(named)}
    elif not codes:
        others = await _add_or_verify(transaction, named, request, context)
    return [
        {
            "name": topic.name,
            "results_by_partition": [
                {"partition_index": index, "partition_error_code": codes.get(TopicPartition(topic.name, index), others)}
                for index in topic.partitions
            ],
        }
        async for topic in turns.over(transaction.topics)
    ]


def _check_partition(partition: TopicPartition, context: KafkaContext) -> ErrorCode:
    try:
        context.access.require(Operation.WRITE, ResourceType.TOPIC, partition.topic)
        context.broker.check_producible(partition, keyed=True)
    except LogMQError as error:
        return code_of(error)
    return ErrorCode.none


async def _add_or_verify(
    transaction: _Transaction | requests.TxnPartitions,
    partitions: list[TopicPartition],
    request: requests.AddPartitionsToTxn,
    context: KafkaContext,
) -> ErrorCode:
    id, producer = transaction.transactional_id, ProducerIdentity(transaction.producer_id, transaction.producer_epoch)
    try:
        context.access.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, id)
        coordinator = context.broker.transactions.of(id)
        if transaction.verify_only:
            coordinator.check(id, producer, partitions)
        else:
            await coordinator.add(id, producer, partitions)
    except LogMQError as error:
        if transaction.verify_only and isinstance(error, InvalidTransactionState):
            return ErrorCode.transaction_abortable
        return transaction_code(error, request.__version__, _PRODUCER_FENCED_SINCE)
    return ErrorCode.none


# -- AddOffsetsToTxn ---------------------------------------------------------------------------------------------------


async def add_offsets_to_txn(request: requests.AddOffsetsToTxn, context: KafkaContext) -> Fields:
    """Add a group to a transaction, before the producer commits offsets for it.

    Source: KIP-98.
    """
    id, group, code = request.transactional_id, request.group_id, ErrorCode.none
    try:
        context.access.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, id)
        context.access.require(Operation.READ, ResourceType.GROUP, group)
        producer = ProducerIdentity(request.producer_id, request.producer_epoch)
        await context.broker.transactions.of(id).add(id, producer, groups=(check_group_name(group),))
    except LogMQError as error:
        code = transaction_code(error, request.__version__, _PRODUCER_FENCED_SINCE)
    return {"error_code": code}


# -- EndTxn ------------------------------------------------------------------------------------------------------------


async def end_txn(request: requests.EndTxn, context: KafkaContext) -> Fields:
    """Commit or abort a producer's transaction.

    It is answered when every partition and group knows the outcome. From version 5 on, the producer gets a new epoch
    for its next transaction. Source: KIP-98, KIP-890.
    """
    id, producer, code = (
        request.transactional_id,
        ProducerIdentity(request.producer_id, request.producer_epoch),
        ErrorCode.none,
    )
    raises_epoch = request.__version__ >= _BUMPS_EPOCH_SINCE
    try:
        context.access.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, id)
        coordinator = context.broker.transactions.of(id)
        producer = await coordinator.end(
            id,
            producer,
            commit=request.committed,
            raises_epoch=raises_epoch,
            may_not_have_begun=context.software.aborts_unbegun_transactions,
        )
    except LogMQError as error:
        code, producer = transaction_code(error, request.__version__, _PRODUCER_FENCED_SINCE), NOBODY
    return {
        "error_code": code,
        "producer_id": producer.producer_id,
        "producer_epoch": producer.epoch,
    }
