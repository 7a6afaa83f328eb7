"""`KVStore` on etcd 3.

Every call has a timeout and is sent once: the caller decides what a missing answer means. The keys have a prefix with
the cluster's name, so that several clusters can share an etcd.
"""

from collections.abc import Callable, Iterable, Mapping
from hashlib import sha256
from typing import Any

from etcd3aio._protobuf import Compare  # a comparison of a key's revision has no builder
from etcd3aio.kv import KVService, prefix_range_end
from etcd3aio.maintenance import AlarmType

from logmq.diagnostics.metrics import ClusterMetrics
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import StartupError
from logmq.limits import MIB
from logmq.storage.cluster.services.etcd_nodes import TIMEOUT_S, EtcdAddress, EtcdNode, Nodes, TooLarge
from logmq.storage.cluster.services.etcd_presence import EtcdPresence
from logmq.storage.cluster.services.etcd_space import watch_space
from logmq.storage.cluster.services.lease import RENEWALS
from logmq.storage.cluster.services.services import ServiceRefused, ServiceTimeout, StoredValue, StoreStatus
from logmq.wire.cluster_status import EtcdStatus

_START_TIMEOUT_S = 8.0
"""Nodes that are electing a leader, or have just started, answer within this time."""
_PAGE = 1_000
"""Keys asked for at a time, and by how much fewer if their values are too large for one answer."""
_FEWER = 8
_DEFAULT_QUOTA = 2048 * MIB
"""Assumed for etcd before 3.6, which does not report its quota."""
_WATCH_S = 10.0
"""How long a watch lasts. The next one goes to the node that is in use by then."""


