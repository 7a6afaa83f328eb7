"""The keys that link a task to its job without its uuid. They are there for the sake of earlier releases.

    job:<id>       the id of the task's job, such as `0-17`
    moved:<id>     the same, for a task that was sent again instead of being snoozed; only read
    outbox:<id>    the first result of a task from the outbox, with the id of its job

No worker sees a job that is cancelled, or whose last lock expires, so a reader has to ask the queue. Older readers can
ask only by the job's id, and older brokers understand nothing else. Without these keys, they would report such a task
as READY for ever, and would not find a task that has left the outbox but has not started.

They cannot be part of the task's result: a job's id is known only after the send, when a worker may already be writing
that. A relay may also write late, or twice.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

import logmq
from logmq.api.outbox.messages import Message
from logmq.api.outbox.relay import send_all
from logmq.django.messages import Call, Result, decode, encode, first_kind, key_of
from logmq.django.options import Options
from logmq.results.store import DEFERRED, RESULTS, ResultStore, expiry_headers
from logmq.wire.jobs import JobId

PREFIXES = ("job:", "moved:", "outbox:")


class JobKeys:
    """Reads and writes those of one backend. Thread-safe. All methods raise LogMQError."""

    def __init__(self, results: ResultStore, options: Options) -> None:
        self._results = results
        self._options = options

    def save_first_job(self, call: Call, receipt: logmq.Receipt) -> None:
        """Store which job a call has got when it was enqueued."""
        lifetime_s = self._options.first_lifetime_s(call)
        self._results.set(key_of(f"job:{call.id}"), _job_id(receipt).encode(), lifetime_s, first_kind(call))

    def first_job(self, call: Call) -> str | None:
        """The id that `save_first_job` has stored."""
        return self._text(f"job:{call.id}", first_kind(call))

    def forget_deferred(self, id: str) -> None:
        """Remove what `save_first_job` has stored for a task with `run_after`."""
        self._results.set(key_of(f"job:{id}"), None, self._options.result_lifetime_s, DEFERRED)

    def moved_job(self, call: Call) -> str | None:
        """The id of the job that has replaced a call's first job, if a key says so."""
        return self._text(f"moved:{call.id}", RESULTS)

    def save_relayed(self, jobs: Iterable[logmq.Record[bytes]]) -> None:
        """Store the calls in these jobs from the outbox as ready, unless one is too large for that."""
        by_topic = defaultdict[logmq.Topic[bytes], list[Message]](list)
        for job in jobs:
            call = decode(job.value, Call)
            value = encode(Result(call, job_id=_job_id(job)))
            # It must not outlast the result that replaces it.
            start_s = max(one.timestamp() for one in (job.timestamp, call.run_after) if one is not None)
            headers = expiry_headers(start_s + self._options.result_lifetime_s)
            topic = self._results.topic(first_kind(call), self._options.first_lifetime_s(call))
            by_topic[topic].append(Message(call.id, value, key_of(f"outbox:{call.id}"), headers))
        for topic, messages in by_topic.items():
            for refusal in send_all(topic, messages, None).values():
                if not isinstance(refusal, logmq.MessageTooLarge):
                    raise refusal

    def relayed(self, id: str) -> Result | None:
        """What `save_relayed` has stored, unless it has expired."""
        key = key_of(f"outbox:{id}")
        record = self._results.get(key) or self._results.get(key, DEFERRED)
        return None if record is None else decode(record.value, Result)

    def _text(self, key: str, kind: str) -> str | None:
        record = self._results.get(key_of(key), kind)
        return None if record is None else record.value.decode()


def _job_id(sent: logmq.Receipt | logmq.Record[bytes]) -> str:
    return str(JobId(sent.partition, sent.offset))
