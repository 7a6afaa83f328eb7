"""DescribeTransactions (65): transactional ids and their current transactions. Source: KIP-664."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import Any

from kio.schema.errors import ErrorCode

from logmq.broker.transactions.transaction import NO_EPOCH, NO_PRODUCER
from logmq.errors import LogMQError
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import group_code
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns

_NEVER = datetime.fromtimestamp(0, UTC)


async def handle(request: Any, context: Context) -> Fields:
    """Return each id once, in the order of the request."""
    states = [_describe(id, context) async for id in in_turns(dict.fromkeys(request.transactional_ids))]
    return {"transaction_states": states}


def _describe(id: str, context: Context) -> Fields:
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, id)
        row = context.broker.transactions.of(id).describe(id)
    except LogMQError as error:
        return {
            "error_code": group_code(error),
            "transactional_id": id,
            "transaction_state": "",
            "transaction_timeout": timedelta(0),
            "transaction_start_time": _NEVER,
            "producer_id": NO_PRODUCER,
            "producer_epoch": NO_EPOCH,
            "topics": (),
        }
    seen = [
        one for one in sorted(row.partitions) if context.access.may(Operation.DESCRIBE, ResourceType.TOPIC, one.topic)
    ]
    return {
        "error_code": ErrorCode.none,
        "transactional_id": id,
        "transaction_state": str(row.phase),
        "transaction_timeout": timedelta(milliseconds=row.timeout_ms),
        "transaction_start_time": None if row.began_ms < 0 else datetime.fromtimestamp(row.began_ms / 1000, UTC),
        "producer_id": row.producer_id,
        "producer_epoch": row.epoch,
        "topics": [
            {"topic": topic, "partitions": [one.index for one in partitions]}
            for topic, partitions in groupby(seen, key=lambda one: one.topic)
        ],
    }
