"""Parks a backlog of jobs that a worker cannot run, reports their tasks, and fails them if no worker comes.

A task is *unknown* if the queue has workers, and none of them has that task. core/parking.py describes the states.
"""

import asyncio

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.core.unfit_jobs import park
from logmq.broker.queues.records.task_names import TaskNames
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.ranked_list import RankedList
from logmq.broker.queues.state.values import JobEnd
from logmq.diagnostics.log_relay import logger
from logmq.limits import JOB_DEPLOYMENT_WAIT_S, JOBS_FAILED_MAX, READ_SIZE, UNKNOWN_TASKS_NAMED_MAX
from logmq.model import TopicMetadata
from logmq.runtime.turns import in_turns
from logmq.wire.jobs import WorkerProfile

_log = logger(__name__)

_FAILED_PER_TURN = 100
_RECONNECT_S = 1.5
"""After a restart of the broker, the worker that has a task may come back a moment later than the others."""
_BUSY_S = 3.0
"""If no worker has had a free slot for this long, the queue reads its waiting jobs to find their tasks."""


class UnknownTasks:
    """Looks after the parked jobs of one queue. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._clock = queue.context.clock

        self._unknown_since_s: dict[str, float] = {}
        """For the tasks of parked jobs, since when the queue has had workers, and all of them have lacked the task."""
        self._failing = queue.background_work("failing the jobs of unknown tasks", self._fail_overdue)

        self._busy_since_s = self._clock.monotonic()
        """When a worker was last seen to have a free slot, or to have taken a job."""
        self._taken_count = 0
        """How many jobs the queue had handed out by then."""

    async def park_ahead(self, topic: TopicMetadata, index: int, profile: WorkerProfile, count: int) -> None:
        """Read a partition's next ready jobs in growing steps, and park those that a worker cannot run.

        This stops after a step that has parked nothing, has freed places of a limit, or has found `count` jobs that the
        worker can run. Raises: as `JobReader.select`.
        """
        queue = self._queue
        jobs = queue.state.partitions[index]
        step_count = count
        while jobs.ready.count:
            _, most_urgent = jobs.most_urgent()
            offsets, _ = most_urgent.front(min(step_count, JOBS_PER_STEP))
            messages = await queue.context.reader.select(topic, index, sorted(offsets), READ_SIZE)
            queue.topic()  # raises if the topic was replaced, or the queue closed, during the read
            unfit = queue.parking.unfit_for(profile, index, messages)
            has_freed_places = park(queue, index, unfit)
            await asyncio.sleep(0)

            fit_count = len(messages.found) - sum(map(len, unfit.values()))
            if not unfit or has_freed_places or fit_count >= count:
                return
            step_count *= 2

    def put_off_count(self) -> int:
        """For reports, how many jobs wait for other code.

        These are the jobs that a worker has snoozed with a reason, that are parked after a refusal, or that are parked
        because no worker has their task.
        """
        queue = self._queue
        # A parking key has a shape only after a refusal.
        lists = [parked for _, key, parked in queue.parking.lists() if key.shape or not queue.workers.can_run(key.task)]
        if not lists:
            return len(queue.state.snooze_reasons)

        count = sum([parked.count for parked in lists])
        for index, offset in queue.state.snooze_reasons:  # count those that are not parked by now
            jobs = queue.state.partitions[index]
            if jobs.delayed.get(offset) or jobs.gated.get(offset) or jobs.ready.get(offset):
                count += 1
        return count

    def lacked_by(self, profile: WorkerProfile) -> list[str]:
        """The tasks of parked jobs that neither this worker nor any running worker has."""
        queue = self._queue
        tasks = dict.fromkeys([key.task for _, key, parked in queue.parking.lists() if parked.count])
        return [task for task in tasks if not (profile.can_run(task) or queue.workers.can_run(task))]

    def tidy(self, task_names: TaskNames) -> None:
        """Note which tasks are unknown, and fail the jobs that have waited too long. Call it every second or so."""
        queue = self._queue
        queue.parking.tidy()
        if queue.parking.refusals.is_in_use:
            queue.parking.offer_again()  # unparks some of the jobs that workers have refused
            queue.wake()  # a refusal may have expired

        parked_tasks = dict.fromkeys([key.task for _, key, _ in queue.parking.lists()])
        unknown = [task for task in parked_tasks if self._is_unknown(task)]
        for task in unknown:
            if task not in self._unknown_since_s:
                log_fields = {"group": queue.state.group, "topic": queue.state.topic}
                _log.warning(
                    "jobs wait up to %g s for a worker with the task %r", JOB_DEPLOYMENT_WAIT_S, task, extra=log_fields
                )

        now_s = self._clock.monotonic()
        self._unknown_since_s = {task: self._unknown_since_s.get(task, now_s) for task in unknown}
        self._tell_workers(now_s, self._unknown_to_busy_workers(task_names, now_s))
        if any(map(self._is_overdue, self._unknown_since_s)):
            self._failing.start()

    def _unknown_to_busy_workers(self, task_names: TaskNames, now_s: float) -> list[str]:
        """The unknown tasks among the ready jobs, once all workers have been busy for `_BUSY_S`; otherwise none.

        Only a take parks jobs, and busy workers make no takes. So this has the tasks read in the background instead.
        """
        queue = self._queue
        workers = queue.workers
        # A worker that lists no tasks is taken to have them all.
        may_lack_tasks = bool(workers.registered) and all(one.request.profile.tasks for one in workers.registered)
        has_free_slots = workers.waiting or queue.is_asleep or queue.counters.taken != self._taken_count
        if has_free_slots or not may_lack_tasks:
            self._busy_since_s = now_s
            self._taken_count = queue.counters.taken
        if now_s - self._busy_since_s < _BUSY_S:
            return []

        task_names.read_in_background()
        return task_names.ready_tasks(self._is_unknown)

    def _tell_workers(self, now_s: float, unparked: list[str]) -> None:
        """Let the workers know which tasks they all lack. They hear of it in the answer to their next heartbeat.

        `unparked` has further unknown tasks, whose jobs have not been parked.
        """
        queue = self._queue
        tasks = [task for task, since_s in self._unknown_since_s.items() if now_s - since_s >= _RECONNECT_S]
        tasks += [task for task in unparked if task not in self._unknown_since_s]
        named = tasks[:UNKNOWN_TASKS_NAMED_MAX]
        if named:
            for demand in queue.workers.registered:
                demand.unknown_tasks[queue.state.topic] = named

    def _is_unknown(self, task: str) -> bool:
        """Whether all workers lack a task. Never true while the queue is paused or has no workers."""
        queue = self._queue
        return bool(queue.workers.registered) and not queue.state.is_paused and not queue.workers.can_run(task)

    def _is_overdue(self, task: str) -> bool:
        """Whether a task has been unknown for so long that its jobs fail."""
        now_s = self._clock.monotonic()
        return now_s - self._unknown_since_s.get(task, now_s) >= JOB_DEPLOYMENT_WAIT_S and self._is_unknown(task)

    async def _fail_overdue(self) -> None:
        """Fail the parked jobs whose tasks have been unknown for `JOB_DEPLOYMENT_WAIT_S`."""
        async for index, key, parked in in_turns(list(self._queue.parking.lists())):
            await self._fail_some(index, key.task, parked)

    async def _fail_some(self, index: int, task: str, parked: RankedList) -> None:
        """If a task is overdue, fail those of its parked jobs that have been ready for `JOB_DEPLOYMENT_WAIT_S`.

        This stops early while too many failed jobs wait for their dead letters.
        """
        queue = self._queue
        ready_by_ms = self._clock.now_ms() - round(1000 * JOB_DEPLOYMENT_WAIT_S)
        error = f"no worker has the task {task!r}"
        start = 0
        while self._is_overdue(task) and parked.lowest_value() <= ready_by_ms:  # the values are the ready times
            offsets = parked.offsets_in(start, NEVER, _FAILED_PER_TURN)
            if not offsets or len(queue.state.partitions[index].failed) >= JOBS_FAILED_MAX:
                return

            entries = filter(None, map(parked.get, offsets))
            for offset, ready_ms, attempts in entries:
                if ready_ms <= ready_by_ms:
                    queue.outcomes.end_unstarted(JobEnd(index, [offset], "failed", attempts, error=error))
            queue.wake()  # for the next jobs of their keys
            start = offsets[-1] + 1
            await asyncio.sleep(0)
