"""The disk space that the unfinished jobs of all queues will need when they end (decision 41)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from contextlib import suppress

from logmq.broker.queues.serving.served import ServedQueue
from logmq.config.groups import is_task_queue
from logmq.errors import LogMQError
from logmq.model import Format
from logmq.storage.engine import PendingWork

_RECORD_SIZE = 512
"""A job's record with a small result, its part of the index, and its rows in the state log."""
_BACKEND_RESULT_SIZE = 512
"""Celery and Django also store a result themselves."""
_BACKEND_TOPICS = (
    "bindings",
    "chord-parts",
    "chords",
    "declared",
    "deferred",
    "exchange",
    "exchange.celery.pidbox",
    "exchange.reply.celery.pidbox",
    "leases",
    "results",
    "revoked",
)
"""The topics of a namespace (results/namespace.py) that their workers write to in order to start and to end tasks."""


def pending_work(queues: Iterable[ServedQueue]) -> PendingWork:
    """Estimate it. Jobs without records need nothing, as snapshots replace their rows in the state log."""
    size = 0
    job_sizes = Counter[str]()
    outcome_topics: set[str] = set()
    for served in queues:
        queue = served.queue
        group = queue.state.group
        name = queue.state.topic
        if queue.context.registry.is_limited(group, name):
            continue  # the right to read a topic must not be enough to keep others from writing

        job_size = _RECORD_SIZE if queue.settings.keeps_records else 0
        if is_task_queue(group, name):
            backend_topics = {f"{group}.{kind}" for kind in _BACKEND_TOPICS}
            outcome_topics |= backend_topics
            if not queue.context.logs.topics.by_name.keys().isdisjoint(backend_topics):  # LogMQ's own tasks have none
                job_size += _BACKEND_RESULT_SIZE
        if not job_size:
            continue

        with suppress(LogMQError):  # the queue or its topic is being deleted
            size += job_size * _unfinished_count(served)
            if queue.topic().format is Format.BATCH:  # the offsets of others count bytes
                job_sizes[name] += job_size
    return PendingWork(size, job_sizes, frozenset(outcome_topics))


def _unfinished_count(served: ServedQueue) -> int:
    topic = served.queue.topic()
    state = served.queue.state
    count = len(state.unmoved_results)
    count += sum([served.intake.unread_count(topic, index) for index in range(topic.partition_count)])
    count += sum([jobs.waiting_count + len(jobs.running) for jobs in state.partitions.values()])
    return count
