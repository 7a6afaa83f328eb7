"""Shows, cancels and retries trees of jobs."""

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.operations.preconditions import Preconditions
from logmq.broker.queues.operations.workers import WAIT_SLICE_MS
from logmq.broker.queues.trees.cancelling import check_state
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.wire.trees import TreeReport


class TreeOperations:
    """Works for every group of a cluster, on any broker. Not thread-safe. Callers check the client's rights.

    Durability: what a method returns is stored. The methods raise UnknownGroup, UnknownJob (for the tree),
    NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(
        self, coordinators: Coordinators[QueueCoordinator], preconditions: Preconditions, context: QueueContext
    ) -> None:
        self.coordinators = coordinators
        self._preconditions = preconditions
        self._context = context

    async def report(self, group: str, root: str, wait_ms: int = 0) -> TreeReport:
        """A tree as it is when it has ended, or after `wait_ms`."""
        await self._preconditions.check_exists(group)
        clock = self._context.clock
        deadline_s = clock.monotonic() + wait_ms / 1000
        while True:
            # A long wait is made of several calls, since a call to another broker may take only so long.
            report = await self._report(group, root, min(wait_ms, WAIT_SLICE_MS))
            wait_ms = round((deadline_s - clock.monotonic()) * 1000)
            if wait_ms <= 0 or report.outcome is not None:  # only a tree that has ended has an outcome
                return report

    @routed("queues.tree")
    async def _report(self, group: str, root: str, wait_ms: int) -> TreeReport:
        """On the group's coordinator, wait up to `wait_ms` for a tree to end, and report what is stored."""
        coordinator = self.coordinators.of(group)
        report = await coordinator.trees_of(group).report(root, wait_ms)
        # The report on an open tree is not urgent, and may wait for a commit that is made anyway.
        await coordinator.log.flush(may_wait=report.outcome is None)
        return report

    async def cancel(self, group: str, root: str, if_state: str | None = None) -> TreeReport:
        """Mark a tree as cancelled, unless it is done. Its members are cancelled in the background.

        Also raises WrongJobState, if that would change a tree which is not in `if_state`.
        """
        await self._preconditions.check_exists(group)
        if if_state is not None and self._context.logs.cluster.membership.has_previous_protocol:
            check_state(await self._report(group, root, 0), if_state)  # the coordinator may not know `if_state`
        return await self._cancel(group, root, if_state)

    @routed("queues.cancel_tree")
    async def _cancel(self, group: str, root: str, if_state: str | None = None) -> TreeReport:
        """On the group's coordinator, mark a tree as cancelled, and return its report once that is stored."""
        coordinator = self.coordinators.of(group)
        report = await coordinator.trees_of(group).cancel(root, if_state)
        await coordinator.log.flush()
        return report

    async def retry(self, group: str, root: str, request_id: str = "") -> int:
        """Retry a tree's failed members, and the jobs that have failed with the tree. Returns their number.

        A call that repeats the `request_id` of a successful call gets that call's result.
        Also raises InvalidJobRequest, if the tree was cancelled.
        """
        await self._preconditions.check_exists(group)
        return await self._retry(group, root, request_id)

    @routed("queues.retry_tree", once=True)
    async def _retry(self, group: str, root: str, request_id: str) -> int:
        """On the group's coordinator, retry the failed jobs of a tree, and return their number."""
        return await self.coordinators.of(group).jobs.retry_tree(group, root, request_id)
