"""Holds a sender's messages until their partitions are known, and keeps the order of keys that move.

When a topic's keys move to other partitions, the broker refuses what was placed before. Those messages are placed
again, ahead of later ones, which wait until no queue has such messages left.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from logmq.api.arguments.values import Outgoing
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.retry import Retry, full_attempt_s, is_transient
from logmq.api.sending.partition_queue import NOBODY, PartitionQueue, emptied, report_failed
from logmq.api.sending.routing import Route
from logmq.errors import LogMQError, UnknownPartition
from logmq.runtime.background import Tasks

_MOVE_PAUSE_S = 0.01
"""How often messages look whether those that were placed by an earlier layout are out of their way."""


@dataclass(eq=False, slots=True)
class Placer:
    """Passes each message to its sender's `_enqueue`, with its partition. Not thread-safe."""

    _cluster: ClusterClient
    _routes: dict[str, Route]
    _held_by: Tasks
    _busy: set[PartitionQueue]
    _enqueue: Callable[[Route, int, list[Outgoing]], None]
    _flush_soon: Callable[[], None]
    _expire: Callable[[], None]
    _start: Callable[[Coroutine[Any, Any, None], Callable[[], None]], None]
    _new_topics: deque[str] = field(default_factory=deque)
    unplaced: dict[str, list[Outgoing]] = field(default_factory=dict)
    lookups: dict[str, Retry] = field(default_factory=dict)
    """The attempts to look up the topics that have unplaced messages."""

    def add(self, topic: str, messages: list[Outgoing]) -> None:
        """Take messages, which are placed after the topic's earlier ones."""
        if topic in self.unplaced:
            self.unplaced[topic] += messages
        else:
            self.unplaced[topic] = messages
            self._new_topics.append(topic)
            self._flush_soon()

    def place_new(self) -> None:
        """Place the messages that were added in the last turn of the loop, or begin to look up their topics."""
        while self._new_topics:
            self._route(self._new_topics.popleft())

    def place_again(self, queue: PartitionQueue) -> None:
        """Take back all messages of a queue, none of which is stored."""
        route = queue.route
        route.note_refused(queue.layout_version)
        messages = [one for one in queue.take() + emptied(queue.unsent) if one.owner is not NOBODY]
        if route.topic in self.unplaced:
            self.unplaced[route.topic][:0] = messages
        else:
            self.add(route.topic, messages)

    def _route(self, topic: str) -> None:
        route = self._routes.get(topic) or self._routes.setdefault(topic, Route(self._cluster, topic))
        can_place = route.can_place(self.unplaced[topic]) and not self._held_by
        if can_place and not (route.layout_version and self._has_outdated_queues(route)):
            self._place(route)
        else:
            self.lookups.setdefault(topic, self._cluster.retry(f"send to {topic}"))
            self._start(self._route_later(route), partial(self._route, topic))

    async def _route_later(self, route: Route) -> None:
        try:
            await self._held_by.wait()
            while self._has_outdated_queues(route):  # noqa: ASYNC110 - it is rare, and they end in many ways
                await asyncio.sleep(_MOVE_PAUSE_S)
            await self._look_up(route)
            if not route.can_place(self.unplaced[route.topic]):  # messages that came meanwhile may need more
                await self._look_up(route)
        except Exception as error:
            report_failed(self._take_unplaced(route.topic), error)
            return

        # Those that are prepared go ahead, or a steady stream of new keys would hold them up for ever.
        count = 0 if self._has_outdated_queues(route) else route.prepared_count(self.unplaced[route.topic])
        self._place(route, count)

    async def _look_up(self, route: Route) -> None:
        """Refresh a route, unless its messages expire first. Raises: errors that retrying cannot cure."""
        retry = self.lookups[route.topic]
        while self.unplaced[route.topic]:
            try:
                await route.prepare(self.unplaced[route.topic], full_attempt_s(self._cluster.timeout_s))
                return
            except LogMQError as error:
                if not is_transient(error):
                    raise
                pause_s = retry.failed(error)
            self._expire()
            await asyncio.sleep(pause_s if self.unplaced[route.topic] else 0)

    def _has_outdated_queues(self, route: Route) -> bool:
        current = (0, route.layout_version)
        return any(queue.route is route and queue.layout_version not in current for queue in self._busy)

    def _take_unplaced(self, topic: str) -> list[Outgoing]:
        self.lookups.pop(topic, None)
        return self.unplaced.pop(topic)

    def _place(self, route: Route, count: int | None = None) -> None:
        """Place a topic's first `count` single messages and runs, or all. The rest is routed again."""
        messages = self.unplaced[route.topic]
        later: list[Outgoing] = []
        if count is not None:
            later = messages[count:]
            messages = messages[:count]

        misplaced = []
        for partition, placed in route.place(messages).items() if messages else ():
            if partition >= route.partition_count:
                misplaced.append((placed, UnknownPartition(route.topic, partition, route.partition_count)))
            else:
                self._enqueue(route, partition, placed)

        if later:
            if messages:
                self.lookups.pop(route.topic, None)  # the queue has moved, so its time begins again
            self.unplaced[route.topic] = later
            self._new_topics.append(route.topic)
            self._flush_soon()
        else:
            self._take_unplaced(route.topic)  # only now, or another thread could find the sender idle in between
        for placed, error in misplaced:  # last, so that their owners can withdraw the others
            report_failed(placed, error)
