"""Knows in which partitions a queue may have unread messages, so that a new message costs no look at all the others.

Only a single broker hears of each commit. In a cluster, any partition may have such messages.
"""

from collections.abc import Collection

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.admission import Admission


class NewMessages:
    """The partitions that one queue has not read to their ends, and perhaps some more. Not thread-safe."""

    def __init__(self, queue: Queue, admission: Admission) -> None:
        self.partitions = set[int]()
        """The intake removes a partition when it finds nothing unread there."""
        self._queue = queue
        self._admission = admission

        self._commit_number = 0
        """The broker's counter of commits, as it was when `among` last asked for them."""
        self._asked_ms = 0
        """When that was. The partitions that are not in `partitions` had been read to their ends then."""

    def among(self, indexes: Collection[int]) -> Collection[int]:
        """The partitions among `indexes` that may have unread messages, in their order. In a cluster, that is all.

        This first adds the partitions that have had commits since the last call to `partitions`.
        """
        context = self._queue.context
        topic = context.logs.topics.by_name.get(self._queue.state.topic)
        if topic is None or not context.logs.alone:
            return indexes

        arrived_ms = self._admission.arrived_ms  # by partition, a time after which its unread messages have arrived
        for index in context.ends.changed_since(topic, self._commit_number):
            # This partition had no unread messages at the last call, so its new ones have arrived since then.
            if index not in self.partitions and index in arrived_ms:
                arrived_ms[index] = max(arrived_ms[index], self._asked_ms)
            self.partitions.add(index)
        self._commit_number = context.ends.commit_number
        self._asked_ms = context.clock.now_ms()
        return list(filter(self.partitions.__contains__, indexes))

    def forget(self) -> None:
        """Assume that all partitions have unread messages, since the cursors have moved."""
        self._commit_number = 0  # before all commits, so `among` finds that every partition has changed
