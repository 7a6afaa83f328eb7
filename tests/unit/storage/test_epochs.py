"""The numbers of epochs, and the history of where they ended."""

from hypothesis import given
from hypothesis import strategies as st

from logmq.limits import EPOCH_ENDS_MAX
from logmq.storage.epochs import EpochEnd, next_epoch, with_end

NOW_MS = 1_800_000_000_000


def test_the_epoch_after_a_loss_differs_from_those_of_the_lost_runs() -> None:
    """Even if the copy was made, outlived by many restarts and put back within one second."""
    copied = lost = next_epoch(0, NOW_MS - 5_000, after_loss=True)
    for _ in range(100):
        lost = next_epoch(lost, NOW_MS, after_loss=False)
    assert copied < lost < next_epoch(copied, NOW_MS, after_loss=True)


def test_a_wrong_clock_neither_lowers_the_epoch_nor_exhausts_it() -> None:
    last = next_epoch(0, NOW_MS, after_loss=False)
    assert next_epoch(last, 0, after_loss=False) == last
    assert next_epoch(last, 100 * NOW_MS, after_loss=True) == last + 1


def test_a_shorter_log_cuts_the_earlier_epochs() -> None:
    ends = [EpochEnd(1, 10), EpochEnd(2, 20), EpochEnd(3, 30)]
    assert with_end(ends, EpochEnd(4, 15)) == [(1, 10), (2, 15)]
    assert with_end(ends, EpochEnd(4, 30)) == ends
    assert with_end(ends, EpochEnd(4, 0)) == []


@given(st.lists(st.integers(0, 3), max_size=4 * EPOCH_ENDS_MAX))
def test_the_history_is_bounded_and_never_ends_an_epoch_too_early(growths: list[int]) -> None:
    """An end that is too early would send consumers back after an ordinary restart."""
    ends, true_ends = [], []
    for epoch, growth in enumerate(growths):
        true_ends.append(growth + (true_ends[-1] if true_ends else 0))
        ends = with_end(ends, EpochEnd(epoch, true_ends[-1]))
    assert len(ends) <= EPOCH_ENDS_MAX
    for epoch, true_end in enumerate(true_ends):
        assert max([0, *(end.offset for end in ends if end.epoch <= epoch)]) >= true_end
