"""How the result and the record of a job are stored in its queue's results topic.

    key                 value         header `logmq-record`
    0-17@<version>      the result    the `JobRecord` as JSON; none if the queue keeps no records
    0-17@<version>!     empty         that of a job which has ended without a result
    0-17@<version>!run  empty         that of a run which its worker has reported after the acknowledgement
    0-17@<version>#…    empty         that of an attempt which has failed, with the token of its lock
    0-17@<version>#…?   empty         that of a prefetched job whose lock has expired, which has used no attempt

An *end* is one of those messages. A Celery worker acknowledges a job without saying how the run went, and sends a
*report* afterwards. The record of that acknowledgement is *provisional* until the report replaces it.

A key starts with the job's partition and offset. It has the queue's version since the same offset may be another job
after a seek. A later record of a job replaces an earlier one, unless that one is final. The topic also has the tables
of records/job_index.py.

An expired end is copied to the end of the topic if a child still needs it, or if it is that of a duplicate whose
original is still known. The copy has the same key, value and time, and the header `logmq-copied`, with the time of the
copy in milliseconds. Only the lookups of parents and duplicates use it.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from logmq.broker.queues.state.values import JobKeys, JobResult, Place
from logmq.errors import InvalidJobHeader
from logmq.records.job_headers import UNIQUE, read_job_headers
from logmq.records.records import BatchRecord
from logmq.wire.celery_messages import is_retry, run_is_reported
from logmq.wire.changed_results import split_result
from logmq.wire.job_records import JobRecord, RecordOutcome, identity_in
from logmq.wire.jobs import JobId
from logmq.wire.trees import member_in

HEADER = "logmq-record"
REPORTED = b"!run"
PREFETCHED = b"?"
FAILED_BATCH = b"*" + PREFETCHED
"""Ends the key of the record of a failed batch. It ends with `PREFETCHED`, since that is no attempt either."""
DUPLICATE_MARKER = b'"duplicate_of":'
"""A batch without these bytes has no record that names an original."""
_COPIED = "logmq-copied"
_COPIES_KEY = b"copies"
_KEY = re.compile(rb"(?P<partition>[0-9]{1,9})-(?P<offset>[0-9]{1,18})@(?P<version>[0-9]{1,18})(?P<mark>[!#].*)?")
_TIME = re.compile(rb"[0-9]{1,18}")
_FINAL = frozenset({"done", "cancelled", "expired", "duplicate"})

_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(JobRecord).decode


class Enqueued(msgspec.Struct, frozen=True, gc=False):
    """What a record takes from the message of its job."""

    task: str | None = None
    uuid: str | None = None
    time_ms: int | None = None
    due_ms: int | None = None
    expects_report: bool = False
    """Whether its acknowledgement says nothing about the run, which its worker reports afterwards."""
    is_unique: bool = False
    is_retry: bool = False
    """Whether it continues the task of an earlier job, as Celery's retries do."""
    tree: str | None = None
    enqueued_by: str | None = None
    """For a member of a tree, the uuids of its root and of the job that has enqueued it."""

    @classmethod
    def of(cls, message: BatchRecord | None) -> Enqueued:
        """What a job's message says about the job, such as its task and its times. Empty for a deleted message."""
        if message is None:
            return cls()
        task, uuid = identity_in(message.value, message.headers)
        if message.timestamp_ms < 0:  # the message has no time, as in a topic of the plain format
            return cls(task, uuid)
        if not message.headers:  # then it has no delay, and is due at the time at which it was enqueued
            return cls(task, uuid, message.timestamp_ms, message.timestamp_ms)

        expects_report = run_is_reported(message.headers)
        is_unique = UNIQUE in dict(message.headers)
        due_ms = None
        # A job with an invalid header still gets a record, and counts as due when it was enqueued.
        with suppress(InvalidJobHeader):
            due_ms, _, _ = read_job_headers(message.headers, message.timestamp_ms)
        due_ms = max(message.timestamp_ms, due_ms or 0)
        tree, enqueued_by = member_in(message.headers) or (None, None)
        return cls(
            task,
            uuid,
            time_ms=message.timestamp_ms,
            due_ms=due_ms,
            expects_report=expects_report,
            is_unique=is_unique,
            is_retry=expects_report and is_retry(message.headers),
            tree=tree,
            enqueued_by=enqueued_by,
        )


_UNKNOWN = Enqueued()

type Messages = Mapping[Place, Enqueued]
"""What the messages of some jobs say, by their partitions and offsets."""


