"""Ends the waits for a broker that does not answer.

`runtime/liveness.py` finds dead connections to a live broker. If the broker itself is silent, a cluster knows sooner
than any timeout: when the lease of a frozen broker or a lost machine expires, the other brokers stop listing it and
take over its partitions. So once a wait has lasted for a second, another broker is asked, and again every second.
"""

from collections.abc import Callable, Coroutine, Sequence
from math import inf
from typing import Any, Protocol
from weakref import WeakKeyDictionary

from logmq.client.address import Address
from logmq.client.probe import probe
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Wait, Watchdog

SUSPICION_S = 1.0
"""How long a broker may be silent before another one is asked about it, and how long that one has to answer."""


class Sibling(Protocol):
    """A connection, or the owner of some."""

    def doubt(self) -> None:
        """Stop relying on idle connections, since another one has been found dead."""


class BrokerWatchdog(Watchdog):
    """Watches all waits of a client. The `subject` of a wait is a topic and a partition that its broker has to lead.

    `investigate` gets the waits that have lasted for `SUSPICION_S`, and returns a reason for each that is in vain.
    """

    def __init__(self, investigate: Callable[[Sequence[Wait]], Coroutine[Any, Any, dict[Wait, str]]]) -> None:
        super().__init__(probe, self._warn_siblings)
        self.reached: set[object] = set()
        """The addresses that the client has connected to."""
        self._investigate = investigate
        self._investigation = Tasks()
        self._investigated_s = -inf
        self._siblings: WeakKeyDictionary[Sibling, None] = WeakKeyDictionary()

    def add_sibling(self, sibling: Sibling) -> None:
        """Tell it of dead connections, for as long as it exists."""
        self._siblings[sibling] = None

    async def close(self) -> None:
        """Stop watching the current waits."""
        await super().close()
        await self._investigation.cancel()

    def _warn_siblings(self, _: Address) -> None:
        """Make the sibling watchdogs doubt their waits, also those for other brokers.

        Otherwise a call that needs several brokers would wait for each in turn.
        """
        for sibling in list(self._siblings):
            sibling.doubt()

    def _check(self) -> None:
        """Check all waits, and start to investigate those that have been silent for `SUSPICION_S`."""
        super()._check()
        now_s = monotonic()
        suspect = [wait for wait in self._waits if now_s >= wait.since_s + SUSPICION_S]
        if suspect and now_s >= self._investigated_s + SUSPICION_S:
            self._investigated_s = now_s
            if not self._investigation:
                self._investigation.start(self._give_up_if_in_vain(suspect))

        oldest_s = min((wait.since_s for wait in self._waits), default=inf)
        if (due_s := max(oldest_s, self._investigated_s) + SUSPICION_S) < self._due_s:
            self._wake_at(due_s)

    async def _give_up_if_in_vain(self, suspect: Sequence[Wait]) -> None:
        """Investigate these silent waits, and give up those that turn out to be in vain."""
        self._give_up(await self._investigate(suspect))
