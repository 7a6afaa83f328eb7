"""What workers and tools send to queues and receive from them. Brokers and clients exchange these structs as
MessagePack arrays, so new fields go at the end, with a default.

Offsets are those of the text protocol and HTTP: in a plain topic, the position of a message's first byte.
"""

import re
from collections.abc import Iterable, Sequence
from enum import IntEnum
from operator import attrgetter
from typing import Annotated, Literal, NamedTuple, get_args

from msgspec import Meta, Struct

from logmq.errors import InvalidJobId, InvalidJobRequest
from logmq.limits import (
    DECOMPRESSED_SIZE_MAX,
    JOB_BATCH_WAIT_MAX_MS,
    JOB_DELAY_MAX_MS,
    JOB_LOCK_MAX_MS,
    JOB_LOCK_MIN_MS,
    JOB_PREFETCHED_WAIT_MAX_MS,
    JOBS_BATCHED_MAX,
    JOBS_TAKEN_MAX,
    JOBS_TAKEN_SIZE,
    QUEUE_COUNT_MAX,
    QUICK_KINDS_MAX,
    RUNS_REPORTED_MAX,
    UNANSWERED_TAKES_MAX,
    WORKER_NAME_SIZE_MAX,
    WORKER_TASKS_MAX,
)
from logmq.records import batches
from logmq.records.compression import decompress
from logmq.records.records import BatchRecord, decode_body, values
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX, JobIdentity, JobRecord, RecordOutcome, identity_of
from logmq.wire.job_state import ENDED_STATES, HELD_AS, BrokenTask, FailingTask, FoundState, StalledTask
from logmq.wire.job_state import JobState as JobState  # noqa: PLC0414 - exported from here too
from logmq.wire.trees import member_in

_WORKER_NAME_RULE = f"the name of a worker must have 1 to {WORKER_NAME_SIZE_MAX} printable characters"
_COMPUTED_HEADERS_MAX = 10
_JOB_ID = re.compile(r"([0-9]{1,9})-([0-9]{1,18})(?:-([0-9a-f]{1,15}))?")


class JobId(NamedTuple):
    """Identifies a job within its queue. Written `0-17` for offset 17 of partition 0."""

    partition: int
    offset: int

    def __str__(self) -> str:
        return f"{self.partition}-{self.offset}"

    @classmethod
    def parse(cls, text: str) -> JobId:
        """The id in this text, which may also be a receipt. Raises: InvalidJobId."""
        if (match := _JOB_ID.fullmatch(text)) is None:
            raise InvalidJobId(text, "a job id, such as 0-17 for offset 17 of partition 0")
        return cls(int(match[1]), int(match[2]))


class JobReceipt(NamedTuple):
    """Identifies one attempt at a job. Written as the job's id and the token of its lock: `0-17-5f3a9c01d2`."""

    partition: int
    offset: int
    token: int

    def __str__(self) -> str:
        return f"{self.partition}-{self.offset}-{self.token:x}"

    @classmethod
    def parse(cls, text: str) -> JobReceipt:
        """The receipt in this text. Raises: InvalidJobId."""
        match = _JOB_ID.fullmatch(text)
        if match is None or not (token := int(match[3] or "0", 16)):
            raise InvalidJobId(text, "a receipt; use the one that came with the job, such as 0-17-5f3a9c01d2")
        return cls(int(match[1]), int(match[2]), token)


# -- workers -----------------------------------------------------------------------------------------------------------


_Name = Annotated[str, Meta(min_length=1, max_length=TASK_NAME_LENGTH_MAX)]
WorkerProblem = Annotated[str, Meta(max_length=WORKER_NAME_SIZE_MAX, pattern=r"\A[ -~]*\Z")]
NO_TASKS = frozenset[str]()


