"""Searches the jobs of several queues in all states.

A page merges the logs of messages and of records by time. It ends when it is full or has used up its share
of work, and its cursor has the place that each log has reached, so the broker keeps nothing between pages.

Here, a *place* is a position in a log, and the *cursor* is the search's own, not that of a queue.
"""

import asyncio
from operator import attrgetter

from msgspec.structs import replace

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.lookup.by_id import with_message
from logmq.broker.queues.lookup.states import report_of
from logmq.broker.queues.operations.local_queues import existing_queues
from logmq.broker.queues.operations.search_cursors import cursor_of, key_of, places_in
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.tools.admin import bring_up_to_date
from logmq.broker.queues.tools.needle import Needle
from logmq.broker.queues.tools.prefilter import Prefilter
from logmq.broker.queues.tools.search_logs import Place, SearchedLog
from logmq.broker.queues.tools.search_records import Ended
from logmq.broker.queues.tools.search_unfinished import Unfinished
from logmq.broker.queues.tools.selection import JobSelection
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.errors import InvalidJobRequest
from logmq.limits import JOB_SEARCH_EXAMINED_MAX, JOB_SEARCH_LOGS_MAX, JOB_SEARCH_TIME_S, JOB_SEARCHES_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.http.tasks import FoundJob, FoundJobs
from logmq.wire.jobs import JobId, JobState
from logmq.wire.protocol import CLIENT_TOO_OLD

_DESCRIBED_PER_TURN = 10


class JobSearch:
    """Works for every group of a cluster, on any broker. Not thread-safe. Callers check the client's rights.

    The methods raise InvalidJobRequest, Damaged, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(self, coordinators: Coordinators[QueueCoordinator], context: QueueContext) -> None:
        self.coordinators = coordinators
        self._clock = context.clock
        self._searching = asyncio.Semaphore(JOB_SEARCHES_MAX)
        """Limits how many pages are searched at once."""

    async def page(self, group: str, topics: list[str], wanted: JobSelection, cursor: str, count_max: int) -> FoundJobs:
        """The next jobs of a group's queues for `topics`, the newest first. `cursor` is empty, or an earlier `next`."""
        return await self.select(group, topics, wanted, cursor, count_max, with_reasons=True)

    @routed("queues.select_2")
    async def select(
        self, group: str, topics: list[str], wanted: JobSelection, cursor: str, count_max: int, with_reasons: bool
    ) -> FoundJobs:
        """On the group's coordinator, make one page. `with_reasons` also reads why jobs wait or have failed."""
        if wanted.is_for_protocol_3:
            raise InvalidJobRequest(CLIENT_TOO_OLD)
        queues = existing_queues(self.coordinators.of(group), group, topics)
        await _prepare(queues, wanted, is_first_page=not cursor)

        deadline_s = self._clock.monotonic() + JOB_SEARCH_TIME_S
        places = places_in(cursor) if cursor else None
        # A bulk change (`skips_records`) first asks for no jobs, only for a cursor. That cursor may cover any number of
        # logs, since the change divides it into parts.
        is_start_of_change = wanted.skips_records and count_max <= 0
        logs = await _open_logs(queues, wanted, places, is_limited=not is_start_of_change)
        async with self._searching:
            found = await self._merge(logs, count_max, deadline_s)

        if with_reasons:
            jobs = [await _with_reason(served, job) async for served, job in in_turns(found, _DESCRIBED_PER_TURN)]
        else:
            jobs = [job for _, job in found]
        for served in queues:
            served.queue.topic()  # raises if the queue was closed meanwhile, and so has forgotten its jobs

        logs_left = [log for log in logs if not log.is_exhausted]
        if not logs_left:
            return FoundJobs(jobs, None)
        # The time back to which all logs have been searched. 0 and NEVER mean that a log cannot tell.
        reached_ms = max([log.time_ms for log in logs_left])
        return FoundJobs(jobs, cursor_of(logs_left), reached_ms if 0 < reached_ms < NEVER else None)

    async def _merge(
        self, logs: list[SearchedLog], count_max: int, deadline_s: float
    ) -> list[tuple[ServedQueue, FoundJob]]:
        """Collect the newest matches of all logs, by always continuing in the log whose search is at the latest time.

        The first block of that log is searched even after the deadline, so that every page makes progress.
        """
        found: list[tuple[ServedQueue, FoundJob]] = []
        examined_count = 0
        while len(found) < count_max:
            logs = [log for log in logs if not log.is_exhausted]
            if not logs:
                break
            log = max(logs, key=attrgetter("time_ms"))

            if log.found:
                # With several logs, only one match is taken at a time, since another log may have the next newest.
                count = count_max - len(found) if len(logs) == 1 else 1
                for _ in range(min(count, len(log.found))):
                    _, job = log.found.popleft()
                    found.append((log.served, job))
                continue

            has_done_enough = examined_count >= JOB_SEARCH_EXAMINED_MAX or self._clock.monotonic() >= deadline_s
            if has_done_enough and log.is_started:
                break
            examined_count += await log.search_block()
            await asyncio.sleep(0)
        return found


