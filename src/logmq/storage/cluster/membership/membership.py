"""`Membership` of a cluster, from this broker's last view of it."""

import secrets
from collections.abc import Callable

from logmq.diagnostics.callbacks import call_each
from logmq.errors import Unavailable
from logmq.model import TopicPartition
from logmq.storage.cluster.formats import SECRET, WAL, lane_of
from logmq.storage.cluster.membership.eviction import Suspicions
from logmq.storage.cluster.membership.store_outage import StoreWatch
from logmq.storage.cluster.metadata.view import ClusterView
from logmq.storage.cluster.services.services import ServiceTimeout
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Node
from logmq.wire.protocol import PROTOCOL

_SECRET_SIZE = 32


class ClusterMembership:
    """Says which brokers the cluster has and which of them leads what, from this broker's last view of it."""

    def __init__(self, node: Node, store: ClusterStore, suspicions: Suspicions, store_watch: StoreWatch) -> None:
        self.is_kv_silent = False
        """Whether a read has had no answer since the last successful poll."""
        self._kv = store.leadership.kv
        self._incarnation = store.leadership.incarnation
        self._suspicions = suspicions
        self._store_watch = store_watch
        self._node = node
        self._store = store
        self._view: ClusterView | None = None
        self._told: object = None
        self._callbacks: list[Callable[[], None]] = []
        self._secret: bytes | None = None

    def see(self, view: ClusterView) -> None:
        """Accept a new view, and run the callbacks if anything has changed."""
        self._view = view
        self.look()

    def look(self) -> None:
        """Run the callbacks if the last view or the lanes led by this broker have changed."""
        led = frozenset(lane for lane in self._store.partitions.lanes if self._store.pipeline.is_open(lane))
        view = self._view
        state = led, None if view is None else (dict(view.owners), dict(view.brokers)), self.protocol
        if state != self._told:
            self._told = state
            self.tell()

    def tell(self) -> None:
        """Run the callbacks."""
        call_each(self._callbacks)

    @property
    def node(self) -> Node:
        """This broker's id and address."""
        return self._node

    def nodes(self) -> list[Node]:
        """This broker and all others in its last view of the cluster, ordered by id."""
        others = [] if self._view is None else [
            one.node for incarnation, one in self._view.brokers.items() if incarnation != self._incarnation
        ]  # fmt: skip
        return sorted([*others, self._node])

    def leader(self, partition: TopicPartition) -> Node | None:
        """The broker that leads the partition's lane; None if there is none, or if the partition is unknown."""
        if self._store.leads(partition):
            return self._node
        spec = self._store.partitions.get(partition)
        if spec is None or self._view is None:
            return None
        owner = self._view.owners.get(lane_of(spec.log_id))
        if owner is None or owner == self._incarnation or owner not in self._view.brokers:
            return None
        return self._view.brokers[owner].node

    def suspect(self, node: Node) -> None:
        """Report that a broker refuses connections, so that its lanes fail over at once if it is dead.

        A drained broker without lanes is not reported: it holds nobody up, and is most likely stopping.
        """
        view = self._view
        if view is None:
            return
        for incarnation, announced in view.brokers.items():
            if announced.node == node and (incarnation not in view.drained or incarnation in view.owners.values()):
                self._suspicions.accuse(incarnation, announced)

    @property
    def is_drained(self) -> bool:
        """Whether this broker was drained in the last view."""
        return self._view is not None and self._incarnation in self._view.drained

    @property
    def protocol(self) -> int:
        """The protocol number of the cluster's lowest member, below which no broker can join any more."""
        return self._store.format_gate.protocol

    @property
    def has_previous_protocol(self) -> bool:
        """Whether brokers of the last release may still be members."""
        return self.protocol < PROTOCOL

    @property
    def outage(self) -> str | None:
        """Why this broker cannot serve: the KV store is silent or full, or the object store unusable. Else None."""
        if self.is_kv_silent:
            return f"{self._kv.name} does not answer"
        if self._store.cluster_metrics.etcd_is_full:
            return f"{self._kv.name} is full"
        do_appends_wait = any(name.startswith(WAL) for name in self._store.pipeline.uploads.stuck)
        if self._store_watch.is_stalled or do_appends_wait:
            return f"{self._store_watch.store_name} cannot be used"
        return None

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback` after any change to brokers, leaders or metadata. The callback must not raise."""
        self._callbacks.append(callback)

    async def secret(self) -> bytes:
        """The bytes that only the brokers of this cluster know. The first broker that needs them makes them.

        Raises: Unavailable.
        """
        if self._secret is None:
            try:
                await self._kv.commit({SECRET: 0}, {SECRET: secrets.token_bytes(_SECRET_SIZE)})
                stored = await self._kv.get(SECRET)
            except ServiceTimeout as error:
                raise Unavailable(f"the cluster's secret cannot be read: {error}") from error
            if stored is None:
                raise Unavailable(f"{self._kv.name} has lost the cluster's secret, as when it is emptied or restored")
            self._secret = stored.value
        return self._secret
