"""Atomic writes of records and group offsets across partitions, for clients without a transactional id.

If this broker leads all of them, as a single broker does, that is one atomic append. Otherwise it is a transaction like
those of Kafka's clients, whose producer is this broker: readers see all of it or nothing, whichever broker dies. Its
transactional id names this broker, so that the coordinator need not wait for the timeout once the broker is gone.
"""

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress

from logmq.broker.groups.admin import GroupAdmin
from logmq.broker.groups.entries import OffsetEntry, StoredOffset, undecided
from logmq.broker.groups.groups import Groups
from logmq.broker.tables.routing import Router, served
from logmq.broker.tables.table import write_together
from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.broker.transactions.transactions import Transactions
from logmq.errors import (
    InvalidTransactionState,
    LogMQError,
    NotLeader,
    ProducerError,
    SeveralLeaders,
    Throttled,
    Unavailable,
)
from logmq.model import TopicPartition
from logmq.records.batches import with_producer
from logmq.runtime.sources import uuid4
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append, Appended, LogStore, ProducerBatch, RecordStore, Role

_TIMEOUT_MS = 60_000
_ID = re.compile(r"logmq-broker-(\d{1,10})-[0-9a-f]{32}")

type Offsets = Mapping[str, Mapping[TopicPartition, StoredOffset]]
"""The offsets that groups reach, by their names."""


class RunningWrites:
    """The atomic writes that this broker is carrying out as transactions. Their coordinators ask about them."""

    def __init__(self, node_id: int, router: Router | None) -> None:
        self._node_id = node_id
        self._router = router
        self.ids: set[str] = set()
        """Their transactional ids."""

    def new_id(self) -> str:
        """A transactional id that names this broker."""
        return f"logmq-broker-{self._node_id}-{uuid4().hex}"

    async def is_abandoned(self, id: str) -> bool:
        """Whether this transactional id is of an atomic write that no broker will finish. False if in doubt."""
        router, match = self._router, _ID.fullmatch(id)
        if router is None or match is None:
            return False
        node = next((one for one in router.membership.nodes() if one.node_id == int(match[1])), None)
        try:  # a broker that was restarted may have the same number, so it is asked
            return node is None or not await router.call(node, self._is_running, id)
        except LogMQError:
            return False

    @served("transactions.is_running")
    async def _is_running(self, id: str) -> bool:
        return id in self.ids


class AtomicWriter:
    """Carries out atomic writes. It keeps a pool of transactional producers, one for each concurrent write."""

    def __init__(
        self,
        own: LogStore,
        records: RecordStore,
        groups: Groups,
        group_admin: GroupAdmin,
        transactions: Transactions,
        running: RunningWrites,
        compress: Callable[[Sequence[Append]], Awaitable[Sequence[Append]]],
    ) -> None:
        """`own` has what this broker leads, `records` the partitions of all brokers; the same for the groups."""
        self._own = own
        self._records = records
        self._groups = groups
        self._group_admin = group_admin
        self._transactions = transactions
        self._running = running
        self._compress = compress
        self._idle: list[tuple[str, ProducerIdentity]] = []

    async def store(self, appends: Sequence[Append], offsets: Offsets) -> list[Appended]:
        """Store records in several partitions, and the offsets of groups: all of it or nothing.

        Durability: when it returns, as for an append. Raises: SeveralLeaders: some of the topics are plain, whose
        partitions have several leaders; GroupHasMembers, NotLeader, DiskFull, Throttled, Unavailable.
        """
        led = [*(append.partition for append in appends), *map(self._groups.partition_of, offsets)]
        if all(map(self._own.leads, led)):
            return await self._at_once(await self._compress(appends), offsets)
        for partition in led:
            with suppress(NotLeader):
                self._own.bounds(partition)  # raises if nobody leads it because its topic was just dropped
        if any(append.offset_count == len(append.data) for append in appends):  # frames, whose offsets count bytes
            raise SeveralLeaders
        await self._transactions.coordinators.open()
        if self._idle:
            with suppress(ProducerError, InvalidTransactionState):  # its id may have been forgotten since its last use
                return await self._store_as(*self._idle.pop(), appends, offsets)
        id = self._running.new_id()
        try:
            return await self._store_as(id, await self._transactions.begin(id, _TIMEOUT_MS), appends, offsets)
        except (ProducerError, InvalidTransactionState) as error:
            raise Throttled("the transaction was aborted by its coordinator, and nothing was stored") from error

    async def _store_as(
        self, id: str, producer: ProducerIdentity, appends: Sequence[Append], offsets: Offsets
    ) -> list[Appended]:
        """Store records and offsets in one transaction with this id and producer, and commit it.

        Raises: as `store`; ProducerError, InvalidTransactionState: it was not committed and never will be.
        """
        self._running.ids.add(id)
        try:
            try:
                stored = await self._in_transaction(id, producer, appends, offsets)
            except LogMQError:
                with suppress(LogMQError):  # the coordinator aborts it by itself then
                    self._idle.append((id, await self._transactions.end(id, producer, commit=False)))
                raise
            self._idle.append((id, await self._commit(id, producer)))
            return stored
        finally:
            self._running.ids.discard(id)

    async def _commit(self, id: str, producer: ProducerIdentity) -> ProducerIdentity:
        """Being fenced does not prove an abort, since a late `begin` can come between a commit and its repetition."""
        try:
            return await self._transactions.end(id, producer, commit=True)
        except InvalidTransactionState:
            raise
        except LogMQError as error:  # the decision may have been stored, whatever the last attempt has met
            raise Unavailable(f"whether the transaction was committed is unknown: {error}") from error

    async def _at_once(self, appends: Sequence[Append], offsets: Offsets) -> list[Appended]:
        entries: dict[int, list[OffsetEntry]] = {}
        for name, committed in offsets.items():
            self._groups.of(name).check_free(name)
            index = self._groups.partition_of(name).index
            entries.setdefault(index, []).extend(self._groups.offsets_in(index).rows_at_commit(name, committed))
        changes = [(self._groups.offsets_in(index), rows) for index, rows in entries.items() if rows]
        return await write_together(self._own, appends, changes)

    async def _in_transaction(
        self, id: str, producer: ProducerIdentity, appends: Sequence[Append], offsets: Offsets
    ) -> list[Appended]:
        last = await self._transactions.take_part(id, producer, [append.partition for append in appends], adds=True)
        parts = [parts_of(append, producer, last) for append in appends]
        places = iter(all_stored(await self._records.append([part for those in parts for part in those])))
        placed = [[next(places) for _ in those] for those in parts]
        for name, committed in offsets.items():
            last = await self._transactions.take_part(id, producer, group=name, adds=True)
            await self._group_admin.commit(name, undecided(committed, last), producer.producer_id)
        return [Appended(those[0].first_offset, those[-1].next_offset, those[-1].timestamp_ms) for those in placed]


def parts_of(append: Append, producer: ProducerIdentity, last_decision: int) -> list[Append]:
    """An append for each of its batches, as part of the producer's transaction after this decision."""
    ends = [*append.starts[1:], len(append.data)], [*append.offsets[1:], append.offset_count]
    parts = []
    for start, offset, end, next_offset in zip(append.starts, append.offsets, *ends, strict=True):
        count = next_offset - offset
        data = with_producer(append.data[start:end], *producer, offset)
        batch = ProducerBatch(*producer, offset, count, int(Role.PART), last_decision + 1)
        parts.append(Append(append.partition, data, (0,), (0,), count, append.timestamp_ms, batch))
    return parts