class StoredEnd(msgspec.Struct, gc=False):
    """One message of a results topic."""

    key: bytes
    id: JobId
    time_ms: int
    result: bytes | None
    record: JobRecord | None
    waited_ms: int | None = None
    """For a first attempt, from when the job was due until a worker took it. This is not stored."""
    copied_ms: int | None = None
    """For a copy, when it was made."""
    is_first: bool = False
    """Whether it tells how the very first attempt at a call has ended. This is not stored."""

    @property
    def version(self) -> int:
        """The version that the queue had when the job ended."""
        match = _KEY.fullmatch(self.key)
        assert match is not None
        return int(match["version"])

    @property
    def outcome(self) -> RecordOutcome | None:
        """The outcome in the job's record, if the job has one."""
        return None if self.record is None else self.record.outcome

    @property
    def duplicate_of(self) -> str | None:
        """The original job that the record names, if the job has a record and was a duplicate."""
        return None if self.record is None else self.record.duplicate_of

    @property
    def is_reported(self) -> bool:
        """Whether it is a worker's report of a run. That is the last record of its job, whatever the outcome."""
        return self.key.endswith(REPORTED)

    @property
    def is_lost_prefetch(self) -> bool:
        """Whether the record stands for no attempt: a lost worker had prefetched the job, or its batch failed."""
        return self.key.endswith(PREFETCHED)

    @property
    def replaced_key(self) -> bytes:
        """For a report, the key of the acknowledgement that it replaces."""
        return self.key.removesuffix(REPORTED) + b"!"

    @property
    def report_key(self) -> bytes:
        """For an acknowledgement, the key of the report that will replace it."""
        return self.key.removesuffix(b"!") + REPORTED

    @property
    def has_next_attempt(self) -> bool:
        """Whether this record is about an attempt after which the same job has gone on."""
        return self.outcome == "retried" and not self.is_reported

    @property
    def is_provisional(self) -> bool:
        """Whether it is the record of an acknowledgement, which the worker's report of the run will replace."""
        return self.outcome == "acknowledged"

    @property
    def may_have_next_job(self) -> bool:
        """Whether its task may have been retried as a new job with the same uuid."""
        return self.is_provisional or (self.is_reported and self.outcome == "retried")

    def is_final(self, version: int) -> bool:
        """Whether no later end of the same job can replace this one. `version` is the queue's present version."""
        is_last = self.record is None or self.record.outcome in _FINAL or self.is_reported  # None: a bare result
        return is_last and self.version == version

    def replaces(self, earlier: StoredEnd, version: int) -> bool:
        """Whether this end counts instead of `earlier`, which precedes it in the topic and has the same id or uuid.

        If this end is a copy, it counts only instead of the record that it copies, or of an older record. Any other end
        counts unless `earlier` is a final end of the same job, since a broker that has been replaced may still have
        been storing an older record. `version` is the queue's present version.
        """
        if self.copied_ms is not None:
            is_same_record = self.key == earlier.key and self.time_ms == earlier.time_ms
            return is_same_record or self.time_ms > earlier.time_ms
        return self.id != earlier.id or not earlier.is_final(version)

    def keys(self) -> JobKeys:
        """The uuid and the id by which the index finds this record."""
        uuid = None if self.record is None else self.record.uuid
        return uuid, self.id


def headers_of(ends: Iterable[StoredEnd]) -> list[tuple[tuple[str, bytes], ...]]:
    """The headers of the messages in which these records are stored."""
    return [() if end.record is None else ((HEADER, _encode(end.record)),) for end in ends]


def stored_end_of(message: BatchRecord, *, accepts_copy: bool = False) -> StoredEnd | None:
    """Decode a message of a results topic.

    Returns None if the message is about no job, or if it is the copy of an expired end and `accepts_copy` is False.
    """
    if (match := _KEY.fullmatch(message.key or b"")) is None:
        return None

    record = None
    copied_ms = None
    for name, value in message.headers:
        if name == HEADER:
            with suppress(msgspec.DecodeError):  # a record from a later release may have an unknown outcome
                record = _decode(value or b"")
        elif name == _COPIED and value and _TIME.fullmatch(value):
            copied_ms = int(value)
    if copied_ms is not None and not accepts_copy:
        return None

    id = JobId(int(match["partition"]), int(match["offset"]))
    result = None if match["mark"] else message.value  # a key with "!" or "#" has no result
    return StoredEnd(match[0], id, message.timestamp_ms, result, record, copied_ms=copied_ms)


def keys_of(message: BatchRecord) -> JobKeys:
    """The uuid and the id by which a message of a results topic is found; two Nones if it is about no job."""
    end = stored_end_of(message, accepts_copy=True)
    return (None, None) if end is None else end.keys()


