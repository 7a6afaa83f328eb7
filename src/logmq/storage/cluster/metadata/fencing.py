"""Makes sure that the brokers of only one etcd write to an object store.

Two etcds know nothing of each other, so this has to be settled in the object store. Every broker lists `catalog/` every
few seconds, and a recovery takes two steps:

1. It writes a question, and waits. Running brokers delete every question that they find, and the recovery gives up.
2. It writes a claim, and waits for `PERMIT_S`. A broker that finds a claim which its etcd does not know stops.

The first step only protects a healthy cluster from a mistyped address. Safety comes from the second: a broker treats a
write as done only if a listing without the claim began at most `PERMIT_S` before the write ended. So whatever it
acknowledges is in the store before the recovery reads it, even if that broker was frozen or cut off meanwhile. This
relies on consistent listings and on the rate of monotonic clocks, but not on conditional writes.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable

from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.model import Octets
from logmq.runtime.sources import uuid4
from logmq.storage.cluster.formats import ACKNOWLEDGED
from logmq.storage.cluster.metadata.catalog import LATEST, QUESTIONS, Listing, decode_latest, list_catalogs, next_claim
from logmq.storage.cluster.services.services import KVStore, Objects, ServiceTimeout

_log = logger("logmq.storage.cluster.fencing")

CHECK_INTERVAL_S = 4.0
PERMIT_S = 6.0
"""How long a listing allows a broker to write. All versions that may share a store must agree on it."""
_CLOCK_RATE_MARGIN = 1.05
_CONTENTS = b"logmq cluster recover\n"


class Fence:
    """Knows whether this broker's etcd still speaks for the object store."""

    def __init__(self, kv: KVStore, objects: Objects, on_closed: Callable[[], None]) -> None:
        """`on_closed` is called once it does not: the broker must stop."""
        self._kv = kv
        self._objects = objects
        self._on_closed = on_closed
        self._loop = asyncio.get_running_loop()
        self._permitted_until_s = -math.inf
        self._known: str | None = None
        """The last name that etcd was found to know."""
        self._closed_because = ""

    async def check(self) -> Listing:
        """List the catalogs, and renew the permission to write. Raises: ServiceTimeout, also if it is withdrawn."""
        began_s = self._loop.time()
        listing = await list_catalogs(self._objects)
        newest = listing.newest
        if newest is not None and newest != self._known:
            latest = decode_latest(await self._kv.get(LATEST))
            if latest is None or not latest.knows(newest):
                self.close(
                    f"{self._kv.name} does not know {newest}: it was restored, or the cluster has moved to another"
                    f" {self._kv.name}"
                )
            self._known = newest
        if self._closed_because:
            raise ServiceTimeout(self._closed_because)
        self._permitted_until_s = max(self._permitted_until_s, began_s + PERMIT_S)
        return listing

    async def confirm(self) -> None:
        """Make sure that no recovery has read the store yet; usually without a request. Raises: as `check`."""
        if self._closed_because or self._loop.time() >= self._permitted_until_s:
            await self.check()

    def close(self, reason: str) -> None:
        """Withdraw the permission to write for good."""
        if not self._closed_because:
            self._closed_because = reason
            _log.critical(f"{self._kv.name} is outdated, so this broker stops writing", extra={"reason": reason})
            self._on_closed()


class FencedObjects:
    """The `Objects` of a broker's lanes, which change only in ways that a recovery will understand."""

    def __init__(self, objects: Objects, fence: Fence, wait_for_catalog: Callable[[], Awaitable[None]]) -> None:
        self._objects = objects
        self._fence = fence
        self._wait_for_catalog = wait_for_catalog

    async def put(self, name: str, *parts: Octets) -> None:
        """Write an object, and then make sure that no recovery has taken the store over.

        The catalog is written first, since the object may depend on a new topic or setting.
        """
        await self._wait_for_catalog()
        await self._objects.put(name, *parts)
        await self._fence.confirm()

    async def get(self, name: str, start: int, size: int) -> bytes:
        """Read a range of an object. Reading needs no fence."""
        return await self._objects.get(name, start, size)

    async def names(self, prefix: str) -> list[str]:
        """List the objects whose names begin with `prefix`. Listing needs no fence."""
        return await self._objects.names(prefix)

    async def delete(self, names: Iterable[str]) -> None:
        """Delete objects, after making sure that no recovery has taken the store over."""
        await self._fence.confirm()
        await self._objects.delete(names)


async def check_unused(objects: Objects) -> None:
    """The first step of a recovery. Raises: StartupError: brokers are running. ServiceTimeout."""
    question = QUESTIONS + uuid4().hex
    await objects.put(question, _CONTENTS)
    is_written_to = await _gets_notes(objects)
    is_answered = question not in (await list_catalogs(objects)).questions
    await objects.delete([question])
    # A broker that does not answer may still keep writing notes. A single note may be a broker's last.
    if is_answered or (is_written_to and await _gets_notes(objects)):
        raise StartupError(
            "brokers with another --cluster are using these objects: check that address, or stop those brokers first"
        )


async def _gets_notes(objects: Objects) -> bool:
    """Wait until every running broker has had time to answer; returns whether any has written a note meanwhile."""
    before = set(await objects.names(ACKNOWLEDGED))
    await asyncio.sleep(PERMIT_S)
    return not before.issuperset(await objects.names(ACKNOWLEDGED))


async def take_over(kv: KVStore, objects: Objects) -> str:
    """The second step of a recovery; returns the claim. Raises: StartupError: another one has won. ServiceTimeout."""
    claim = next_claim((await list_catalogs(objects)).newest, kv)
    await objects.put(claim, _CONTENTS)
    await asyncio.sleep(PERMIT_S * _CLOCK_RATE_MARGIN)
    if (await list_catalogs(objects)).newest != claim:
        raise StartupError(
            f"the cluster is being recovered into another {kv.name} at the same time; this {kv.name} is unchanged"
        )
    return claim
