"""The open transactions that hold readers back, as part of the responses about topics and groups."""

from collections.abc import Iterable

from starlette.requests import Request

from logmq.broker.reporting.snapshots import Snapshot
from logmq.broker.transactions.holding import open_transactions
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.security.access import Access, Operation, ResourceType
from logmq.wire.http.topics import OpenTransactionAnswer


async def transactions_for(request: Request, snapshots: Iterable[Snapshot]) -> list[OpenTransactionAnswer]:
    """The open transactions in these partitions, as the client of a request may see them."""
    return await visible_transactions(context_of(request), access_of(request), snapshots)


async def visible_transactions(
    context: HttpContext, access: Access, snapshots: Iterable[Snapshot]
) -> list[OpenTransactionAnswer]:
    """The open transactions by partition and first offset, without the ids that `access` may not describe."""
    held_back = [one.partition for one in snapshots if one.is_held_back]
    found = await open_transactions(context.broker.records, context.broker.transactions, held_back)
    now_ms = context.clock.now_ms()
    return [
        OpenTransactionAnswer(
            one.partition.topic,
            one.partition.index,
            one.first_offset,
            one.producer_id,
            _visible_id(access, one.transactional_id),
            one.began_ms,
            None if one.began_ms is None else max(0, now_ms - one.began_ms),
            one.timeout_ms,
        )
        for one in found
    ]


def _visible_id(access: Access, id: str | None) -> str | None:
    return id if id is not None and access.may(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, id) else None
