"""Time as brokers and clients see it, behind an interface so that tests move it instead of sleeping.

The date may be set while the broker runs: machines without a battery for their clock start with an old one.
"""

import sys
import time
from collections.abc import Callable
from functools import cache, partial
from typing import Protocol


class Clock(Protocol):
    """A wall clock for timestamps, and a monotonic clock for intervals."""

    def now_ms(self) -> int:
        """Wall-clock time in milliseconds since the epoch; may step backwards."""
        ...

    def monotonic(self) -> float:
        """Seconds since some fixed moment; never goes backwards."""
        ...


def _monotonic_clock() -> Callable[[], float]:
    """The clock behind `time.monotonic`, which freezegun replaces."""
    if not hasattr(time, "clock_gettime"):  # Windows
        return time.monotonic
    return partial(time.clock_gettime, getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC))


def _date_ms() -> int:
    """The milliseconds since the epoch."""
    if not hasattr(time, "clock_gettime_ns"):  # Windows
        return time.time_ns() // 1_000_000
    if "time_machine" in sys.modules:  # it replaces every function of Python that reads the date
        return _date_from_libc()() // 1_000_000
    return time.clock_gettime_ns(time.CLOCK_REALTIME) // 1_000_000


@cache
def _date_from_libc() -> Callable[[], int]:
    """A function that returns the nanoseconds since the epoch."""
    import ctypes  # noqa: PLC0415 - only for tests with time-machine

    clock_gettime, timespec = ctypes.PyDLL(None).clock_gettime, ctypes.c_long * 2

    def now_ns() -> int:
        found = timespec()
        clock_gettime(time.CLOCK_REALTIME, found)
        return int(found[0] * 1_000_000_000 + found[1])

    return now_ns


class SystemClock:
    """The machine's clock, even while the tests of a program use freezegun or time-machine.

    Its two functions are attributes, which `sources.simulated` replaces. So the broker, which reads the clock for every
    request, pays for no call in between.
    """

    def __init__(self) -> None:
        self.now_ms: Callable[[], int] = _date_ms
        self.monotonic = _monotonic_clock()


SYSTEM_CLOCK = SystemClock()


def monotonic() -> float:
    """Seconds since the machine was started, without the time that it was asleep."""
    return SYSTEM_CLOCK.monotonic()


DATE_CHANGE_MIN_MS = 10_000
"""Smaller corrections of the date are ignored: they come often, and matter to no retention."""


class DateChanges:
    """Detects changes of the system date, by comparing it with the time that has passed."""

    def __init__(self, clock: Clock, latest_ms: int = 0, ahead_ms: int | None = None) -> None:
        """`latest_ms` is the latest date known from before the start; if the clock is behind it, it was set back.

        `ahead_ms` is what another process found since the machine was started.
        """
        self._clock = clock
        if ahead_ms is None:
            ahead_ms = max(clock.now_ms(), latest_ms) - self._passed_ms()
        self.ahead_ms = ahead_ms
        """By how much the date was ahead of the time since the machine was started, at the last `take`."""

    def take(self) -> int:
        """The milliseconds by which the date was set forward (or, if negative, back) since the last call."""
        ahead_ms = self._clock.now_ms() - self._passed_ms()
        change_ms, self.ahead_ms = ahead_ms - self.ahead_ms, ahead_ms
        return change_ms if abs(change_ms) >= DATE_CHANGE_MIN_MS else 0

    def _passed_ms(self) -> int:
        """A monotonic time in milliseconds that includes the time for which the machine was suspended."""
        return int((self._clock.monotonic() + _asleep_s()) * 1000)


def _asleep_s() -> int:
    """For how long the machine was suspended, which the monotonic clock leaves out.

    In whole seconds, as the two clocks are not read at the same moment.
    """
    if hasattr(time, "CLOCK_BOOTTIME"):
        return round(time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC))
    if hasattr(time, "CLOCK_UPTIME_RAW"):  # macOS, where only this clock stops during sleep (man 3 clock_gettime)
        return round(time.clock_gettime(time.CLOCK_MONOTONIC_RAW) - time.clock_gettime(time.CLOCK_UPTIME_RAW))
    return 0


def moved_date(time_ms: int, change_ms: int, now_ms: int) -> int:
    """Adjust a stored time after the system date has changed by `change_ms`, so that its age stays the same.

    After a change forward, no time is moved into the future. After a change back, only times that would now be in the
    future are moved, since the others may have come from a correct clock.
    """
    if change_ms >= 0:
        return min(time_ms + change_ms, max(time_ms, now_ms))
    return max(0, time_ms + change_ms) if time_ms > now_ms else time_ms