class WorkerProfile(Struct, frozen=True, array_like=True):
    """What a worker says about itself. Workers of other protocols say nothing."""

    release: str = ""
    slots: int | None = None
    """How many jobs it runs at once."""
    tasks: Annotated[frozenset[str], Meta(max_length=WORKER_TASKS_MAX)] | None = None
    """None if it does not list them, and so is sent every job."""
    instance: int = 0
    """A random number for its refusals (job_refusals.py), since a worker with other code may have the same name."""
    handlers: Annotated[tuple[tuple[_Name, _Name], ...], Meta(max_length=QUEUE_COUNT_MAX)] = ()
    """The topics for which it runs event handlers, each with the name under which the attempts are counted."""
    problem: WorkerProblem = ""
    """Why it can run no job at all. The broker sets this from the latest request of its stream."""
    unskipping: Annotated[tuple[_Name, ...], Meta(max_length=QUEUE_COUNT_MAX)] = ()
    """The topics whose handlers never give up on an event that has a key."""
    secret_parameters: Annotated[frozenset[tuple[str, str]], Meta(max_length=WORKER_TASKS_MAX)] = frozenset()
    """Each task with a parameter whose arguments the tools mask, as in `SecretParameters` (masking.py)."""

    schedules: Annotated[tuple[tuple[_Name, _Name], ...], Meta(max_length=WORKER_TASKS_MAX)] | None = None
    """The topics and names of the schedules that a worker for tasks declares; None if it does not list them."""
    single_attempt_tasks: Annotated[frozenset[str], Meta(max_length=WORKER_TASKS_MAX)] | None = NO_TASKS
    """The tasks whose jobs must not run twice; None if that may hold for any task."""
    task_queues: Annotated[tuple[tuple[_Name, _Name], ...], Meta(max_length=WORKER_TASKS_MAX)] | None = None
    """Each of the `tasks` that declares a queue other than `default`, with that queue; None if it does not say."""
    task_limits: Annotated[tuple[tuple[_Name, _Name], ...], Meta(max_length=WORKER_TASKS_MAX)] | None = None
    """Each task that declares a limit, with the name of that limit; None if it does not say."""

    def can_run(self, task: str | None) -> bool:
        """Whether it may be sent a job. One that calls no task goes to any worker, which rejects it."""
        return self.tasks is None or task is None or task in self.tasks


def job_kind(topic: str, task: str | None) -> str:
    """The name of the jobs that are expected to take equally long."""
    return task or topic


_Count = Annotated[int, Meta(ge=1, le=JOBS_TAKEN_MAX)]


class Prefetch(Struct, frozen=True, array_like=True):
    """What a worker with `prefetch="auto"` accepts besides the jobs for its free slots."""

    count: _Count
    kinds: Annotated[frozenset[str], Meta(max_length=QUICK_KINDS_MAX)]
    """The kinds of job that the worker has found to be quick. See `job_kind`."""
    slots: _Count
    """How many of its slots will run them."""
    depth: _Count
    """How many jobs of one key it can hold."""
    wait_ms: Annotated[int, Meta(ge=0, le=JOB_PREFETCHED_WAIT_MAX_MS)]
    """After how long it gives back a job that has not started."""
    size_max: int = JOBS_TAKEN_SIZE
    """The limit for the messages of all prefetched jobs. A larger job waits for a free slot."""
    first_id: int = 0
    last_id: int = 0
    """The broker sets these two, to the ids of the stream's first delivery and of this one."""
    two_attempt_kinds: Annotated[frozenset[str], Meta(max_length=QUICK_KINDS_MAX)] = frozenset()
    """The `kinds` whose second attempt is their last. Those with a single attempt are not among the `kinds`."""

    def allows(self, kind: str, attempt: int) -> bool:
        """Whether a job of this kind is quick, and would have another attempt after the one with this number."""
        return kind in self.kinds and (attempt == 1 or kind not in self.two_attempt_kinds)

    @property
    def stream_ids(self) -> range:
        """The request ids by which the worker's locks are known. Several workers may have its name."""
        return range(self.first_id, self.last_id + 1)


class Batching(Struct, frozen=True, array_like=True):
    """How many jobs a handler takes in one call, and how long a free slot waits for so many."""

    size: Annotated[int, Meta(ge=1, le=JOBS_BATCHED_MAX)]
    wait_ms: Annotated[int, Meta(ge=0, le=JOB_BATCH_WAIT_MAX_MS)] = 0
    may_pause: bool = False
    """Whether the broker may hold jobs back while all calls fail, since the worker does not take that for the end."""


