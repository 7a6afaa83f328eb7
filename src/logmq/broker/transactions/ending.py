"""Makes the outcome of a transaction known: a marker in each partition, and the offsets of its groups.

If this broker leads all of them, as a single broker does, one atomic append does everything: after a crash the
transaction is committed everywhere or still undecided. Otherwise the decision is stored first and then carried out at
each leader until all know it, by another coordinator if this one dies.
"""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import AsyncExitStack, suppress

from logmq.broker.groups.admin import GroupAdmin
from logmq.broker.groups.groups import Groups
from logmq.broker.tables.table import Change, write_together
from logmq.broker.topics import Topics
from logmq.broker.transactions.table import TransactionTable
from logmq.broker.transactions.transaction import TransactionState, completed
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidTransactionState, LogMQError, ProducerFenced, RequestError
from logmq.limits import TRANSACTION_RETRY_S
from logmq.model import OFFSETS_TOPIC, Format, TopicPartition
from logmq.records.markers import NO_SEQUENCE, encode_marker
from logmq.runtime.clock import Clock
from logmq.storage.engine import Append, Appended, AppendResult, LogStore, ProducerBatch, RecordStore, Role

_log = logger(__name__)


class Endings:
    """Ends transactions whose outcome is decided."""

    def __init__(
        self, own: LogStore, records: RecordStore, topics: Topics, groups: Groups, group_admin: GroupAdmin, clock: Clock
    ) -> None:
        """`own` has what this broker leads, `records` the partitions of all brokers; the same for the groups."""
        self._own = own
        self._records = records
        self._topics = topics
        self._groups = groups
        self._group_admin = group_admin
        self._clock = clock

    async def carry_out(self, table: TransactionTable, prepared: TransactionState) -> TransactionState:
        """Make the outcome known everywhere, and return the state after that.

        Durability: the outcome survives when it returns. Raises: DiskFull, Throttled, Unavailable: it is still open, so
        that the same request may be repeated; NotCoordinator.
        """
        kind, now_ms = Role.COMMIT if prepared.commits else Role.ABORT, self._clock.now_ms()
        marker = ProducerBatch(prepared.producer_id, prepared.epoch, NO_SEQUENCE, 1, int(kind), prepared.decision)
        markers = [marker_append(one, marker, now_ms) for one in await self._existing(prepared.partitions)]
        tables = sorted({self._groups.partition_of(group).index for group in prepared.groups})
        if all(map(self._own.leads, [*(one.partition for one in markers), *_partitions(tables)])):
            # Only a restored directory can have a partition that refuses the marker; the others must still get theirs.
            with suppress(ProducerFenced, InvalidTransactionState):
                return await self._at_once(table, prepared, markers, tables)
        await self._at_each_leader(table, prepared, markers, tables)
        done = completed(prepared, self._clock.now_ms())
        await table.write([done])
        return done

    async def _existing(self, partitions: Collection[TopicPartition]) -> list[TopicPartition]:
        """The partitions that need a marker: not deleted or plain ones, which refuse it. Raises: Unavailable."""
        if not all(map(self._exists, partitions)):  # or another broker has made it a moment ago
            await self._topics.refresh()
        return sorted(filter(self._exists, partitions))

    def _exists(self, partition: TopicPartition) -> bool:
        try:
            return self._topics.check_partition(partition).format is Format.BATCH
        except RequestError:
            return False

    async def _at_once(
        self, table: TransactionTable, prepared: TransactionState, markers: Sequence[Append], tables: Sequence[int]
    ) -> TransactionState:
        producer_id = prepared.producer_id
        begun = {str(one.partition): self._own.undecided(one.partition).get(producer_id) for one in markers}
        first_offsets = {name: offset for name, offset in begun.items() if offset is not None}
        done = completed(prepared, self._clock.now_ms(), first_offsets)
        async with AsyncExitStack() as stack:
            changes: list[Change] = [(table, [done])]
            for offsets in map(self._groups.offsets_in, tables):
                await stack.enter_async_context(offsets.lock(producer_id))
                changes.append((offsets, offsets.rows_at_end(producer_id, prepared.decision, commit=prepared.commits)))
            await write_together(self._own, markers, changes)
        return done

    async def _at_each_leader(
        self, table: TransactionTable, prepared: TransactionState, markers: Sequence[Append], tables: Sequence[int]
    ) -> None:
        """Store the decision, and repeat it until everybody knows. Raises: NotCoordinator: another broker finishes."""
        left, open_tables = list(markers), list(tables)
        while True:
            await table.write([prepared])
            results = await self._records.append(left) if left else []
            left = [marker for marker, result in zip(left, results, strict=True) if not _is_settled(result)]
            open_tables = [index for index in open_tables if not await self._end_offsets(index, prepared)]
            if not left and not open_tables:
                return
            waiting = {"transactional_id": prepared.id, "partitions": len(left) + len(open_tables)}
            _log.info("a transaction waits for the leaders of its partitions", extra=waiting)
            await asyncio.sleep(TRANSACTION_RETRY_S)

    async def _end_offsets(self, index: int, prepared: TransactionState) -> bool:
        try:
            await self._group_admin.end_transaction(
                index, prepared.producer_id, commit=prepared.commits, decision=prepared.decision
            )
        except LogMQError:
            return False
        return True


def marker_append(partition: TopicPartition, marker: ProducerBatch, now_ms: int) -> Append:
    """The marker that ends a producer's transaction in a partition."""
    data = encode_marker(marker.producer_id, marker.epoch, now_ms, commit=marker.role == Role.COMMIT)
    return Append(partition, data, (0,), (0,), 1, now_ms, marker)


def _partitions(tables: Sequence[int]) -> list[TopicPartition]:
    return [TopicPartition(OFFSETS_TOPIC, index) for index in tables]


def _is_settled(result: AppendResult) -> bool:
    """Whether a partition has the marker, has seen a newer producer, or is gone."""
    return isinstance(result, Appended | ProducerFenced | RequestError)
