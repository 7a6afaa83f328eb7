"""The open transactions that hold readers back: lists them for responses, and waits for their end."""

import asyncio
from collections.abc import Iterable, Mapping

from starlette.requests import Request

from logmq.broker.reporting.snapshots import Snapshot, take_snapshots
from logmq.broker.transactions.holding import open_transactions
from logmq.model import TopicPartition
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.problems import TransactionOpen
from logmq.protocols.http.requests.long_poll import cancel_on_disconnect
from logmq.security.access import Access, Operation, ResourceType
from logmq.wire.http.open_transactions import TRANSACTION_WAIT_S, hidden_records_problem
from logmq.wire.http.topics import OpenTransactionAnswer


async def wait_until_stable(request: Request, ends: Mapping[TopicPartition, int]) -> None:
    """Wait until no open transaction hides a record before these offsets, in partitions of one topic.

    No offset may be beyond the high watermark. The request's body must have been read.
    Raises: TransactionOpen, UnknownTopic, Unavailable, ClientDisconnect.
    """
    if not ends:
        return

    context = context_of(request)
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + TRANSACTION_WAIT_S
    async with cancel_on_disconnect(context, request.receive):
        for partition, end in ends.items():
            await context.broker.records.wait_any({partition: end - 1}, max(0, deadline_s - loop.time()))

    snapshots = await take_snapshots(context.broker, ends)
    transactions = await transactions_for(request, snapshots.values())
    ends_by_index = {partition.index: end for partition, end in ends.items()}
    if (problem := hidden_records_problem(transactions, ends_by_index)) is not None:
        raise TransactionOpen(problem)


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
