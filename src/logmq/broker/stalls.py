"""A clock that stops while the broker is stalled, so that its own stall costs no client a lock or a session.

A broker is stalled while its event loop does not run, as after SIGSTOP. It is also stalled while its storage commits
nothing: a client's next renewal or heartbeat then waits behind a request that the broker has yet to answer.

A timer looks for progress, and each time it finds some, the clock may run on for a moment. So the clock is right
whatever runs first after a stall.
"""

import asyncio
from math import inf

from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import SYSTEM_CLOCK, Clock
from logmq.storage.engine import LogStore

_log = logger(__name__)

_CHECK_INTERVAL_S = 0.1
_PAUSE_MAX_S = 0.5
"""A shorter time without progress is no stall. This much of each stall still counts against clients."""
_LOGGED_STALL_MIN_S = 5.0


class ServingClock:
    """A `Clock` whose monotonic time leaves out the stalls after `start`, and ends at `stop`. Not thread-safe.

    Stalls are measured with the machine's clock. So time passes as usual when a test moves the broker's clock.
    """

    def __init__(self, clock: Clock, store: LogStore, linger_s: float) -> None:
        """`linger_s` is how long the store may delay a commit on purpose."""
        self._clock = clock
        self._store = store
        self._pause_max_s = _PAUSE_MAX_S + linger_s
        self._commit_count = 0
        self._runs_until_s = inf
        """When it stops unless there is progress, by the machine's clock."""
        self._stalled_s = 0.0
        """The duration of all stalls that are over."""
        self._timer: asyncio.TimerHandle | None = None

    def now_ms(self) -> int:
        """The date in milliseconds since the epoch, which goes on during a stall."""
        return self._clock.now_ms()

    def monotonic(self) -> float:
        """Monotonic seconds that leave out the broker's stalls, including one that is still going on."""
        now_s = self._clock.monotonic() - self._stalled_s
        stall_s = SYSTEM_CLOCK.monotonic() - self._runs_until_s
        return now_s - stall_s if stall_s > 0 else now_s

    def start(self) -> None:
        """Begin to watch for stalls."""
        self._note_progress()
        self._check()

    def stop(self) -> None:
        """Stop the clock for good, since clients can no longer reach the broker."""
        self._runs_until_s = min(self._runs_until_s, SYSTEM_CLOCK.monotonic())
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        """On a timer, note progress unless appends are waiting and no commit has finished since the last check."""
        commit_count = self._store.metrics.commits
        if commit_count != self._commit_count or not self._store.has_waiting_appends():
            self._commit_count = commit_count
            self._note_progress()
        self._timer = asyncio.get_running_loop().call_later(_CHECK_INTERVAL_S, self._check)

    def _note_progress(self) -> None:
        """Note that the broker is running, and leave any stall that has just ended out of the clock's time."""
        now_s = SYSTEM_CLOCK.monotonic()
        stall_s = max(0.0, now_s - self._runs_until_s)
        self._stalled_s += stall_s
        self._runs_until_s = now_s + self._pause_max_s
        if stall_s >= _LOGGED_STALL_MIN_S:
            _log.info(
                "the broker or its storage was stalled; locks and sessions are extended by that time",
                extra={"stalled_s": round(stall_s, 1)},
            )
