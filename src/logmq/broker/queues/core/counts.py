"""Counts the ends of a queue's jobs and attempts, from its changes."""

from __future__ import annotations

from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.state.changes import Failed, Finished, MessagesRead, Requeued
from logmq.broker.queues.state.job_list import packed_count
from logmq.wire.jobs import JOB_BUCKETS_S, QueueCounters


def counters_of(owner: StateOwner) -> QueueCounters:
    """Return new counters for a queue, which listeners to its changes keep up to date from now on."""
    counters = QueueCounters(running_counts=[0] * (len(JOB_BUCKETS_S) + 1))

    def count_finished(change: Finished) -> None:
        """Count finished jobs as done, dead or duplicates."""
        if change.outcome == "done":
            counters.done += len(change.offsets)
        elif change.outcome == "failed":
            counters.dead += len(change.offsets)
        elif change.outcome == "duplicate":
            counters.duplicates += len(change.offsets)

    def count_failed(change: Failed) -> None:
        """Count the jobs as dead that have failed for good."""
        counters.dead += len(change.failures)

    def count_malformed(change: MessagesRead) -> None:
        """Count the jobs as dead that have failed as soon as their messages were read."""
        counters.dead += len(change.failed)

    def count_retried(change: Requeued) -> None:
        """Count the jobs as retried that wait again after a failed attempt."""
        if change.error is not None:
            counters.retried += packed_count(change.jobs)

    owner.after(Finished, count_finished)
    owner.after(Failed, count_failed)
    owner.after(MessagesRead, count_malformed)
    owner.after(Requeued, count_retried)
    return counters
