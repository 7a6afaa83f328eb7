"""Evicting a crashed broker without waiting for its lease.

When a process dies, its machine refuses connections to it. So can a firewall or a proxy in front of a healthy broker.
A broker that is refused therefore only challenges the other one, through etcd:

    1. the accuser creates the key `suspects/<incarnation>`
    2. a suspect that is alive sees the key and deletes it; nothing else happens
    3. if the key is still there after `REPLY_S`, the accuser deletes the suspect's own key, as if its lease had expired

Step 3 is one transaction, which also requires the accuser's key. So of two brokers that accuse each other, one stays.
Evicting a broker that was only slow loses nothing: it can commit no more, others take its lanes, and it rejoins.

A broker that starts at the address of a dead one evicts it at once.
Only one process can listen at an address of a machine. So a broker that has bound its port knows that an earlier one
with the same address is gone, if that ran in the same network namespace; elsewhere it may be somebody else's
(127.0.0.1, or that of a container). If it is wrong nevertheless, nothing is lost: the other broker can commit nothing
more, and rejoins as if its lease had expired.
"""

import asyncio
import platform
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from uuid import getnode

from logmq.diagnostics.log_relay import logger
from logmq.storage.cluster.formats import BROKERS, SUSPECTS
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.view import Announcement, announced
from logmq.storage.cluster.services.services import KVStore, ServiceTimeout, follow

_log = logger("logmq.storage.cluster.suspicion")
_predecessor_log = logger("logmq.storage.cluster.succession")

REPLY_S = 0.4
"""How long a suspect has to reply, if the KV store answers at once."""
_SLOWNESS_FACTOR = 3
"""A suspect also gets this multiple of the time that its accusation took, since its reply takes more requests."""
_CLEARED_S = 10.0
"""How long a suspect that has replied is not accused again by the same broker."""
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
"""The file in which Linux has a new id each time that the machine is started."""
_NETWORK = Path("/proc/self/ns/net")


class Suspicions:
    """Accuses other brokers, and replies when this one is accused."""

    def __init__(self, leadership: Leadership, is_working: Callable[[], bool]) -> None:
        """`is_working` says whether this broker can still lead lanes. If not, it does not reply."""
        self._leadership = leadership
        self._is_working = is_working
        self._kv = leadership.kv
        self._cases: dict[str, asyncio.Task[None]] = {}
        """The accusations in progress, by suspect."""

    async def defend(self) -> None:
        """Reply to every accusation of this broker, until cancelled."""
        key = SUSPECTS + self._leadership.incarnation

        async def reply() -> None:
            if self._is_working() and await self._kv.get(key) is not None:
                await self._kv.commit({}, {}, [key])

        await follow(self._kv, key, reply)

    def accuse(self, suspect: str, announced: Announcement) -> None:
        """Evict the broker with this incarnation unless it replies."""
        if suspect not in self._cases:
            case = self._cases[suspect] = asyncio.ensure_future(self._pursue(suspect, announced))
            case.add_done_callback(lambda _: self._cases.pop(suspect))

    def close(self) -> None:
        """Give up the accusations in progress."""
        for case in self._cases.values():
            case.cancel()

    async def _pursue(self, suspect: str, announced: Announcement) -> None:
        facts = {"broker": suspect, "address": announced.address}
        with suppress(ServiceTimeout):  # the next refused connection starts another attempt
            if await challenge(self._kv, self._leadership.alive, suspect, announced.revision):
                _log.warning(
                    f"evicted a broker that refuses connections and does not reply through {self._kv.name}",
                    extra=facts,
                )
                return
            await asyncio.sleep(_CLEARED_S)
            if await self._kv.get(BROKERS + suspect) is not None:  # so it was not just stopping
                _log.warning("a broker that is alive has refused connections; check the network", extra=facts)


async def challenge(kv: KVStore, alive: Mapping[str, int], suspect: str, revision: int) -> bool:
    """Accuse a broker whose key has this revision; returns whether it was evicted. Raises: ServiceTimeout."""
    key, loop = SUSPECTS + suspect, asyncio.get_running_loop()
    both_exist = {**alive, BROKERS + suspect: revision}
    began_s = loop.time()
    await kv.commit(both_exist | {key: 0}, {key: b""})  # fails if another broker has accused it already
    accusation = await kv.get(key)
    if accusation is None:
        return False
    await asyncio.sleep(REPLY_S + _SLOWNESS_FACTOR * (loop.time() - began_s))
    unanswered = both_exist | {key: accusation.revision}
    return await kv.commit(unanswered, {}, [BROKERS + suspect, key]) is not None


def this_machine() -> str:
    """A name that no other machine or container has, as long as this one runs."""
    boot = _BOOT_ID.read_text().strip() if _BOOT_ID.exists() else f"{getnode():x}"
    return f"{boot}/{platform.node()}"


def this_network() -> str:
    """What tells two containers apart that run on one machine under one host name; empty if unknown."""
    try:
        return str(_NETWORK.readlink())
    except OSError:
        return ""


def place_of(address: tuple[str, int], machine: str) -> str:
    """A key for this address and host that stays the same across restarts and reboots.

    Empty for a command, which listens nowhere.
    """
    return f"{address[0]}:{address[1]} {machine.partition('/')[2]}" if address[1] else ""


async def evict_predecessor(kv: KVStore, address: tuple[str, int], machine: str, network: str = "") -> set[int]:
    """Delete the keys of dead brokers that had this address, which this process listens at.

    Returns the node ids of all others. Raises: OutcomeUnknown.
    """

    def is_predecessor(found: Announcement) -> bool:
        is_same_place = (found.node.host, found.node.port, found.machine) == (*address, machine)
        return bool(address[1]) and is_same_place and found.network in {"", network}

    others: set[int] = set()
    for key, stored in (await kv.under(BROKERS)).items():
        found = announced(stored)
        if not is_predecessor(found):
            others.add(found.node.node_id)
        else:
            await kv.commit({key: stored.revision}, {}, [key])
            _predecessor_log.warning(
                "the previous broker at this address did not shut down cleanly; taking over its lanes now",
                extra={"broker": key.removeprefix(BROKERS), "address": f"{address[0]}:{address[1]}"},
            )
    return others
