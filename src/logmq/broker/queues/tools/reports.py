"""The report of a queue: its counts, partitions, workers and problems."""

import shlex
from collections import Counter

from msgspec.structs import replace

from logmq.broker.queues.core.holds import problems_of
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.unstable import UnstableJobs
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER, JobList
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.ranked_list import RankedList
from logmq.broker.queues.tools.admin import lists_of, unstable_jobs
from logmq.wire.jobs import JobState, PartitionProgress, QueueReport, WorkerReport

_FAILING_ATTEMPTS = 3
"""After so many failed attempts, a job that is retried for ever is reported as a problem."""


def queue_report(served: ServedQueue, *, lists_tasks: bool = False) -> QueueReport:
    """The queue as it is known now. With `lists_tasks`, it has the tasks of each worker. Raises: UnknownTopic."""
    queue = served.queue
    if queue.awaits_topic:
        # The files of the topic are missing, so only the queue's state tells which partitions there are.
        topic = None
        indexes = range(max(queue.state.partitions, default=0) + 1)
        unread = [0] * len(indexes)
    else:
        topic = queue.topic()
        indexes = range(topic.partition_count)
        unread = [served.intake.unread_count(topic, index) for index in indexes]
    partitions = [queue.state.partitions[index] for index in indexes]
    unstable = [unstable_jobs(served, index) for index in indexes]

    oldest_ms = _oldest_ready_ms(partitions, unstable)
    due_ms = _next_due_ms(queue, partitions, unstable)
    holding = list(filter(_has_uncopied_ready_job, partitions))
    hold_problems = [] if topic is None else problems_of(queue, topic, _oldest_ready_ms(holding, unstable))
    workers = _workers(queue, lists_tasks)
    activity = served.results.summaries.activity
    failing_tasks = activity.failing_tasks()
    return QueueReport(
        group=queue.state.group,
        topic=queue.state.topic,
        ready=_count(served, indexes, JobState.READY) + sum(unread),
        delayed=_count(served, indexes, JobState.DELAYED),
        running=sum([len(jobs.running) for jobs in partitions]),
        failed=sum([jobs.failed_count for jobs in partitions]),
        oldest_ready_ms=None if oldest_ms == NEVER else oldest_ms,
        next_due_ms=None if due_ms == NEVER else due_ms,
        dead_letter_topic=served.dead_letters.topic_name(),
        partitions=[_progress(index, partitions[index], unread[index], unstable[index]) for index in indexes],
        workers=workers,
        # A copy, since the queue goes on counting.
        counters=replace(queue.counters, running_counts=list(queue.counters.running_counts)),
        problems=[
            *queue.problems.values(),
            *queue.capacity.backpressure_problems(),
            *hold_problems,
            *queue.outcomes.deadly.problems(),
            *_failing_jobs(queue),
            *_stuck_jobs(queue),
            *_unable_workers(workers),
        ],
        version=queue.state.version,
        paused=queue.state.is_paused,
        rate_limit=queue.settings.rate_max,
        priorities=_ready_by_priority(served, partitions),
        unattended_ms=served.attendance.unattended_ms(oldest_ms),
        put_off=served.unknown_tasks.put_off_count(),
        tasks=activity.report(),
        failing_tasks=failing_tasks,
        broken_tasks=activity.broken_tasks(failing_tasks),
        stalled_tasks=queue.runs.stalled_tasks(),
        waiting=queue.gate.jobs.waiting_count(queue),
        oldest_key_wait_ms=queue.gate.jobs.oldest_key_wait_ms(queue),
    )


def _count(served: ServedQueue, indexes: range, state: JobState) -> int:
    """The number of ready or of delayed jobs in these partitions, without the unread backlog."""
    return sum([jobs.count for index in indexes for jobs in lists_of(served, index, {state})])


def _oldest_ready_ms(partitions: list[PartitionState], unstable: list[UnstableJobs]) -> int:
    """Since when the oldest ready job has been ready; NEVER if there is none."""
    lists = [one for jobs in partitions for one in _ready_lists(jobs)]
    lists += [jobs.ready for jobs in unstable]
    return min([one.lowest_value() for one in lists if one.count], default=NEVER)


def _ready_lists(jobs: PartitionState) -> list[JobList | RankedList]:
    return [jobs.ready, jobs.blocked, *jobs.parked.values()]


def _has_uncopied_ready_job(jobs: PartitionState) -> bool:
    """Whether a ready job keeps its message in the topic. A job that is in a bundle does not."""
    return any(one.first_offset(jobs.copied_end) != NEVER for one in _ready_lists(jobs))


