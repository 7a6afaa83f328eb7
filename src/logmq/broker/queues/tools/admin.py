"""What every tool needs of a queue: a state that is up to date, and the lists that have its jobs."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from logmq.broker.queues.intake.unstable import UnstableJobs
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.partition_state import Jobs
from logmq.limits import JOB_SEARCH_TIME_S
from logmq.model import TopicPartition
from logmq.wire.jobs import JobId, JobState


async def sync_topics(queues: Sequence[ServedQueue]) -> None:
    """Let these queues see all acknowledged messages, with at most one sync. Raises: Unavailable."""
    if not queues:
        return
    logs = queues[0].queue.context.logs
    if not logs.has_sync_interval:  # every acknowledged message is visible already
        return
    topics = filter(None, (logs.topics.by_name.get(one.queue.state.topic) for one in queues))
    await logs.sync_acknowledged(partition for topic in topics for partition in topic.partitions())


def awaits_sync(served: ServedQueue, ids: Iterable[JobId]) -> bool:
    """Whether any of these jobs is acknowledged, but not visible to its queue before the next sync."""
    logs = served.queue.context.logs
    topic = served.queue.state.topic
    return any(logs.awaits_sync(TopicPartition(topic, id.partition), id.offset) for id in ids)


async def bring_up_to_date(served: ServedQueue, *, reads_ahead: bool = True, syncs: bool = True) -> None:
    """Do the background work that is due, so that counts are exact. Raises: UnknownTopic, Unavailable.

    A caller that has called `sync_topics` passes `syncs=False`, or each busy queue would sync again. So does a
    caller that asks only about jobs which are visible.

    Without `reads_ahead`, the queue reads no new messages. Nothing is done while the files of its topic are missing.
    """
    if served.queue.awaits_topic:
        return
    if syncs:
        await sync_topics([served])
    served.queue.advance()
    if reads_ahead:
        await served.intake.read_ahead()
    await served.dead_letters.forget_deleted()
    served.queue.advance()
    while served.queue.timer.has_due_jobs:  # each `advance` moves only some of them
        await asyncio.sleep(0)
        served.queue.topic()
        served.queue.advance()
    await served.queue.gate.catch_up(served.queue)
    served.queue.topic()
    served.intake.tidy()
    served.dead_letters.lookup.report()  # shows a problem while any letter is lost


async def count_latest(queues: Sequence[ServedQueue]) -> None:
    """Bring the activity of these queues up to date before it is reported. Raises: Unavailable.

    This waits a moment for the records of the jobs that have just ended. Then it spends up to `JOB_SEARCH_TIME_S` on
    the records that an earlier release has stored without counting them.
    """
    await asyncio.gather(*[served.results.wait_for_move() for served in queues])
    if queues:
        deadline_s = queues[0].queue.context.clock.monotonic() + JOB_SEARCH_TIME_S
        for served in queues:
            await served.results.summaries.count_until(deadline_s)


def lists_of(served: ServedQueue, index: int, states: Collection[JobState]) -> list[Jobs]:
    """The lists of a partition that have the jobs in these states, including those behind an open transaction."""
    jobs = served.queue.state.partitions[index]
    unstable = unstable_jobs(served, index)
    lists: list[Jobs] = []
    if JobState.READY in states:
        lists += [*jobs.due, unstable.ready]  # `due` has all lists that are shown as ready
    if JobState.DELAYED in states:
        lists += [jobs.delayed, jobs.gated, unstable.delayed]
    if JobState.FAILED in states:
        lists += jobs.buried.values()
    return lists


class DelayedAndWaiting(NamedTuple):
    """The offsets of jobs that a queue holds as `JobState.DELAYED`, by the states that users see."""

    delayed: set[int]
    waiting: set[int]


def delayed_and_waiting(served: ServedQueue, index: int, offsets: list[int]) -> DelayedAndWaiting:
    """Find the delayed and the waiting jobs among these ascending offsets, without reading any message.

    Jobs behind an open transaction are in neither set.
    """
    queue = served.queue
    jobs = queue.state.partitions[index]
    delayed = set(jobs.delayed.get_many(offsets).offsets)
    gated = jobs.gated.get_many(offsets).offsets
    if not gated:
        return DelayedAndWaiting(delayed, waiting=set())

    # The gate lists the jobs that wait only for their due times. Its other jobs are the waiting ones.
    count_max = jobs.gated.count_in(gated[0], gated[-1] + 1)
    entries = queue.gate.jobs.delayed(queue, JobId(index, gated[0]), count_max)
    delayed_at_gate = {offset for offset, _, _ in entries}.intersection(gated)
    return DelayedAndWaiting(delayed | delayed_at_gate, waiting=set(gated) - delayed_at_gate)


def unstable_jobs(served: ServedQueue, index: int) -> UnstableJobs:
    """The jobs of a partition that are behind an open transaction; an empty `UnstableJobs` if there are none."""
    if served.queue.awaits_topic:
        return UnstableJobs(position=0)
    return served.intake.unstable.jobs(index) or UnstableJobs(position=0)
