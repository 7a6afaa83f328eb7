"""The state of the cluster in its KV store: the living brokers, the drained ones, and which of them leads what."""

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass

from logmq.storage.cluster.formats import (
    BROKERS,
    CHANGES,
    DRAINS,
    LANE_COUNT,
    LANES,
    OLDEST_FORMAT,
    STOPPING,
    Head,
    decode_head,
)
from logmq.storage.cluster.services.services import KVStore, StoredValue
from logmq.storage.engine import Node
from logmq.wire.protocol import PROTOCOL


@dataclass(frozen=True, slots=True)
class Announcement:
    """What a broker announces about itself while it lives."""

    node: Node
    version: str
    revision: int
    """The revision of its key."""
    machine: str = ""
    """The machine that it runs on, until that is started again, and where it listens there; empty if unknown."""
    protocol: int = PROTOCOL
    """Its protocol number, which is stored as `format`; see upgrade.py."""
    network: str = ""
    """The broker's network namespace on its machine; empty if unknown."""

    @property
    def address(self) -> str:
        """The advertised one."""
        return f"{self.node.host}:{self.node.port}"


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The state of the cluster at about one moment.

    Its parts were read some milliseconds apart, so whatever acts on them must compare what matters in a transaction.
    """

    heads: Mapping[int, StoredValue]
    owners: Mapping[int, str]
    """The incarnation named by each lane's head, which may be dead."""
    brokers: Mapping[str, Announcement]
    """The living brokers, by incarnation."""
    drained: frozenset[str]
    """Incarnations that should lead nothing."""
    left_behind: frozenset[str] = frozenset()
    """Incarnations that seem to be dead, but still have keys."""
    stopping: frozenset[str] = frozenset()
    """The drained incarnations that are about to stop."""

    def decoded_heads(self) -> dict[int, Head]:
        """The heads of all lanes that have ever had a leader, by lane."""
        return {lane: decode_head(stored.value) for lane, stored in sorted(self.heads.items())}

    @property
    def candidates(self) -> tuple[str, ...]:
        """The brokers that may lead: those that are not drained; failing that, those that stay; or else all."""
        living = self.brokers.keys()
        return tuple(sorted(living - self.drained or living - self.stopping or living))

    def orphans(self) -> dict[int, StoredValue | None]:
        """The lanes without a living leader, with their heads."""
        return {
            lane: self.heads.get(lane) for lane in range(LANE_COUNT) if self.owners.get(lane) not in self.brokers
        }  # fmt: skip


async def look(kv: KVStore) -> ClusterView:
    """Read the current state. Raises: OutcomeUnknown."""
    stored, brokers, drains, changes = await asyncio.gather(
        kv.under(LANES), kv.under(BROKERS), kv.under(DRAINS), kv.under(CHANGES)
    )  # fmt: skip
    heads = {int(key.removeprefix(LANES)): one for key, one in stored.items()}
    return ClusterView(
        heads,
        {lane: decode_head(one.value).owner for lane, one in heads.items()},
        {key.removeprefix(BROKERS): announced(one) for key, one in brokers.items()},
        drained := frozenset(key.removeprefix(DRAINS) for key in drains),
        (drained | {key.removeprefix(CHANGES) for key in changes}) - {key.removeprefix(BROKERS) for key in brokers},
        frozenset(key.removeprefix(DRAINS) for key, one in drains.items() if one.value == STOPPING),
    )


def announcement(node: Node, version: str, machine: str = "", network: str = "") -> bytes:
    """The value of a broker's key."""
    facts = {"node_id": node.node_id, "host": node.host, "port": node.port, "version": version, "machine": machine}
    return json.dumps(facts | {"format": PROTOCOL, "network": network}).encode()


def announced(stored: StoredValue) -> Announcement:
    """The contents of a broker's key."""
    facts = json.loads(stored.value or b"{}")
    node = Node(facts.get("node_id", -1), facts.get("host", "?"), facts.get("port", 0))
    return Announcement(
        node,
        facts.get("version", "?"),
        stored.revision,
        facts.get("machine", ""),
        facts.get("format", OLDEST_FORMAT),
        facts.get("network", ""),
    )
