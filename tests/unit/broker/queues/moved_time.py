"""Lets days pass for the broker of a rig. Unlike skipped time, that is no stall, so it counts as uptime."""

from tests.unit.broker.queues.rig import SingleRig

from logmq.runtime.clock import Clock


class MovableClock:
    """Another clock, plus the time by which a test has moved this one."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.moved_s = 0.0

    def now_ms(self) -> int:
        return self._clock.now_ms() + round(self.moved_s * 1000)

    def monotonic(self) -> float:
        return self._clock.monotonic() + self.moved_s


async def with_movable_clock(rig: SingleRig) -> MovableClock:
    """Restart the broker with a clock that the test can move."""
    clock = rig.clock = MovableClock(rig.clock)
    await rig.restart()
    return clock
