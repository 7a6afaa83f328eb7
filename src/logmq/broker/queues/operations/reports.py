"""Describes whole queues: their counts, their history, and their busiest keys."""

from collections import Counter
from contextlib import suppress

from msgspec.structs import replace

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.operations.local_queues import local_queues
from logmq.broker.queues.operations.preconditions import Preconditions
from logmq.broker.queues.tools.admin import bring_up_to_date, count_latest, sync_topics
from logmq.broker.queues.tools.keys import busiest_keys
from logmq.broker.queues.tools.reports import queue_report
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed, served
from logmq.errors import LogMQError, UnknownGroup, UnknownTopic
from logmq.runtime.turns import in_turns
from logmq.wire.http.queues import KeyList
from logmq.wire.jobs import (
    QueueHistory,
    QueueReport,
)

_REPORTS_PER_TURN = 10


class QueueReports:
    """Works for every group of a cluster, on any broker. Not thread-safe. Callers check the client's rights.

    The methods that take a group also raise InvalidGroupName, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(
        self, coordinators: Coordinators[QueueCoordinator], preconditions: Preconditions, context: QueueContext
    ) -> None:
        self.coordinators = coordinators
        self._preconditions = preconditions
        self._context = context
        self._logs = context.logs
        self._registry = context.registry

    async def reports(
        self, group: str, topic: str | None = None, *, counts_latest: bool = False, lists_tasks: bool = False
    ) -> list[QueueReport]:
        """The queues of a group in the order of their topics, or only the one for `topic`; empty if there is none.

        With `counts_latest`, the outcomes and durations by task are `Activity.totals`, up to this moment.
        With `lists_tasks`, the reports have the tasks of each worker.
        """
        try:
            await self._preconditions.check_exists(group)
        except UnknownGroup:
            return []
        return await self._reports(group, topic, counts_latest, lists_tasks)

    @routed("queues.reports")
    async def _reports(
        self, group: str, topic: str | None = None, counts_latest: bool = False, lists_tasks: bool = False
    ) -> list[QueueReport]:
        """On the group's coordinator, bring the group's queues up to date and return their reports."""
        # The queues are listed anew after each wait, since some may have been created or deleted meanwhile.
        if counts_latest:
            await count_latest(self.coordinators.of(group).of_group(group, topic))
        await sync_topics(self.coordinators.of(group).of_group(group, topic))  # so they see all acknowledged messages

        reports = []
        async for one in in_turns(self.coordinators.of(group).of_group(group, topic), _REPORTS_PER_TURN):
            with suppress(UnknownTopic):  # a queue whose topic is gone is left out
                await bring_up_to_date(one, syncs=False)  # all were synced above
                report = queue_report(one, lists_tasks=lists_tasks)
                if counts_latest:
                    report = replace(report, tasks=await one.results.summaries.activity.totals())
                    if one.queue.closed is not None:  # it has forgotten its counts meanwhile
                        raise one.queue.closed
                reports.append(report)
        return reports

    async def all_reports(self) -> list[QueueReport]:
        """All queues of the cluster, by group and topic. Raises: RetriableError: some cannot be reached."""
        found: list[QueueReport] = []
        router = self.coordinators.router
        if router is not None:
            for reports in await router.call_others(self.reports_here):
                found += reports
        found = await self.reports_here() + found

        if router is not None:  # a coordinator may be silent, or still be loading
            missing_groups = set(self._registry) - {report.group for report in found}
            for group in missing_groups:
                found += await self.reports(group)
        return sorted(found, key=lambda report: (report.group, report.topic))

    @served("queues.reports_here")
    async def reports_here(self) -> list[QueueReport]:
        """The queues that this broker coordinates, without waiting for other brokers or for a backlog."""
        reports = []
        async for one in in_turns(local_queues(self.coordinators)):
            with suppress(LogMQError):  # it was deleted or handed over a moment ago
                # In a cluster, a read may wait for another broker. A topic that is missing cannot be read at all.
                if self._logs.alone and not one.queue.awaits_topic:
                    await one.intake.read_latest()
                one.queue.advance()
                reports.append(queue_report(one))
        return reports

    def taken_counts_here(self) -> Counter[str]:
        """How many jobs this broker has handed out for each group whose queues it has."""
        counts: Counter[str] = Counter()
        for one in local_queues(self.coordinators):
            counts[one.queue.state.group] += one.queue.counters.taken
        return counts

    async def history(self, group: str, topic: str) -> QueueHistory:
        """A queue's attempts over time, since it was loaded. Raises: UnknownGroup, UnknownQueue, UnknownTopic."""
        await self._preconditions.check_exists(group)
        return await self._history(group, topic)

    @routed("queues.history")
    async def _history(self, group: str, topic: str) -> QueueHistory:
        """On the group's coordinator, sample a queue's current counters and return its history."""
        served = self.coordinators.of(group).find(group, topic)
        now_ms = self._context.clock.now_ms()
        served.history.sample(served.queue.counters, now_ms)
        return served.history.report(now_ms)

    async def busiest_keys(self, group: str, topic: str, count_max: int) -> KeyList:
        """The exclusive keys for which the most jobs of a queue wait, each with its first job. Secrets are masked.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic.
        """
        await self._preconditions.check_exists(group)
        return await self._busiest_keys(group, topic, count_max)

    @routed("queues.busiest_keys")
    async def _busiest_keys(self, group: str, topic: str, count_max: int) -> KeyList:
        """On the group's coordinator, find up to `count_max` keys with the longest backlogs in a queue."""
        return await busiest_keys(self.coordinators.of(group).find(group, topic), count_max)
