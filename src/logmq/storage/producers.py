"""The last batches of each idempotent producer, so that a log stores none of them twice.

A producer numbers its records. Its next batch must continue where the last one ended; if it repeats one of the last
few, the reply has the offsets from the first time. Sequences have 31 bits and wrap around. Source: KIP-98, KIP-360.

A producer that the log does not know begins with sequence 0, unless it was forgotten, or its topic was created again.
But a higher sequence can also have overtaken a first batch that was refused, as during a change of leaders; storing it
would lose the earlier records. So such a batch is accepted only when the client retries it: retries come in order.
The same goes for the first batch of a known producer after a restore, if the batches before it were lost.

The markers that end transactions have no sequence. They are remembered among the batches, so that a producer whose
transactions are all ended from elsewhere is fenced and not forgotten. One that arrives twice, or late, must not end the
next transaction: the number of the producer's last decision tells. The same number keeps out a batch whose transaction
has ended since the coordinator verified it. This check is made where appends are ordered, so nothing can come between
it and the write. Source: KIP-890.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec import Struct

from logmq.errors import InvalidTransactionState, LogMQError, OutOfOrderSequence, ProducerFenced, Throttled
from logmq.limits import ENDED_PRODUCER_KEPT_MS, ENDED_PRODUCERS_MAX
from logmq.storage.engine import CONTINUES, ActiveProducer, Appended, ProducerBatch, Role
from logmq.storage.transactions import LogTransactions, Undecided

BATCHES_REMEMBERED = 5
"""As many as a producer may have in flight (max.in.flight.requests.per.connection with idempotence)."""

_UNKNOWN_PRODUCERS_MAX = 1_000
"""Unknown producers that are asked to repeat a batch at a time. The batches of further ones are accepted at once."""
_REPEAT_AFTER_MS = 100

_SEQUENCE_MASK = 0x7FFFFFFF
_PART = int(Role.PART)
_NONE = -1
"""The base sequence of a marker; and its last sequence if its epoch has no batch yet, so that the first one has 0."""
_ANY = -2
"""The last sequence of a marker before which nothing is known of its producer: none is expected."""

_ENDED = "ended before these records arrived"
_NO_DECISIONS: Mapping[int, int] = {}


class Remembered(NamedTuple):
    """A batch that was stored. A marker has the last sequence of the batch before it."""

    base_sequence: int
    last_sequence: int
    appended: Appended


class ProducerState(Struct, frozen=True):
    """One producer's epoch and last batches. Each batch replaces it, so an earlier state can be kept without a copy."""

    epoch: int
    batches: tuple[Remembered, ...] = ()
    decision: int = 0
    """The highest number of a decision that a marker made known, see `ProducerBatch`."""

    @property
    def last_ms(self) -> int:
        """The time of its last batch."""
        return self.batches[-1].appended.timestamp_ms if self.batches else 0

    @property
    def last_sequence(self) -> int:
        """The sequence of its last record; -1 if none is known."""
        if self.batches:
            return max(_NONE, self.batches[-1].last_sequence)
        return _NONE


class Before(Struct, frozen=True):
    """What was known before a batch."""

    producer_id: int
    producer: ProducerState | None
    transactions: LogTransactions | None


