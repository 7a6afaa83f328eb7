"""Tells a stream for how long prefetched jobs may have lain unread, as when the worker was stopped by SIGSTOP.

A timer notices that the event loop has not run. From then on, a delivery may be as old as that absence, until the
broker has answered a request that was sent after it. That answer follows all earlier deliveries on the connection.
"""

import asyncio
from collections.abc import Sized

_CHECK_S = 0.5
_ABSENCE_MIN_S = 1.0


class Absence:
    """Watches the running event loop until `close`. Not thread-safe."""

    def __init__(self, unanswered: Sized) -> None:
        """`unanswered` has the stream's requests that are under way."""
        self._unanswered = unanswered
        self._loop = asyncio.get_running_loop()
        self._present_s = self._loop.time()
        self._began_s = self._present_s
        self._awaited_count = 0
        """How many more answers have to arrive before deliveries are known to be fresh."""
        self._timer = self._loop.call_later(_CHECK_S, self._on_timer)

    def close(self) -> None:
        """Stop watching."""
        self._timer.cancel()

    def check(self) -> None:
        """Note that the event loop runs. Call this before a request joins the unanswered ones."""
        now_s = self._loop.time()
        if now_s - self._present_s > _ABSENCE_MIN_S:
            if not self._awaited_count:
                self._began_s = self._present_s
            self._awaited_count = len(self._unanswered) + 1
        self._present_s = now_s

    def note_answer(self) -> None:
        """Count an answer to a request that was sent before an absence of the event loop.

        Call this after the answered request has left the unanswered ones.
        """
        if self._awaited_count:
            self._awaited_count -= 1

    def delivery_age_s(self) -> float:
        """For how long the jobs that are read now may have been waiting."""
        self.check()
        return self._present_s - self._began_s if self._awaited_count else 0

    def _on_timer(self) -> None:
        """Note that the event loop runs, and set the timer for the next check."""
        self.check()
        self._timer = self._loop.call_later(_CHECK_S, self._on_timer)
