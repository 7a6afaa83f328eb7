"""`Keys` on etcd 3.

Every call has a timeout and is sent once: the caller decides what a missing answer means. The keys have a prefix with
the cluster's name, so that several clusters can share an etcd.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from hashlib import sha256

from etcd3aio._protobuf import Compare  # a comparison of a key's revision has no builder
from etcd3aio.kv import KVService, prefix_range_end

from logmq.errors import StartupError
from logmq.storage.cluster.services.etcd_nodes import TIMEOUT_S, EtcdAddress, EtcdNode, Nodes, TooLarge
from logmq.storage.cluster.services.services import RENEW_TIMEOUTS, ServiceTimeout, StoredValue

_START_TIMEOUT_S = 8.0
"""Nodes that are electing a leader, or have just started, answer within this time."""
_IMPATIENT = 2
"""Attempts to renew a lease after which a node gets more time to answer, as all of them may be busy."""
_PAGE = 1_000
"""Keys asked for at a time, and by how much fewer if their values are too large for one answer."""
_FEWER = 8
_WATCH_S = 10.0
"""How long a watch lasts. The next one goes to the node that is in use by then."""


class EtcdKeys:
    """Created by `connect`."""

    def __init__(self, nodes: Nodes, prefix: str) -> None:
        self.identity = ""
        self._nodes = nodes
        self._prefix = prefix

    @classmethod
    async def connect(cls, url: str) -> EtcdKeys:
        """Connect to an address, see `EtcdAddress`.

        Raises: StartupError: the address is invalid, or etcd does not answer as it should.
        """
        address = EtcdAddress.parse(url)
        nodes = Nodes(address)
        keys = cls(nodes, f"/logmq/{address.name}/")

        async def probe() -> None:
            await nodes.log_in()
            await keys._identify()

        try:
            await nodes.until_one_answers(probe, _START_TIMEOUT_S)
        except ServiceTimeout as error:
            await keys.close()
            raise StartupError(_unusable(address, error)) from error
        except BaseException:
            await keys.close()
            raise
        return keys

    async def _identify(self) -> None:
        """Set `Keys.identity`. Raises: ServiceTimeout."""
        async with self._nodes.asked() as node:
            answer = await node.kv.get(self._prefix + "probe", timeout=TIMEOUT_S)
        self.identity = sha256(f"{answer.header.cluster_id}{self._prefix}".encode()).hexdigest()[:16]

    async def close(self) -> None:
        """Close the connections."""
        await self._nodes.close()

    async def get(self, key: str) -> StoredValue | None:
        """See `Keys.get`."""
        async with self._nodes.asked() as node:
            answer = await node.kv.get(self._prefix + key, timeout=TIMEOUT_S)
        return StoredValue(answer.kvs[0].value, answer.kvs[0].mod_revision) if answer.kvs else None

    async def under(self, prefix: str) -> dict[str, StoredValue]:
        """See `Keys.under`."""
        found: dict[str, StoredValue] = {}
        start, end = (self._prefix + prefix).encode(), prefix_range_end(self._prefix + prefix)
        revision, count = 0, _PAGE
        while True:
            try:
                async with self._nodes.asked() as node:
                    answer = await node.kv.get(start, end, revision=revision, limit=count, timeout=TIMEOUT_S)
            except TooLarge:
                if count == 1:
                    raise
                count = max(1, count // _FEWER)
                continue
            revision = revision or answer.header.revision
            for one in answer.kvs:
                found[one.key.decode().removeprefix(self._prefix)] = StoredValue(one.value, one.mod_revision)
            if not answer.more:
                return found
            start = answer.kvs[-1].key + b"\0"

    async def commit(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()
    ) -> int | None:
        """See `Keys.commit`."""
        compares = [
            Compare(
                result=Compare.EQUAL, target=Compare.MOD, key=(self._prefix + key).encode(), mod_revision=revision
            )
            for key, revision in expected.items()
        ]  # fmt: skip
        operations = [KVService.txn_op_put(self._prefix + key, value) for key, value in puts.items()]
        operations += [KVService.txn_op_delete(self._prefix + key) for key in deletes]
        async with self._nodes.asked() as node:
            answer = await node.kv.txn(compares, operations, timeout=TIMEOUT_S)
        return int(answer.header.revision) if answer.succeeded else None

    async def watch(self, prefix: str, on_change: Callable[[], None]) -> None:
        """See `Keys.watch`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_WATCH_S), self._nodes.asked() as node:
                stream = node.watch(self._prefix + prefix)
                try:
                    async for answer in stream:
                        if answer.canceled:
                            break
                        on_change()
                finally:
                    stream.cancel()
                raise ServiceTimeout("etcd has ended the watch")

    async def announce(self, key: str, value: bytes, ttl_s: float) -> EtcdPresence:
        """See `Keys.announce`."""
        async with self._nodes.asked() as node:
            lease = await node.lease.grant(math.ceil(ttl_s), timeout=TIMEOUT_S)
            answer = await node.kv.put(self._prefix + key, value, lease=lease.ID, timeout=TIMEOUT_S)
        return EtcdPresence(self._nodes, lease.ID, answer.header.revision, ttl_s / RENEW_TIMEOUTS)


class EtcdPresence:
    """`Presence` by a lease."""

    def __init__(self, nodes: Nodes, lease_id: int, revision: int, timeout_s: float) -> None:
        self.revision = revision
        self._nodes = nodes
        self._lease_id = lease_id
        self._timeout_s = timeout_s
        self._attempts = 0
        """Since the last answer."""

    async def renew(self) -> bool:
        """See `Presence.renew`. After a missing answer all nodes are asked.

        If etcd's leader is cut off, no node answers until the others have elected one. To ask them in turn could then
        spend the rest of the lease on the old leader.
        """
        self._attempts += 1
        if self._attempts > 1:
            return await self._nodes.ask_all(self._keep_alive)
        async with self._nodes.asked() as node:
            return await self._keep_alive(node)

    async def _keep_alive(self, node: EtcdNode) -> bool:
        async with asyncio.timeout(self._timeout_s * (1 if self._attempts <= _IMPATIENT else _IMPATIENT)):
            stream = node.lease.keep_alive(self._lease_id)
            try:
                async for answer in stream:
                    self._attempts = 0
                    return bool(answer.TTL > 0)
            finally:
                stream.cancel()
        raise ServiceTimeout("etcd did not answer")

    async def withdraw(self) -> None:
        """See `Presence.withdraw`. Asks other nodes if one does not answer, to spare others the wait for the lease."""

        async def revoke() -> None:
            async with self._nodes.asked() as node:
                await node.lease.revoke(self._lease_id, timeout=TIMEOUT_S)

        await self._nodes.until_one_answers(revoke)


def _unusable(address: EtcdAddress, error: ServiceTimeout) -> str:
    tls = (
        "; if etcd requires TLS, add ca to the address, and usually cert and key"
        if "Socket closed" in str(error)
        else ""
    )
    return f"{error}; endpoints tried: {', '.join(address.endpoints)}{tls}"
