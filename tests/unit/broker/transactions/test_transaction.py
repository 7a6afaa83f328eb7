"""The states of a transactional id."""

import pytest

from logmq.broker.transactions.transaction import (
    EPOCH_MAX,
    NO_PRODUCER,
    Phase,
    ProducerIdentity,
    TransactionState,
    completed,
    joined,
    prepared,
    renewed,
)
from logmq.errors import InvalidTransactionState, TransactionFenced, UnknownProducer
from logmq.model import TopicPartition

ORDERS, AUDIT = TopicPartition("orders", 0), TopicPartition("audit", 3)
FRESH = TransactionState("pay", 7, 0, 60_000, 1)


def test_a_transaction_from_its_begin_to_its_end() -> None:
    """It begins with its first partition, and nothing of it is left at the end."""
    ongoing = joined(joined(FRESH, [ORDERS], (), 2), [AUDIT], ["g"], 3)
    assert (ongoing.phase, ongoing.began_ms, ongoing.changed_ms) == (Phase.ONGOING, 2, 3)
    assert (ongoing.partitions, ongoing.groups) == ({ORDERS, AUDIT}, {"g"})
    assert joined(ongoing, [ORDERS], ["g"], 4) is ongoing
    ending = prepared(ongoing, 5, 1, commit=True, raises_epoch=False)
    assert ending.is_ending and ending.commits and ending.epoch == 0
    done = completed(ending, 6)
    assert (done.phase, done.partitions, done.groups, done.began_ms) == (Phase.COMPLETE_COMMIT, set(), set(), -1)


def test_only_the_latest_request_can_be_retried() -> None:
    """Not one of a producer whose transactional id another has taken."""
    ongoing = joined(FRESH, [ORDERS], (), 2)
    ended = completed(prepared(ongoing, 3, 1, commit=True, raises_epoch=True), 4)
    assert ended.repeats(7, 0) and not joined(ended, [ORDERS], (), 5).repeats(7, 0)
    assert renewed(FRESH, 1, 2, NO_PRODUCER, ProducerIdentity(7, 0)).repeats(7, 0)
    assert not renewed(FRESH, 1, 2, NO_PRODUCER, ProducerIdentity(-1, -1)).repeats(7, 0)
    assert not FRESH.repeats(-1, -1)


def test_when_the_epochs_are_used_up_the_producer_gets_a_new_id() -> None:
    """With its next transaction, or when it starts. The markers still have the old id and the last epoch."""
    last = TransactionState("pay", 7, EPOCH_MAX - 1, 60_000, 1)
    assert last.is_exhausted and not TransactionState("pay", 7, EPOCH_MAX - 2, 60_000, 1).is_exhausted
    ending = prepared(joined(last, [ORDERS], (), 2), 3, 1, commit=True, raises_epoch=True, next_id=8)
    assert (ending.producer_id, ending.epoch) == (7, EPOCH_MAX)
    done = completed(ending, 4)
    assert (done.producer_id, done.epoch, done.next_id) == (8, 0, NO_PRODUCER)
    assert done.repeats(7, EPOCH_MAX - 1)
    again = renewed(last, 60_000, 2, 9, ProducerIdentity(-1, -1))
    assert (again.producer_id, again.epoch) == (9, 0)
    for row in (done, again):
        with pytest.raises(TransactionFenced):
            row.check_producer(7, EPOCH_MAX - 1)


def test_requests_of_other_producers_are_refused() -> None:
    """By the producer's id and its epoch, whether that is older or newer."""
    FRESH.check_producer(7, 0)
    with pytest.raises(UnknownProducer):
        FRESH.check_producer(8, 0)
    for epoch in (-1, 1):
        with pytest.raises(TransactionFenced):
            FRESH.check_producer(7, epoch)
    with pytest.raises(InvalidTransactionState):
        FRESH.check_ongoing([])
    with pytest.raises(InvalidTransactionState):
        joined(FRESH, [ORDERS], (), 2).check_ongoing([AUDIT])
