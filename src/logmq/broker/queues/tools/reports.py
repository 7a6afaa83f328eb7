"""The report of a queue: its counts, partitions, workers and problems."""

import shlex
from collections import Counter

from msgspec.structs import replace

from logmq.broker.queues.core.holds import problems_of
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.ranked_list import RankedList
from logmq.broker.queues.tools.admin import lists_of, unstable_jobs
from logmq.wire.jobs import JobState, PartitionProgress, QueueReport, WorkerReport

_FAILING_ATTEMPTS = 3


def queue_report(served: ServedQueue, *, lists_tasks: bool = False) -> QueueReport:
    """The queue as it is known now. With `lists_tasks`, it has the tasks of each worker. Raises: UnknownTopic."""
    queue = served.queue
    topic = None if served.queue.awaits_topic else served.queue.topic()
    indexes = range(max(queue.state.partitions, default=0) + 1 if topic is None else topic.partition_count)
    partitions = [queue.state.partitions[index] for index in indexes]
    unread = [0 if topic is None else served.intake.unread_count(topic, index) for index in indexes]
    unstable = [unstable_jobs(served, index) for index in indexes]
    ready = [one for index in indexes for one in lists_of(served, index, {JobState.READY})]
    delayed = [one for index in indexes for one in lists_of(served, index, {JobState.DELAYED})]
    timed = [one for jobs in partitions for one in (jobs.ready, jobs.blocked, *jobs.parked.values())]
    timed += [one.ready for one in unstable]
    oldest_ms = min([one.lowest_value() for one in timed if one.count], default=NEVER)
    early = queue.gate.early_jobs(queue)
    timers = [jobs.delayed for jobs in partitions] + [one.delayed for one in unstable] + early
    due_ms = min([one.lowest_value() for one in timers])
    not_read = [count + one.ready.count + one.delayed.count for count, one in zip(unread, unstable, strict=True)]
    hold_problems = [] if topic is None else problems_of(queue, topic, oldest_ms)
    workers = _workers(queue, lists_tasks)
    activity = served.results.summaries.activity
    failing_tasks = activity.failing_tasks()
    return QueueReport(
        group=queue.state.group,
        topic=queue.state.topic,
        ready=sum([one.count for one in ready]) + sum(unread),
        delayed=sum([one.count for one in delayed]),
        running=sum([len(jobs.running) for jobs in partitions]),
        dead=sum([jobs.dead_count for jobs in partitions]),
        oldest_ready_ms=None if oldest_ms == NEVER else oldest_ms,
        next_due_ms=None if due_ms == NEVER else due_ms,
        dead_letter_topic=served.dead_letters.topic_name(),
        partitions=[
            PartitionProgress(index, jobs.start_offset(), jobs.waiting_count + len(jobs.running) + not_read[index])
            for index, jobs in enumerate(partitions)
        ],
        workers=workers,
        counters=replace(queue.counters, running_counts=list(queue.counters.running_counts)),
        problems=[
            *queue.problems.values(),
            *queue.backpressure_problems(),
            *hold_problems,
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
        waiting=queue.gate.waiting_count(queue),
        oldest_key_wait_ms=queue.gate.oldest_key_wait_ms(queue),
    )


def _stuck_jobs(queue: Queue) -> list[str]:
    """The problem that jobs keep their keys, because their threads go on after the time limit."""
    state = queue.state
    if not (stuck := queue.runs.stuck_jobs()):
        return []
    first = min(stuck)
    worker = state.partitions[first.partition].running[first.offset].worker
    others = "" if len(stuck) == 1 else f" (one of {len(stuck)})"
    problem = f"job {first}{others} has exceeded its time limit, and keeps its key until its thread ends"
    return [f"{problem}; to free the key now, restart worker {worker}"]


def _unable_workers(workers: list[WorkerReport]) -> list[str]:
    unable = [worker for worker in workers if worker.profile.problem]
    if not unable:
        return []
    others = "" if len(unable) == 1 else f" (one of {len(unable)})"
    return [f"worker {unable[0].name}{others} takes no jobs, since {unable[0].profile.problem}; see its log"]


def _failing_jobs(queue: Queue) -> list[str]:
    """A queue that never skips a job has no failed ones to show, so it reports those that keep failing."""
    if not (queue.settings.never_skips or queue.keeps_keyed):
        return []
    state = queue.state
    failing = [
        id for id in state.errors if state.partitions[id.partition].failed_attempts(id.offset) >= _FAILING_ATTEMPTS
    ]
    if not queue.settings.never_skips:
        failing = [id for id in failing if queue.chains.may_have_key(*id)]
    if not failing:
        return []
    others = "" if len(failing) == 1 else f", as do at least {len(failing) - 1} more"
    effect = "later jobs with the same key wait" if queue.settings.is_ordered else "this queue never gives up on a job"
    command = shlex.join(["logmq", "group", "cancel", state.group, state.topic, str(min(failing))])
    return [f"job {min(failing)} keeps failing{others}, and {effect}; deploy a fix, or skip it with: {command}"]


def _ready_by_priority(served: ServedQueue, partitions: list[PartitionState]) -> dict[int, int]:
    counts = Counter[int]()
    for index, jobs in enumerate(partitions):
        counts.update(served.intake.backlog.count_by_priority(index))
        if isinstance(jobs.ready, RankedList):
            counts.update(jobs.ready.counts())
        for parked in jobs.parked.values():
            counts.update(parked.counts())
    return {priority: count for priority, count in sorted(counts.items(), reverse=True) if priority}


def _workers(queue: Queue, lists_tasks: bool) -> list[WorkerReport]:
    counts = Counter[str]()
    since_ms: dict[str, int] = {}
    for lock in queue.state.locks():
        for name, offsets in lock.by_worker().items() if lock.workers else ((lock.worker, lock.attempts),):
            counts[name] += len(offsets)
            if lock.started_ms < since_ms.get(name, NEVER):
                since_ms[name] = lock.started_ms
    return [
        WorkerReport(
            name,
            counts[name],
            since_ms.get(name),
            profile if lists_tasks else replace(profile, tasks=None, schedules=None),
        )
        for name, profile in sorted(queue.workers().items())
    ]
