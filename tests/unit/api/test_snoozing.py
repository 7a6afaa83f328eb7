"""The delay of `Snooze`."""

from datetime import timedelta

import pytest

from logmq import Snooze


@pytest.mark.parametrize(("given", "delay"), [(-0.001, 1), (timedelta(days=-3), 1), (0, 0), (0.5, 0.5)])
def test_a_negative_delay_counts_as_one_second(given, delay):
    assert Snooze(given).delay == delay


@pytest.mark.parametrize(("given", "error"), [(float("nan"), ValueError), ("-1", TypeError)])
def test_a_delay_must_be_a_number(given, error):
    with pytest.raises(error, match="delay must be"):
        Snooze(given)
