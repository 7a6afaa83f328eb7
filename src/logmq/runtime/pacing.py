"""The two ways in which LogMQ slows something down: a token bucket, and pauses that double. Neither reads a clock."""


class TokenBucket:
    """Gains `rate` tokens a second, up to `capacity`. Its owner subtracts from `tokens`, which may become a debt."""

    __slots__ = ("_refilled_s", "capacity", "rate", "tokens")

    def __init__(self, rate: float, capacity: float, now_s: float) -> None:
        """It starts full."""
        self.rate = rate
        self.capacity = capacity
        self.tokens = capacity
        self._refilled_s = now_s

    def refill(self, now_s: float) -> float:
        """Add what was gained since the last call, and return the tokens."""
        gained = (now_s - self._refilled_s) * self.rate
        self.tokens = min(self.capacity, self.tokens + gained)
        self._refilled_s = now_s
        return self.tokens

    def wait_s(self, tokens: float) -> float:
        """The time from the last refill until it has so many tokens."""
        return max(0.0, tokens - self.tokens) / self.rate


class Backoff:
    """The pauses between the attempts of a retry loop. Each is twice as long as the one before, up to `max_s`."""

    __slots__ = ("_first_s", "_max_s", "_next_s")

    def __init__(self, first_s: float, max_s: float) -> None:
        self._first_s = first_s
        self._max_s = max_s
        self._next_s = first_s

    def next_pause_s(self) -> float:
        """The pause after the attempt that has just failed."""
        pause_s = self._next_s
        self._next_s = min(2 * pause_s, self._max_s)
        return pause_s

    def reset(self) -> None:
        """Start again with the first pause, after a success."""
        self._next_s = self._first_s
