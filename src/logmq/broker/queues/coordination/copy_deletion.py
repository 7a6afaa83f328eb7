"""Deletes the copies that queues have of the messages which a user deletes from a topic."""

from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.queue_topics import bundles_topic
from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.broker.topic_logs import TopicLogs
from logmq.model import TopicPartition


class CopyDeletion:
    """Takes a deletion to the coordinators of a topic's queues. Not thread-safe."""

    def __init__(self, coordinators: Coordinators[QueueCoordinator], logs: TopicLogs, registry: QueueRegistry) -> None:
        self.coordinators = coordinators
        self._logs = logs
        self._registry = registry

    async def delete_before(self, partition: TopicPartition, offset: int) -> None:
        """Delete all copies of a partition's messages before an offset.

        Durability: they are never handed out again once this returns. Raises: Unavailable.
        """
        topics = self._logs.topics
        if not self._logs.alone:  # a queue creates its topic of bundles before it reads the messages to copy
            await topics.refresh()
        for group in list(self._registry.of_topic(partition.topic)):
            if bundles_topic(group, partition.topic) in topics.by_name:
                await self.coordinators.open()
                await self._delete_before(group, partition.topic, partition.index, offset)

    @routed("queues.delete_copies")
    async def _delete_before(self, group: str, topic: str, index: int, offset: int) -> None:
        """On the group's coordinator, delete the copies of one queue."""
        for served in self.coordinators.of(group).of_group(group, topic):  # none if the queue has been deleted
            await served.bundles.delete_before(index, offset)
