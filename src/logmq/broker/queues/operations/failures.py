"""The failures and the activity of an application, across its queues."""

from contextlib import suppress
from typing import NamedTuple

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.operations.local_queues import existing_queues
from logmq.broker.queues.records.task_names import QueuedJobs
from logmq.broker.queues.tools.admin import bring_up_to_date, count_latest
from logmq.broker.queues.tools.failures import list_failures
from logmq.broker.queues.tools.task_history import task_history
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.config.groups import is_task_queue
from logmq.errors import UnknownTopic
from logmq.limits import JOB_SEARCH_TIME_S
from logmq.wire.http.tasks import FailureList, FailuresQuery, TaskHistory


class TasksWithJobs(NamedTuple):
    """The tasks of some queues, each with its number of ready and delayed jobs, by topic.

    `is_complete` is False if the time has run out before all jobs were examined. `is_cut_short` is True if a backlog
    had more jobs than one round examines. In both cases, another call continues the work.
    """

    by_topic: dict[str, dict[str, QueuedJobs]]
    is_complete: bool
    is_cut_short: bool = False


class FailureReports:
    """Works for every group of a cluster, on any broker. Not thread-safe. Callers check the client's rights.

    The methods raise NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(self, coordinators: Coordinators[QueueCoordinator], context: QueueContext) -> None:
        self.coordinators = coordinators
        self._clock = context.clock

    @routed("queues.failures")
    async def failures(
        self,
        group: str,
        topics: list[str],
        task: str | None,
        release: str | None,
        since_ms: int,
        attempts: bool = False,
    ) -> FailureList:
        """The failed jobs or attempts of a group's queues for `topics`, grouped by their causes.

        `task` and `release` are filters, unless they are None. With `attempts`, all failed attempts count, and not only
        the failed jobs.
        """
        queues = existing_queues(self.coordinators.of(group), group, topics)
        if attempts:  # failed attempts are counted from their records, so wait for those that were just made
            await count_latest(queues)
        for served in queues:
            await bring_up_to_date(served, reads_ahead=False)
            await served.results.update_failures()  # the jobs that are retrying or failed now
            await served.results.summaries.count_oldest()  # this finds the oldest release, even if it has no failures
        query = FailuresQuery(group, task=task, release=release, since_ms=since_ms, attempts=attempts)
        found = await list_failures(queues, query, self._clock.now_ms())

        for served in queues:
            served.queue.topic()  # raises if the queue was closed meanwhile, and so has forgotten its jobs
        return found

    @routed("queues.count_stored")
    async def count_stored(self, group: str, topics: list[str]) -> bool:
        """Count the records that an earlier release has stored, for a moment. Returns whether all are counted."""
        queues = existing_queues(self.coordinators.of(group), group, topics)
        await count_latest(queues)
        return not any(served.results.summaries.is_counting for served in queues)

    @routed("queues.task_names")
    async def task_names(self, group: str, topics: list[str]) -> TasksWithJobs:
        """The tasks that have unfinished or failed jobs in a group's task queues, as far as a moment allows to read."""
        of_tasks = [topic for topic in topics if is_task_queue(group, topic)]
        queues = existing_queues(self.coordinators.of(group), group, of_tasks)
        deadline_s = self._clock.monotonic() + JOB_SEARCH_TIME_S
        by_topic = {}
        is_complete = True
        for served in queues:
            with suppress(UnknownTopic):  # the topic has no message yet, or was deleted a moment ago
                is_complete &= await served.task_names.read_until(deadline_s)  # only their messages name the tasks
                by_topic[served.queue.state.topic] = await served.task_names.queued_jobs()
        is_cut_short = any(served.task_names.is_cut_short for served in queues)
        return TasksWithJobs(by_topic, is_complete, is_cut_short)

    @routed("queues.task_history")
    async def history(self, group: str, topics: list[str], task: str | None) -> TaskHistory:
        """How the attempts in these queues have ended in the last 24 hours."""
        queues = existing_queues(self.coordinators.of(group), group, topics)
        await count_latest(queues)
        history = await task_history(queues, task, self._clock.now_ms())

        for served in queues:
            served.queue.topic()  # raises if the queue was closed meanwhile, and so has forgotten its counts
        return history
