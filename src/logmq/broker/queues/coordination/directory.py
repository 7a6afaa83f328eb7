"""The queues that one coordinator serves, by group and topic."""

from functools import partial

from logmq.broker.queues.coordination.duplicate_keeper import DuplicateKeeper
from logmq.broker.queues.coordination.group import QueueGroup
from logmq.broker.queues.coordination.roster import Roster
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.serving.polls import Poll
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.queues.trees.trees import Trees
from logmq.broker.waiting import KeyedWaiters
from logmq.errors import (
    NotCoordinator,
    UnknownGroup,
    UnknownQueue,
)


class Directory:
    """The queues and the groups of one partition of the internal topic. Not thread-safe."""

    def __init__(self, log: StateLog, context: QueueContext) -> None:
        self.roster = Roster(context)
        self.queues: dict[tuple[str, str], ServedQueue] = {}
        """By group and topic."""
        self.groups: dict[str, QueueGroup] = {}
        self.duplicate_keepers: dict[ServedQueue, DuplicateKeeper] = {}
        self.polls: set[Poll] = set()
        """The takes that are waiting for jobs. One that resumes a kept poll is in no queue's `take_count`."""
        self.cancellation_waiters = KeyedWaiters[str, None]()
        """By group, the workers that wait to hear of cancelled jobs."""
        self.is_loaded = False
        """Until all queues have been loaded, the gates and the trees see none of them."""
        self._log = log
        self._context = context
        self._logs = context.logs
        self._registry = context.registry
        self._by_group: dict[str, list[ServedQueue]] = {}
        """What `of_group` has found, until a queue is added or removed."""

    # -- finding queues ------------------------------------------------------------------------------------------------

    def find(self, group: str, topic: str) -> ServedQueue:
        """The queue of a group for a topic. Raises: UnknownQueue, UnknownTopic."""
        served = self.queues.get((group, topic))
        if served is None:
            self._logs.topics.get(topic)  # a missing topic is the more useful error
            raise UnknownQueue(group, topic)
        served.queue.topic()  # raises if the topic was replaced, or the queue is closed
        return served

    def of_group(self, group: str, topic: str | None = None) -> list[ServedQueue]:
        """The registered queues of a group in the order of their topics, or only the one for `topic`."""
        entries = self._registry.of_group(group)
        if topic is not None:
            is_served = topic in entries and (group, topic) in self.queues
            return [self.queues[group, topic]] if is_served else []

        queues = self._by_group.get(group, [])
        if len(queues) != len(entries):
            # The list is not cached, or it lacks a queue that is registered.
            queues = [self.queues[group, one] for one in sorted(entries) if (group, one) in self.queues]
            if queues:
                self._by_group[group] = queues
        return queues.copy()

    def group(self, name: str) -> QueueGroup:
        """What the queues of a group share. The group must have a queue, or be about to get one."""
        if name not in self.groups:
            on_cancel = partial(self.cancellation_waiters.wake, [name])  # wakes the group's workers
            self.groups[name] = QueueGroup(name, partial(self._loaded_of_group, name), self._context, on_cancel)
        return self.groups[name]

    def _loaded_of_group(self, group: str) -> list[ServedQueue]:
        """The queues of a group as its gate and its trees see them: none until all queues have been loaded."""
        return self.of_group(group) if self.is_loaded else []

    def trees_of(self, group: str) -> Trees:
        """The trees of a group. Raises: UnknownGroup."""
        if not self.of_group(group):
            raise UnknownGroup(group)
        return self.group(group).trees

    # -- adding and removing them --------------------------------------------------------------------------------------

    def new_queue(self, state: QueueState) -> Queue:
        """Start the queue of a state that has been created or loaded. Call `serve` before the next `await`."""
        group = self.group(state.group)
        context = self._context.of_queue(state, self._log)
        return Queue(state, self._log, context, gate=group.gate, trees=group.trees)

    def serve(self, queue: Queue) -> ServedQueue:
        """Give a new queue its other parts, and let it be found."""
        group = queue.state.group
        served = ServedQueue(queue)
        self.queues[group, queue.state.topic] = served
        self._by_group.pop(group, None)
        self.roster.add(served)
        self.group(group).gate.follow(served)  # the gate listens to the queue's changes
        self.duplicate_keepers[served] = DuplicateKeeper(served, partial(self.of_group, group))
        return served

    def remove(self, served: ServedQueue) -> None:
        """Forget a queue whose entry has been removed, and also its group if that was the last queue."""
        state = served.queue.state
        del self.queues[state.group, state.topic]
        del self.duplicate_keepers[served]
        self._by_group.pop(state.group, None)
        self.roster.remove(served)

        self.group(state.group).drop_parent_keeper()  # it was made for a set of queues that had this one
        if not self._registry.of_group(state.group):
            self.groups.pop(state.group).stop(UnknownGroup(state.group))

    def close(self) -> None:
        """Close all queues, because another broker leads the partition now, or this one is stopping."""
        for (name, _), served in self.queues.items():
            served.close(NotCoordinator(name))
        for name, group in self.groups.items():
            group.stop(NotCoordinator(name))
        # These workers then find the state log closed, and get NotCoordinator.
        self.cancellation_waiters.wake(list(self.cancellation_waiters.by_key))