class TakeRequest(Struct, frozen=True, array_like=True):
    """A worker's request for jobs."""

    topics: dict[str, list[int] | None]
    """The topics to take from, each with its partitions or None for all of them."""
    worker: str
    """Shown beside its running jobs. For a Kafka client, its member id."""
    count_max: int = 1
    """A worker that names its slots can ask for 0, to start a stream while it is busy."""
    wait_ms: int = 0
    """How long to wait if no job is ready."""
    lock_ms: int | None = None
    """None for the group's `share.record.lock.duration.ms`."""
    size_max: int = JOBS_TAKEN_SIZE
    """About how many bytes of messages to return at most. The first job is returned whatever its size."""
    is_kafka: bool = False
    """Whether the worker is a Kafka share consumer. Its locks end when the broker restarts, as its session does."""
    workers: list[str] = []
    """If the request stands for several workers that take one job each: their names, in the order of the jobs."""
    wants_values: bool = False
    """Whether the caller uses only `Taken.values`, which saves encoding the messages of a plain topic."""
    id: int = 0
    """A random number, if the worker may have to name this request in `unanswered`."""
    unanswered: list[int] = []
    """The ids of earlier requests whose answers never reached the worker. Their jobs are returned first."""
    user: str = ""
    """The principal whose produce quota pays for the dead letters of these jobs; empty if it has no quota."""
    unanswered_ranges: list[tuple[int, int]] = []
    """More such ids, in `[start, end)`: those of the deliveries that a lost stream may still have made."""
    profile: WorkerProfile = WorkerProfile()
    prefetch: Prefetch | None = None
    """Set by the broker, for the takes of a stream."""
    batching: Annotated[dict[str, Batching], Meta(max_length=QUEUE_COUNT_MAX)] = {}
    """The topics whose jobs it wants in batches, each of which counts as one job."""
    is_streamed: bool = False
    """Set by the broker if its queues will tell the worker's stream of new jobs, so that a take may skip idle ones."""

    @property
    def names_unanswered(self) -> bool:
        """Whether either field has any. A successful response then says that their jobs are durably given back."""
        return bool(self.unanswered or self.unanswered_ranges)

    def unanswered_ids(self) -> list[range]:
        """The ids of both fields."""
        ranges = [range(start, end) for start, end in self.unanswered_ranges]
        return ranges + [range(id, id + 1) for id in self.unanswered]


def check_worker(name: str) -> None:
    """Check the name of a worker. Raises: InvalidJobRequest."""
    if not 0 < len(name) <= WORKER_NAME_SIZE_MAX or not name.isprintable():
        raise InvalidJobRequest(_WORKER_NAME_RULE)


def check_release(release: str) -> None:
    """Check the name of a worker's release. Raises: InvalidJobRequest."""
    if len(release) > WORKER_NAME_SIZE_MAX or not release.isprintable():
        raise InvalidJobRequest(f"the name of a release can have up to {WORKER_NAME_SIZE_MAX} printable characters")


def check_range(what: str, value: int, minimum: int, maximum: int) -> None:
    """Check a number in a request. Raises: InvalidJobRequest."""
    if not minimum <= value <= maximum:
        raise _out_of_range(what, value, minimum, maximum)


def _out_of_range(what: str, value: int, minimum: int, maximum: int) -> InvalidJobRequest:
    return InvalidJobRequest(f"{what} must be from {minimum} to {maximum}, not {value}")


