"""Notices that a queue has no worker. It is looked at every second, so taking a job costs nothing extra."""

from __future__ import annotations

from logmq.broker.queues.core.queue import Queue


class Attendance:
    """When a queue last had a worker. Loading it counts as well, since its workers have yet to reconnect."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._attended_s = queue.context.lock_clock.monotonic()
        self._taken_count = 0

    def sample(self) -> None:
        """Look for a worker. One that polls shows only by the jobs that it has taken."""
        queue = self._queue
        is_running = any(jobs.running for jobs in queue.state.partitions.values())
        has_able_worker = any(not demand.request.profile.problem for demand in queue.registered)
        if has_able_worker or queue.waiting_workers() or is_running or queue.counters.taken != self._taken_count:
            self._attended_s = queue.context.lock_clock.monotonic()
            self._taken_count = queue.counters.taken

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
