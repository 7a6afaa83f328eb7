"""All transactional ids: those that this broker coordinates, and RPCs to the coordinators of the others.

The topic `__transaction_state` is created with the first transactional id, so a broker without transactions has none of
this.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from logmq.broker.groups.admin import GroupAdmin
from logmq.broker.groups.groups import Groups
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import Router, routed, served
from logmq.broker.topics import Topics
from logmq.broker.transactions.transaction import ProducerIdentity, TransactionState
from logmq.errors import LogMQError, RequestError, shown
from logmq.limits import GROUP_PARTITION_COUNT, PEER_CALL_TIME_MAX_S, PRODUCER_ID_BLOCK_SIZE, TRANSACTIONAL_ID_SIZE_MAX
from logmq.model import TRANSACTIONS_TOPIC, Format, TopicPartition
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.storage.engine import LogStore, RecordStore

if TYPE_CHECKING:
    from logmq.broker.transactions.coordinator import TransactionCoordinator


class Participant(NamedTuple):
    """A partition or a group that waits for the end of a producer's transaction."""

    producer_id: int
    place: TopicPartition | str
    start: int
    """Tells the producer's transactions apart: the first offset in a partition, the last decision for a group."""


class FoundTransactions(NamedTuple):
    """The states of some producers, by producer id."""

    rows: dict[int, TransactionState]
    is_complete: bool
    """Whether those that are missing are unknown to all coordinators, rather than to those that answered."""