def _next_due_ms(queue: Queue, partitions: list[PartitionState], unstable: list[UnstableJobs]) -> int:
    """When the next delayed job is due; NEVER if there is none."""
    lists = (
        [jobs.delayed for jobs in partitions]
        + [jobs.delayed for jobs in unstable]
        + queue.gate.jobs.delayed_lists(queue)
    )
    return min([one.lowest_value() for one in lists])


def _progress(index: int, jobs: PartitionState, unread_count: int, unstable: UnstableJobs) -> PartitionProgress:
    """Where the unfinished jobs of a partition begin, and how many there are."""
    read_count = jobs.waiting_count + len(jobs.running)
    unstable_count = unstable.ready.count + unstable.delayed.count
    return PartitionProgress(index, jobs.start_offset(), read_count + unread_count + unstable_count)


def _stuck_jobs(queue: Queue) -> list[str]:
    """The problem that jobs keep their keys, because their threads go on after the time limit."""
    state = queue.state
    stuck = queue.runs.stuck_jobs()
    if not stuck:
        return []
    first = min(stuck)
    worker = state.partitions[first.partition].running[first.offset].worker
    others = "" if len(stuck) == 1 else f" (one of {len(stuck)})"
    problem = f"job {first}{others} has exceeded its time limit, and keeps its key until its thread ends"
    return [f"{problem}; to free the key now, restart worker {worker}"]


def _unable_workers(workers: list[WorkerReport]) -> list[str]:
    """The problem that workers take no jobs, if any of them reports that."""
    unable = [worker for worker in workers if worker.profile.problem]
    if not unable:
        return []
    others = "" if len(unable) == 1 else f" (one of {len(unable)})"
    return [f"worker {unable[0].name}{others} takes no jobs, since {unable[0].profile.problem}; see its log"]


def _failing_jobs(queue: Queue) -> list[str]:
    """The problem that jobs keep failing, if the queue retries them forever and so never shows them as failed.

    That applies to all jobs with `never_skips`, and to the jobs with keys if the workers ask to keep those.
    """
    if not (queue.settings.never_skips or queue.workers.keep_keyed):
        return []
    state = queue.state
    # `state.errors` has only the jobs that have failed most recently, so there may be more.
    failing = [
        id for id in state.errors if state.partitions[id.partition].failed_attempts(id.offset) >= _FAILING_ATTEMPTS
    ]
    failing = [id for id in failing if id not in queue.outcomes.deadly.jobs]  # which have their own problem
    if not queue.settings.never_skips:
        failing = [id for id in failing if queue.chains.may_have_key(*id)]
    if not failing:
        return []
    others = "" if len(failing) == 1 else f", as do at least {len(failing) - 1} more"
    effect = "later jobs with the same key wait" if queue.settings.is_ordered else "this queue never gives up on a job"
    command = shlex.join(["logmq", "group", "cancel", state.group, state.topic, str(min(failing))])
    return [f"job {min(failing)} keeps failing{others}, and {effect}; deploy a fix, or skip it with: {command}"]


def _ready_by_priority(served: ServedQueue, partitions: list[PartitionState]) -> dict[int, int]:
    """How many jobs are ready with each priority, the highest first. The default priority 0 is left out."""
    counts = Counter[int]()
    for index, jobs in enumerate(partitions):
        counts.update(served.intake.backlog.count_by_priority(index))  # the unread messages
        if isinstance(jobs.ready, RankedList):  # in a plain list, all jobs have priority 0
            counts.update(jobs.ready.counts())
        for parked in jobs.parked.values():
            counts.update(parked.counts())
    return {priority: count for priority, count in sorted(counts.items(), reverse=True) if priority}


def _workers(queue: Queue, lists_tasks: bool) -> list[WorkerReport]:
    """A queue's workers, each with the number of its running jobs and the start of the oldest."""
    counts = Counter[str]()
    since_ms: dict[str, int] = {}
    for lock in queue.state.locks():
        # Usually a lock has one worker. The keys of `lock.attempts` are the offsets of its jobs.
        holders = lock.by_worker().items() if lock.workers else [(lock.worker, lock.attempts)]
        for name, offsets in holders:
            counts[name] += len(offsets)
            if lock.started_ms < since_ms.get(name, NEVER):
                since_ms[name] = lock.started_ms

    reports = []
    for name, profile in sorted(queue.workers.by_name().items()):
        shown = profile
        if not lists_tasks:
            shown = replace(profile, tasks=None, schedules=None, task_queues=None, task_limits=None)
        reports.append(WorkerReport(name, counts[name], since_ms.get(name), shown))
    return reports
