"""Collects from all brokers how far their queues have released some topics, so that retention can delete records.

A queue's *release point* in a partition is the offset before which the queue needs nothing. A *hold* keeps retention
from deleting records beyond that point.
"""

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.holds import Holds, PointsByOwner, may_delete
from logmq.broker.queues.operations.local_queues import local_queues
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import served
from logmq.runtime.turns import in_turns
from logmq.storage.engine import LogStore


class ReleasePoints:
    """Asks the other brokers for their release points, and answers them. Not thread-safe."""

    def __init__(self, coordinators: Coordinators[QueueCoordinator], context: QueueContext, store: LogStore) -> None:
        """`store` must be this broker's own."""
        self.coordinators = coordinators
        self.holds = Holds(context, store, self._all_release_points)
        self._logs = context.logs
        self._registry = context.registry

    async def renew_all_holds(self, topics: list[str]) -> None:
        """Have all brokers ask for the release points of these topics now, if anything may be deleted from them."""
        known = filter(None, map(self._logs.topics.by_name.get, topics))
        names = [topic.name for topic in known if may_delete(topic)]
        if not names:
            return
        await self._renew_holds(names)
        if self.coordinators.router is not None:  # only a cluster has a router
            await self.coordinators.router.call_others(self._renew_holds, names)

    @served("queues.renew_holds")
    async def _renew_holds(self, topics: list[str]) -> None:
        """Ask for the release points of those of these topics that this broker leads."""
        await self.holds.update(topics)

    async def _all_release_points(self, topics: list[str]) -> PointsByOwner:
        """Ask all brokers how far their queues have released these topics."""
        found = await self._release_points(topics)
        router = self.coordinators.router
        if router is None:  # a single broker
            return found

        for answer in await router.call_others(self._release_points, topics):
            for topic, by_group in answer.items():
                for group, offsets in by_group.items():  # two brokers answer while a group moves between them
                    _keep_lower(found[topic], group, offsets)
        return found

    @served("queues.start_offsets")
    async def _release_points(self, topics: list[str]) -> PointsByOwner:
        """Return how far this broker's queues have released these topics."""
        found: PointsByOwner = {topic: {} for topic in topics}
        asked = set(topics)
        owners = [one for one in local_queues(self.coordinators) if self._owns_any(one, asked)]
        async for owner in in_turns(owners):
            for topic, offsets in owner.release_points.get().items():
                if topic in found:
                    _keep_lower(found[topic], owner.queue.state.group, offsets)
        return found

    def _owns_any(self, one: ServedQueue, topics: set[str]) -> bool:
        """Whether a queue reads one of these topics, or writes its results or dead letters there."""
        state = one.queue.state
        return state.topic in topics or not topics.isdisjoint(self._registry.written_by(state.group, state.topic))


def _keep_lower(points: dict[str, dict[int, int]], group: str, offsets: dict[int, int]) -> None:
    """Enter a group's release points for a topic. If the group has some already, the lower ones count."""
    # A partition for which the earlier answer has no point counts as 0, so nothing is deleted there.
    known = points.get(group, offsets)
    points[group] = {index: min(offset, known.get(index, 0)) for index, offset in offsets.items()}
