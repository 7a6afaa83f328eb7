"""Chooses the queue from which a worker takes next, as Redis does: by priority first, and then by the order of queues.

The broker itself compares priorities only within a queue, and serves the queues of a worker in turn.
"""

from contextlib import suppress
from typing import NamedTuple

import logmq
from logmq.results.namespace import Namespace
from logmq.wire.http.queues import PriorityCount, QueueAnswer


class Choice(NamedTuple):
    """The topic of a queue, and how many of its jobs have the highest priority of all."""

    topic: str
    ready: int


class UrgentQueues:
    """With `takes_turns`, equally urgent queues are chosen in turn, and otherwise the first is. Not thread-safe."""

    def __init__(self, namespace: Namespace, *, takes_turns: bool) -> None:
        self._namespace = namespace
        self._takes_turns = takes_turns
        self._last_chosen: str | None = None

    def choose(self, topics: list[str]) -> Choice | None:
        """Ask the broker what is ready in these topics; None if nothing is. Raises: LogMQError."""
        queues: list[QueueAnswer] = []
        with suppress(logmq.UnknownGroup):  # the broker has lost its data
            queues = self._namespace.log._administer(lambda admin: admin.queues_of(self._namespace.name))
        heads = {queue.topic: _most_urgent(queue) for queue in queues if queue.ready and not queue.paused}

        if self._takes_turns and self._last_chosen in topics:
            start = topics.index(self._last_chosen) + 1
            topics = topics[start:] + topics[:start]
        candidates = [topic for topic in topics if topic in heads]
        if not candidates:
            return None
        topic = self._last_chosen = max(candidates, key=lambda topic: heads[topic].priority)  # the first of equals
        return Choice(topic, heads[topic].ready)


def _most_urgent(queue: QueueAnswer) -> PriorityCount:
    """The highest priority among the ready jobs of a queue. The broker's list leaves out the priority 0."""
    usual = PriorityCount(0, queue.ready - sum(one.ready for one in queue.priorities))
    return max((one for one in (usual, *queue.priorities) if one.ready > 0), key=lambda one: one.priority)