class Transactions:
    """The transactional ids of all brokers. Not thread-safe."""

    def __init__(
        self,
        own: LogStore,
        records: RecordStore,
        topics: Topics,
        groups: Groups,
        group_admin: GroupAdmin,
        new_producer_id: Callable[[], Awaitable[int]],
        is_abandoned: Callable[[str], Awaitable[bool]],
        clock: Clock,
        router: Router | None,
    ) -> None:
        """`own` has what this broker leads, `records` the partitions of all brokers.

        `is_abandoned` tells whether the producer of a transactional id is known to be gone.
        """
        self._own = own
        self._records = records
        self._topics = topics
        self._groups = groups
        self._group_admin = group_admin
        self._new_producer_id = new_producer_id
        self._is_abandoned = is_abandoned
        self._clock = clock
        count = 1 if router is None else GROUP_PARTITION_COUNT
        self.coordinators = Coordinators(
            own,
            topics,
            TRANSACTIONS_TOPIC,
            self._load,
            table_of=lambda one: one.table,
            partition_count=count,
            router=router,
        )

    async def _load(self, partition: TopicPartition) -> TransactionCoordinator:
        # A broker without transactional ids does not load these.
        from logmq.broker.transactions.coordinator import TransactionCoordinator  # noqa: PLC0415
        from logmq.broker.transactions.ending import Endings  # noqa: PLC0415
        from logmq.broker.transactions.table import TransactionTable  # noqa: PLC0415

        table = TransactionTable(self._own, partition)
        await table.load()
        coordinator = TransactionCoordinator(
            table,
            Endings(self._own, self._records, self._topics, self._groups, self._group_admin, self._clock),
            self._new_producer_id,
            self._is_abandoned,
            self._clock,
            self._topics.config,
            share=self.coordinators.partition_count,
            is_alone=self.coordinators.router is None,
        )
        coordinator.start()
        return coordinator

    # -- on this broker ----------------------------------------------------------------------------------------------

    def partition_of(self, id: str) -> TopicPartition:
        """The partition that stores a transactional id. Raises: RequestError."""
        return self.coordinators.partition_of(_checked(id))

    def of(self, id: str) -> TransactionCoordinator:
        """The coordinator of a transactional id. Raises: NotCoordinator, CoordinatorLoading, RequestError."""
        return self.coordinators.of(_checked(id))

    def rows(self) -> list[TransactionState]:
        """The transactional ids that this broker coordinates, except for the archived ones."""
        return [row for coordinator in self.coordinators.all().values() for row in coordinator.rows()]

    async def listed(self, producer_ids: set[int]) -> list[TransactionState]:
        """The ids here with these producer ids. Without any, all of them, or the latest if there are too many."""
        rows = []
        for coordinator in list(self.coordinators.all().values()):
            if producer_ids:
                rows += await coordinator.table.with_producers(producer_ids)
            else:
                rows += await coordinator.table.latest(coordinator.count_max)
        return rows

    def undecided(self) -> set[Participant]:
        """All that waits for the end of a transaction in the partitions and groups that this broker leads."""
        found = {
            Participant(producer_id, partition, offset)
            for partition in self._led_partitions(Format.BATCH)
            for producer_id, offset in self._own.undecided(partition).items()
        }
        return found | {
            Participant(entry.producer_id, entry.group, entry.committed.last_decision)
            for offsets in self._groups.all_offsets()
            for entry in offsets.undecided()
            if entry.producer_id is not None and entry.committed is not None
        }

    async def known_producer_ids(self) -> set[int]:
        """The producer ids that the partitions, groups and transactional ids here remember."""
        known = {row.producer_id for row in self.rows()} | {part.producer_id for part in self.undecided()}
        known.update(*(offsets.decisions for offsets in self._groups.all_offsets()))

        lowest_new_id = self._clock.now_ms() * PRODUCER_ID_BLOCK_SIZE
        blocks = [block for coordinator in self.coordinators.all().values() for block in coordinator.table.archive]
        async for block in in_turns(blocks, 1):
            if block.producer_ids[1] >= lowest_new_id:  # the clock was set back
                known.update(state.producer_id for state in block.states())

        async def add(partition: TopicPartition) -> None:
            with suppress(LogMQError):  # it was just dropped or handed over
                known.update(one.producer_id for one in await self._own.producers(partition))

        await asyncio.gather(
            *[asyncio.ensure_future(add(one)) async for one in in_turns(self._led_partitions(*Format))]
        )
        return known

    def _led_partitions(self, *formats: Format) -> list[TopicPartition]:
        topics = [topic for topic in self._topics if topic.format in formats and not topic.internal]
        return [partition for topic in topics for partition in topic.partitions() if self._own.leads(partition)]

    # -- on any broker -----------------------------------------------------------------------------------------------
    # A request whose outcome is unknown is repeated: the coordinator recognises it.

    @routed("transactions.begin")
    async def begin(self, id: str, timeout_ms: int) -> ProducerIdentity:
        """Start a producer of the broker's own, which fences any other with this id. The timeout may be shortened."""
        return await self.of(id).begin(id, min(timeout_ms, self._topics.config.transaction_max_timeout_ms))

    @routed("transactions.take_part")
    async def take_part(
        self,
        id: str,
        producer: ProducerIdentity,
        partitions: Sequence[TopicPartition] = (),
        group: str | None = None,
        *,
        adds: bool = False,
    ) -> int:
        """Before records or offsets of a transaction are stored: check that they take part, or with `adds` let them.

        Returns the number of the producer's last decision, see `CommittedOffset.last_decision`.
        Raises: UnknownProducer, TransactionFenced, InvalidTransactionState.
        """
        coordinator, groups = self.of(id), () if group is None else (group,)
        if adds:
            return await coordinator.add(id, producer, partitions, groups)
        return coordinator.check(id, producer, partitions, groups)

    @routed("transactions.end")
    async def end(self, id: str, producer: ProducerIdentity, *, commit: bool) -> ProducerIdentity:
        """Commit or abort the producer's transaction, and return its new epoch. Raises: as `take_part`."""
        return await self.of(id).end(id, producer, commit=commit, raises_epoch=True)

    async def find(self, producer_ids: set[int], timeout_s: float = PEER_CALL_TIME_MAX_S) -> FoundTransactions:
        """The states with these producer ids. An id does not tell its coordinator, so all brokers are asked."""
        by_index, router = await self._find_here(producer_ids), self.coordinators.router
        if router is not None and sum(map(len, by_index.values())) < len(producer_ids):
            for found in await router.call_others(self._find_here, producer_ids, timeout_s=timeout_s):
                by_index.update(found)
        rows = {row.producer_id: row for rows in by_index.values() for row in rows}
        return FoundTransactions(
            rows, len(rows) == len(producer_ids) or len(by_index) == self.coordinators.partition_count
        )

    @served("transactions.find")
    async def _find_here(self, producer_ids: set[int]) -> dict[int, list[TransactionState]]:
        return {
            index: await coordinator.table.with_producers(producer_ids)
            for index, coordinator in list(self.coordinators.all().items())
            if not coordinator.table.gaps  # or a transaction in a gap would be aborted as one without a coordinator
        }


def _checked(id: str) -> str:
    if not 0 < len(id) <= TRANSACTIONAL_ID_SIZE_MAX:
        raise RequestError(f"{shown(id)} is not a transactional id: use 1 to {TRANSACTIONAL_ID_SIZE_MAX} characters")
    return id
