"""Keeps the catalog (catalog.py) up to date with etcd.

A change is first committed in etcd, then saved in a catalog, and only then confirmed to the client. Other brokers see
it before it is saved, but write no object until it is. If its author does not save it, because it has crashed or is
a command, they do.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress

import msgspec

from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import BROKERS, COUNTERS
from logmq.storage.cluster.metadata.catalog import (
    CATALOG,
    LATEST,
    SAVED,
    Catalog,
    Latest,
    decode_latest,
    encode_catalog,
    location_of,
    metadata_in,
    next_claim,
    number_of,
    numbered,
    version_of,
)
from logmq.storage.cluster.metadata.fencing import CHECK_INTERVAL_S, Fence
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.services.services import (
    RETRY_MAX_S,
    KVStore,
    Objects,
    ServiceTimeout,
    StoredValue,
    until_answered,
)

_log = logger("logmq.storage.cluster.catalog_writer")

_AUTHOR_TIME_S = 0.5
"""How long the author of a change has to save it, before other brokers do."""
_BROKERS_TIME_S = 10.0
_POLL_S = 0.02


class CatalogWriter:
    """Writes catalogs for one broker. Changes that wait at the same time share one."""

    def __init__(
        self, leadership: Leadership, objects: Objects, url: str | None, clock: Clock, on_outdated: Callable[[], None]
    ) -> None:
        """`url` is that of `objects`. `on_outdated` is called if etcd no longer speaks for them."""
        self.fence = Fence(leadership.kv, objects, on_outdated)
        self._kv = leadership.kv
        self._alive = leadership.alive
        self._objects = objects
        self._location = location_of(url)
        self._clock = clock
        self.seen_version = 0
        self._saved_version = 0
        self._own_version = 0
        """The version after the last change by this broker."""
        self._values: dict[str, str] = {}
        """The metadata at some version. It saves reading all keys again after each change by this broker."""
        self._lock = asyncio.Lock()
        self._changed = asyncio.Event()

    def see(self, version: int) -> None:
        """Note the version that etcd has, before acting on it. Calls must be in the order of their reads.

        Raises: ServiceTimeout: etcd has gone back to an older state, which must not be used.
        """
        if version < self.seen_version:
            reason = f"the metadata in {self._kv.name} has gone back from version {self.seen_version} to {version}"
            self.fence.close(reason)
            raise ServiceTimeout(reason)
        if version > self.seen_version:
            self.seen_version = version
            self._changed.set()

    def apply(self, version: int, changes: Mapping[str, str | None]) -> None:
        """Note a change of this broker, which has led to `version`. None stands for a deleted key."""
        self.see(version)
        self._own_version = version
        if self._values and version_of(self._values) == version - 1:
            self._values = self._values.copy()  # a catalog of the old values may be under way
            for key, value in changes.items():
                if value is None:
                    self._values.pop(key, None)
                else:
                    self._values[key] = value

    async def save(self) -> None:
        """Return when all that this broker has seen is in the object store. Raises: ServiceTimeout."""
        version = self.seen_version
        async with self._lock:
            while self._saved_version < version:
                await self._write(unless_saved=version)

    async def rewrite(self) -> None:
        """Write a catalog even if nothing has changed. That outdates all copies of etcd. Raises: ServiceTimeout."""
        async with self._lock:
            while not await self._write():
                pass

    async def wait_until_saved(self) -> None:
        """Wait for the author of a change to save the catalog, or else save it. Usually this takes no request."""
        version = self.seen_version
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _AUTHOR_TIME_S
        while self._saved_version < version:
            if self._saved_version < self._own_version or loop.time() >= deadline:
                await self.save()
                return
            self._note_saved(await self._kv.get(SAVED))
            if self._saved_version < version:
                await asyncio.sleep(_POLL_S)

    def _note_saved(self, stored: StoredValue | None) -> None:
        if stored is not None:
            self._saved_version = max(self._saved_version, int(stored.value))

    async def _write(self, unless_saved: int | None = None) -> bool:
        """Write the next catalog. Returns False if another broker was quicker. Raises: ServiceTimeout."""
        listing = await self.fence.check()
        stored = await self._kv.under(CATALOG)
        self._note_saved(stored.get(SAVED))
        if unless_saved is not None and self._saved_version >= unless_saved:
            return False

        before = decode_latest(stored.get(LATEST)) or Latest(next_claim(None, self._kv), 0)
        required_version = max(self.seen_version, before.version)
        if not self._values or version_of(self._values) < required_version:
            self._values = metadata_in(await self._kv.under(""))
        values = self._values
        if version_of(values) < required_version or (listing.newest and not before.knows(listing.newest)):
            reason = f"{self._kv.name} has gone back to an older state"
            self.fence.close(reason)
            raise ServiceTimeout(reason)

        latest = Latest(numbered(before.name, number_of(before.name) + 1), version_of(values))
        expected = {LATEST: stored[LATEST].revision if LATEST in stored else 0}
        if await self._kv.commit(expected | self._alive, {LATEST: msgspec.json.encode(latest)}) is None:
            if await self._kv.commit(self._alive, {}) is None:
                raise ServiceTimeout("this broker was declared dead")
            return False

        catalog = Catalog(values, self._location, self._clock.now_ms())
        await self._objects.put(latest.name, await encode_catalog(catalog))
        await self.fence.confirm()
        self._saved_version = max(self._saved_version, latest.version)
        with suppress(ServiceTimeout):  # without it, other brokers merely write another catalog
            await self._kv.commit(self._alive, {SAVED: b"%d" % latest.version})
        return True

    async def run(self) -> None:
        """Save what others leave unsaved, and watch the object store for a recovery, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._save_for_others())
            while True:
                await asyncio.sleep(CHECK_INTERVAL_S)
                with suppress(ServiceTimeout):  # membership/store_outage.py reports a listing that fails
                    await self._check()

    async def _save_for_others(self) -> None:
        while True:
            await self._changed.wait()
            await asyncio.sleep(_AUTHOR_TIME_S)
            self._changed.clear()
            await until_answered(self.wait_until_saved, RETRY_MAX_S)

    async def _check(self) -> None:
        listing = await self.fence.check()
        if listing.questions:
            _log.warning(f"refusing an attempt to recover this running cluster into another {self._kv.name}")
        if unwanted := [*listing.questions, *listing.replaced()]:
            await self._objects.delete(unwanted)
        if listing.catalog is None:  # somebody has deleted it
            await self.rewrite()


async def wait_for_brokers(kv: KVStore) -> None:
    """Let the brokers save what a command has changed in etcd, and warn if they do not."""
    with suppress(TimeoutError, ServiceTimeout):
        async with asyncio.timeout(_BROKERS_TIME_S):
            version = version_of(metadata_in(await kv.under(COUNTERS)))
            while True:
                saved = await kv.get(SAVED)
                if saved is None or int(saved.value) >= version:  # a new cluster has no object store yet
                    return
                if not await kv.under(BROKERS):
                    break
                await asyncio.sleep(_POLL_S)
    _log.warning(
        f"the latest change is only in {kv.name} so far; the next broker that runs saves it in the object store"
    )
