"""The disk space that the unfinished jobs of all queues will need when they end (decision 41).

A *namespace* is the name of a group with task queues. Its workers have topics named `<namespace>.<kind>`.
"""

from collections.abc import Collection
from contextlib import suppress
from functools import cache

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.topics import Topics
from logmq.config.groups import is_task_queue
from logmq.errors import LogMQError
from logmq.model import Format
from logmq.storage.engine import PendingWork
from logmq.wire.outcome_topics import OUTCOME_KINDS, OUTCOMES

_RECORD_SIZE = 512
"""A job's record with a small result, its part of the index, and its rows in the state log."""
_BACKEND_RESULT_SIZE = 512
"""Celery and Django also store a result themselves."""


class OutcomeTopics:
    """The topics in which the workers of some namespaces keep their results and bookkeeping.

    A topic is examined only when it is asked for, since a worker may create a topic and write to it at once.
    """

    def __init__(self, topics: Topics) -> None:
        self._topics = topics
        self._names: dict[str, tuple[str, str]] = {}
        """The namespace and the kind of each topic that may be one."""

    def add_namespace(self, namespace: str) -> None:
        """Consider the topics of a group that has a queue of tasks."""
        self._names |= {f"{namespace}.{kind}": (namespace, kind) for kind in OUTCOME_KINDS}

    def has_backend(self, namespace: str) -> bool:
        """Whether Celery or Django uses a namespace. LogMQ's own tasks have only the topic `declared`."""
        return any(self._is_set_up(namespace, kind) for kind in OUTCOME_KINDS if kind != "declared")

    def __contains__(self, name: object) -> bool:
        """Whether workers keep their results or bookkeeping in this topic.

        An operator may have altered the settings by which such a topic is known. So in a namespace that Celery or
        Django uses, any compacted topic with one of the names counts, unless it has another purpose.
        """
        topic = self._topics.by_name.get(str(name))
        if topic is None or topic.name not in self._names:
            return False
        namespace, kind = self._names[topic.name]
        may_be_altered = topic.settings.topic_purpose == "auto" and topic.settings.is_compacted  # by an operator
        return self._is_set_up(namespace, kind) or (may_be_altered and self.has_backend(namespace))

    def _is_set_up(self, namespace: str, kind: str) -> bool:
        """Whether the topic of this kind exists, and has the purpose or the settings that workers give it."""
        topic = self._topics.by_name.get(f"{namespace}.{kind}")
        if topic is None:
            return False
        if topic.settings.topic_purpose != "auto":  # its purpose has been set, so it need not be guessed
            return topic.settings.topic_purpose == OUTCOMES
        # `OUTCOME_KINDS` has the settings with which workers create each kind, and `overrides` the topic's own.
        return any(set_up.matches(topic.overrides) for set_up in OUTCOME_KINDS[kind])


class PendingWorkEstimate:
    """Estimates that space. What one job needs is worked out on demand, and kept until a change. Not thread-safe."""

    def __init__(self, context: QueueContext) -> None:
        self._context = context
        self._cached_versions: object = None
        """The versions of the registry, the settings and the topics for which the cached values are valid."""
        self._cached_job_size_of = cache(self._job_size_of)
        self._cached_job_size_in = cache(self._job_size_in)
        self._outcome_topics = OutcomeTopics(context.logs.topics)
        """Empty until `of` is first called."""

    def of(self, coordinators: Collection[QueueCoordinator]) -> PendingWork:
        """What the queues of these coordinators need."""
        context = self._context
        versions = context.registry.version, context.group_settings.version, context.logs.topics.version
        if versions != self._cached_versions:
            self._cached_versions = versions
            self._cached_job_size_of.cache_clear()
            self._cached_job_size_in.cache_clear()
            self._outcome_topics = self._find_outcome_topics()

        size = 0
        queues = [served for coordinator in coordinators for served in coordinator.active()]  # the others have no jobs
        for served in queues:
            job_size = self._cached_job_size_of(served.queue.state.group, served.queue.state.topic)
            if job_size:
                with suppress(LogMQError):  # the queue or its topic is being deleted
                    size += job_size * _unfinished_count(served)
        return PendingWork(size, self._cached_job_size_in, self._outcome_topics)

    def _find_outcome_topics(self) -> OutcomeTopics:
        """The outcome topics of all groups with a task queue, except for queues that only readers have used."""
        registry = self._context.registry
        topics = OutcomeTopics(self._context.logs.topics)
        for group in registry:
            entries = registry.of_group(group).items()
            if any(is_task_queue(group, topic) and not entry.is_limited for topic, entry in entries):
                topics.add_namespace(group)
        return topics

    def _job_size_of(self, group: str, topic: str) -> int:
        """What one job of a queue needs. Jobs without records need nothing, as snapshots replace their rows."""
        if self._context.registry.is_limited(group, topic):  # only readers of the topic have used the queue
            return 0  # the right to read a topic must not be enough to keep others from writing

        job_size = _RECORD_SIZE if self._context.settings_of(group, topic).keeps_records else 0
        if is_task_queue(group, topic) and self._outcome_topics.has_backend(group):
            job_size += _BACKEND_RESULT_SIZE
        return job_size

    def _job_size_in(self, name: str) -> int:
        """What the jobs of one message need, in all the queues of its topic."""
        topic = self._context.logs.topics.by_name.get(name)
        if topic is None or topic.format is not Format.BATCH:  # in other formats, offsets count bytes, not jobs
            return 0
        entries = self._context.registry.of_topic(name)
        # An entry with another id belongs to an earlier topic with the same name.
        groups = [group for group, entry in entries.items() if entry.topic_id == topic.id]
        return sum([self._cached_job_size_of(group, name) for group in groups])


def _unfinished_count(served: ServedQueue) -> int:
    """The jobs of a queue whose records are not in the results topic yet, including the unread jobs."""
    topic = served.queue.topic()
    state = served.queue.state
    count = len(state.unmoved_results)
    count += sum([served.intake.unread_count(topic, index) for index in range(topic.partition_count)])
    count += sum([jobs.waiting_count + len(jobs.running) for jobs in state.partitions.values()])
    return count
