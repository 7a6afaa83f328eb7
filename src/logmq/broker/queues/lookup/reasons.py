"""Says why a job has not started. Every client, command and page shows this text. This module does no I/O."""

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.lookup.keys import keys_of_job
from logmq.records.job_keys import NO_KEY
from logmq.values.dates import utc_text
from logmq.wire.jobs import JobId, JobReport, JobState, WorkerProfile


def wait_reason(queue: Queue, job: JobReport) -> str:
    """A sentence such as `it is ready, but its queue is paused`; empty unless the job is ready or delayed."""
    if job.state is JobState.DELAYED:
        return _why_delayed(queue, job)
    if job.state is not JobState.READY:
        return ""

    task = job.identity().task
    lasting = lasting_obstacles(queue, job, task)
    if lasting:
        return f"it is ready, but {', and '.join(lasting)}"
    temporary = _own_obstacle(queue, job) or queue.capacity.limit_reached(job.id.partition)
    if temporary:
        return f"it is ready, but {temporary}"
    if any(_can_run(queue, demand.request.profile, job.id, task) for demand in queue.workers.waiting_now()):
        return "it is ready, and a worker is free for it"
    if any(_can_run(queue, demand.request.profile, job.id, task) for demand in queue.workers.registered):
        return "it is ready, but all workers that can run it are busy"
    # A worker without a stream is known only by its locks, which outlast the worker.
    return "it is ready, but the workers that hold other jobs are busy or have died"


def _why_delayed(queue: Queue, job: JobReport) -> str:
    """Say what a delayed or waiting job waits for: other jobs, or its due time."""
    if job.waits_for:
        return f"it waits for {job.waits_for}"
    assert job.time_ms is not None
    delayed = f"it is delayed until {utc_text(job.time_ms)}"
    # Empty unless the key of the job's limit is paused.
    pause = queue.gate.rates.pauses.describe(queue.state.partitions[job.id.partition], job.id.offset)
    if job.snooze_reason or pause:
        return f"{delayed}; {job.snooze_reason or pause}"
    return f"{delayed}, since attempt {job.attempts} has failed" if job.attempts else delayed


def lasting_obstacles(queue: Queue, job: JobReport, task: str | None) -> list[str]:
    """What keeps a ready job from starting until somebody acts: a pause, or the lack of a suitable worker."""
    obstacles = ["its queue is paused"] if queue.state.is_paused else []
    workers = queue.workers.by_name().values()
    fit = [worker for worker in workers if _can_run(queue, worker, job.id, task)]
    if not workers:
        obstacles.append("no worker serves its queue")
    elif not any(worker.can_run(task) for worker in workers):
        obstacles.append(f"no worker of its queue has the task {task!r}")
    elif not fit:
        obstacles.append(job.snooze_reason or "no worker of its queue can run it")
    elif all(worker.problem for worker in fit):  # a worker says there why it takes no jobs
        obstacles.append(f"no worker for it takes jobs: one reports that {fit[0].problem}")
    return obstacles


def _own_obstacle(queue: Queue, job: JobReport) -> str:
    """What holds back this ready job in particular; empty if nothing does."""
    id = job.id
    jobs = queue.state.partitions[id.partition]
    if jobs.unreadable.get(id.offset):
        return "its message cannot be read"
    if jobs.blocked.get(id.offset) or queue.chains.is_follower(*id):
        return "an earlier job with the same key has not ended"
    pause = queue.gate.rates.pauses.describe(jobs, id.offset)
    if pause:
        return pause
    if jobs.paced.get(id.offset):
        return _rate_obstacle(queue, job)
    return ""


def _rate_obstacle(queue: Queue, job: JobReport) -> str:
    """Say which rate holds a job back. That is the rate of the job that has started last, which may not be its own."""
    index, offset = job.id
    jobs = queue.state.partitions[index]
    # A rate is kept as the seconds between two starts, where 0 means no rate.
    own_s = queue.gate.numbers.interval_s(jobs, offset)
    interval_s = queue.gate.rates.last_interval_s(jobs.limit_keys.key_of(offset) or NO_KEY) or own_s

    limit = keys_of_job(queue, job.id, job.record).limit
    key = "its key" if limit is None else f"its key in the limit {limit.name!r}"
    if not interval_s:  # an override has just been cleared, or a pause has just ended
        return f"{key} is about to admit it"
    rate = f"{1 / interval_s:.3g} per second"
    if queue.gate.numbers.override_of(jobs, offset).rate is not None:
        return f"{key} is at the rate that an operator has set ({rate})"
    if interval_s != own_s:
        return f"{key} is at the rate of an earlier job ({rate})"
    return f"{key} is at its rate ({rate})"


def _can_run(queue: Queue, worker: WorkerProfile, id: JobId, task: str | None) -> bool:
    """Whether a worker has a job's task, and for a parked job also the code that other workers have lacked."""
    parking_key = queue.parking.find(id)
    if parking_key is None:  # the job is not parked
        return worker.can_run(task)
    return queue.parking.can_run(worker, id.partition, parking_key)
