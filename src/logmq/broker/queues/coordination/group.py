"""What the queues of one group share."""

from collections.abc import Callable

from logmq.broker.queues.coordination.parent_keeper import ParentKeeper
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.gate import Gate
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.trees.trees import Trees
from logmq.errors import LogMQError


class QueueGroup:
    """The gate and the trees of one group, and the keeper of its parents' results. Not thread-safe."""

    def __init__(
        self, name: str, queues: Callable[[], list[ServedQueue]], context: QueueContext, on_cancel: Callable[[], None]
    ) -> None:
        """`queues` returns those of the group, or none until all of them have been loaded.

        `on_cancel` is called when running jobs may have been cancelled with their tree.
        """
        self._queues = queues
        self.trees = Trees(name, self._open_queues, context, on_ended=self._note_trees_ended, tell_workers=on_cancel)
        self.gate = Gate(name, queues, self.trees, context)
        self._parent_keeper: ParentKeeper | None = None
        """None while the group has no results."""

    def _open_queues(self) -> list[Queue]:
        return [served.queue for served in self._queues() if served.queue.closed is None]

    def _note_trees_ended(self, roots: list[str]) -> None:
        """Tell the gate, which does not exist yet when the trees are created with this callback."""
        self.gate.note_trees_ended(roots)

    def stop(self, error: LogMQError) -> None:
        """Stop all background work of the group. Requests about its trees fail with `error`."""
        self.gate.stop()
        self.trees.close(error)
        self.drop_parent_keeper()

    def tidy_parent_keeper(self, loaded_s: float) -> ParentKeeper | None:
        """Bring the keeper up to date, and return it; None if the group has no results.

        `loaded_s` is the time on the clock of the locks at which the group's queues were loaded.
        """
        queues = self._queues()
        if self._parent_keeper is not None and not self._parent_keeper.is_for(queues):
            self.drop_parent_keeper()
        if not any(served.results.has_topic for served in queues):
            return None

        if self._parent_keeper is None:
            self._parent_keeper = ParentKeeper(queues, self.trees, loaded_s)
        self._parent_keeper.tidy()
        return self._parent_keeper

    def drop_parent_keeper(self) -> None:
        """Close the keeper, which is only for one set of queues. The next `tidy_parent_keeper` makes a new one."""
        if self._parent_keeper is not None:
            self._parent_keeper.close()
        self._parent_keeper = None
