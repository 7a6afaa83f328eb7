"""Ends the waits for a broker that does not answer.

A wait ends at its timeout, which has to be long, since a broker may just be slow. A cluster knows sooner: when the
lease of a frozen broker or a lost machine expires, the other brokers stop listing it and take over its partitions. So
once a wait has lasted for a second, the watchdog has another broker asked, and again every second.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from math import inf
from typing import Any

from msgspec import Struct

from logmq.client.address import Address
from logmq.errors import LogMQError
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic

SUSPICION_S = 1.0
"""How long a broker may be silent before another one is asked about it, and how long that one has to answer."""
_TIMER_MIN_S = 0.002


class Wait(Struct, eq=False):
    """A wait for one broker. `give_up` ends it, and gets the reason."""

    address: Address
    since_s: float
    """When it began, or when the last part of an incomplete response arrived."""
    timeout_s: float
    give_up: Callable[[str], None]
    partition: tuple[str, int] | None = None
    """A topic and a partition that the broker has to lead."""


class Watchdog:
    """Watches all waits of a client with one timer, which is cheaper than a timer for each. Not thread-safe.

    `investigate` gets the waits that have lasted for `SUSPICION_S`, and returns a reason for each that is in vain.
    """

    def __init__(self, investigate: Callable[[Sequence[Wait]], Coroutine[Any, Any, dict[Wait, str]]]) -> None:
        self._investigate = investigate
        self._waits: set[Wait] = set()
        self._investigation = Tasks()
        self._timer: asyncio.TimerHandle | None = None
        self._due_s = inf
        self._investigated_s = -inf

    def watch(self, wait: Wait) -> None:
        """Watch a wait until `forget` is called."""
        self._waits.add(wait)
        if (due_s := wait.since_s + min(wait.timeout_s, SUSPICION_S)) < self._due_s:
            self._wake_at(due_s)

    def forget(self, wait: Wait) -> None:
        """Note that a wait is over."""
        self._waits.discard(wait)

    @asynccontextmanager
    async def watching(
        self, address: Address, timeout_s: float, error: Callable[[str], LogMQError]
    ) -> AsyncIterator[None]:
        """Watch a block that waits for a broker. If it is given up, it raises the `error` for the reason."""
        reasons: list[str] = []

        def give_up(reason: str) -> None:
            reasons.append(reason)
            scope.reschedule(0)

        wait = Wait(address, monotonic(), timeout_s, give_up)
        try:
            async with asyncio.timeout(None) as scope:
                self.watch(wait)
                yield
        except TimeoutError:
            raise error(reasons[0] if reasons else "timed out") from None
        finally:
            self.forget(wait)

    async def close(self) -> None:
        """Stop watching the current waits."""
        self._waits.clear()
        self._wake_at(inf)
        await self._investigation.cancel()

    def _wake_at(self, due_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._due_s = due_s
        delay_s = max(_TIMER_MIN_S, due_s - monotonic())
        self._timer = None if due_s == inf else asyncio.get_running_loop().call_later(delay_s, self._check)

    def _check(self) -> None:
        now_s = monotonic()
        late = [wait for wait in self._waits if now_s >= wait.since_s + wait.timeout_s]
        self._give_up({wait: f"no answer within {wait.timeout_s:.3g} s" for wait in late})
        suspect = [wait for wait in self._waits if now_s >= wait.since_s + SUSPICION_S]
        if suspect and now_s >= self._investigated_s + SUSPICION_S:
            self._investigated_s = now_s
            if not self._investigation:
                self._investigation.start(self._give_up_if_in_vain(suspect))
        self._wake_at(min(map(self._next_check_s, self._waits), default=inf))

    def _next_check_s(self, wait: Wait) -> float:
        return min(wait.since_s + wait.timeout_s, max(wait.since_s, self._investigated_s) + SUSPICION_S)

    async def _give_up_if_in_vain(self, suspect: Sequence[Wait]) -> None:
        self._give_up(await self._investigate(suspect))

    def _give_up(self, reasons: dict[Wait, str]) -> None:
        for wait, reason in reasons.items():
            if wait in self._waits:
                self.forget(wait)
                wait.give_up(reason)
