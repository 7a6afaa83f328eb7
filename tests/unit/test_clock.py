"""Dates that are set while the broker runs."""

import time

import pytest
from tests.support.clocks import MovedClock

from logmq.runtime.clock import SYSTEM_CLOCK, DateChanges, moved_date

DAY = 86_400_000
NOW_MS = 1_790_000_000_000


def test_a_date_that_is_set_is_noticed_once() -> None:
    """Time that passes is no change, nor is a small correction, however often there is one."""
    clock = MovedClock(NOW_MS)
    changes = DateChanges(clock)
    clock.ms += 20 * DAY
    assert changes.take() == 0
    clock.wrong_by_ms = 15 * DAY
    assert (changes.take(), changes.take()) == (15 * DAY, 0)
    clock.wrong_by_ms = 0
    assert changes.take() == -15 * DAY
    for _ in range(100):
        clock.wrong_by_ms += 5_000
        assert changes.take() == 0


@pytest.mark.parametrize(
    "clocks",
    [
        {"CLOCK_BOOTTIME": True, "CLOCK_MONOTONIC": False, "CLOCK_MONOTONIC_RAW": False},
        {"CLOCK_MONOTONIC": True, "CLOCK_MONOTONIC_RAW": True, "CLOCK_UPTIME_RAW": False},
    ],
    ids=["Linux", "macOS"],
)
def test_time_asleep_has_passed(monkeypatch: pytest.MonkeyPatch, clocks: dict[str, bool]) -> None:
    """It is no change of the date, so records age. Each system has other clocks that continue during sleep."""
    clock = MovedClock(NOW_MS)
    monkeypatch.delattr(time, "CLOCK_BOOTTIME", raising=False)
    for name in clocks:
        monkeypatch.setattr(time, name, name, raising=False)
    monkeypatch.setattr(time, "clock_gettime", lambda name: clock.monotonic() + clocks[name] * clock.wrong_by_ms / 1000)
    changes = DateChanges(clock)
    clock.wrong_by_ms = 2 * DAY  # the date goes on, and the monotonic clock does not
    assert changes.take() == 0


def test_a_clock_behind_the_latest_record_was_set_back() -> None:
    """A machine may forget the date while it is off."""
    assert DateChanges(MovedClock(NOW_MS - 5 * DAY), NOW_MS).take() == -5 * DAY
    assert DateChanges(MovedClock(NOW_MS + 5 * DAY), NOW_MS).take() == 0


def test_the_machines_clock_says_the_same_twice() -> None:
    """Its two readings go on together."""
    assert DateChanges(SYSTEM_CLOCK).take() == 0


@pytest.mark.parametrize(
    ("age_ms", "change_ms", "new_age_ms"),
    [
        (15 * DAY, 15 * DAY, 0),
        (16 * DAY, 15 * DAY, DAY),
        (DAY, 15 * DAY, 0),
        (-DAY, 15 * DAY, -DAY),
        (-15 * DAY, -15 * DAY, 0),
        (-14 * DAY, -15 * DAY, DAY),
        (DAY, -15 * DAY, DAY),
    ],
)
def test_a_stored_time_moves_with_the_date(age_ms: int, change_ms: int, new_age_ms: int) -> None:
    """So that its age remains the time that has passed; no time of the past comes to lie in the future."""
    assert moved_date(NOW_MS - age_ms, change_ms, NOW_MS) == NOW_MS - new_age_ms
