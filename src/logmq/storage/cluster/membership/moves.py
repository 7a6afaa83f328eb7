"""Which lanes a broker should take, begin to serve or hand over: decided from a view, without I/O or a clock.

no living broker leads the lane          take it, if placement names this broker, or if the broker that it names has not
                                         taken it for a while
its head names this broker               begin: read the lane and serve it
placement names another broker           hand it over, once that broker has been up for a while, so that one which keeps
                                         restarting does not make lanes wander

Placement is a pure function of the living brokers, so that they need not agree on it.

Rendezvous hashing: each broker has a hash for each lane, and the highest wins. When a broker joins, only the lanes that
it wins move; when one leaves, only those that it had. Source: Thaler and Ravishankar, "A Name-Based Mapping Scheme for
Rendezvous", 1996. Hashes alone spread unevenly, so a broker joins under the best of many names.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from hashlib import blake2b

from logmq.limits import CLUSTER_HANDOVER_LANES, GROUP_PARTITION_COUNT
from logmq.storage.cluster.formats import LANE_COUNT
from logmq.storage.cluster.metadata.view import ClusterView
from logmq.storage.cluster.services.services import StoredValue

SETTLED_S = 3.0
"""How long a broker must have been up and not drained before lanes are handed over to it."""
LEADERLESS_MAX_S = 3.0
"""How long a lane may have no leader before any broker takes it."""

_KEPT = 16 * 1024
"""Cached results; every poll needs the same ones."""


@dataclass(frozen=True, slots=True)
class Moves:
    """What a broker should do now."""

    take: Mapping[int, StoredValue | None]
    begin: Mapping[int, StoredValue]
    give: Collection[int]
    receiver: str | None
    """The broker that gets the lanes in `give`."""


@dataclass(slots=True)
class Mover:
    """Decides what to do, and remembers how long the brokers and lanes have been in their state."""

    incarnation: str
    leaving: bool = False
    """This broker is about to stop, and should lead nothing, whatever the KV store says."""
    _seen_since: dict[str, float] = field(default_factory=dict)
    _orphaned_since: dict[int, float] = field(default_factory=dict)

    def moves(self, view: ClusterView, led: Collection[int], now_s: float) -> Moves:
        """What a broker that leads these lanes should do about this view."""
        me = self.incarnation
        candidates = self._candidates(view)
        self._seen_since = {one: self._seen_since.get(one, now_s) for one in view.candidates}
        orphans = view.orphans()
        self._orphaned_since = {lane: self._orphaned_since.get(lane, now_s) for lane in orphans}
        take: dict[int, StoredValue | None] = {}
        if me in candidates:
            for lane, stored in orphans.items():
                if place(lane, candidates) == me or now_s - self._orphaned_since[lane] >= LEADERLESS_MAX_S:
                    take[lane] = stored
        begin = {lane: view.heads[lane] for lane, owner in view.owners.items() if owner == me and lane not in led}
        give, receiver = self._give(candidates, led, now_s)
        return Moves(take, begin, give, receiver)

    def _candidates(self, view: ClusterView) -> tuple[str, ...]:
        """A broker that is stopping keeps its lanes if all others are stopping too, or the lanes would go round."""
        if not self.leaving:
            return view.candidates
        others = tuple(one for one in view.candidates if one != self.incarnation and one not in view.stopping)
        return others or (self.incarnation,)

    def _give(self, candidates: tuple[str, ...], led: Collection[int], now_s: float) -> tuple[list[int], str | None]:
        """The lanes to give to one receiver, at most as many as may pause together."""
        me = self.incarnation
        by_receiver: dict[str, list[int]] = {}
        for lane in sorted(led) if candidates else ():
            receiver = place(lane, candidates)
            if receiver != me and (me not in candidates or self._is_settled(receiver, now_s)):
                by_receiver.setdefault(receiver, []).append(lane)
        if not by_receiver:
            return [], None
        receiver = max(by_receiver, key=lambda one: len(by_receiver[one]))
        return by_receiver[receiver][:CLUSTER_HANDOVER_LANES], receiver

    def _is_settled(self, broker: str, now_s: float) -> bool:
        return now_s - self._seen_since.get(broker, now_s) >= SETTLED_S


@lru_cache(_KEPT)
def place(lane: int, candidates: tuple[str, ...]) -> str:
    """The broker that should lead the lane, out of at least one candidate."""
    return max(candidates, key=lambda one: (_lot(lane, one), one))


def best_name(names: Iterable[str], others: tuple[str, ...]) -> str:
    """The name with which a new broker and at least one other would share the lanes most evenly."""
    owners = [place(lane, others) for lane in range(LANE_COUNT)]
    lots = [_lot(lane, owner) for lane, owner in enumerate(owners)]

    def unevenness_with(name: str) -> int:
        return _unevenness([name if _lot(lane, name) > lots[lane] else owner for lane, owner in enumerate(owners)])

    return min(names, key=unevenness_with)


def _unevenness(owners: list[str]) -> int:
    """The partitions of a topic, and so the coordinators of groups, are in consecutive lanes, so runs count too."""
    ring = owners + owners
    runs = [ring[start : start + GROUP_PARTITION_COUNT] for start in range(0, LANE_COUNT, 4)]
    return sum([count**2 for run in (owners, *runs) for count in Counter(run).values()])


def _lot(lane: int, incarnation: str) -> bytes:
    return blake2b(f"{lane}/{incarnation}".encode(), digest_size=8).digest()