async def _prepare(queues: list[ServedQueue], wanted: JobSelection, *, is_first_page: bool) -> None:
    """Get the queues ready for a search, as far as that search needs it.

    A filter on failures needs their causes. A bulk change of ready jobs has to wait until workers have given their
    prefetched jobs back, or it would miss those.
    """
    if wanted.needs_failures:
        for served in queues:
            # After a failover, a later page may be the first to ask this coordinator.
            if is_first_page or not served.results.summaries.failed.has_matched_queue:
                await served.results.update_failures()

    # Only bulk changes skip the records of finished jobs.
    cancels_ready_jobs = wanted.skips_records and JobState.READY in wanted.job_states()
    if cancels_ready_jobs:
        for served in queues:
            served.prefetch_rules.pause()  # first all, so that their waits overlap
        for served in queues:
            await served.prefetch_rules.settle()


async def _open_logs(
    queues: list[ServedQueue], wanted: JobSelection, places: dict[int, Place] | None, *, is_limited: bool
) -> list[SearchedLog]:
    """Open the logs that the `places` of a cursor name. With None, bring the queues up to date and open all logs.

    Raises: InvalidJobRequest, if `is_limited` and there are more than `JOB_SEARCH_LOGS_MAX` logs.
    """
    if places is None:
        await asyncio.gather(*map(bring_up_to_date, queues))
    logs = [log for served in queues for log in _logs_of(served, wanted)]
    if places is not None:
        logs = [log for log in logs if key_of(log) in places]
    if is_limited and len(logs) > JOB_SEARCH_LOGS_MAX:
        counted = f"{len(logs)} partitions of jobs and results, and a search covers at most {JOB_SEARCH_LOGS_MAX}"
        raise InvalidJobRequest(f"these queues have {counted}; name a queue")

    starts = places or {}
    await asyncio.gather(*[log.open(starts.get(key_of(log))) for log in logs])
    return logs


def _logs_of(served: ServedQueue, wanted: JobSelection) -> list[SearchedLog]:
    """The logs of a queue that can have matches: the partitions of its topic, and the records of its ended jobs."""
    if wanted.task == served.queue.state.summary.handler:  # every job here is that handler's, so all match
        wanted = replace(wanted, task=None)

    # The prefilter skips the messages that lack the wanted text, without decoding them.
    needle = Needle.of(wanted.words, wanted.argument, wanted.tree)
    prefilter = None if needle is None else Prefilter(served.queue, needle)
    logs: list[SearchedLog] = []
    if wanted.job_states():
        logs += [Unfinished(served, index, wanted, prefilter) for index in range(served.queue.topic().partition_count)]
    if wanted.outcomes() and _has_records(served):
        logs.append(Ended(served, wanted, prefilter))
    return logs


def _has_records(served: ServedQueue) -> bool:
    """Whether a queue has unmoved records or a results topic."""
    return bool(served.queue.state.unmoved_results) or served.results.index() is not None


async def _with_reason(served: ServedQueue, job: FoundJob) -> FoundJob:
    """Add what needs a read: the uuid of the job that holds a waiting job's key, or the error in a dead letter."""
    id = JobId.parse(job.id)
    if job.waits_for:
        explanation = await served.queue.gate.jobs.explain(served.queue, id)
        return replace(job, waits_for=explanation or job.waits_for)
    if job.state != "failed" or job.ended is not None:
        return job

    report = report_of(served, id)
    if report.state is not JobState.FAILED:  # it has moved on since it was found
        return job
    report = await with_message(served, report)
    return replace(job, error=report.error or None)