def check_take(request: TakeRequest) -> TakeRequest:
    """Return a request that is within the limits. Raises: InvalidJobRequest."""
    # Without calls of `check_range`, since this runs for every job.
    profile = request.profile
    count_min = 1 if profile.slots is None else 0
    if not count_min <= request.count_max <= JOBS_TAKEN_MAX:
        raise _out_of_range("the number of jobs", request.count_max, count_min, JOBS_TAKEN_MAX)
    if profile.slots is not None and not 1 <= profile.slots <= JOBS_TAKEN_MAX:
        raise _out_of_range("the number of slots", profile.slots, 1, JOBS_TAKEN_MAX)
    if not 0 <= request.wait_ms <= JOB_LOCK_MAX_MS:
        raise _out_of_range("the wait in milliseconds", request.wait_ms, 0, JOB_LOCK_MAX_MS)
    if not 1 <= request.size_max <= JOBS_TAKEN_SIZE:
        raise _out_of_range("the size limit in bytes", request.size_max, 1, JOBS_TAKEN_SIZE)
    if request.lock_ms is not None:
        check_range("the lock time in milliseconds", request.lock_ms, JOB_LOCK_MIN_MS, JOB_LOCK_MAX_MS)
    if request.unanswered or request.unanswered_ranges:
        count = len(request.unanswered) + len(request.unanswered_ranges)
        check_range("the number of unanswered requests", count, 0, UNANSWERED_TAKES_MAX)
    if len(request.topics) > QUEUE_COUNT_MAX:
        raise _out_of_range("the number of topics", len(request.topics), 0, QUEUE_COUNT_MAX)
    check_worker(request.worker)
    if profile.release:
        check_release(profile.release)
    if request.workers and not _are_workers(request.workers):
        raise InvalidJobRequest(_WORKER_NAME_RULE)
    if not request.topics:
        raise InvalidJobRequest("the request names no topic to take jobs from")
    return request


def _are_workers(names: list[str]) -> bool:
    """Whether all these names are valid for workers: printable, not empty and not too long."""
    return all(names) and max(map(len, names)) <= WORKER_NAME_SIZE_MAX and "".join(names).isprintable()


class Taken(Struct, frozen=True, array_like=True):
    """Jobs of one partition, which a worker now holds under one lock."""

    topic: str
    partition: int
    token: int
    lock_ms: int
    offsets: list[int]
    """In ascending order."""
    attempts: list[int]
    """For each job, the number of this attempt; the first is 1."""
    data: bytes
    """Record batches that have exactly these records."""
    is_plain: bool = False
    """Whether the topic is plain, where Kafka clients know a message by the offset of its last byte."""
    attempts_max: int = 0
    """The group's limit on attempts."""
    payloads: list[bytes] | None = None
    """May take the place of `data` if the request wants only values."""
    is_suspect: bool = False
    """Whether this is one job that has failed repeatedly, the last time by losing its worker. It should run alone."""
    result_size_max: int = 0
    """The limit for results."""
    is_prefetched: bool = False
    """Whether they answer a `Prefetch`. If their lock expires, they keep their attempts."""
    after: dict[int, int] = {}
    """For some of those, the offset of a job with the same key that has to succeed first, at the same worker."""
    is_ordered: bool = False
    """Whether the jobs with the same message key run one at a time."""
    keeps_bookmarks: bool = True
    """Unused. It keeps the positions of the later fields."""
    bookmarks: dict[int, bytes] | None = None
    """The JSON that some of the jobs have saved, by offset."""
    counts_progress: bool = True
    """Unused. It keeps the positions of the later fields."""
    forgiven: dict[int, int] | None = None
    """For some of the jobs, how many of their attempts do not count towards a limit or the back-off."""
    is_batch: bool = False
    """Whether they share one slot and one outcome. If their lock expires, they keep their attempts."""
    batch_ceiling: str = ""
    """For a batch: in words, which setting of the queue keeps batches below the size that the worker wants, if any."""
    keeps_keyed: bool = False
    """Whether `attempts_max` does not apply to the jobs whose messages have keys."""
    crashed: list[int] | None = None
    """The jobs that have lost a worker in an earlier attempt, unless their queue never skips a job."""
    upgraded_ms: int = 0
    """Messages with earlier timestamps were stored by a release whose workers computed no keys."""

    def returns(self) -> list[Ack]:
        """The acknowledgements that give these jobs back.

        Each job has its own, since the lock may have lost some jobs, and an acknowledgement is refused as a whole.
        """
        return [Ack(self.topic, self.partition, [offset], Outcome.RETURN, self.token) for offset in self.offsets]

    def records(self) -> list[BatchRecord]:
        """The messages of the jobs, in order. Raises: MalformedRecord, CannotDecompress."""
        return records_of(self.data)

    def values(self) -> Sequence[bytes | None]:
        """Only the values of the messages, which is several times faster. Raises: as `records`."""
        if self.payloads is not None:
            return self.payloads
        return [
            value
            for position, header in batches.headers(self.data)
            for value in values(self.data[position : position + header.size], DECOMPRESSED_SIZE_MAX)
        ]


