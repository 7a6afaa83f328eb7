"""The transactional ids of one partition of `__transaction_state`.

Each id is a state machine (transaction.py) whose requests are carried out one after another, and always to their end.
Records and offsets are stored elsewhere, after this coordinator has verified them. They carry the number of the last
decision, so that their partition can refuse them if the transaction has ended in the meantime.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress

from msgspec.structs import replace

from logmq.broker.transactions.ending import Endings
from logmq.broker.transactions.table import Forgotten, TransactionTable
from logmq.broker.transactions.transaction import (
    NO_EPOCH,
    NO_PRODUCER,
    NOBODY,
    Phase,
    ProducerIdentity,
    TransactionState,
    joined,
    prepared,
    renewed,
)
from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import (
    InvalidTransactionState,
    InvalidTransactionTimeout,
    LogMQError,
    Throttled,
    TransactionFenced,
    UnknownProducer,
    UnknownTransaction,
)
from logmq.limits import (
    TRANSACTION_ARCHIVE_BLOCK_COUNT,
    TRANSACTION_ARCHIVE_SIZE_MAX,
    TRANSACTION_CHECK_INTERVAL_S,
    TRANSACTIONAL_ID_COUNT_MAX,
    TRANSACTIONAL_IDS_IDLE_MAX,
)
from logmq.model import TopicPartition
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns

_log = logger(__name__)


_UNUSED_INTERVAL_S = 3600.0
"""Time between two scans of all transactional ids, of which there may be 100,000."""


class TransactionCoordinator:
    """The transactional ids of one partition of `__transaction_state`. Not thread-safe.

    All methods also raise DiskFull, Throttled, Unavailable and NotCoordinator.
    """

    def __init__(
        self,
        table: TransactionTable,
        endings: Endings,
        new_producer_id: Callable[[], Awaitable[int]],
        is_abandoned: Callable[[str], Awaitable[bool]],
        clock: Clock,
        config: Config,
        *,
        share: int = 1,
        is_alone: bool = False,
    ) -> None:
        """`is_abandoned` tells whether the producer of an id is known to be gone, so that nobody need wait for the
        timeout. The number of transactional ids is limited to a `share` of the limit. `is_alone` is for a single
        broker, whose table may be a restored copy.
        """
        self.table = table
        self._endings = endings
        self._new_producer_id = new_producer_id
        self._is_abandoned = is_abandoned
        self._clock = clock
        self._is_alone = is_alone
        self._config = config
        self.count_max = TRANSACTIONAL_ID_COUNT_MAX // share
        self.archive_size_max = TRANSACTION_ARCHIVE_SIZE_MAX // share
        self._idle_count_max = TRANSACTIONAL_IDS_IDLE_MAX // share
        is_doubtful = is_alone or table.damage is not None
        self._doubtful_ids = {row.producer_id for row in table if is_doubtful}
        """Producer ids whose later epochs may have been given out already. Their next epoch is a new id instead."""
        self._doubtful_end = max([block.producer_ids[1] + 1 for block in table.archive if is_doubtful], default=0)
        """All producer ids below this one count as doubtful too, which saves reading the archive."""
        self._first_producer_id = table.store.epochs.loss.first_producer_id
        self._timer: asyncio.TimerHandle | None = None
        self._sweeps = Tasks()
        self._tidying = asyncio.Lock()
        self._seen: set[tuple[str, int]] = set()
        """The ids and last decisions of the transactions that were open at the last check."""
        self._unused_s = clock.monotonic()
        """When the next scan for unused ids is due."""

    def start(self) -> None:
        """Finish what a former coordinator has begun, and abort what times out, from now on."""
        self._timer = asyncio.get_running_loop().call_later(TRANSACTION_CHECK_INTERVAL_S, self.start)
        self._sweeps.start(self.sweep())  # an earlier one may still wait for a partition without a leader

    def close(self) -> None:
        """Stop, since another broker takes these ids over, or this one is stopping."""
        self.table.close()
        if self._timer is not None:
            self._timer.cancel()
        self._sweeps.cancel_nowait()

    def _state_of(self, id: str) -> TransactionState | None:
        """The state of a transactional id, or None if the id is unknown.

        Raises: TableIncomplete: an unreadable row may be a decision that only some partitions know.

        A single broker stores a decision together with its markers, and checks them when it starts (hanging.py).
        """
        if not self._is_alone:
            self.table.check_certain(id)
        return self.table.get(id)

    async def _change[T](self, id: str, change: Callable[[TransactionState | None], Awaitable[T]]) -> T:
        """Call `change` with the state of an id, after all earlier changes and once a decided transaction has ended."""

        async def run() -> T:
            row = self._state_of(id)
            if row is not None and row.is_ending:
                row = await self._endings.carry_out(self.table, row)
            return await change(row)

        return await self.table.in_order(id, run)

    # -- requests of producers ---------------------------------------------------------------------------------------

    async def begin(self, id: str, timeout_ms: int, before: ProducerIdentity = NOBODY) -> ProducerIdentity:
        """Give a producer that starts an id and a new epoch, which fences others with the same transactional id.

        A transaction that is still undecided is aborted. `before` is what a producer had that goes on after an error.
        Raises: InvalidTransactionTimeout, TransactionFenced.
        """
        if not 0 < timeout_ms <= self._config.transaction_max_timeout_ms:
            raise InvalidTransactionTimeout(timeout_ms, self._config.transaction_max_timeout_ms)

        async def change(known: TransactionState | None) -> ProducerIdentity:
            if known is not None:
                self._check_not_lost(before)

            if known is None:  # Kafka ignores `before` here, and some clients send zeros for "none"
                row = await self._new_row(id, timeout_ms)
            elif known.repeats(*before):  # it has a new epoch already, of which it does not know
                row = replace(known, phase=Phase.EMPTY, timeout_ms=timeout_ms, changed_ms=self._clock.now_ms())
            elif before not in {NOBODY, known.identity}:
                raise TransactionFenced(before.producer_id, before.epoch, known.epoch)
            else:
                ended = await self._abort(known) if known.phase is Phase.ONGOING else known
                row = renewed(ended, timeout_ms, self._clock.now_ms(), await self._next_id(ended), before)
            await self.table.write([row])
            return row.identity

        return await self._change(id, change)

    async def _next_id(self, row: TransactionState) -> int:
        """A new producer id if the current one cannot have another epoch; otherwise NO_PRODUCER."""
        is_doubtful = row.producer_id in self._doubtful_ids or row.producer_id < self._doubtful_end
        is_old = is_doubtful or row.producer_id < self._first_producer_id
        return await self._new_producer_id() if row.is_exhausted or is_old else NO_PRODUCER

    async def _new_row(self, id: str, timeout_ms: int) -> TransactionState:
        if len(self.table) >= self.count_max:
            raise Throttled(f"transactional id limit reached ({self.count_max}); lower transactional_id_expiration_ms")
        return TransactionState(id, await self._new_producer_id(), 0, timeout_ms, self._clock.now_ms())

    def check(
        self, id: str, producer: ProducerIdentity, partitions: Iterable[TopicPartition] = (), groups: Iterable[str] = ()
    ) -> int:
        """Check that a producer has an ongoing transaction with all of these partitions and groups.

        Returns the number of its last decision. Raises: UnknownProducer, TransactionFenced, InvalidTransactionState.
        """
        row = self._owned(id, producer)
        row.check_ongoing(partitions, groups)
        return row.decision

    async def add(
        self,
        id: str,
        producer: ProducerIdentity,
        partitions: Collection[TopicPartition] = (),
        groups: Collection[str] = (),
    ) -> int:
        """Let partitions and groups take part in the producer's transaction, which begins if none is ongoing.

        Returns the number of its last decision. Durability: when it returns.
        Raises: UnknownProducer, TransactionFenced.
        """

        async def change(_: TransactionState | None) -> int:
            before = self._owned(id, producer)
            row = joined(before, partitions, groups, self._clock.now_ms())
            if row is not before:
                await self.table.write([row])
            return row.decision

        return await self._change(id, change)

    async def end(
        self, id: str, producer: ProducerIdentity, *, commit: bool, raises_epoch: bool, may_not_have_begun: bool = False
    ) -> ProducerIdentity:
        """Commit or abort the producer's transaction, and return what its next one is to have.

        `raises_epoch` gives it a new epoch. With `may_not_have_begun`, an abort succeeds if no transaction is open.
        Durability: when it returns; everybody knows the outcome then.
        Raises: UnknownProducer, TransactionFenced, InvalidTransactionState.
        """

        async def change(known: TransactionState | None) -> ProducerIdentity:
            if raises_epoch and known is not None and known.phase is not Phase.EMPTY and known.repeats(*producer):
                if not known.commits:
                    self._check_not_lost(producer)
                return _repeated_end(known, commit=commit)  # its answer was lost, or the transaction has timed out
            row = self._owned(id, producer)
            if row.phase is not Phase.ONGOING:
                if not raises_epoch:
                    if may_not_have_begun and not commit:
                        return row.identity
                    return _repeated_end(row, commit=commit)
                if commit:
                    raise InvalidTransactionState(f"{id!r} has no transaction to commit")
                row = joined(row, (), (), self._clock.now_ms())  # nothing was sent, but the next one needs a new epoch
            return (await self._end(row, commit=commit, raises_epoch=raises_epoch)).identity

        return await self._change(id, change)

    def _check_not_lost(self, producer: ProducerIdentity) -> None:
        """Fence a producer from before the last loss of data, even if no transaction of it is known to be open.

        It may have begun one in the lost time, and would commit only the rest of it.
        """
        if 0 <= producer.producer_id < self._first_producer_id:
            raise TransactionFenced(producer.producer_id, producer.epoch, NO_EPOCH)

    def _owned(self, id: str, producer: ProducerIdentity) -> TransactionState:
        self._check_not_lost(producer)
        row = self._state_of(id)
        if row is None:
            raise UnknownProducer(id, producer.producer_id)
        row.check_producer(*producer)
        return row

    async def _end(self, row: TransactionState, *, commit: bool, raises_epoch: bool) -> TransactionState:
        next_id = await self._next_id(row) if raises_epoch else NO_PRODUCER
        now_ms, decision = self._clock.now_ms(), self.table.next_decision(row)
        decided = prepared(row, now_ms, decision, commit=commit, raises_epoch=raises_epoch, next_id=next_id)
        return await self._endings.carry_out(self.table, decided)

    async def _abort(self, row: TransactionState) -> TransactionState:
        """Abort a transaction without its producer's request. The new epoch fences that producer."""
        return await self._end(row, commit=False, raises_epoch=True)

    # -- looking after them ------------------------------------------------------------------------------------------

    def rows(self) -> list[TransactionState]:
        """The transactional ids here, except for the archived ones."""
        return list(self.table)

    def describe(self, id: str) -> TransactionState:
        """The state of an id. Raises: UnknownTransaction."""
        row = self._state_of(id)
        if row is None:
            self.table.check_certain(id)
            raise UnknownTransaction(id)
        return row

    async def sweep(self) -> None:
        """Finish or abort what is due, and archive or forget ids that nobody uses."""
        now_ms, seen, rows = self._clock.now_ms(), self._seen, self.table.open()
        self._seen = {(row.id, row.decision) for row in rows}
        due = [row for row in rows if row.is_ending or row.is_late(now_ms) or (row.id, row.decision) in seen]
        await asyncio.gather(*[asyncio.ensure_future(self._conclude(row)) async for row in in_turns(due)])
        async with self._tidying:
            with suppress(LogMQError):  # a later sweep tries again
                if self._clock.monotonic() >= self._unused_s:
                    await self._forget_unused()
                while self._is_archiving_due():
                    await self.table.archive_oldest(TRANSACTION_ARCHIVE_BLOCK_COUNT)

    def _is_archiving_due(self) -> bool:
        table = self.table
        has_surplus = table.idle_count >= self._idle_count_max + TRANSACTION_ARCHIVE_BLOCK_COUNT
        return has_surplus and table.archive.size < self.archive_size_max and not table.closed

    async def _forget_unused(self) -> None:
        expiration_ms = self._config.transactional_id_expiration_ms
        self._unused_s = self._clock.monotonic() + min(_UNUSED_INTERVAL_S, expiration_ms / 1000)
        since_ms = self._clock.now_ms() - expiration_ms

        async def forget(row: TransactionState | None) -> None:
            # An archived state of the id would come back, and with it a fenced producer.
            if row is not None and row.is_unused(since_ms) and self.table.archive.get(row.id) is None:
                await self.table.write([Forgotten(row.id, forgotten=True)])

        await self.table.expire_blocks(since_ms)
        async for row in in_turns(self.table):
            if row.is_unused(since_ms):
                with suppress(LogMQError):
                    await self._change(row.id, forget)

    async def _conclude(self, seen: TransactionState) -> None:
        """Finish this transaction if it is decided, and abort it if it is late or its producer is gone."""
        is_late = seen.is_late(self._clock.now_ms())

        async def change(row: TransactionState | None) -> None:
            if row is not None and row.phase is Phase.ONGOING and row.decision == seen.decision and not seen.is_ending:
                reason = "timed out" if is_late else "lost its producer"
                _log.warning(f"a transaction {reason} and is being aborted", extra={"transactional_id": row.id})
                await self._abort(row)

        if seen.is_ending and self.table.is_locked(seen.id):
            return  # somebody is finishing it already
        if seen.is_ending or is_late or await self._is_abandoned(seen.id):
            with suppress(LogMQError):  # the next check tries again
                await self._change(seen.id, change)


def _repeated_end(row: TransactionState, *, commit: bool) -> ProducerIdentity:
    """The answer to a request to end a transaction that has ended already. Raises: InvalidTransactionState."""
    if row.phase is not (Phase.COMPLETE_COMMIT if commit else Phase.COMPLETE_ABORT):
        raise InvalidTransactionState(f"{row.id!r} has no transaction to {'commit' if commit else 'abort'}")
    return row.identity
