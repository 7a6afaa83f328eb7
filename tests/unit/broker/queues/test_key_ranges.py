"""The ranges of a block cover all of its keys, and little else."""

from hypothesis import given
from hypothesis import strategies as st

from logmq.broker.queues.records.key_ranges import KeyRanges
from logmq.limits import JOB_INDEX_GAPS_MAX
from logmq.wire.jobs import JobId


def ranges_of(offsets: list[int]) -> KeyRanges:
    return KeyRanges.of([JobId(0, offset) for offset in offsets])


@given(st.lists(st.integers(0, 50) | st.integers(0, 2**62), max_size=100))
def test_every_key_is_in_one_range_and_the_gaps_are_limited(offsets: list[int]) -> None:
    ranges = ranges_of(offsets)
    assert len(ranges.gaps) <= 16 * JOB_INDEX_GAPS_MAX
    for offset in offsets:
        (found,) = ranges.ranges_with([offset])
        assert ranges.outer.start <= found.start <= offset < found.end <= ranges.outer.end


def test_steady_keys_need_no_gaps() -> None:
    assert ranges_of(list(range(0, 10_000, 5))) == ((0, 9996), b"")


def test_the_usual_keys_are_set_apart_even_if_most_keys_are_outliers() -> None:
    usual = range(10**6, 10**6 + 400)
    ranges = ranges_of([*usual, *range(0, 1600 * 10**9, 10**9)])
    assert list(ranges.ranges_with([usual[7]])) == [(usual.start, usual.stop)]
    assert not list(ranges.ranges_with([usual.start - 1, usual.stop]))
