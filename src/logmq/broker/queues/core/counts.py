"""Counts the ends of a queue's jobs and attempts, from its changes."""

from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.state.changes import Failed, Finished, MessagesRead, Requeued
from logmq.broker.queues.state.job_list import packed_count
from logmq.wire.jobs import JOB_BUCKETS_S, QueueCounters


class Counting:
    """Keeps the counters of one queue up to date, by listening to its changes."""

    def __init__(self, owner: StateOwner) -> None:
        # Attempts are counted by their durations, in these buckets and in one more for all that took longer.
        self.counters = QueueCounters(running_counts=[0] * (len(JOB_BUCKETS_S) + 1))
        owner.after(Finished, self._count_finished)
        owner.after(Failed, self._count_failed)
        owner.after(MessagesRead, self._count_malformed)
        owner.after(Requeued, self._count_retried)

    def _count_finished(self, change: Finished) -> None:
        """Count finished jobs as done, failed or duplicates."""
        if change.outcome == "done":
            self.counters.done += len(change.offsets)
        elif change.outcome == "failed":
            self.counters.failed += len(change.offsets)
        elif change.outcome == "duplicate":
            self.counters.duplicates += len(change.offsets)

    def _count_failed(self, change: Failed) -> None:
        """Count the jobs that have failed for good."""
        self.counters.failed += len(change.failures)

    def _count_malformed(self, change: MessagesRead) -> None:
        """Count the jobs that have failed as soon as their messages were read."""
        self.counters.failed += len(change.failed)

    def _count_retried(self, change: Requeued) -> None:
        """Count the jobs as retried that wait again after a failed attempt."""
        if change.error is not None:
            self.counters.retried += packed_count(change.jobs)