class EtcdKV:
    """A `KVStore` on etcd. Created by `connect`."""

    can_hold_objects = False
    renewals = RENEWALS
    problem_kind = ProblemKind.ETCD

    def __init__(self, nodes: Nodes, prefix: str) -> None:
        self.name = "etcd"
        self.problems = Problems()
        self.identity = ""
        self._nodes = nodes
        self._prefix = prefix
        self._announced: set[str] = set()
        """The announced keys. They count with the revision of their creation, since a new lease rewrites them."""

    @classmethod
    async def connect(cls, url: str) -> EtcdKV:
        """Connect to an address, see `EtcdAddress`.

        Raises: StartupError: the address is invalid, or etcd does not answer as it should.
        """
        address = EtcdAddress.parse(url)
        nodes = Nodes(address)
        kv = cls(nodes, f"/logmq/{address.name}/")

        async def probe() -> None:
            await nodes.log_in()
            await kv._identify()

        try:
            await nodes.until_one_answers(probe, _START_TIMEOUT_S)
        except ServiceTimeout as error:
            await kv.close()
            raise StartupError(_unusable(address, error)) from error
        except BaseException:
            await kv.close()
            raise
        return kv

    async def _identify(self) -> None:
        """Set `KVStore.identity`. Raises: ServiceTimeout."""
        header = await self._header()
        self.identity = sha256(f"{header.cluster_id}{self._prefix}".encode()).hexdigest()[:16]

    async def _header(self) -> Any:
        answer = await self._nodes.ask(lambda node: node.kv.get(self._prefix + "probe", timeout=TIMEOUT_S))
        return answer.header

    def on_break(self, callback: Callable[[], None]) -> None:
        """Do nothing, since etcd never goes back in time while it is in use."""

    async def close(self) -> None:
        """Close the connections."""
        await self._nodes.close()

    async def get(self, key: str) -> StoredValue | None:
        """Read a key's value and revision from etcd; None if the key does not exist. Raises: ServiceTimeout."""
        answer = await self._nodes.ask(lambda node: node.kv.get(self._prefix + key, timeout=TIMEOUT_S))
        return self._stored(key, answer.kvs[0]) if answer.kvs else None

    async def is_current(self, key: str, revision: int) -> bool:
        """Whether a key still has this revision. Unlike `get`, this does not transfer the value."""
        answer = await self._nodes.ask(lambda node: node.kv.get(self._prefix + key, keys_only=True, timeout=TIMEOUT_S))
        return any(one.mod_revision == revision for one in answer.kvs)

    async def revision(self) -> int:
        """etcd's current revision, which changes whenever any key does."""
        return int((await self._header()).revision)

    async def under(self, prefix: str) -> dict[str, StoredValue]:
        """Read all keys that begin with `prefix`, in pages that all have the revision of the first."""
        found: dict[str, StoredValue] = {}
        start, end = (self._prefix + prefix).encode(), prefix_range_end(self._prefix + prefix)
        revision, count = 0, _PAGE
        while True:
            try:
                answer = await self._page(start, end, revision, count)
            except TooLarge:
                if count == 1:
                    raise
                count = max(1, count // _FEWER)
                continue
            revision = revision or answer.header.revision
            for one in answer.kvs:
                key = one.key.decode().removeprefix(self._prefix)
                found[key] = self._stored(key, one)
            if not answer.more:
                return found
            start = answer.kvs[-1].key + b"\0"

    async def _page(self, start: bytes, end: bytes, revision: int, count: int) -> Any:
        return await self._nodes.ask(
            lambda node: node.kv.get(start, end, revision=revision, limit=count, timeout=TIMEOUT_S)
        )

    def _stored(self, key: str, found: Any) -> StoredValue:
        return StoredValue(found.value, found.create_revision if key in self._announced else found.mod_revision)

    def _compare(self, key: str, revision: int) -> Any:
        name = (self._prefix + key).encode()
        if key in self._announced:
            return Compare(result=Compare.EQUAL, target=Compare.CREATE, key=name, create_revision=revision)
        return Compare(result=Compare.EQUAL, target=Compare.MOD, key=name, mod_revision=revision)

    async def commit(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()
    ) -> int | None:
        """Make the changes in one etcd transaction, if every key in `expected` has that revision (0: does not exist).

        Returns the transaction's revision, or None if an expectation did not hold. Raises: ServiceTimeout.
        """
        compares = [self._compare(key, revision) for key, revision in expected.items()]
        operations = [KVService.txn_op_put(self._prefix + key, value) for key, value in puts.items()]
        operations += [KVService.txn_op_delete(self._prefix + key) for key in deletes]
        answer = await self._nodes.ask(lambda node: node.kv.txn(compares, operations, timeout=TIMEOUT_S))
        return int(answer.header.revision) if answer.succeeded else None

    async def watch(self, prefix: str, on_change: Callable[[], None]) -> None:
        """Call `on_change` when etcd has begun to watch, and after each change of a key that begins with `prefix`.

        This returns after `_WATCH_S`, so that the caller watches again in case the watch broke unnoticed.
        """

        async def follow(node: EtcdNode) -> None:
            stream = node.watch(self._prefix + prefix)
            try:
                async for answer in stream:
                    if answer.canceled:
                        break
                    on_change()
            finally:
                stream.cancel()
            raise ServiceTimeout("etcd has ended the watch")

        await self._nodes.follow(follow, _WATCH_S)

    async def lease_left_s(self, key: str) -> float:
        """For how long the lease of an announced key lasts unless it is renewed; 0 if the key is gone."""
        found = await self._nodes.ask(lambda node: node.kv.get(self._prefix + key, timeout=TIMEOUT_S))
        if not found.kvs:
            return 0.0
        answer = await self._nodes.ask(lambda node: node.lease.time_to_live(found.kvs[0].lease, timeout=TIMEOUT_S))
        return max(0.0, float(answer.TTL))

    async def announce(self, key: str, value: bytes, ttl_s: float) -> EtcdPresence:
        """Create a key with a lease, so that etcd deletes the key unless it is renewed within `ttl_s`."""
        self._announced.add(key)
        return await EtcdPresence.create(self._nodes, self._prefix + key, value, ttl_s)

    async def describe(self) -> StoreStatus:
        """How full etcd is, for the status of the cluster."""
        return StoreStatus(etcd=await self.status())

    async def monitor(self, metrics: ClusterMetrics) -> None:
        """Keep etcd's figures in `metrics` up to date, and report when it fills up, until cancelled."""
        await watch_space(self.status, metrics, self.problems)

    async def status(self) -> EtcdStatus:
        """How full the node in use is. Raises: ServiceTimeout."""
        try:
            status = await self._nodes.ask(lambda node: node.maintenance.status(timeout=TIMEOUT_S))
        except ServiceRefused:  # some versions show the status only to root
            answer = await self._nodes.ask(lambda node: node.maintenance.alarms(timeout=TIMEOUT_S))
            return EtcdStatus(is_full=any(one.alarm == AlarmType.NOSPACE for one in answer.alarms))
        is_full = any("NOSPACE" in error for error in status.errors)
        return EtcdStatus(status.dbSizeInUse, status.dbSizeQuota or _DEFAULT_QUOTA, is_full)


def _unusable(address: EtcdAddress, error: ServiceTimeout) -> str:
    tls = (
        "; if etcd requires TLS, add ca to the address, and usually cert and key"
        if "Socket closed" in str(error)
        else ""
    )
    return f"{error}; endpoints tried: {', '.join(address.endpoints)}{tls}"
