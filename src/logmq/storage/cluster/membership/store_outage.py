"""Leaving the cluster when this broker cannot reach the object store, but another one can.

A broker whose requests fail or hang tests the store with a small write, a read and a listing. If that fails too:

    1. it creates the empty key `stalled/<incarnation>`
    2. every other broker sees the key and tests the store; one that succeeds writes its own name into the key
    3. if the stalled broker finds a name there, and a test after that still fails, it shuts down

Appends that were waiting have certainly not been stored, and are refused so that their senders can repeat them. Others
take its lanes, and it rejoins when it reaches the store again. If the store is down for all brokers, none gets past
step 2, and all lanes stay where they are.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.limits import KIB
from logmq.storage.cluster.formats import STALLED
from logmq.storage.cluster.metadata.catalog import list_catalogs
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.services.hedging import HedgedObjects
from logmq.storage.cluster.services.services import (
    ObjectMissing,
    ServiceTimeout,
    follow,
    store_name,
    until_answered,
)
from logmq.storage.objects.contract import PROBES

_log = logger("logmq.storage.cluster.outage")

TEST_S = 2.0
"""How long a test of the store may take, with all its attempts."""
_DATABASE_TEST_LEASES = 2
"""How many leases a test of objects in the database may take: one for the write, and one for the read."""
_RETRY_S = 0.25
_DELETE_TIMEOUT_S = 0.5
_NO_ANSWER = "no answer in time"
_PROBE_SIZE = 8 * KIB
"""Several packets, since a broken network path may still carry short ones."""


class StoreWatch:
    """Watches whether this broker reaches the object store, and tests it for others that do not."""

    def __init__(
        self, leadership: Leadership, objects: HedgedObjects, on_resigned: Callable[[], None], config: Config
    ) -> None:
        self.is_stalled = False
        """Whether this broker cannot use the store at the moment."""
        self.reason = _NO_ANSWER
        """Why the tests have failed since the last one that succeeded."""
        self._leadership = leadership
        self._kv = leadership.kv
        self._objects = objects
        self.store_name = store_name(self._kv, config.objects)
        is_in_database = config.objects is None and self._kv.can_hold_objects
        self._test_s = _DATABASE_TEST_LEASES * config.cluster_lease_ms / 1000 if is_in_database else TEST_S
        self._on_resigned = on_resigned
        self._numbers = count()
        self._key = STALLED + leadership.incarnation

    async def run(self) -> None:
        """Watch until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(follow(self._kv, STALLED, self._test_for_others))
            await self._watch()

    async def _watch(self) -> None:
        while True:
            await self._objects.in_doubt.wait()
            if not await self._works():
                self.is_stalled = True
                _log.error(
                    f"this broker cannot use {self.store_name}; it leaves the cluster if another one can",
                    extra={"reason": self.reason},
                )
                if not await self._wait_for_store():
                    return self._on_resigned()
                self.is_stalled = False
                _log.info(f"this broker can use {self.store_name} again")
                await until_answered(partial(self._kv.commit, {}, {}, [self._key]))
            self._objects.in_doubt.clear()
            await asyncio.sleep(TEST_S)  # a store that is merely slow gets few extra requests

    async def _wait_for_store(self) -> bool:
        """Return True when the store works again, or False when this broker should leave the cluster."""
        await until_answered(partial(self._kv.commit, self._leadership.alive, {self._key: b""}))
        while True:
            mark = await until_answered(partial(self._kv.get, self._key))
            if await self._works():
                return True
            if mark is not None and mark.value:
                _log.error(
                    f"another broker can use {self.store_name}, so this one leaves the cluster",
                    extra={"broker": mark.value.decode()},
                )
                return False

    async def _test_for_others(self) -> None:
        """Sign the keys of stalled brokers once this one has passed the test. Raises: ServiceTimeout."""
        while True:
            marks = await self._kv.under(STALLED)
            unsigned = {key: mark.revision for key, mark in marks.items() if key != self._key and not mark.value}
            if not unsigned:
                return
            if await self._works():
                for key, revision in unsigned.items():
                    await self._kv.commit({key: revision}, {key: self._leadership.incarnation.encode()})

    async def _works(self) -> bool:
        """Whether a write, a read and a listing succeed in time. No write counts without a recent listing."""
        listing = self._succeeds(partial(list_catalogs, self._objects))
        works = all(await asyncio.gather(self._writes_and_reads(), listing))
        if works:
            self.reason = _NO_ANSWER
        return works

    async def _writes_and_reads(self) -> bool:
        """A small object is made for the purpose. The broker's other requests count as well."""
        objects, name = self._objects, f"{PROBES}{self._leadership.incarnation}-{next(self._numbers)}"
        put_count, get_count = objects.put_count, objects.get_count

        async def probe() -> None:
            await objects.put(name, bytes(_PROBE_SIZE))
            try:
                await objects.get(name, 0, _PROBE_SIZE)
            except ObjectMissing as error:
                raise ServiceTimeout(f"{name} is missing, although it has just been written") from error

        await self._succeeds(probe)
        has_written, has_read = objects.put_count > put_count, objects.get_count > get_count
        if has_written:
            with suppress(TimeoutError, ServiceTimeout):
                async with asyncio.timeout(_DELETE_TIMEOUT_S):
                    await objects.delete([name])
        return has_written and has_read

    async def _succeeds(self, request: Callable[[], Awaitable[object]]) -> bool:
        """Whether any attempt succeeds in time."""
        with suppress(TimeoutError):
            async with asyncio.timeout(self._test_s):
                await until_answered(request, _RETRY_S, on_failure=self._note_reason)
                return True
        return False

    def _note_reason(self, reason: str) -> None:
        self.reason = reason
