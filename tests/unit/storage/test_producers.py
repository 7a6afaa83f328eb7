"""What a log remembers of its producers, where the engines' contract tests do not reach."""

import pytest

from logmq.errors import InvalidTransactionState, OutOfOrderSequence, Throttled
from logmq.storage.engine import CONTINUES, Appended, ProducerBatch, Role
from logmq.storage.producers import BATCHES_REMEMBERED, Producers

PRODUCER = 7


def part(sequence: int, *, epoch: int = 0, decision: int = 0) -> ProducerBatch:
    return ProducerBatch(PRODUCER, epoch, sequence, 1, int(Role.PART), decision)


def marker(decision: int, role: Role = Role.COMMIT) -> ProducerBatch:
    return ProducerBatch(PRODUCER, 0, -1, 1, int(role), decision)


def at(offset: int) -> Appended:
    return Appended(offset, offset + 1, 0)


def after(*batches: ProducerBatch) -> Producers:
    """The state of a log that has these batches, each with one record."""
    producers = Producers()
    for offset, batch in enumerate(batches):
        assert producers.check(batch) is None
        producers.add(batch, at(offset))
    return producers


def state(producers: Producers) -> object:
    return producers.rows(), producers.decisions(), producers.active()


@pytest.mark.parametrize(
    ("stored", "refused"),
    [((), part(0)), ((part(0),), part(1)), ((part(0),), marker(1)), ((part(0), marker(1)), part(0, epoch=1))],
)
def test_a_batch_that_was_not_stored_after_all_leaves_no_trace(
    stored: tuple[ProducerBatch, ...], refused: ProducerBatch
) -> None:
    """Otherwise its retry, as after a full disk, would be acknowledged as a duplicate and never stored."""
    producers = after(*stored)
    before = producers.before(PRODUCER)
    producers.add(refused, at(len(stored)))
    producers.restore(before)
    assert state(producers) == state(after(*stored))
    assert producers.check(refused) is None


def test_a_copy_knows_the_open_transactions_and_changes_independently() -> None:
    """A cluster plans each commit on a copy."""
    original = after(part(0), marker(1), part(1, decision=2))
    copy = original.copy()
    assert state(copy) == state(original)
    assert copy.check(part(2, decision=CONTINUES)) is None
    copy.add(marker(2), at(3))
    assert state(original) == state(after(part(0), marker(1), part(1)))


def test_a_batch_that_recovery_meets_twice_counts_once() -> None:
    """The next sequence number stays what it was."""
    producers = after(part(0), part(1))
    producers.add(part(0), at(0))
    assert state(producers) == state(after(part(0), part(1)))


def test_markers_of_empty_transactions_do_not_push_out_the_last_batch() -> None:
    """Its duplicate is still recognised."""
    producers = after(part(0), *(marker(decision) for decision in range(1, 2 * BATCHES_REMEMBERED)))
    assert producers.check(part(0)) == at(0)


def test_only_the_last_marker_is_answered_as_a_duplicate() -> None:
    """An earlier one is refused, because the place of the last would say that its outcome is stored."""
    producers = after(part(0), marker(1), part(1), marker(2, Role.ABORT))
    assert producers.check(marker(2, Role.ABORT)) == at(3)
    assert isinstance(producers.check(marker(1)), InvalidTransactionState)


def test_a_late_batch_is_refused_after_retention_has_removed_its_transaction() -> None:
    """The number of the last decision outlives the records."""
    producers = after(part(0), marker(1))
    producers.trim(2)
    assert isinstance(producers.check(part(1, decision=1)), InvalidTransactionState)
    assert isinstance(producers.check(part(1, decision=CONTINUES)), InvalidTransactionState)
    assert producers.check(part(1, decision=2)) is None


def test_a_new_epoch_cannot_join_an_open_transaction() -> None:
    """Its commit would make the old epoch's records visible. After the marker it may begin its own."""
    newer = part(0, epoch=1, decision=2)
    assert isinstance(after(part(0)).check(newer), InvalidTransactionState)
    assert after(part(0), marker(1)).check(newer) is None


def test_a_new_epoch_begins_with_sequence_zero() -> None:
    """A later batch has overtaken the first, which would be refused after it."""
    assert isinstance(after(part(0), marker(1)).check(part(1, epoch=1)), OutOfOrderSequence)


def test_a_producer_that_is_forgotten_again_is_asked_to_repeat_again() -> None:
    """The first request to repeat a batch does not let a later copy of it pass."""
    producers, batch = Producers(), ProducerBatch(PRODUCER, 0, 5, 1)
    assert isinstance(producers.check(batch), Throttled)
    assert producers.check(batch) is None
    producers.add(batch, at(0))
    producers.expire(1)
    assert isinstance(producers.check(batch), Throttled)


def test_one_gap_is_accepted_after_the_log_has_lost_batches() -> None:
    """The batch must come twice, as it may have overtaken a refused one. Afterwards the sequence is strict again."""
    first, later, too_far = (ProducerBatch(PRODUCER, 0, sequence, 1) for sequence in (0, 15, 20))
    producers = after(first)
    assert isinstance(producers.check(later), OutOfOrderSequence)
    producers.lost_from = 1
    assert producers.check(first) == at(0)
    assert isinstance(producers.check(later), Throttled)
    assert producers.check(later) is None
    producers.add(later, at(1))
    assert isinstance(producers.check(too_far), OutOfOrderSequence)
