"""What groups need from the queues, which are built on top of them."""

from typing import Protocol

from logmq.config.groups import QueueSettings
from logmq.model import TopicMetadata


class GroupQueues(Protocol):
    """The part of `Queues` that groups use."""

    def settings_of(self, group: str) -> QueueSettings:
        """The settings in force for a group."""
        ...

    async def open(self, group: str, topic: str, *, is_kafka: bool = False) -> None:
        """Create a group's queue for a topic, unless it exists."""
        ...

    async def start_at_loss(self, group: str, topic: TopicMetadata) -> None:
        """Replace a Kafka group's queue that the broker has lost."""
        ...

    async def delete(self, group: str) -> None:
        """Delete all queues of a group."""
        ...
