"""Ends transactions that are over although a partition or a group does not know it, as damage has taken the marker.

Readers would wait there for ever. The log of transactional ids tells how they ended, as far back as it goes. Only a
single broker needs this, at its start: in a cluster, markers are not looked for in the records.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping

from logmq.broker.groups.groups import Groups
from logmq.broker.table_log import TableLog
from logmq.broker.transactions.ending import marker_append
from logmq.broker.transactions.table import state_in
from logmq.broker.transactions.transaction import Transaction
from logmq.broker.transactions.transactions import Part, Transactions
from logmq.clock import Clock
from logmq.errors import LogMQError, UnknownTopic
from logmq.model import TRANSACTIONS_TOPIC, TopicPartition
from logmq.records.markers import NO_SEQUENCE
from logmq.storage.calls import all_stored
from logmq.storage.engine import LogStore, ProducerBatch, Role

_log = logging.getLogger(__name__)


async def end_hanging(store: LogStore, groups: Groups, transactions: Transactions, clock: Clock) -> None:
    """End them before there are clients. What fails is left to the next start."""
    going_on = {row.producer_id: row.partitions for row in transactions.rows() if row.is_open}
    hanging = {part for part in transactions.undecided() if not _goes_on(part, going_on)}
    outcomes = await _outcomes(store, hanging) if hanging else {}
    for producer_id, place in sorted(hanging, key=str):
        where = {"place": str(place), "producer_id": producer_id}
        if (producer_id, place) not in outcomes:
            _log.error("nobody knows how a transaction has ended: readers wait for it until it is aborted", extra=where)
            continue
        commit = outcomes[producer_id, place]
        try:
            if isinstance(place, str):
                await groups.end_transaction(0, producer_id, 0, commit=commit)
            else:
                await _end(store, place, producer_id, clock.now_ms(), commit=commit)
            _log.warning("a transaction's marker was lost to damage, and has been written again", extra=where)
        except LogMQError as error:
            _log.warning("readers wait for a transaction that is over", extra={**where, "reason": str(error)})


def _goes_on(part: Part, going_on: Mapping[int, Collection[TopicPartition]]) -> bool:
    producer_id, place = part
    if isinstance(place, str):  # the end of a producer's next transaction also ends what its groups have of this one
        return producer_id in going_on
    return place in going_on.get(producer_id, ())


async def _outcomes(store: LogStore, wanted: set[Part]) -> dict[Part, bool]:
    """Whether the last transaction with each of these parts was committed, where that is known."""
    begun: dict[str, Transaction] = {}
    found: dict[Part, bool] = {}

    def see(payload: bytes) -> None:
        row = state_in(payload)
        if row is not None and row.is_open:
            begun[row.id] = row
        elif row is not None and (last := begun.pop(row.id, None)) is not None:
            places: list[TopicPartition | str] = [*last.partitions, *last.groups]
            found.update(dict.fromkeys(wanted.intersection((last.producer_id, one) for one in places), row.commits))

    try:
        await TableLog(store, TRANSACTIONS_TOPIC).load(see, found.clear)  # a later one may be among lost rows
    except UnknownTopic:  # only the other logs were copied
        return {}
    return found


async def _end(store: LogStore, partition: TopicPartition, producer_id: int, now_ms: int, *, commit: bool) -> None:
    epoch = next(one.epoch for one in await store.producers(partition) if one.producer_id == producer_id)
    marker = ProducerBatch(producer_id, epoch, NO_SEQUENCE, 1, int(Role.COMMIT if commit else Role.ABORT))
    all_stored(await store.append([marker_append(partition, marker, now_ms)]))
