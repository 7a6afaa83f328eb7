"""The state of a transactional id. Each function returns the state after a request; none does I/O or reads a clock.

    EMPTY -> ONGOING -> PREPARE_COMMIT -> COMPLETE_COMMIT -> ONGOING -> ...
                     -> PREPARE_ABORT  -> COMPLETE_ABORT  -> ...

Requests carry the producer's id and epoch. A newer epoch fences older ones. It comes from a producer that starts with
the same transactional id, or from the broker after a timeout. Clients of Kafka 4 get a new epoch with the end
of each transaction, so that nothing of an earlier one can slip into the next.

Only the producer that held an epoch may learn the next one, by repeating its request or after a timeout. A producer
that starts afresh takes that right away, or two producers would share an epoch and drop each other's records.

Source: KIP-98, KIP-360, KIP-890.
"""

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from logmq.errors import InvalidTransactionState, TransactionFenced, UnknownProducer
from logmq.model import TopicPartition

NO_PRODUCER = -1
NO_EPOCH = -1
EPOCH_MAX = 32_767
"""Epochs have 15 bits. The last one only ends a transaction; then the producer gets a new id."""


class ProducerIdentity(NamedTuple):
    """A producer's id and epoch."""

    producer_id: int
    epoch: int


NOBODY = ProducerIdentity(NO_PRODUCER, NO_EPOCH)


class Phase(StrEnum):
    """How far the current transaction of an id is, as Kafka's tools show it."""

    EMPTY = "Empty"
    ONGOING = "Ongoing"
    PREPARE_COMMIT = "PrepareCommit"
    PREPARE_ABORT = "PrepareAbort"
    COMPLETE_COMMIT = "CompleteCommit"
    COMPLETE_ABORT = "CompleteAbort"


_ENDING = frozenset({Phase.PREPARE_COMMIT, Phase.PREPARE_ABORT})


class TransactionState(Struct, frozen=True, omit_defaults=True):
    """A transactional id and its last transaction."""

    id: str
    producer_id: int
    epoch: int
    timeout_ms: int
    changed_ms: int
    phase: Phase = Phase.EMPTY
    began_ms: int = -1
    partitions: frozenset[TopicPartition] = frozenset()
    groups: frozenset[str] = frozenset()
    """The groups whose offsets it commits."""
    previous_id: int = NO_PRODUCER
    previous_epoch: int = NO_EPOCH
    """The id and epoch that the current producer had before the last change, of which it may not know yet."""
    former_id: int = NO_PRODUCER
    """The producer id before this one. Its requests are answered as fenced, and so are those of all lower ids, since
    every restart may have brought a new one. Kafka would have kept the id and raised the epoch."""
    next_id: int = NO_PRODUCER
    """The id that the producer gets after this transaction, if it gets a new one."""
    decision: int = 0
    """The number of the last decision on an outcome. A message about an earlier one, which arrives late, must not end
    the transaction that has begun since."""
    first_offsets: dict[str, int] | None = None
    """Where the transaction that has just ended began in each partition, so that a lost marker can be written again
    (hanging.py). None if its partitions had several leaders, and in rows of earlier versions."""

    @property
    def identity(self) -> ProducerIdentity:
        """The current id and epoch of its producer."""
        return ProducerIdentity(self.producer_id, self.epoch)

    @property
    def is_open(self) -> bool:
        """Whether there is a transaction that has not ended everywhere."""
        return self.phase is Phase.ONGOING or self.is_ending

    @property
    def is_ending(self) -> bool:
        """Whether the outcome is decided, but not yet known everywhere."""
        return self.phase in _ENDING

    @property
    def commits(self) -> bool:
        """Whether the transaction that is ending, or has ended, is committed."""
        return self.phase in {Phase.PREPARE_COMMIT, Phase.COMPLETE_COMMIT}

    @property
    def is_exhausted(self) -> bool:
        """Whether no epoch is left for another transaction."""
        return self.epoch >= EPOCH_MAX - 1

    def is_late(self, now_ms: int) -> bool:
        """Whether its transaction has taken too long."""
        return self.phase is Phase.ONGOING and now_ms >= self.began_ms + self.timeout_ms

    def is_unused(self, since_ms: int) -> bool:
        """Whether nothing has happened to it after this time."""
        return not self.is_open and self.changed_ms <= since_ms

    def repeats(self, producer_id: int, epoch: int) -> bool:
        """Whether a request repeats the one that led to this state."""
        return producer_id != NO_PRODUCER and (producer_id, epoch) == (self.previous_id, self.previous_epoch)

    def check_producer(self, producer_id: int, epoch: int) -> None:
        """Check who sends a request. Raises: UnknownProducer, TransactionFenced."""
        if producer_id != self.producer_id and 0 <= producer_id <= self.former_id:
            raise TransactionFenced(producer_id, epoch, EPOCH_MAX)
        if producer_id != self.producer_id:
            raise UnknownProducer(self.id, producer_id)
        if epoch != self.epoch:
            raise TransactionFenced(producer_id, epoch, self.epoch)

    def check_ongoing(self, partitions: Iterable[TopicPartition], groups: Iterable[str] = ()) -> None:
        """Check that all of these partitions and groups take part. Raises: InvalidTransactionState."""
        if self.phase is not Phase.ONGOING or not self.partitions.issuperset(partitions):
            raise InvalidTransactionState(f"the partition was not added to a transaction of {self.id!r}")
        if not self.groups.issuperset(groups):
            raise InvalidTransactionState(f"the group was not added to a transaction of {self.id!r}")


