"""The cluster events that this broker has seen: brokers that joined, left or died, and failovers."""

import logging
from collections import Counter, deque

from logmq.diagnostics.log_relay import logger
from logmq.limits import CLUSTER_EVENTS_MAX
from logmq.storage.cluster.metadata.view import ClusterView
from logmq.wire.status import ClusterEvent

_log = logger("logmq.storage.cluster.history")

_WORDS = {
    "joined": "a broker has joined the cluster",
    "left": "a broker has left the cluster",
    "died": "a broker died: others take over its lanes",
    "took_over": "a broker has taken over lanes of a dead one",
}


class History:
    """The last events, found by comparing each view with the one before."""

    def __init__(self) -> None:
        self.events: deque[ClusterEvent] = deque(maxlen=CLUSTER_EVENTS_MAX)
        self._last: ClusterView | None = None
        self._addresses: dict[str, str] = {}
        """The addresses of all brokers that live, or that lanes still name."""

    def see(self, view: ClusterView, now_ms: int) -> None:
        """Add and log what is new. A broker that stops in order gives its lanes away and is marked as drained."""
        last, self._last = self._last, view
        self._addresses |= {name: f"{one.node.host}:{one.node.port}" for name, one in view.brokers.items()}
        if last is not None:
            for name in sorted(view.brokers.keys() - last.brokers.keys()):
                self._add("joined", name, 0, now_ms)
            led = Counter(last.owners.values())
            for name in sorted(last.brokers.keys() - view.brokers.keys()):
                died = led[name] > 0 and name not in last.drained
                self._add("died" if died else "left", name, led[name], now_ms)
            taken = Counter(
                (owner, before)
                for lane, owner in view.owners.items()
                if (before := last.owners.get(lane, owner)) != owner
                and before not in view.brokers
                and before not in last.drained
            )
            for (owner, before), count in sorted(taken.items()):
                self._add("took_over", owner, count, now_ms, before)
        named = {*view.brokers, *view.owners.values()}
        self._addresses = {name: address for name, address in self._addresses.items() if name in named}

    def _add(self, event: str, name: str, lanes: int, now_ms: int, of: str | None = None) -> None:
        found = ClusterEvent(now_ms, event, name, self._addresses.get(name), lanes, of)
        self.events.append(found)
        facts = {"broker": name, "address": found.address, "lanes": lanes} | ({} if of is None else {"of": of})
        _log.log(logging.WARNING if event == "died" else logging.INFO, _WORDS[event], extra=facts)