class Producers:
    """The producers of one log, by id, and their transactions. Belongs to the committing thread."""

    __slots__ = ("_by_id", "_unknown", "lost_from", "transactions")

    def __init__(self) -> None:
        self._by_id: dict[int, ProducerState] = {}
        self._unknown: dict[int, deque[ProducerBatch]] = {}
        """The batches that unknown producers were asked to repeat. After a restart they are asked once more."""
        self.lost_from = -1
        """The offset from which the log may once have had other records, as before a restore."""
        self.transactions: LogTransactions | None = None
        """None as long as the log has none."""

    def __len__(self) -> int:
        return len(self._by_id)

    def rows(self) -> tuple[tuple[int, int, tuple[Remembered, ...]], ...]:
        """Everything that is remembered: producer id, epoch and last batches."""
        return tuple([(number, one.epoch, one.batches) for number, one in self._by_id.items()])

    def active(self) -> list[ActiveProducer]:
        """The producers as shown to admin clients."""
        undecided = self._undecided()
        return [
            ActiveProducer(
                producer_id=number,
                epoch=one.epoch,
                last_sequence=one.last_sequence,
                last_timestamp_ms=one.last_ms,
                transaction_offset=undecided[number].first_offset if number in undecided else -1,
            )
            for number, one in self._by_id.items()
        ]

    def decisions(self) -> dict[int, int]:
        """The number of each producer's last decision, if it has one."""
        return {number: one.decision for number, one in self._by_id.items() if one.decision}

    def _undecided(self) -> Mapping[int, Undecided]:
        return {} if self.transactions is None else self.transactions.undecided

    def load(
        self, rows: Iterable[tuple[int, int, tuple[Remembered, ...]]], decisions: Mapping[int, int] = _NO_DECISIONS
    ) -> None:
        """Add what `rows` and `decisions` returned."""
        for producer_id, epoch, remembered in rows:
            batches = tuple(remembered[-BATCHES_REMEMBERED:])
            self._by_id[producer_id] = ProducerState(epoch, batches, decisions.get(producer_id, 0))

    def copy(self) -> Producers:
        """An independent copy."""
        copy = Producers()
        copy._by_id = self._by_id.copy()
        copy.transactions = None if self.transactions is None else self.transactions.copy()
        return copy

    def trim(self, log_start_offset: int) -> None:
        """Forget the transactions before the log's new start."""
        if self.transactions is not None:
            self.transactions = self.transactions.after_trim(log_start_offset)

    def forget_aborted(self, before_offset: int) -> None:
        """Forget the aborted transactions that ended before an offset."""
        if self.transactions is not None:
            self.transactions = self.transactions.after_compaction(before_offset)

    def check(self, batch: ProducerBatch) -> Appended | LogMQError | None:
        """None if the batch may be stored; its place if it is stored already; an error if it must not be."""
        producer = self._by_id.get(batch.producer_id)
        if producer is not None and batch.epoch < producer.epoch:
            return ProducerFenced(batch.producer_id, batch.epoch, producer.epoch)
        if batch.role > _PART:
            return None if producer is None else _place_of_marker(producer, batch)
        if (batch.decision or self.transactions) and (refusal := self._check_transaction(batch, producer)):
            return refusal
        if producer is None:
            return self._check_first(batch)
        return self._check_sequence(batch, producer)

    def _check_transaction(
        self, batch: ProducerBatch, producer: ProducerState | None
    ) -> InvalidTransactionState | None:
        """Check that a batch would become part of the transaction that it was sent for, and of no other."""
        producer_id = batch.producer_id
        is_open = batch.producer_id in self._undecided()
        if batch.role != _PART:
            reason = "is still open, so its records must be transactional" if is_open else None
        elif is_open and batch.decision and producer is not None and batch.epoch > producer.epoch:
            reason = f"from epoch {producer.epoch} has never ended in this partition; abort it with kafka-transactions"
        elif batch.decision == CONTINUES:
            reason = None if is_open else _ENDED
        else:
            reason = _ENDED if producer is not None and 0 < batch.decision <= producer.decision else None
        if reason:
            return InvalidTransactionState(f"the transaction of producer {producer_id} {reason}")
        return None

    def _check_sequence(self, batch: ProducerBatch, producer: ProducerState) -> Appended | LogMQError | None:
        """Check the sequence of a known producer's batch.

        Returns None if the batch may be stored, its place if it is stored already, and an error if it must not be.
        """
        if batch.epoch > producer.epoch:
            if batch.base_sequence == 0:
                return None
            return self._check_gap(batch, producer, 0)
        for known in producer.batches:
            if known.base_sequence == batch.base_sequence and known.last_sequence == _last_sequence(batch):
                return known.appended
        if not producer.batches or producer.batches[-1].last_sequence == _ANY:
            return self._check_first(batch)
        expected = (producer.batches[-1].last_sequence + 1) & _SEQUENCE_MASK
        if batch.base_sequence == expected:
            return None
        return self._check_gap(batch, producer, expected)

    def _check_gap(self, batch: ProducerBatch, producer: ProducerState, expected: int) -> LogMQError | None:
        """Refuse a batch with an unexpected sequence, unless the log may have lost the batches before it."""
        is_ahead = (batch.base_sequence - expected) & _SEQUENCE_MASK <= _SEQUENCE_MASK // 2
        if is_ahead and producer.batches and producer.batches[-1].appended.next_offset <= self.lost_from:
            return self._check_first(batch)
        return OutOfOrderSequence(batch.producer_id, batch.base_sequence, expected)

    def _check_first(self, batch: ProducerBatch) -> Throttled | None:
        """Check the batch of a producer of which no sequence is known. None means that it may be stored.

        A batch that does not start at sequence 0 is refused once, so that the producer retries its batches in order.
        """
        refused = self._unknown.get(batch.producer_id)
        batch = batch._replace(decision=0)
        if batch.base_sequence <= 0 or (batch in refused if refused else len(self._unknown) >= _UNKNOWN_PRODUCERS_MAX):
            return None
        self._unknown.setdefault(batch.producer_id, deque(maxlen=2 * BATCHES_REMEMBERED)).append(batch)
        reason = f"producer {batch.producer_id} is unknown and starts at sequence {batch.base_sequence}; retry in order"
        return Throttled(reason, _REPEAT_AFTER_MS)

    def add(self, batch: ProducerBatch, appended: Appended) -> None:
        """Remember a batch that was stored. One that is known already changes nothing: recovery may meet it twice."""
        if self._unknown:
            self._unknown.pop(batch.producer_id, None)
        if batch.role:
            self.transactions = (self.transactions or LogTransactions()).after(batch, appended)
        before = self._by_id.get(batch.producer_id)
        batches = () if before is None else before.batches
        if batches and appended.first_offset < batches[-1].appended.next_offset:
            return

        decision = 0 if before is None else before.decision
        if before is not None and before.epoch != batch.epoch:
            batches = ()
        if batch.role <= _PART:
            newest = Remembered(batch.base_sequence, _last_sequence(batch), appended)
        else:
            decision = max(decision, batch.decision)
            last_sequence = _ANY if before is None else _NONE
            if batches:
                last_sequence = batches[-1].last_sequence
                if batches[-1].base_sequence == _NONE:  # only the newest of several markers in a row is kept
                    batches = batches[:-1]
            newest = Remembered(_NONE, last_sequence, appended)
        batches = (*batches, newest)[-BATCHES_REMEMBERED:]
        self._by_id[batch.producer_id] = ProducerState(batch.epoch, batches, decision)

    def before(self, producer_id: int) -> Before:
        """What is known of a producer now, so that `restore` can undo a batch that is not stored after all."""
        return Before(producer_id, self._by_id.get(producer_id), self.transactions)

    def restore(self, before: Before) -> None:
        """Put back what `before` returned, as the batches added since were not stored after all."""
        producer_id = before.producer_id
        producer = before.producer
        self.transactions = before.transactions
        if producer is None:
            self._by_id.pop(producer_id, None)
        else:
            self._by_id[producer_id] = producer

    def expire(self, before_ms: int) -> None:
        """Forget producers whose last batch is older than `before_ms`, except those with an undecided transaction."""
        undecided = self._undecided()
        silent = [number for number, one in self._by_id.items() if one.last_ms < before_ms and number not in undecided]
        for producer_id in silent:
            del self._by_id[producer_id]
        if len(self._by_id) > ENDED_PRODUCERS_MAX:
            self._forget_ended()

    def _forget_ended(self) -> None:
        """Forget producers whose last batch is an old marker. Flink leaves one behind with each transaction.

        None of their batches can still be repeated, and their coordinator has to verify the next one.
        """
        ended_ms = {
            number: one.last_ms
            for number, one in self._by_id.items()
            if one.batches and one.batches[-1].base_sequence == _NONE and number not in self._undecided()
        }
        before_ms = max(ended_ms.values(), default=0) - ENDED_PRODUCER_KEPT_MS
        for producer_id, last_ms in ended_ms.items():
            if last_ms < before_ms:
                del self._by_id[producer_id]


def _place_of_marker(producer: ProducerState, marker: ProducerBatch) -> Appended | LogMQError | None:
    """None if a marker may be stored; its place if it is stored already; an error if its transaction has ended."""
    if marker.decision > producer.decision or not marker.decision:
        return None
    last = producer.batches[-1]
    if marker.decision == producer.decision and last.base_sequence == _NONE:
        return last.appended
    return InvalidTransactionState(f"this transaction of producer {marker.producer_id} has ended already")


def _last_sequence(batch: ProducerBatch) -> int:
    """The sequence number of a batch's last record. Sequence numbers wrap around."""
    return (batch.base_sequence + batch.record_count - 1) & _SEQUENCE_MASK
