"""`Presence` on etcd: a key that is attached to a lease.

Only etcd's leader hears of renewals. If it freezes and wakes up after another has been elected, it may find that all
leases have expired, and revoke them before it learns that it no longer leads. So after each election the key moves to a
new lease, which the old leader does not know.

Source: https://github.com/etcd-io/etcd/issues/15247
"""

import asyncio
import math
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from etcd3aio._protobuf import Compare
from etcd3aio.kv import KVService

from logmq.storage.cluster.services.etcd_nodes import TIMEOUT_S, EtcdNode, Nodes
from logmq.storage.cluster.services.services import RENEW_TIMEOUTS, ServiceTimeout

_QUICK_ATTEMPTS = 2
"""Attempts to renew a lease after which a node gets more time to answer, as all of them may be busy."""


class _Lease(NamedTuple):
    id: int
    term: int
    """The Raft term in which it was granted."""


class EtcdPresence:
    """Created by `create`."""

    def __init__(self, nodes: Nodes, key: str, revision: int, lease: _Lease, ttl_s: float) -> None:
        self.revision = revision
        self._nodes = nodes
        self._key = key
        self._ttl_s = ttl_s
        self._leases = [lease]
        """Until a move is confirmed, the key may be on the old lease or on the new one, and both are renewed."""
        self._term = lease.term
        """The highest one that a node has reported."""
        self._moving: asyncio.Task[None] | None = None
        self._attempts = 0
        """Since the last answer."""

    @classmethod
    async def create(cls, nodes: Nodes, key: str, value: bytes, ttl_s: float) -> EtcdPresence:
        """Write the key. Raises: ServiceTimeout."""
        lease = await _grant(nodes, ttl_s)
        answer = await nodes.ask(lambda node: node.kv.put(key, value, lease=lease.id, prev_kv=True, timeout=TIMEOUT_S))
        return cls(nodes, key, answer.prev_kv.create_revision or answer.header.revision, lease, ttl_s)

    async def renew(self) -> bool:
        """Renew the key's lease. Returns False if the key is gone for good. After a missing answer, ask all nodes.

        If etcd's leader is cut off, no node answers until the others have elected one. To ask them in turn could then
        spend the rest of the lease on the old leader.
        """
        self._attempts += 1
        has_failed = self._attempts > 1
        if has_failed:
            await self._nodes.ask_all(self._keep_alive)
        else:
            await self._nodes.ask(self._keep_alive)
        self._attempts = 0
        if not self._leases:
            return False

        # A renewal that has waited for the election is answered with the term before it.
        may_have_new_leader = has_failed or self._term > self._leases[0].term
        if (may_have_new_leader or len(self._leases) > 1) and (self._moving is None or self._moving.done()):
            self._moving = asyncio.create_task(self._move())
        return True

    async def _keep_alive(self, node: EtcdNode) -> None:
        """Renew the leases, and forget those that have expired."""
        timeout_s = self._ttl_s / RENEW_TIMEOUTS
        if self._attempts > _QUICK_ATTEMPTS:
            timeout_s *= 2
        async with asyncio.timeout(timeout_s):
            for lease in list(self._leases):
                if not await self._extend(node, lease) and lease in self._leases:
                    self._leases.remove(lease)

    async def _extend(self, node: EtcdNode, lease: _Lease) -> bool:
        stream = node.lease.keep_alive(lease.id)
        try:
            async for answer in stream:
                self._term = max(self._term, answer.header.raft_term)
                return bool(answer.TTL > 0)
        finally:
            stream.cancel()
        raise ServiceTimeout("etcd did not answer")

    async def _move(self) -> None:
        """Attach the key to a new lease, and let the old one expire. A key that is gone never comes back."""
        with suppress(ServiceTimeout):  # the next renewal tries again
            if len(self._leases) > 1:
                lease = self._leases[-1]
            else:
                lease = await _grant(self._nodes, self._ttl_s)
                self._leases.append(lease)

            found = await self._nodes.ask(lambda node: node.kv.get(self._key, timeout=TIMEOUT_S))
            if not found.kvs:
                self._leases = []
                return

            # The comparison also keeps a transaction that arrives late from undoing a later move.
            (stored,) = found.kvs
            unchanged = Compare(
                result=Compare.EQUAL, target=Compare.MOD, key=stored.key, mod_revision=stored.mod_revision
            )
            put = KVService.txn_op_put(stored.key, stored.value, lease=lease.id)
            answer = await self._nodes.ask(lambda node: node.kv.txn([unchanged], [put], timeout=TIMEOUT_S))
            if answer.succeeded:
                self._leases = [lease]

    async def withdraw(self) -> None:
        """Delete the key. If a node does not answer, ask others, to spare other brokers the wait for the lease."""
        if self._moving is not None:
            self._moving.cancel()
        self._leases = []

        async def delete(node: EtcdNode) -> None:
            await node.kv.delete(self._key, timeout=TIMEOUT_S)

        await self._nodes.until_one_answers(partial(self._nodes.ask, delete))


async def _grant(nodes: Nodes, ttl_s: float) -> _Lease:
    answer = await nodes.ask(lambda node: node.lease.grant(math.ceil(ttl_s), timeout=TIMEOUT_S))
    return _Lease(answer.ID, answer.header.raft_term)
