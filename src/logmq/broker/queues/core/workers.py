"""The workers of one queue, and which of them to wake when jobs can start."""

from __future__ import annotations

from itertools import chain
from operator import attrgetter
from typing import TYPE_CHECKING

from logmq.broker.queues.core.batch_timing import next_batch_wait_s
from logmq.broker.queues.core.demand import Demand, RegisteredDemands
from logmq.broker.queues.core.timer import TIMER_MIN_S
from logmq.wire.jobs import JobId, WorkerProfile

if TYPE_CHECKING:
    from logmq.broker.queues.core.queue import Queue

_NO_WORKER = WorkerProfile()


class Workers:
    """The workers that serve one queue. Not thread-safe."""

    __slots__ = ("_queue", "have_asked_lately", "last_taker", "registered", "take_count", "waiting")

    def __init__(self, queue: Queue) -> None:
        self.waiting: dict[Demand, None] = {}
        """The workers that wait and have credit, in the order of their turns. While the queue sleeps, only polls."""
        self.registered: RegisteredDemands = {}
        """The workers with streams, whether they wait or are busy."""
        self.have_asked_lately = False
        """Whether any worker has asked for jobs lately. serving/attendance.py sets it."""
        self.last_taker = _NO_WORKER
        """The worker that has last asked for jobs with a take, as all workers of an ordered queue do."""
        self.take_count = 0
        """The takes that are in progress, whether or not they wait."""
        self._queue = queue

    def add_waiting(self, demand: Demand) -> None:
        """Add a worker's demand to those that wait, which stay sorted by their turns."""
        waiting = self.waiting
        is_in_order = not waiting or next(reversed(waiting)).turn < demand.turn
        waiting[demand] = None
        if not is_in_order:
            self.waiting = dict.fromkeys(sorted(waiting, key=attrgetter("turn")))

    # -- who they are --------------------------------------------------------------------------------------------------

    def waiting_now(self) -> list[Demand]:
        """The demands of the waiting workers, without those that only keep their turns between two polls."""
        return [demand for demand in self.waiting if not demand.is_between_polls]

    def connected(self) -> list[WorkerProfile]:
        """The profiles of the workers that have streams or wait. A worker may be there twice."""
        return [demand.request.profile for demand in chain(self.registered, self.waiting)]

    def by_name(self) -> dict[str, WorkerProfile]:
        """The profiles of the workers, by name. A worker without a stream counts while it waits or holds jobs."""
        found = {}
        for lock in self._queue.state.locks():
            names = lock.by_worker() if lock.workers else [lock.worker]  # several workers may share a lock
            found.update(dict.fromkeys(names, WorkerProfile(lock.release)))  # a lock knows only the release
        for demand in (*self.waiting_now(), *self.registered):
            found[demand.request.worker] = demand.request.profile
        return found

    @property
    def keep_keyed(self) -> bool:
        """Whether the handler of the last taker, or of a registered worker, never gives up on events with keys."""
        if not self._queue.settings.is_ordered:
            return False
        profiles = chain([self.last_taker], (demand.request.profile for demand in self.registered))
        return any(self._queue.state.topic in profile.unskipping for profile in profiles)

    def can_run(self, task: str) -> bool:
        """Whether a worker that still takes jobs can run a task."""
        demands = chain(self.registered, self.waiting_now())
        return any(demand.request.profile.can_run(task) for demand in demands)

    def is_parked_for_nobody(self, id: JobId) -> bool:
        """Whether a job is parked, and no connected worker can run it."""
        parking = self._queue.parking
        key = parking.find(id) if parking.is_in_use else None
        if key is None:
            return False
        return not any(parking.can_run(profile, id.partition, key) for profile in self.connected())

    def first_for_parked(self) -> Demand | None:
        """The first waiting worker that can start a parked job."""
        queue = self._queue
        partitions = queue.state.partitions
        indexes = [index for index, jobs in partitions.items() if jobs.parked and queue.capacity.of_partition(jobs)]
        for demand in self.waiting:
            wanted = demand.request.topics[queue.state.topic]  # None for all partitions
            for index in indexes:
                if (wanted is None or index in wanted) and queue.parking.keys_for(demand.request.profile, index):
                    return demand
        return None

    # -- waking them ---------------------------------------------------------------------------------------------------

    def wake(self) -> None:
        """Wake as many waiting workers as it takes to hand out the available jobs.

        Each woken worker makes a take, and calls this again when that ends. If the rate limit allows no job now, the
        timer is set instead.
        """
        if not self.waiting:
            return
        queue = self._queue
        # Blocked jobs may be waiting for keys that only a take reads. That read counts as one more job to wake a worker
        # for, and so does a parked job that a waiting worker can run.
        needs_keys = queue.lacks_keys and any(jobs.blocked.count for jobs in queue.state.occupied.values())
        worker_for_parked = self.first_for_parked() if queue.parking.is_in_use else None
        wanted_count = queue.capacity.available_count(partitions=None)
        if needs_keys:
            wanted_count += 1
        if worker_for_parked is not None:
            wanted_count += 1
        if not wanted_count:
            return

        allowed_count = min(wanted_count, queue.capacity.of_queue())
        if allowed_count <= 0:
            self._wait_for_rate()
        elif worker_for_parked is not None:
            worker_for_parked.wake()
        else:
            self._wake_for(allowed_count, needs_keys=needs_keys)

    def _wait_for_rate(self) -> None:
        """If the rate limit holds the jobs back, set the timer for when it allows the next job."""
        rate = self._queue.capacity.rate
        wait_s = 0 if rate is None else rate.wait_s()
        if wait_s:
            self._queue.timer.run_within(max(TIMER_MIN_S, wait_s))

    def _wake_for(self, job_count: int, *, needs_keys: bool) -> None:
        """Wake the first workers that can use the jobs, until their credit covers `job_count` jobs.

        A worker whose batch has to wait is skipped, and the timer is set for it. With `needs_keys`, a worker is woken
        even if its partitions have no job, so that its take reads the keys.
        """
        queue = self._queue
        woken = []
        for demand in self.waiting:
            wait_s = next_batch_wait_s(queue, demand.request) if demand.request.batching else 0
            if wait_s:
                queue.timer.run_within(max(TIMER_MIN_S, wait_s))
                continue
            partitions = demand.request.topics[queue.state.topic]  # None for all
            can_use_jobs = partitions is None or needs_keys or queue.capacity.available_count(partitions)
            if can_use_jobs:
                woken.append(demand)
                job_count -= demand.credit
                if job_count <= 0:
                    break

        for demand in woken:  # only now, since a woken worker no longer waits
            demand.wake()
