"""Tracks active sessions, and ends them when their user, console login or token becomes invalid.

Long-lived requests, such as live streams, notice it by their session's `access`.
"""

from collections.abc import Callable
from weakref import WeakSet

from logmq.limits import SESSION_CHECK_INTERVAL_S
from logmq.security.session import Session


class LiveSessions:
    """Tracks each session as long as it is referenced elsewhere. Belongs to the event loop's thread."""

    def __init__(
        self, end: Callable[[Session], None], call_later: Callable[[float, Callable[[], None]], object]
    ) -> None:
        """`end` ends a session; `call_later` calls a function after a delay in seconds, like the event loop's."""
        self._end = end
        self._call_later = call_later
        self._all: WeakSet[Session] = WeakSet()
        self._lapsing: WeakSet[Session] = WeakSet()
        """Sessions that can end before their user does: those of tokens and console logins, not of passwords."""
        self._is_scheduled = False
        """Whether a call of `check` is scheduled."""

    def add(self, session: Session) -> None:
        """Track a session that has just logged in."""
        self._all.add(session)
        if session.holds is not None:
            self._lapsing.add(session)
            self._schedule_check()

    def end_user(self, name: str) -> None:
        """End the sessions of a deleted user."""
        for session in list(self._all):
            if session.is_user(name):
                self._end(session)

    def _schedule_check(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._call_later(SESSION_CHECK_INTERVAL_S, self.check)

    def check(self) -> None:
        """End sessions whose login or token is no longer valid; repeats itself while there are any others."""
        self._is_scheduled = False
        for session in list(self._lapsing):
            if session.holds is not None and not session.holds():
                self._end(session)
            if session.holds is None:
                self._lapsing.discard(session)
        if self._lapsing:
            self._schedule_check()
