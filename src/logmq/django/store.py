"""The topics of a backend.

    django.queue.<queue>    the jobs of a queue, which the group `django` works on
    django.results          results by id
    django.deferred         the results of tasks that wait for their `run_after`
    django.declared         whose settings are in force, and which queues have limits from them

Retention applies to a whole topic, so one task for next year would otherwise keep all results for a year.

A result's id is the uuid of its job. The queue's record of that job says how it has ended if no worker has stored that,
but cannot replace the result. A `TaskResult` has more than a record, such as the class of each error, and it lives as
long as `RESULT_EXPIRES` says.

Beside the results, `waited:<id>` has the seconds for which workers that lack the task have snoozed its job. A snooze is
no attempt, so it has no record. job_keys.py has the other keys.
"""

from collections.abc import Sequence
from functools import partial

import logmq
from logmq.api.admin.set_up import QUEUE_TOPIC_SETTINGS
from logmq.api.task_queue.deployments import DELAY_MAX_S
from logmq.django.job_keys import JobKeys
from logmq.django.messages import Call, Result, decode, encode, first_kind, key_of
from logmq.django.options import Options
from logmq.errors import RequestError
from logmq.results.namespace import Namespace
from logmq.results.store import DEFERRED, ResultStore
from logmq.wire.job_records import as_uuid


class _Queues:
    """Creates each queue before its first job, so that retention keeps the jobs until a worker has started."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._created: set[str] = set()

    def topic(self, name: str) -> logmq.Topic[bytes]:
        if name not in self._created or self._namespace.is_check_due(f"queue.{name}"):
            self._create(name)
            self._created.add(name)
        return self._namespace.topic("queue", name)

    def _create(self, name: str) -> None:
        namespace, topic = self._namespace, self._namespace.topic("queue", name)
        namespace.ensure_topic(topic, QUEUE_TOPIC_SETTINGS)
        namespace.log.queue(namespace.name, topic).create()


class TaskStore:
    """Stores jobs and results. Thread-safe, and usable after a fork. All methods raise LogMQError."""

    def __init__(self, options: Options) -> None:
        self._options = options

    @property
    def namespace(self) -> Namespace:
        """The client of this process, and the names of the topics and the group."""
        return Namespace.of(
            self._options.url, {"timeout": self._options.timeout_s, "compression": self._options.compression}
        )

    @property
    def group(self) -> str:
        """The group that works on the queues. Unlike `namespace`, this needs no client."""
        return self._options.url.namespace

    @property
    def job_keys(self) -> JobKeys:
        """The keys that link a task to its job without its uuid."""
        return JobKeys(self._results, self._options)

    def queue_topic(self, name: str) -> logmq.Topic[bytes]:
        """The topic of a queue. Both are created if they are missing."""
        return self.namespace.shared(_Queues).topic(name)

    def queue(self, name: str) -> logmq.Queue[bytes]:
        """The work queue behind one of Django's. It need not exist."""
        namespace = self.namespace
        return namespace.log.queue(namespace.name, namespace.topic("queue", name))

    def enqueue(self, call: Call, headers: Sequence[tuple[str, bytes | None]] = ()) -> None:
        """Store a call as ready, and then send its job. In the other order, that could overwrite a worker's result."""
        assert call.queue_name is not None
        topic = self.queue_topic(call.queue_name)

        self._results.set(key_of(call.id), encode(Result(call)), self._options.first_lifetime_s(call), first_kind(call))
        send = partial(topic.send, encode(call), headers=headers or None, due=call.run_after, priority=call.priority)
        self.namespace.size_limits.retrying(topic.name, send)

    def waited_s(self, call: Call) -> float:
        """For how long a call has been put off, by snoozing its job or by sending it again."""
        assert call.waited_s is not None
        snoozed = self._results.get(key_of(f"waited:{call.id}"))
        return call.waited_s if snoozed is None else max(call.waited_s, float(snoozed.value))

    def save_wait(self, call: Call) -> None:
        """Store the `waited_s` of a call whose job is snoozed, since its message cannot change."""
        # Results may expire sooner than the job comes back.
        lifetime_s = max(self._options.result_lifetime_s, 2 * DELAY_MAX_S)
        self._results.set(key_of(f"waited:{call.id}"), str(call.waited_s).encode(), lifetime_s)

    def job_of(self, result: Result) -> logmq.JobInfo[bytes] | None:
        """The newest job of a call, if that can be found out."""
        call = result.call
        uuid = as_uuid(call.id)
        job_id = result.job_id or self.job_keys.first_job(call) or uuid
        if job_id is None or call.queue_name is None:
            return None

        queue = self.queue(call.queue_name)
        deleted: logmq.JobInfo[bytes] = logmq.JobInfo(job_id, "finished", 0, None, None, None, None)
        try:
            job = queue.job(job_id)
            while not job.in_queue and (moved := self.job_keys.moved_job(call)) and moved != job.id:
                job = queue.job(moved)
        except logmq.UnknownTopic, logmq.UnknownJob:
            return deleted
        except logmq.UnknownQueue, logmq.NotAuthorized:
            return None

        is_replaced = job.uuid not in {None, uuid}  # its topic was deleted, and another job has got its id
        return deleted if is_replaced else job

    def queued(self, id: str) -> Result | None:
        """The call in an unfinished job. It has no result yet if the relay of another project has sent it."""
        if (uuid := as_uuid(id)) is None:
            return None
        try:
            _, job = self.queue("default")._call(lambda admin: admin.search(uuid))
        except RequestError:
            return None
        if job.message is None or not job.in_queue:
            return None
        call = decode(job.message.value, Call)
        return Result(call, job_id=job.id) if call.id == id else None

    def save(self, result: Result) -> None:
        """Store a result durably."""
        self._results.set(key_of(result.call.id), encode(result), self._options.result_lifetime_s)

    def forget_deferred(self, id: str) -> None:
        """Remove the first result of a task with `run_after`, which must not reappear when a later one expires."""
        self._results.set(key_of(id), None, self._options.result_lifetime_s, DEFERRED)

    def load(self, id: str) -> Result | None:
        """The newest result of a call, unless it has expired."""
        key, results = key_of(id), self._results
        # The last lookup finds a task that has started between the first two.
        record = results.get(key) or results.get(key, DEFERRED) or results.get(key)
        return None if record is None else decode(record.value, Result)

    @property
    def _results(self) -> ResultStore:
        return self.namespace.shared(ResultStore)
