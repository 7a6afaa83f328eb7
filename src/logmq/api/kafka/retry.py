"""Back-off between attempts, and the deadline after which a call gives up."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from math import inf

from logmq.client.errors import CannotConnect, ConnectionLost, OutcomeUnknown, TimedOut, Unreachable, start_hint
from logmq.client.http_link import NotServing
from logmq.client.probe import SilentConnection
from logmq.client.tls import TlsFileUnusable
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, RetriableError, Unavailable
from logmq.runtime.liveness import DEAD
from logmq.runtime.pacing import Backoff
from logmq.runtime.sources import random_below

_log = logger("logmq.client")

_FIRST_PAUSE_S, _PAUSE_MAX_S = 0.02, 0.25
"""The longest pause is what a client adds to a failover or a restart."""
_ATTEMPT_S = 10.0
"""How long a broker may be silent before another one gets its turn; a third of the timeout if that is longer."""
ATTEMPT_MIN_S = 0.5
"""How long a request may wait for its answer even if the deadline passes meanwhile."""
OVERTIME_S = 2.0
"""How long after its deadline a wait may still take for its last request."""
_QUIET_S = 2.0
"""Failures that end sooner, as with most restarts and leader changes, are not logged."""
_JITTER_STEPS = 1_000_000


def jittered(seconds: float, spread: float = 0.25) -> float:
    """An interval that is shorter by up to this fraction, so that clients that started together do not stay in step."""
    return seconds * (1 - spread * random_below(_JITTER_STEPS) / _JITTER_STEPS)


def is_transient(error: BaseException) -> bool:
    """Whether the same request may succeed later."""
    if isinstance(error, CannotConnect):
        is_cut_off = isinstance(error.__cause__, ssl.SSLEOFError)
        return is_cut_off or error._has_worked or not isinstance(error.__cause__, ssl.SSLError | TlsFileUnusable)
    return isinstance(error, ConnectionLost | RetriableError | Unavailable)


def is_in_doubt(error: BaseException) -> bool:
    """Whether the broker may have carried out a request that failed like this."""
    return isinstance(error, ConnectionLost | Unavailable) and not isinstance(error, NotServing)


def full_attempt_s(timeout_s: float) -> float:
    """How long the first attempt of a call with this timeout may wait for an answer."""
    return max(ATTEMPT_MIN_S, min(timeout_s, max(_ATTEMPT_S, timeout_s / 3)))


async def in_time[T](action: str, left_s: float, lookup: Awaitable[T]) -> T:
    """Make a lookup for a wait that has `left_s` to go, rather than the client's timeout. Raises: TimedOut."""
    limit_s = max(left_s, OVERTIME_S)
    try:
        async with asyncio.timeout(None if limit_s == inf else limit_s) as limit:
            return await lookup
    except TimeoutError:
        if not limit.expired():
            raise
    raise TimedOut(f"cannot {action} within {limit_s:.3g} s: the broker does not answer")


def _may_be_wrong_guess(error: LogMQError) -> bool:
    return isinstance(error, SilentConnection) or (isinstance(error, CannotConnect) and error.reason == DEAD)


def _with_hint(error: LogMQError) -> str:
    if isinstance(error, CannotConnect):
        return f"{error}{start_hint(error)}"
    return str(error)


class Retry:
    """The attempts at one thing. `action` completes the sentence "cannot ...", as in `send to orders/0`.

    `limit_s` may shorten the timeout. It gets the time at which the attempts began.
    """

    def __init__(self, action: str, timeout_s: float, limit_s: Callable[[float], float] = lambda _: inf) -> None:
        self._action = action
        self._timeout_s = timeout_s
        self._limit_s = limit_s
        self._loop = asyncio.get_running_loop()
        self.in_doubt = False
        """Set by the caller once an attempt may have been carried out."""
        self.restart()

    def restart(self) -> None:
        """Reset the deadline and the back-off, after an attempt has succeeded."""
        self.began_s = self._loop.time()
        self.error: LogMQError | None = None
        self.moved_s = -inf
        """When the current attempt was last seen to make progress, for a caller that enforces deadlines meanwhile."""
        self._backoff = Backoff(_FIRST_PAUSE_S, _PAUSE_MAX_S)
        self._has_warned = False
        self._failed_s = -inf
        self._is_extended = False

    @property
    def timeout_s(self) -> float:
        """For how long attempts are made."""
        if self.error is None:
            return self._timeout_s
        return min(self._timeout_s, self._limit_s(self.began_s))

    @property
    def left_s(self) -> float:
        """The time until the deadline."""
        return self.began_s + self.timeout_s - self._loop.time()

    @property
    def attempt_s(self) -> float:
        """How long an attempt of background work may wait for an answer, however long the work has been failing."""
        return full_attempt_s(self._timeout_s)

    @property
    def attempt_in_time_s(self) -> float:
        """How long the next attempt of a call that ends at the deadline may wait for an answer."""
        return max(ATTEMPT_MIN_S, min(self.left_s, self.attempt_s))

    def failed(self, error: LogMQError) -> float:
        """Note a transient failure; returns how long to pause."""
        if self.error is None:  # only once, or uploads that are always refused would be repeated for ever
            self.began_s = max(self.began_s, self.moved_s)
        self.moved_s = -inf
        self.error = error

        now_s = self._loop.time()
        if _may_be_wrong_guess(error) and not self._is_extended:
            # The attempt might have succeeded, so its time does not count. Only once, to keep the call bounded.
            self._is_extended = True
            self.began_s += now_s - max(self.began_s, self._failed_s)
        elif not self._has_warned and now_s - self.began_s >= _QUIET_S and self.left_s > 0:
            self._has_warned = True
            _log.warning("cannot %s yet, retrying: %s", self._action, _with_hint(error))
        self._failed_s = now_s
        return jittered(self._backoff.next_pause_s(), 0.5)

    async def pause(self, error: LogMQError) -> None:
        """Wait before the next attempt of background work, which has no deadline. Raises: `error`, if it is final."""
        if not is_transient(error):
            raise error
        if self.error is None:
            self.restart()
        await asyncio.sleep(self.failed(error))

    def timed_out(self, *, in_doubt: bool | None = None) -> TimedOut:
        """The error for a deadline that has passed. `in_doubt` overrides the attribute."""
        failed = f"cannot {self._action} within {self.timeout_s:g} s" if self.timeout_s else f"cannot {self._action}"
        cause = self.error or "no answer within that time"
        error: TimedOut
        if self.in_doubt if in_doubt is None else in_doubt:
            error = OutcomeUnknown(f"{failed}: {cause}; the broker may or may not have done it")
        elif isinstance(cause, CannotConnect):
            error = Unreachable(f"{failed}: {_with_hint(cause)}", cause)
        else:
            error = TimedOut(f"{failed}: {cause}")
        error.__cause__ = self.error
        return error

    async def run[T](self, attempt: Callable[[float], Awaitable[T]]) -> T:
        """Repeat `attempt`, which takes its timeout in seconds, until it succeeds. Raises: TimedOut, final errors."""
        while True:
            try:
                return await attempt(self.attempt_in_time_s)
            except LogMQError as error:
                if isinstance(error, TimedOut) or not is_transient(error):
                    raise
                pause_s = self.failed(error)
            if self.left_s <= 0:
                raise self.timed_out()
            await asyncio.sleep(min(pause_s, self.left_s))
