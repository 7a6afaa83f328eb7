"""Ends hanging transactions: those that a partition or a group waits for, although no coordinator will ever end them.

That happens when a marker was lost to damage, or when files or etcd were restored from copies of different ages.
Readers would wait forever, and the producer's next commit would make the records visible.

A single broker looks for them at its start. If the log of transactional ids tells how one ended, it ends that way
again; otherwise it is aborted, after a grace period if its marker may be among damaged records. After a loss of data it
also aborts the transactions that are still open, since their producers are fenced.

In a cluster no marker is lost by itself, so each broker checks from time to time that what waits in its partitions
still has a coordinator, and aborts the rest.
"""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from logmq.broker.groups.groups import Groups
from logmq.broker.transactions.ending import marker_append
from logmq.broker.transactions.table import Forgotten, TransactionTable
from logmq.broker.transactions.transaction import TransactionState
from logmq.broker.transactions.transactions import Participant, Transactions
from logmq.diagnostics.log_relay import logger
from logmq.errors import Damaged, LogMQError, UnknownTopic
from logmq.limits import DOUBTFUL_TRANSACTION_WAIT_S, HANGING_CHECK_INTERVAL_S, READ_SIZE
from logmq.model import TRANSACTIONS_TOPIC, TopicPartition
from logmq.records.markers import NO_SEQUENCE
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.storage.calls import all_stored
from logmq.storage.engine import LogStore, Meta, ProducerBatch, Role

_log = logger(__name__)

_WAITS = "transaction_wait"
"""The entries in Meta with the seconds left of each grace period, so that a restart does not begin it again."""
_WAIT_STEP_S = 30.0


class _Outcome(NamedTuple):
    """How a transaction ended, according to the log of transactional ids."""

    commit: bool
    is_exact: bool
    """False if the row only tells that it was the producer's last transaction in that partition."""


class HangingTransactions:
    """Finds and ends them in the partitions and groups that this broker leads."""

    def __init__(self, store: LogStore, meta: Meta, groups: Groups, transactions: Transactions, clock: Clock) -> None:
        self._store = store
        self._meta = meta
        self._groups = groups
        self._transactions = transactions
        self._clock = clock
        self._waiting: set[Participant] = set()
        """What was undecided at the last check."""
        self._orphans: set[Participant] = set()
        """What of that had no coordinator."""
        self._tasks = Tasks()

    def close(self) -> None:
        """Stop all background work."""
        self._tasks.cancel_nowait()

    # -- a single broker ---------------------------------------------------------------------------------------------

    async def end_all(self) -> None:
        """End them before there are clients. What fails is left to the next start."""
        parts = self._transactions.undecided()
        decisions = self._groups.offsets_in(0).decisions
        rows = {row.producer_id: row for row in self._transactions.rows()}
        if others := {*decisions, *[part.producer_id for part in parts]} - rows.keys():
            rows |= {row.producer_id: row for row in await self._transactions.listed(others)}

        history = _History(self._store, parts)
        if parts:
            with suppress(UnknownTopic):  # only the other logs were copied
                await history.load()
        outdated = {id for id, row in rows.items() if decisions.get(id, 0) > row.decision}
        first_id = self._store.epochs.loss.first_producer_id
        outdated |= {id for id, row in rows.items() if row.is_open and id < first_id}
        for part in sorted(parts, key=str):
            outcome = history.outcomes.get(part)
            try:
                if (outcome and outcome.is_exact) or not await self._is_part_of(part, rows.get(part.producer_id)):
                    outdated.add(part.producer_id)
                    await self._settle(part, outcome)
            except LogMQError as error:
                _log.warning(
                    "cannot end a hanging transaction, which blocks readers", extra=_where(part, reason=str(error))
                )
        with suppress(LogMQError):
            for key in sorted((await self._meta.entries(_WAITS)).keys() - set(map(_key_of, parts))):
                await self._meta.change_entries(_WAITS, {key: None})
        for row in [rows[id] for id in sorted(outdated) if id in rows]:
            with suppress(LogMQError):  # fence its producer, which could otherwise commit the rest of the transaction
                await self._transactions.begin(row.id, row.timeout_ms)

    async def _is_part_of(self, part: Participant, row: TransactionState | None) -> bool:
        """Whether it belongs to the open transaction of this state."""
        if row is None or part.place not in (row.groups if isinstance(part.place, str) else row.partitions):
            return False
        if row.is_ending:
            return True
        return part.start == row.decision if isinstance(part.place, str) else await self._epoch_of(part) == row.epoch

    async def _settle(self, part: Participant, outcome: _Outcome | None) -> None:
        """End a hanging transaction in one place, by its known outcome or else by aborting it. Raises: LogMQError.

        If the outcome is unknown and the log is damaged, the abort is put off, so that the log can be restored.
        """
        is_damaged = isinstance(part.place, TopicPartition) and await self._has_damage(part.place, part.start)
        if outcome is not None and (outcome.is_exact or is_damaged):
            await self._end(part, commit=outcome.commit)
            _log.warning("a transaction's marker was lost, and has been written again", extra=_where(part))
        elif is_damaged:  # a commit marker may be among the damaged records
            message = "the outcome of a transaction is unknown: restore the damaged log, or it will be aborted"
            left_s = float((await self._meta.entries(_WAITS)).get(_key_of(part), DOUBTFUL_TRANSACTION_WAIT_S))
            _log.error(message, extra=_where(part, aborted_in=f"{left_s:g} s"))
            self._tasks.start(self._give_up_later(part, left_s))
        else:
            await self._abort(part)

    async def _give_up_later(self, part: Participant, left_s: float) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + left_s
        while (left_s := deadline_s - loop.time()) > _WAIT_STEP_S:
            with suppress(LogMQError):  # a restart then waits longer
                await self._meta.change_entries(_WAITS, {_key_of(part): f"{left_s:.0f}"})
            await asyncio.sleep(_WAIT_STEP_S)
        await asyncio.sleep(left_s)

        with suppress(LogMQError):  # it is left to the next start
            if part in self._transactions.undecided():
                await self._abort(part)

    async def _has_damage(self, partition: TopicPartition, offset: int) -> bool:
        """Whether records from this offset on cannot be read."""
        offset = max(offset, self._store.bounds(partition).log_start_offset)
        try:
            while (chunk := await self._store.read(partition, offset, READ_SIZE, uncommitted=True)).data:
                offset = chunk.next_offset
        except Damaged:
            return True
        return False

    # -- a cluster ---------------------------------------------------------------------------------------------------

    def watch(self) -> None:
        """Check from time to time, until `close` is called."""
        self._tasks.start(self._check_forever())

    async def _check_forever(self) -> None:
        while True:
            await asyncio.sleep(HANGING_CHECK_INTERVAL_S)
            await self._check()

    async def _check(self) -> None:
        """Abort what has no coordinator, and had none at the last check either.

        One check is not enough, because a coordinator that was just replaced may still answer.
        """
        suspects, self._orphans = self._orphans, set()
        with suppress(LogMQError):  # the next check tries again
            before, self._waiting = self._waiting, self._transactions.undecided()
            self._orphans = await self._find_orphans(self._waiting & before)
            for part in sorted(self._orphans & suspects, key=str):
                await self._abort(part)

    async def _find_orphans(self, parts: set[Participant]) -> set[Participant]:
        """The participants whose producer is unknown, or has moved on so far that it can add nothing to them."""
        if not parts:
            return set()
        await self._transactions.coordinators.open()  # a restored etcd may not know their topic
        rows, is_complete = await self._transactions.find({part.producer_id for part in parts})
        if not is_complete:
            return set()
        orphans = {part for part in parts if await self._has_moved_on(rows.get(part.producer_id), part)}
        return orphans & self._transactions.undecided()  # the others have ended properly in the meantime

    async def _has_moved_on(self, row: TransactionState | None, part: Participant) -> bool:
        if row is None or row.is_ending:
            return row is None
        return row.decision > part.start if isinstance(part.place, str) else row.epoch > await self._epoch_of(part)

    # -- both --------------------------------------------------------------------------------------------------------

    async def _abort(self, part: Participant) -> None:
        await self._end(part, commit=False)
        _log.warning("aborted a transaction that no coordinator knows, as after a restore", extra=_where(part))

    async def _end(self, part: Participant, *, commit: bool) -> None:
        if isinstance(part.place, str):
            index = self._groups.partition_of(part.place).index
            await self._groups.offsets_in(index).end_transaction(part.producer_id, part.start + 1, commit=commit)
            return
        role = Role.COMMIT if commit else Role.ABORT
        marker = ProducerBatch(part.producer_id, await self._epoch_of(part), NO_SEQUENCE, 1, int(role))
        all_stored(await self._store.append([marker_append(part.place, marker, self._clock.now_ms())]))

    async def _epoch_of(self, part: Participant) -> int:
        assert isinstance(part.place, TopicPartition)
        producers = await self._store.producers(part.place)
        return next((one.epoch for one in producers if one.producer_id == part.producer_id), 0)