def copies_of(messages: Iterable[BatchRecord], now_ms: int) -> list[BatchRecord]:
    """Make the batch that copies these messages to the end of their topic.

    The copies keep their old times. So the batch starts with an empty message of the time `now_ms`, which makes
    retention and holds treat the batch as new.
    """
    batch = [BatchRecord(0, now_ms, _COPIES_KEY, b"")]
    for message in messages:
        # A message that is a copy already has this header, which is replaced.
        headers = [(name, value) for name, value in message.headers if name != _COPIED]
        batch.append(replace(message, offset=len(batch), headers=(*headers, (_COPIED, b"%d" % now_ms))))
    return batch


def jobs_of(*unmoved: JobResult) -> set[Place]:
    """The jobs whose messages `ends_of` needs for these results: their own jobs, and the originals of duplicates."""
    ends = [one.end for one in unmoved if one.end is not None]
    own = {(end.partition, offset) for end in ends for offset in end.offsets}
    return own.union([end.original for end in ends if end.original is not None])


def ends_of(unmoved: JobResult, messages: Messages) -> list[StoredEnd]:
    """Make what the results topic stores for an unmoved result or record: one `StoredEnd` for each of its jobs.

    `unmoved.end` has what the queue knows about how the jobs have ended. `messages` adds what the jobs' messages say,
    such as their tasks and uuids.
    """
    if (end := unmoved.end) is None:  # the queue keeps no records, so there is only the result
        stored = stored_end_of(BatchRecord(0, unmoved.time_ms, unmoved.key, unmoved.value))
        return [] if stored is None else [stored]

    _, result_problem = split_result(unmoved.value)
    ends = []
    for offset in end.offsets:
        id = JobId(end.partition, offset)
        message = messages.get(id, _UNKNOWN)
        uuid = message.uuid
        # For a duplicate, name the original job: by its uuid if that is known, and otherwise by its id.
        duplicate_of = end.original_uuid
        if end.original is not None:
            duplicate_of = messages.get(end.original, _UNKNOWN).uuid or str(end.original)
        if uuid == duplicate_of:  # an outbox has sent one job twice, and its uuid belongs to the first copy
            uuid = None

        id_text = f"{end.partition}-{offset}"
        has_unique_key = message.is_unique or end.is_merged or end.original_uuid is not None
        record = JobRecord(  # every job passes here, and with keywords for all fields the call is much slower
            id_text,
            end.outcome,
            unmoved.time_ms,
            uuid,
            message.task,
            message.time_ms,
            end.started_ms,
            end.attempts,
            end.worker or None,
            end.error or None,
            duplicate_of,
            end.release or None,
            unique=duplicate_of is not None and has_unique_key,
            snoozes=end.snoozes,
            interruptions=end.interruptions,
            tree=message.tree,
            enqueued_by=message.enqueued_by,
            result_problem=result_problem,
        )

        # Only the wait for a job's very first start counts, so a job that had been snoozed or revived has none.
        waited_ms = None if end.is_restart else _waited_ms(record, message)
        if end.reported_finish_ms is not None:  # a worker's report of a run
            if not message.expects_report:  # a report on any other job is ignored, or it could rewrite an outcome
                continue
            record = replace(record, finished_ms=end.reported_finish_ms)
            waited_ms = None  # it was counted with the acknowledgement
        elif message.expects_report:  # the acknowledgement, which a report will follow
            record = _provisional(record)

        key = unmoved.key
        if len(end.offsets) > 1:  # jobs that were cancelled together share a key, and each gets its own here
            _, _, after_id = key.partition(b"@")
            key = b"%s@%s" % (id_text.encode(), after_id)

        # `is_first` marks the very first attempt at a call. A job that has a dead letter has failed before.
        is_repeat = end.attempts != 1 or message.is_retry or bool(end.letters)
        is_first = not is_repeat and record.outcome in {"done", "retried", "failed"}
        ends.append(StoredEnd(key, id, unmoved.time_ms, unmoved.value, record, waited_ms, is_first=is_first))
    return ends


def _provisional(record: JobRecord) -> JobRecord:
    """A record without what an acknowledgement does not tell: when the task started, and whether it succeeded."""
    outcome: RecordOutcome = "acknowledged" if record.outcome == "done" else record.outcome
    return replace(record, outcome=outcome, started_ms=None)


def _waited_ms(record: JobRecord, message: Enqueued) -> int | None:
    """For how long a job was due before its first attempt started; None for a later attempt, or if that is unknown."""
    if record.attempts != 1 or record.started_ms is None or message.due_ms is None:
        return None
    return max(0, record.started_ms - message.due_ms)  # the producer's clock may be ahead
