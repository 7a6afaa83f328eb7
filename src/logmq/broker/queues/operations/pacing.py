"""Makes a producer of very many jobs with conditions wait until the queues have examined its earlier jobs.

A queue examines the jobs of a partition in order, and more slowly than a producer can store them. Without the wait, the
job of another customer would lie behind an ever longer stretch of jobs, although none of those can start.
"""

import asyncio
from contextlib import suppress

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.errors import LogMQError
from logmq.limits import QUEUE_CATCH_UP_S


class Pacing:
    """Works for every topic of a cluster, on any broker. Not thread-safe."""

    def __init__(self, coordinators: Coordinators[QueueCoordinator], context: QueueContext) -> None:
        self.coordinators = coordinators
        self._registry = context.registry
        self._membership = context.logs.cluster.membership

    async def wait_for_queues(self, topics: set[str]) -> None:
        """Wait until the queues of these topics have examined the stored jobs, for `QUEUE_CATCH_UP_S` at most."""
        if self._membership.has_previous_protocol:
            return
        queues = [(group, topic) for topic in sorted(topics) for group in self._registry.of_topic(topic)]
        with suppress(TimeoutError):
            async with asyncio.timeout(QUEUE_CATCH_UP_S):
                for group, topic in queues:
                    with suppress(LogMQError):  # the trouble of a queue is no reason to refuse new jobs
                        await self._wait_for_queue(group, topic)

    @routed("queues.wait_for_queue")
    async def _wait_for_queue(self, group: str, topic: str) -> None:
        """On the group's coordinator, wait for one queue. A queue without workers delays no producer."""
        served = self.coordinators.of(group).find(group, topic)
        if served.queue.is_served:
            await served.intake.examine_stored()