def renewed(
    one: TransactionState, timeout_ms: int, now_ms: int, new_id: int, before: ProducerIdentity
) -> TransactionState:
    """For a producer that starts: with the id `new_id` if there is one, otherwise with a new epoch.

    `before` are the id and epoch with which it has asked, if it continues after an error.
    """
    is_new = new_id != NO_PRODUCER
    # Flink treats epoch 0 as a transactional id that was never used, and stops searching for transactions to abort.
    first_epoch = 0 if one.is_exhausted else 1
    return TransactionState(
        one.id,
        new_id if is_new else one.producer_id,
        first_epoch if is_new else one.epoch + 1,
        timeout_ms,
        now_ms,
        previous_id=before.producer_id,
        previous_epoch=before.epoch,
        former_id=one.producer_id if is_new else one.former_id,
        decision=one.decision,
    )


def joined(
    one: TransactionState, partitions: Iterable[TopicPartition], groups: Iterable[str], now_ms: int
) -> TransactionState:
    """With these partitions and groups in its transaction, which begins if none is ongoing."""
    if one.phase is Phase.ONGOING:
        all_partitions, all_groups = one.partitions.union(partitions), one.groups.union(groups)
        if len(all_partitions) == len(one.partitions) and len(all_groups) == len(one.groups):
            return one
        return replace(one, partitions=all_partitions, groups=all_groups, changed_ms=now_ms)
    return replace(
        one,
        phase=Phase.ONGOING,
        began_ms=now_ms,
        changed_ms=now_ms,
        partitions=frozenset(partitions),
        groups=frozenset(groups),
        previous_id=NO_PRODUCER,
        previous_epoch=NO_EPOCH,
        first_offsets=None,
    )


def prepared(
    one: TransactionState, now_ms: int, decision: int, *, commit: bool, raises_epoch: bool, next_id: int = NO_PRODUCER
) -> TransactionState:
    """With its outcome decided. The markers have the epoch and the decision's number of this state.

    `raises_epoch` is for clients that get a new epoch with each transaction, and for a transaction that is aborted
    by the coordinator. With `next_id` the producer continues under that id.
    """
    return replace(
        one,
        phase=Phase.PREPARE_COMMIT if commit else Phase.PREPARE_ABORT,
        changed_ms=now_ms,
        epoch=one.epoch + 1 if raises_epoch else one.epoch,
        previous_id=one.producer_id if raises_epoch else NO_PRODUCER,
        previous_epoch=one.epoch if raises_epoch else NO_EPOCH,
        next_id=next_id,
        decision=decision,
    )


def completed(one: TransactionState, now_ms: int, first_offsets: dict[str, int] | None = None) -> TransactionState:
    """With its outcome known everywhere."""
    has_new_id = one.next_id != NO_PRODUCER
    return replace(
        one,
        phase=Phase.COMPLETE_COMMIT if one.commits else Phase.COMPLETE_ABORT,
        changed_ms=now_ms,
        began_ms=-1,
        partitions=frozenset(),
        groups=frozenset(),
        producer_id=one.next_id if has_new_id else one.producer_id,
        epoch=0 if has_new_id else one.epoch,
        former_id=one.producer_id if has_new_id else one.former_id,
        next_id=NO_PRODUCER,
        first_offsets=first_offsets,
    )
