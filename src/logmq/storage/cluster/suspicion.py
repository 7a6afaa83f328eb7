"""Evicting a crashed broker without waiting for its lease.

When a process dies, its machine refuses connections to it. So can a firewall or a proxy in front of a healthy broker.
A broker that is refused therefore only challenges the other one, through etcd:

    1. the accuser creates the key `suspects/<incarnation>`
    2. a suspect that is alive sees the key and deletes it; nothing else happens
    3. if the key is still there after `REPLY_S`, the accuser deletes the suspect's own key, as if its lease had expired

Step 3 is one transaction, which also requires the accuser's key. So of two brokers that accuse each other, one stays.
Evicting a broker that was only slow loses nothing: it can commit no more, others take its lanes, and it rejoins.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from logmq.diagnostics.log_relay import logger
from logmq.storage.cluster.formats import BROKERS, SUSPECTS
from logmq.storage.cluster.leadership import Leadership
from logmq.storage.cluster.services.services import ServiceTimeout, follow
from logmq.storage.cluster.view import Announcement

_log = logger(__name__)

REPLY_S = 0.4
"""How long a suspect has to reply, in addition to the time that etcd took to answer the accuser."""
_CLEARED_S = 10.0
"""How long a suspect that has replied is not accused again by the same broker."""


class Suspicions:
    """Accuses other brokers, and replies when this one is accused."""

    def __init__(self, leadership: Leadership, is_working: Callable[[], bool]) -> None:
        """`is_working` says whether this broker can still lead lanes. If not, it does not reply."""
        self._leadership = leadership
        self._is_working = is_working
        self._keys = leadership.keys
        self._cases: dict[str, asyncio.Task[None]] = {}
        """The accusations in progress, by suspect."""

    async def defend(self) -> None:
        """Reply to every accusation of this broker, until cancelled."""
        key = SUSPECTS + self._leadership.incarnation

        async def reply() -> None:
            if self._is_working() and await self._keys.get(key) is not None:
                await self._keys.commit({}, {}, [key])

        await follow(self._keys, key, reply)

    def accuse(self, suspect: str, announced: Announcement) -> None:
        """Evict the broker with this incarnation unless it replies. Earlier versions cannot, and are left alone."""
        if announced.answers_suspicion and suspect not in self._cases:
            case = self._cases[suspect] = asyncio.ensure_future(self._pursue(suspect, announced))
            case.add_done_callback(lambda _: self._cases.pop(suspect))

    def close(self) -> None:
        """Give up the accusations in progress."""
        for case in self._cases.values():
            case.cancel()

    async def _pursue(self, suspect: str, announced: Announcement) -> None:
        facts = {"broker": suspect, "address": f"{announced.node.host}:{announced.node.port}"}
        with suppress(ServiceTimeout):  # the next refused connection starts another attempt
            if await self._challenge(suspect, announced.revision):
                _log.warning(
                    f"evicted a broker that refuses connections and does not reply through {self._keys.name}",
                    extra=facts,
                )
                return
            await asyncio.sleep(_CLEARED_S)
            if await self._keys.get(BROKERS + suspect) is not None:  # so it was not just stopping
                _log.warning("a broker that is alive has refused connections; check the network", extra=facts)

    async def _challenge(self, suspect: str, revision: int) -> bool:
        """Accuse a broker whose key has this revision; returns whether it was evicted. Raises: ServiceTimeout."""
        key, loop = SUSPECTS + suspect, asyncio.get_running_loop()
        both_exist = self._leadership.alive | {BROKERS + suspect: revision}
        began_s = loop.time()
        await self._keys.commit(both_exist | {key: 0}, {key: b""})  # fails if another broker has accused it already
        accusation = await self._keys.get(key)
        if accusation is None:
            return False
        await asyncio.sleep(REPLY_S + loop.time() - began_s)
        unanswered = both_exist | {key: accusation.revision}
        return await self._keys.commit(unanswered, {}, [BROKERS + suspect, key]) is not None
