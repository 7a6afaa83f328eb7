"""What an operation on queues checks before it is sent to their coordinator."""

from collections.abc import Mapping, Sequence

from logmq.broker.groups.offsets import check_group_name
from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.tables.coordinators import Coordinators
from logmq.errors import InternalTopic, UnknownGroup
from logmq.model import INTERNAL_TOPICS


class Preconditions:
    """Checks names. Once a name has passed, the coordinators are open. Not thread-safe."""

    def __init__(self, coordinators: Coordinators[QueueCoordinator], context: QueueContext) -> None:
        self._coordinators = coordinators
        self._logs = context.logs
        self._registry = context.registry

    async def check_exists(self, group: str) -> None:
        """Check that a group has queues. Raises: UnknownGroup."""
        if not self._registry.of_group(check_group_name(group)):
            if not self._logs.alone:  # another broker may have created it a moment ago
                await self._logs.topics.refresh()
                await self._registry.reload()
            if not self._registry.of_group(group):
                raise UnknownGroup(group)
        await self._coordinators.open()

    async def prepare(self, group: str, topics: Sequence[str] | Mapping[str, object]) -> None:
        """Check the names of queues that may have to be created. Raises: UnknownTopic, InternalTopic."""
        known = self._registry.of_group(group)
        for topic in topics:
            if topic not in known:
                check_group_name(group)
                if topic in INTERNAL_TOPICS:
                    raise InternalTopic(topic)
                await self._logs.topics.find(topic)  # raises if there is no such topic
        await self._coordinators.open()
