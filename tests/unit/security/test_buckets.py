"""A rate of bytes, kept by counting."""

from hypothesis import given
from hypothesis import strategies as st
from tests.support.clocks import MovedClock

from logmq.diagnostics.metrics import ThrottleMetrics
from logmq.security.buckets import BURST_S, Bucket


def test_a_burst_of_one_second_is_not_delayed() -> None:
    """Who has been quiet may send a burst; what is beyond is waited for."""
    bucket = Bucket(100, MovedClock(), ThrottleMetrics())
    assert bucket.spend(100) == 0
    assert bucket.spend(50) == 0.5


def test_the_delay_shrinks_as_time_passes() -> None:
    """What is owed shrinks by the rate, and no more than a burst is saved up."""
    clock = MovedClock()
    bucket = Bucket(100, clock, ThrottleMetrics())
    bucket.spend(300)
    clock.advance(1.5)
    assert bucket.delay() == 0.5
    clock.advance(1000)
    assert bucket.spend(100) == 0
    assert bucket.spend(1) > 0


def test_a_new_rate_applies_to_the_existing_debt() -> None:
    """A debt is not forgiven by a change; it is paid at the new rate."""
    clock = MovedClock()
    bucket = Bucket(100, clock, ThrottleMetrics())
    bucket.spend(300)
    bucket.rate = 400
    assert bucket.delay() == 0.5


def test_each_second_of_waiting_is_counted_once() -> None:
    """Two requests that together owe a second count two times and one second."""
    metrics = ThrottleMetrics()
    bucket = Bucket(100, MovedClock(), metrics)
    bucket.spend(150)
    bucket.spend(50)
    assert (metrics.count, metrics.seconds) == (2, 1.0)


@given(st.integers(1, 10**9), st.lists(st.integers(0, 10**8), max_size=50))
def test_no_more_than_the_rate_passes(rate: int, sizes: list[int]) -> None:
    """Who waits until nothing is owed gets the rate, a burst at the start, and one request beyond at most."""
    clock = MovedClock()
    bucket, began = Bucket(rate, clock, ThrottleMetrics()), clock.monotonic()
    for size in sizes:
        clock.advance(bucket.delay())
        assert bucket.delay() < 1e-6
        bucket.spend(size)
    passed = sum(sizes)
    allowed = rate * (clock.monotonic() - began + BURST_S) + (sizes[-1] if sizes else 0)
    assert passed <= allowed * (1 + 1e-6) + 1