def credit_used(taken: Iterable[Taken]) -> int:
    """How much of a worker's credit these jobs use: one for each job, and one for a whole batch."""
    count = 0
    for one in taken:
        count += 1 if one.is_batch else len(one.offsets)
    return count


def records_of(data: bytes) -> list[BatchRecord]:
    """The records of some batches. Raises: MalformedRecord, CannotDecompress."""
    records: list[BatchRecord] = []
    for position, header in batches.headers(data):
        body = data[position + batches.HEADER_SIZE : position + header.size]
        records += decode_body(header, decompress(header.compression, body, DECOMPRESSED_SIZE_MAX))
    return records


class Outcome(IntEnum):
    """What a worker says about a job that it holds. The first four have Kafka's numbers."""

    DONE = 1
    RETRY = 2
    """It failed. It is tried again after a delay, or fails for good if this was the last attempt."""
    REJECT = 3
    """It can never succeed, and fails at once."""
    EXTEND = 4
    """It is still running, so its lock starts again."""
    RETURN = 5
    """It was never started, or has to wait. It is ready again at once or after a delay; the attempt does not count."""
    PROGRESS = 6
    """It is still running. This is refused with WrongJobState if the job has been cancelled."""
    SAVE = 7
    """It is still running, and replaces its bookmark."""


class ComputedKeys(Struct, frozen=True, array_like=True):
    """The conditions that a worker has computed for a job whose caller did not know the task."""

    headers: Annotated[list[tuple[str, bytes]], Meta(max_length=_COMPUTED_HEADERS_MAX)]
    """The job headers that a caller with the task's code would have sent."""
    due_ms: int
    """When the job has first become due, which is its place in the line for its key."""


class Ack(Struct, frozen=True, array_like=True):
    """The outcome of some jobs of one partition. It is accepted or refused for all of them together."""

    topic: str
    partition: int
    offsets: list[int]
    outcome: Outcome
    token: int = 0
    """The token of the jobs' lock. With 0, they must be held by the worker that sends the acknowledgement."""
    duration_ms: int | None = None
    """For RETRY and RETURN the delay, for EXTEND the new lock time. None for the back-off, or the last lock time."""
    reason: str = ""
    """For RETRY and REJECT, what went wrong. The last reason goes into the dead letter.

    For RETURN with a delay, why the job has to wait. For EXTEND, why a failed attempt still keeps the job's key."""
    keep_ms: int | None = None
    """For EXTEND, what `JobsRequest.keep_ms` is for new locks. For SAVE, the time limit that starts again."""
    json: bytes | None = None
    """Of a single job: its result (DONE), progress (PROGRESS), bookmark (SAVE) or `Refusal` (RETURN with a delay)."""
    ran_ms: Sequence[int] = ()
    """For jobs that have waited for a slot at their worker, how long each has run. The broker cannot know that."""
    is_interrupted: bool = False
    """For RETURN: whether the jobs had started, and come back because their worker is stopping."""
    sequence: int = 0
    """For SAVE: it grows within an attempt, so that a request which arrives late cannot undo a later one."""
    builds_on: int = 0
    """For SAVE and DONE: the `sequence` of the attempt's last confirmed save. If that is lost, so is the lock."""
    is_resumable: bool = False
    """For SAVE: whether a change forgives the job's earlier failures, and a cancelled job gets WrongJobState."""
    task: Annotated[str, Meta(max_length=TASK_NAME_LENGTH_MAX)] = ""
    """For SAVE: the job's task, which spares the broker a read."""
    splits_batch: bool = False
    """For RETURN: whether the jobs have failed as a batch, and so have to come back in smaller ones."""
    is_out_of_attempts: bool = False
    """For REJECT: whether it was the last attempt that the job's handler allows, so that any error leads to this."""
    is_unstarted: bool = False
    """For REJECT: whether the jobs had no attempt left when they were handed out, so that this one does not count."""
    keys: ComputedKeys | None = None
    """For RETURN of a single job that has not started: the keys with which it has to pass the gate."""
    outboxes: Sequence[str] = ()
    """For the end of a run of a tree's member: the outboxes to which it has added members, or `ALL_OUTBOXES`."""
    key_pause_ms: Annotated[int, Meta(ge=0, le=JOB_DELAY_MAX_MS)] = 0
    """For a snooze: for how long no job may start that has the same key in its limit."""
    has_long_backoff: bool = False
    """For RETRY: whether the job's own back-off is above a minute, so that no queue may shorten the delay."""
    result_problem: str = ""
    """For DONE with a result: what JSON has changed about the task's return value."""

    @property
    def is_snooze(self) -> bool:
        """For RETURN: whether the job itself has asked to run again. A worker that puts it off gives a reason."""
        return self.duration_ms is not None and not self.reason

    @property
    def is_rejected_batch(self) -> bool:
        """Whether a batch is split because of a rejection, which is no sign of an outage. The delay 0 says so."""
        return self.splits_batch and self.duration_ms == 0


