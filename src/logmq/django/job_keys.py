"""The keys that link a task to its job without its uuid.

    job:<id>       the id of the task's job, such as `0-17`; only read, for stored tasks
    moved:<id>     the same, for a task that was sent again instead of being snoozed; only read
    outbox:<id>    the first result of a task from the outbox, with the id of its job

A task from the outbox has no result until a worker starts it. The relay cannot store its first result under the task's
own key, since a worker may already be writing that, and a relay may also write late, or twice.
"""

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

    def first_job(self, call: Call) -> str | None:
        """The id of the job that a call has got when it was enqueued, if a key says so."""
        return self._text(f"job:{call.id}", first_kind(call))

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


def _job_id(sent: logmq.Record[bytes]) -> str:
    return str(JobId(sent.partition, sent.offset))
