"""Finds the queues that this broker coordinates."""

from contextlib import suppress

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.tables.coordinators import Coordinators
from logmq.errors import UnknownQueue, UnknownTopic


def local_queues(coordinators: Coordinators[QueueCoordinator]) -> list[ServedQueue]:
    """All queues that this broker coordinates."""
    return [served for coordinator in coordinators.all().values() for served in coordinator]


def existing_queues(coordinator: QueueCoordinator, group: str, topics: list[str]) -> list[ServedQueue]:
    """A group's queues for these topics, without those that were deleted a moment ago."""
    queues = []
    for topic in topics:
        with suppress(UnknownQueue, UnknownTopic):
            queues.append(coordinator.find(group, topic))
    return queues