RunOutcome = Literal["done", "retried", "failed"]
_Natural = Annotated[int, Meta(ge=0, le=1 << 53)]


class Run(Struct, frozen=True, array_like=True, gc=False):
    """How a Celery task has run, which the acknowledgement of its job does not say."""

    topic: str
    receipt: JobReceipt
    attempt: _Natural
    outcome: RunOutcome
    """`retried` means that Celery has sent a new job for the task."""
    started_ms: _Natural
    finished_ms: _Natural
    """When the attempt ended. Like `started_ms`, it is on the worker's monotonic clock."""
    error: str = ""


class RunReport(Struct, frozen=True, array_like=True):
    """Some runs of one worker, whose acknowledgements the broker has confirmed. Each is sent at most once."""

    worker: str
    now_ms: _Natural
    """On the same clock as the runs, so that the clocks of the worker and the broker need not agree."""
    runs: Annotated[list[Run], Meta(max_length=RUNS_REPORTED_MAX)]
    release: str = ""


class CancelledJob(NamedTuple):
    """An attempt that is still running although its job was cancelled."""

    topic: str
    token: int
    offset: int


class Cancellations(Struct, frozen=True, array_like=True):
    """All such attempts of one worker."""

    jobs: list[CancelledJob]
    version: int
    """A hash of them, which is 0 if there are none."""


LOCK_AND_OUTCOME = attrgetter("topic", "partition", "token", "outcome")
"""A worker reports each job by itself, but acknowledgements that agree in these fields can be handled together."""

# -- tools -------------------------------------------------------------------------------------------------------------