class _History(TransactionTable):
    """Reads the log of transactional ids again, to find how the transactions of some parts ended."""

    def __init__(self, store: LogStore, parts: Collection[Participant]) -> None:
        super().__init__(store, TopicPartition(TRANSACTIONS_TOPIC, 0))
        self.outcomes: dict[Participant, _Outcome] = {}
        self._ongoing: dict[str, TransactionState] = {}
        self._parts: dict[int, list[Participant]] = {}
        for part in parts:
            self._parts.setdefault(part.producer_id, []).append(part)

    def apply(self, row: TransactionState | Forgotten) -> None:
        if isinstance(row, Forgotten) or row.is_ending:
            return
        if row.is_open:
            self._ongoing[row.id] = row
        elif (ongoing := self._ongoing.pop(row.id, None)) is not None:
            for part in self._parts.get(ongoing.producer_id, ()):
                if (outcome := _outcome_of(part, ongoing, row)) is not None:
                    self.outcomes[part] = outcome

    def rows_lost(self) -> None:
        """A later transaction may be among them."""
        self._ongoing.clear()
        self.outcomes = {part: outcome for part, outcome in self.outcomes.items() if outcome.is_exact}


def _outcome_of(part: Participant, ongoing: TransactionState, ended: TransactionState) -> _Outcome | None:
    """The outcome of the transaction between these two states, unless `part` belongs to another one."""
    if isinstance(part.place, str):
        is_exact = part.place in ongoing.groups and part.start == ongoing.decision
    elif ended.first_offsets is None and part.place in ongoing.partitions:
        return _Outcome(ended.commits, is_exact=False)
    else:
        is_exact = (ended.first_offsets or {}).get(str(part.place)) == part.start
    return _Outcome(ended.commits, is_exact=True) if is_exact else None


def _key_of(part: Participant) -> str:
    return f"{part.place} {part.producer_id} {part.start}"


def _where(part: Participant, **more: str) -> dict[str, object]:
    place = (
        {"group": part.place} if isinstance(part.place, str) else {"partition": str(part.place), "offset": part.start}
    )
    return {**place, "producer_id": part.producer_id, **more}
