"""Durable queues: each is a topic, on which the namespace's group has a work queue."""

from contextlib import suppress

import logmq
from logmq.api.admin.set_up import QUEUE_TOPIC_SETTINGS
from logmq.results.namespace import Namespace
from logmq.wire.http.queues import DESCRIBE_QUEUE, QueueAnswer

_ATTEMPTS = 10_000
"""The highest limit there is. Celery counts retries itself, and expects a broker to deliver a task again at once."""
_GROUP_SETTINGS = ("share.delivery.count.limit", "queue.backoff.ms")
"""Those that `_configure_new_group` sets."""


def _missing() -> suppress:
    return suppress(logmq.UnknownGroup, logmq.UnknownQueue, logmq.UnknownTopic)


class DurableQueues:
    """Creates, counts and deletes them."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._declared: set[str] = set()
        self.message_ttls_ms: dict[str, float] = {}
        """By topic, the `message_ttl` with which this process has declared its queue."""

    def __contains__(self, name: str) -> bool:
        """Whether this process has declared the queue."""
        return name in self._declared

    def exists(self, name: str) -> bool:
        """Whether the broker has the queue."""
        return self._info(name) is not None

    def has_workers(self, name: str) -> bool:
        """Whether any worker holds jobs of the queue, or waits for one."""
        return (info := self._info(name)) is not None and bool(info.workers)

    def declare(self, name: str) -> tuple[int, int]:
        """Create the queue if it is missing. Returns the numbers of its ready jobs and of its workers."""
        if (info := self._info(name)) is None:
            self._configure_new_group(name)
        self._namespace.ensure_topic(self._namespace.topic("queue", name), QUEUE_TOPIC_SETTINGS)
        if info is None:
            self._queue(name).create()
        if not self._declared:
            self._namespace.keep_group_settings(_GROUP_SETTINGS)
        self._declared.add(name)
        return (0, 0) if info is None else (info.ready, len(info.workers))

    def ensure(self, name: str) -> logmq.Topic[bytes]:
        """The topic of a queue, which is declared unless this process has done that recently."""
        if name not in self._declared or self._namespace.is_check_due(f"queue.{name}"):
            self.declare(name)
        return self._namespace.topic("queue", name)

    def purge(self, name: str) -> int:
        """Cancel the jobs that have yet to start. Returns their number."""
        with _missing():
            return self._queue(name).cancel_all("ready", "delayed", "waiting")
        return 0

    def delete(self, name: str, if_unused: bool, if_empty: bool) -> bool:
        """Delete the queue and its topic. Returns False if it does not meet the conditions."""
        info = self._info(name)
        has_jobs = info is not None and any((info.ready, info.delayed, info.waiting, info.running))
        if (if_unused and info and info.workers) or (if_empty and has_jobs):
            return False
        self.forget(name)
        with _missing():
            self._namespace.log.delete_topic(self._namespace.topic("queue", name).name)
        return True

    def forget(self, name: str) -> None:
        """Note that a queue has been deleted, so that its next use creates it again."""
        self._declared.discard(name)
        self._namespace.forget_topic(self._namespace.topic("queue", name).name)

    def _queue(self, name: str) -> logmq.Queue[bytes]:
        return self._namespace.log.queue(self._namespace.name, self._namespace.topic("queue", name).name)

    def _info(self, name: str) -> QueueAnswer | None:
        """Every sender asks this, and `Queue.info` would make it import all the code of workers."""
        request = DESCRIBE_QUEUE(group=self._namespace.name, topic=self._namespace.topic("queue", name).name)
        with _missing():
            return self._namespace.log._administer(lambda admin: admin.call(f"describe queue {name}", request))
        return None

    def _configure_new_group(self, name: str) -> None:
        """Once the group has a queue, its settings are the operator's."""
        if all(one.group != self._namespace.name for one in self._namespace.log.queues()):
            self._queue(name).configure(max_attempts=_ATTEMPTS, backoff=0)