class JobReport(Struct, frozen=True, array_like=True):
    """One job, as it is listed."""

    id: JobId
    state: JobState | None
    """None if it has left its queue."""
    attempts: int
    """How many attempts have started, including a running one."""
    time_ms: int | None
    """When it became ready, when it is due, when it started, or when it died; None if that is unknown."""
    record: BatchRecord | None = None
    """Its message; None if that cannot be read any more."""
    error: str = ""
    """Why its last attempt failed, if that is known."""
    worker: str = ""
    lock_expires_ms: int | None = None
    is_cancelled: bool = False
    result: bytes | None = None
    """The result as it is stored, which `split_result` reads. It is left out of lists."""
    progress: bytes | None = None
    """The job's progress as JSON."""
    snooze_reason: str = ""
    """Why a worker has put it off, until it starts again."""
    ended: JobRecord | None = None
    """The record of a job that is finished or failed, if one is kept."""
    history: list[JobRecord] = []
    """The records of all its attempts, if they were asked for."""
    waits_for: str = ""
    """For a delayed job that waits for other jobs, which ones, in words."""
    wait_reason: str = ""
    """Why a ready or delayed job has not started. Lists leave it out."""
    bookmark: bytes | None = None
    snoozes: int = 0
    interruptions: int = 0
    """Interrupted runs, which like `snoozes` use no attempt. Once the job has ended, both are in its record."""

    @property
    def has_ended(self) -> bool:
        """Whether the job has failed, or has left its queue."""
        return self.state in ENDED_STATES

    @property
    def word(self) -> FoundState:
        """The job's state as users see it."""
        if self.outcome is not None:
            return self.outcome
        if self.state is not None:
            return "waiting" if self.waits_for else self.state.word
        return "finished" if self.ended is None else self.ended.outcome

    @property
    def outcome(self) -> Literal["done", "cancelled"] | None:
        """How the job has ended, if that is known. A running job may already be cancelled."""
        if self.is_cancelled:
            return "cancelled"
        return None if self.result is None else "done"

    def identity(self) -> JobIdentity:
        """The job's task and uuid. They come from its message, or from its record once the message is gone."""
        if self.record is None and self.ended is not None:
            return JobIdentity(self.ended.task, self.ended.uuid)
        return identity_of(self.record)

    def place_in_tree(self) -> tuple[str | None, str | None]:
        """For a member of a tree, the uuids of the root and of the job that has enqueued it."""
        if self.record is None and self.ended is not None:
            return self.ended.tree, self.ended.enqueued_by
        member = member_in(self.record.headers) if self.record is not None and self.record.headers else None
        return member or (None, None)


class ParentReport(Struct, frozen=True, array_like=True):
    """One of the jobs that another runs after. For a duplicate, `topic` and `job` are those of its original."""

    uuid: str
    topic: str = ""
    task: str | None = None
    job: JobReport | None = None
    """It has no message. None if no queue of the group has the job, or a record of it."""


class ParentReports(Struct, frozen=True, array_like=True):
    """Some consecutive parents of a job, and how many it has."""

    parents: list[ParentReport]
    total: int


class QueueCounters(Struct, array_like=True):
    """What has happened to the jobs of a queue since this broker loaded it."""

    taken: int = 0
    done: int = 0
    retried: int = 0
    """Failed attempts after which the job was scheduled again, including expired locks."""
    expired: int = 0
    failed: int = 0
    cancelled: int = 0
    duplicates: int = 0
    lost: int = 0
    """Jobs whose messages were deleted or damaged. A range that had not been read counts by its offsets."""
    running_counts: list[int] = []
    """Finished attempts by their duration, in the buckets of `JOB_BUCKETS_S` and one for everything above."""
    running_s: float = 0.0
    """The sum of those durations."""
    failed_batches: int = 0
    """Calls with several jobs that have failed. Their jobs were split, and have used no attempt."""


JOB_BUCKETS_S = (0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0, 300.0, 1800.0, 3600.0, 21600.0)
"""Jobs take anything from a few milliseconds to hours."""


OTHER_TASKS = "(other)"
"""Stands for the tasks beyond those that a queue counts by name."""


class TaskCounters(Struct, array_like=True):
    """What has happened to the jobs of one task in one queue since this broker loaded it."""

    outcomes: dict[str, int]
    """By the `outcome` of their records. A job leaves `acknowledged` when its run is reported."""
    running_counts: list[int]
    running_s: float
    """Finished attempts by their duration, in the buckets of `JOB_BUCKETS_S`, and the sum of those durations."""
    waiting_counts: list[int]
    waiting_s: float
    """Jobs by the time from when they were due until their first attempts started, and the sum of those times."""
    per_minute: float = 0.0
    failures_per_minute: float = 0.0
    """The rates at which attempts have ended, and failed, in the last five minutes."""
    running_max_s: float = 0.0
    waiting_max_s: float = 0.0
    snooze_count: int = 0
    """How many of the `retried` attempts have not failed."""


