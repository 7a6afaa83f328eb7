"""Notices that a queue has no worker. That is checked every second, so taking a job costs nothing extra.

Its times are on the `lock_clock`, which stops while the broker is stalled.
"""

from logmq.broker.queues.core.queue import Queue

_ABSENT_S = 3.0
"""After so long without a worker, a queue leaves the places of limits to other queues. A worker may poll this often."""


class Attendance:
    """When a queue last had a worker. Loading it counts as well, since its workers have yet to reconnect."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue

        # For reports.
        self._attended_s = queue.context.lock_clock.monotonic()
        """When the queue last had a worker, or had jobs running or taken."""
        self._taken_count = 0
        """How many jobs the queue had handed out by then."""

        # For the gate.
        self._has_been_asked = False
        """Whether a worker has asked for jobs since the last sample."""
        self._asked_s = self._attended_s
        """When a worker was last connected or asked for jobs."""

    def note_asked(self) -> None:
        """Note that a worker asks for jobs."""
        self._has_been_asked = True
        if not self._queue.workers.have_asked_lately:
            self._set_has_worker(True)

    def _set_has_worker(self, has_worker: bool) -> None:
        """Note that the queue has gained or lost its workers, and have the gate review the places of limits."""
        self._queue.workers.have_asked_lately = has_worker
        self._queue.gate.review_limits()

    def sample(self) -> None:
        """Check whether the queue has a worker now, and tell the gate if that has changed.

        A worker that polls may not be waiting just now, so its requests and its jobs since the last sample count too.
        """
        queue = self._queue
        has_running_jobs = any(jobs.running for jobs in queue.state.partitions.values())
        # A worker with a `problem` is connected, but can run no job at all.
        has_able_worker = any(not demand.request.profile.problem for demand in queue.workers.registered)
        has_worker = has_able_worker or bool(queue.workers.waiting_now())
        now_s = queue.context.lock_clock.monotonic()
        # For reports, the queue is attended as long as its jobs run or are taken.
        if has_worker or has_running_jobs or queue.counters.taken != self._taken_count:
            self._attended_s = now_s
            self._taken_count = queue.counters.taken

        # For the gate, only a worker that is there to take jobs counts.
        if has_worker or self._has_been_asked:
            self._asked_s = now_s
            self._has_been_asked = False
            if not queue.workers.have_asked_lately:
                self._set_has_worker(True)
        elif queue.workers.have_asked_lately and now_s - self._asked_s >= _ABSENT_S:
            self._set_has_worker(False)

    def unattended_ms(self, oldest_ready_ms: int) -> int:
        """For how long the queue has had both a ready job and no worker; 0 while it is paused."""
        context = self._queue.context
        now_s = context.lock_clock.monotonic()
        self.sample()
        if self._queue.state.is_paused:
            return 0

        absent_ms = round((now_s - self._attended_s) * 1000)
        waited_ms = context.clock.now_ms() - oldest_ready_ms
        return max(0, min(absent_ms, waited_ms))
