"""ListTransactions (66): the transactional ids that this broker coordinates. Source: KIP-664, KIP-994."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.broker.transactions.transaction import Phase, Transaction
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns

_NO_DURATION = -1
_PHASES = frozenset(map(str, Phase))


async def handle(request: Any, context: Context) -> Fields:
    """Return those that match all filters, and that the client may describe."""
    states = [
        {"transactional_id": row.id, "producer_id": row.producer_id, "transaction_state": str(row.phase)}
        async for row in in_turns(context.broker.transactions.rows())
        if _matches(row, request, context)
    ]
    return {
        "error_code": ErrorCode.none,
        "unknown_state_filters": [name for name in request.state_filters if name not in _PHASES],
        "transaction_states": states,
    }


def _matches(row: Transaction, request: Any, context: Context) -> bool:
    if request.state_filters and str(row.phase) not in request.state_filters:
        return False
    if request.producer_id_filters and row.producer_id not in request.producer_id_filters:
        return False
    duration_ms = getattr(request, "duration_filter", _NO_DURATION)
    if duration_ms >= 0 and (row.began_ms < 0 or context.clock.now_ms() - row.began_ms <= duration_ms):
        return False
    return context.access.may(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, row.id)
