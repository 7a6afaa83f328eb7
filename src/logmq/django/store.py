"""The topics of a backend.

    django.queue.<queue>    the jobs of a queue, which the group `django` works on
    django.results          results by id
    django.deferred         the results of tasks that wait for their `run_after`

Retention applies to a whole topic, so one task for next year would otherwise keep all results for a year.
"""

from __future__ import annotations

import math
import time

import logmq
from logmq.django.messages import Call, Result, decode, encode
from logmq.django.options import Options
from logmq.results.namespace import QUEUE_TOPIC_SETTINGS, Namespace
from logmq.results.store import ResultStore

_DEFERRED = "deferred"
_DAY_S = 86_400


class _Queues:
    """Creates each queue before its first job, so that retention keeps the jobs until a worker has started."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._created: set[str] = set()
        namespace.on_loss.append(self._create_again)

    def topic(self, name: str) -> logmq.Topic[bytes]:
        if name not in self._created:
            self._create(name)
            self._created.add(name)
        return self._namespace.topic("queue", name)

    def _create(self, name: str) -> None:
        namespace, topic = self._namespace, self._namespace.topic("queue", name)
        namespace.ensure_topic(topic, QUEUE_TOPIC_SETTINGS)
        namespace.log.queue(namespace.name, topic).create()

    def _create_again(self) -> None:
        for name in list(self._created):
            self._create(name)


class TaskStore:
    """Stores jobs and results. Thread-safe, and usable after a fork. All methods raise LogMQError."""

    def __init__(self, options: Options) -> None:
        self._options = options

    @property
    def namespace(self) -> Namespace:
        """The client of this process, and the names of the topics and the group."""
        return Namespace.of(self._options.url, {"timeout": self._options.timeout_s})

    def queue_topic(self, name: str) -> logmq.Topic[bytes]:
        """The topic of a queue. Both are created if they are missing."""
        return self.namespace.shared(_Queues).topic(name)

    def enqueue(self, call: Call) -> None:
        """Store a call as ready, and then send its job. In the other order, that could overwrite a worker's result."""
        assert call.queue_name is not None
        topic = self.queue_topic(call.queue_name)
        if call.run_after is None:
            self.save(Result(call))
        else:
            wait_days = math.ceil(max(0, call.run_after.timestamp() - time.time()) / _DAY_S)  # retention seldom grows
            lifetime_s = self._options.result_lifetime_s + wait_days * _DAY_S
            self._results.set(_key(call.id), encode(Result(call)), lifetime_s, _DEFERRED)
        topic.send(encode(call), due=call.run_after, priority=call.priority)

    def save(self, result: Result) -> None:
        """Store a result durably."""
        self._results.set(_key(result.call.id), encode(result), self._options.result_lifetime_s)

    def forget_deferred(self, id: str) -> None:
        """Remove the first result of a task with `run_after`, which must not reappear when a later one expires."""
        self._results.set(_key(id), None, self._options.result_lifetime_s, _DEFERRED)

    def load(self, id: str) -> Result | None:
        """The newest result of a call, unless it has expired."""
        key, results = _key(id), self._results
        # The last lookup finds a task that has started between the first two.
        record = results.get(key) or results.get(key, _DEFERRED) or results.get(key)
        return None if record is None else decode(record.value, Result)

    @property
    def _results(self) -> ResultStore:
        return self.namespace.shared(ResultStore)


def _key(id: str) -> bytes:
    return id.encode(errors="backslashreplace")
