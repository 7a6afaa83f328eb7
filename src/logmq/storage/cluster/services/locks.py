"""A lock in etcd for recoveries and backups. It has a lease, so a holder that crashes releases it."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial

from logmq.diagnostics.log_relay import logger
from logmq.runtime.sources import uuid4
from logmq.storage.cluster.services.lease import renew
from logmq.storage.cluster.services.services import KVStore, ServiceTimeout, answered_within

_log = logger("logmq.storage.cluster.locks")

_LEASE_S = 15.0
_POLL_S = 0.25


@asynccontextmanager
async def locked(kv: KVStore, prefix: str, purpose: str) -> AsyncIterator[Mapping[str, int]]:
    """Create a key with this prefix, and wait until it is the oldest one.

    Yields the condition with which a transaction checks that the lock is still held. Raises: ServiceTimeout.
    """
    key = prefix + uuid4().hex
    presence = await kv.announce(key, b"", _LEASE_S)
    renewing = asyncio.create_task(renew(presence, _LEASE_S))

    async def is_taken() -> bool:
        holders = await answered_within(_LEASE_S, partial(kv.under, prefix))
        if key not in holders:
            raise ServiceTimeout(f"the lease of this {purpose} has expired")
        return any(one.revision < presence.revision for one in holders.values())

    try:
        if await is_taken():
            _log.warning(f"waiting for another {purpose} to finish")
            while await is_taken():  # noqa: ASYNC110 - it polls etcd
                await asyncio.sleep(_POLL_S)
        yield {key: presence.revision}
    finally:
        renewing.cancel()
        with suppress(ServiceTimeout):
            await presence.withdraw()
