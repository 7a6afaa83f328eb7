"""Time that a test can move forward, for the broker's clock and its timers alike."""

from logmq.embedded.loop import StandardLoop
from logmq.runtime.clock import SYSTEM_CLOCK


class MovedClock:
    """The system's clock, and how far it was moved."""

    def __init__(self) -> None:
        self.moved_s = 0.0

    def now_ms(self) -> int:
        """The system's date in milliseconds since the epoch, plus the time that the test has skipped."""
        return SYSTEM_CLOCK.now_ms() + int(self.moved_s * 1000)

    def monotonic(self) -> float:
        """The system's monotonic time in seconds, plus the time that the test has skipped."""
        return SYSTEM_CLOCK.monotonic() + self.moved_s


class MovedLoop(StandardLoop):
    """An event loop whose timers follow that clock."""

    def __init__(self, clock: MovedClock) -> None:
        self._clock = clock
        super().__init__()

    def time(self) -> float:
        """The loop's time in seconds, from the moved clock, so that timers fire when the test skips time."""
        return self._clock.monotonic()

    def move(self, seconds: float) -> None:
        """Move the clock, and run what is due then. May be called from any thread."""
        self._clock.moved_s += seconds
        self.call_soon_threadsafe(lambda: None)  # it looks at its timers when something happens
