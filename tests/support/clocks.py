"""The clocks that tests give to the code under test."""

import asyncio
from dataclasses import dataclass
from random import Random


@dataclass
class MovedClock:
    """A clock that stands still until a test moves it."""

    ms: float = 1_000_000
    wrong_by_ms: int = 0
    """How far the date is ahead of the time that passes."""

    def now_ms(self) -> int:
        return int(self.ms) + self.wrong_by_ms

    def monotonic(self) -> float:
        return self.ms / 1000

    def advance(self, seconds: float) -> None:
        self.ms += seconds * 1000


@dataclass
class SplitClock:
    """A date (`ms`) and a monotonic time (`seconds`) that a test sets separately."""

    ms: int = 1_700_000_000_000
    seconds: float = 0.0

    def now_ms(self) -> int:
        return self.ms

    def monotonic(self) -> float:
        return self.seconds


class LoopClock:
    """The loop's time as a broker's clock."""

    def __init__(self, loop: asyncio.AbstractEventLoop, wrong_by_ms: int = 0) -> None:
        self._loop = loop
        self._start_ms = 1_800_000_000_000 + wrong_by_ms

    def now_ms(self) -> int:
        return self._start_ms + int(self._loop.time() * 1000)

    def monotonic(self) -> float:
        return self._loop.time()


class SteppingClock:
    """`Clock` whose readings a seed decides."""

    def __init__(self, rng: Random, now_ms: int = 1_700_000_000_000) -> None:
        self._rng = rng
        self._now_ms = now_ms

    def now_ms(self) -> int:
        """Some milliseconds later than before, or, one time in twenty, up to a minute earlier."""
        self._now_ms += self._rng.randint(-60_000, 0) if self._rng.random() < 0.05 else self._rng.randint(0, 50)
        return self._now_ms

    def monotonic(self) -> float:
        """It stands still: only reports of progress look at it."""
        return 0.0
