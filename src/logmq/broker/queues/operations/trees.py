"""Lists, shows, cancels and retries trees of jobs."""

from contextlib import suppress

from msgspec.structs import replace

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.operations.local_queues import existing_queues
from logmq.broker.queues.operations.preconditions import Preconditions
from logmq.broker.queues.operations.workers import WAIT_SLICE_MS
from logmq.broker.queues.tools.tree_roots import root_jobs
from logmq.broker.queues.tools.tree_waits import tree_waits
from logmq.broker.queues.trees.cancelling import check_state
from logmq.broker.queues.trees.listing import Place
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.errors import LogMQError
from logmq.wire.trees import ListedTreeState, RootJob, TreePage, TreeReport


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

    @routed("queues.trees")
    async def page(
        self, group: str, topics: list[str], state: ListedTreeState | None, cursor: str, count_max: int
    ) -> TreePage:
        """The next trees that have members only in the queues for `topics`, with their details.

        `cursor` is empty, or the `next` of an earlier page.
        """
        coordinator = self.coordinators.of(group)
        after = Place.of(cursor) if cursor else None
        page = await coordinator.trees_of(group).page(topics, state, after, count_max)
        reports = await _with_details(coordinator, group, page.trees)
        await coordinator.log.flush(may_wait=all(report.outcome is None for report in reports))
        return TreePage(reports, page.next)

    async def report(self, group: str, root: str, wait_ms: int = 0, *, with_details: bool = False) -> TreeReport:
        """A tree as it is when it has ended, or after `wait_ms`. The details take a few reads of messages."""
        await self._preconditions.check_exists(group)
        clock = self._context.clock
        deadline_s = clock.monotonic() + wait_ms / 1000
        while True:
            # A long wait is made of several calls, since a call to another broker may take only so long.
            report = await self._report(group, root, min(wait_ms, WAIT_SLICE_MS), with_details)
            wait_ms = round((deadline_s - clock.monotonic()) * 1000)
            if wait_ms <= 0 or report.outcome is not None:  # only a tree that has ended has an outcome
                return report

    @routed("queues.tree")
    async def _report(self, group: str, root: str, wait_ms: int, with_details: bool = False) -> TreeReport:
        """On the group's coordinator, wait up to `wait_ms` for a tree to end, and report what is stored."""
        coordinator = self.coordinators.of(group)
        report = await coordinator.trees_of(group).report(root, wait_ms)
        if with_details:
            (report,) = await _with_details(coordinator, group, [report])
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
        (report,) = await _with_details(coordinator, group, [report])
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


async def _with_details(coordinator: QueueCoordinator, group: str, reports: list[TreeReport]) -> list[TreeReport]:
    """Add to the reports on some trees their root jobs, and why their pending members do not start.

    If messages cannot be read, the reports lack those details, since their counts are still of use.
    """
    topics = sorted({topic for report in reports for topic in report.topics})
    queues = existing_queues(coordinator, group, topics)
    roots: dict[str, RootJob] = {}
    waits: dict[str, str] = {}
    with suppress(LogMQError):
        waits = await tree_waits(queues, coordinator.trees_of(group), reports)
    with suppress(LogMQError):
        roots = await root_jobs(queues, reports)
    return [
        replace(report, root_job=roots.get(report.root, RootJob()), waits_for=waits.get(report.root, report.waits_for))
        for report in reports
    ]