class JobFilter(Struct, frozen=True, array_like=True):
    """Which jobs a search finds."""

    task: str | None = None
    states: Sequence[str] = ()
    """The states, as users call them, one of which a job must have; empty for all jobs."""
    words: Sequence[str] = ()
    """These are case-folded."""
    since_ms: int | None = None
    until_ms: int | None = None
    skips_records: bool = False
    """Whether it finds only the jobs that their queues still hold."""

    def job_states(self) -> set[JobState]:
        """The states in which queues hold the jobs that it finds."""
        return {held_as for state, held_as in HELD_AS.items() if self.has_state(state)}

    def outcomes(self) -> set[str]:
        """The outcomes of the records that it finds."""
        if self.skips_records:
            return set()
        return set(filter(self.has_state, get_args(RecordOutcome)))

    def has_state(self, state: str) -> bool:
        """Whether it finds the jobs in this state."""
        return not self.states or state in self.states

    def has_time(self, time_ms: int) -> bool:
        """Whether a time is within its range."""
        return time_ms >= (self.since_ms or 0) and (self.until_ms is None or time_ms < self.until_ms)

    def has_words(self, id: JobId, uuid: str | None, task: str | None, arguments: list[str]) -> bool:
        """Whether each word occurs in a job's call, or is one of its ids."""
        if not self.words:
            return True
        call = f"{task or ''}({', '.join(arguments)})".casefold()
        bare_uuid = uuid and uuid.replace("-", "")
        return all(word in call or word in (uuid, bare_uuid, str(id)) for word in self.words)


class PartitionProgress(Struct, frozen=True, array_like=True):
    """How far a queue has come in one partition."""

    partition: int
    start_offset: int
    """Everything before it is finished."""
    unfinished: int
    """Jobs that are ready, delayed or running."""


class WorkerReport(Struct, frozen=True, array_like=True):
    """A worker that serves a queue, or still holds some of its jobs."""

    name: str
    running: int
    since_ms: int | None
    """When it took the oldest of its running jobs."""
    profile: WorkerProfile = WorkerProfile()


class QueueReport(Struct, frozen=True, array_like=True):
    """A queue at one moment. Brokers send it as an array, so add new fields at the end."""

    group: str
    topic: str
    ready: int
    """Includes the messages that the queue has not read yet. For those it is an estimate, as some may be delayed."""
    delayed: int
    """Includes the `waiting` jobs."""
    running: int
    failed: int
    oldest_ready_ms: int | None
    """Since when the oldest ready job has been waiting."""
    next_due_ms: int | None
    dead_letter_topic: str | None
    partitions: list[PartitionProgress]
    workers: list[WorkerReport]
    counters: QueueCounters
    problems: list[str]
    """What an operator should know: lost state or messages, or dead letters that cannot be stored."""
    version: int = 0
    """Grows when the queue is created or its offsets are set (`QueueState.version`)."""
    paused: bool = False
    rate_limit: float | None = None
    priorities: dict[int, int] = {}
    """For each priority other than 0, how many jobs could start now."""
    put_off: int = 0
    """How many jobs a worker has snoozed with a reason, or have a task that no worker has."""
    tasks: dict[str, TaskCounters] = {}
    waiting: int = 0
    """How many of the delayed jobs have yet to pass the gate."""
    unattended_ms: int = 0
    """For how long it has had both a ready job and no worker."""
    failing_tasks: list[FailingTask] = []
    broken_tasks: list[BrokenTask] = []
    stalled_tasks: list[StalledTask] = []
    oldest_key_wait_ms: int | None = None
    """Since when the oldest job that waits for its exclusive key has been due."""

    def counts(self) -> dict[str, int]:
        """The number of jobs in each `CountedState`."""
        return {
            "ready": self.ready,
            "delayed": self.delayed - self.waiting,
            "waiting": self.waiting,
            "running": self.running,
            "failed": self.failed,
        }


class QueueHistory(Struct, frozen=True, array_like=True):
    """The attempts that were done and that failed, in consecutive intervals of `QUEUE_HISTORY_INTERVAL_MS`."""

    start_ms: int
    done: list[int]
    failed: list[int]
