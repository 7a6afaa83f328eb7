"""The calls that describe queues, and that list, retry and cancel their jobs."""

from typing import Annotated, Any, Literal

from msgspec import Meta, Struct

from logmq.limits import (
    HTTP_PAGE_GROUPS_MAX,
    HTTP_READ_TIME_MAX_MS,
    JOB_PARENTS_MAX,
    JOB_SEARCH_PAGE_MAX,
    JOBS_LISTED_MAX,
    JOBS_PER_KEY_MAX,
    JOBS_TAKEN_MAX,
    RATE_PER_KEY_MAX,
    RATE_PER_KEY_MIN,
)
from logmq.wire.http.call import Call, Query
from logmq.wire.http.records import DecodingQuery, RecordAnswer, Values
from logmq.wire.job_records import JobRecord
from logmq.wire.job_state import (
    BrokenTask,
    CountedState,
    DroppedState,
    FailingTask,
    FoundState,
    RetriedState,
    StalledTask,
)

_Secrets = Annotated[bool, Meta(description="return `record` with its secrets unmasked")]


class QueuesQuery(Query, frozen=True):
    """Which queues to list."""

    search: Annotated[str, Meta(description="a case-insensitive substring of the group's name")] = ""
    topic: Annotated[str | None, Meta(description="only the queues of this topic")] = None
    after: Annotated[str, Meta(description="pagination cursor: the `next` of the previous page")] = ""
    limit: Annotated[int, Meta(ge=1, le=HTTP_PAGE_GROUPS_MAX, description="queues in one page")] = HTTP_PAGE_GROUPS_MAX


class QueueLine(Struct, frozen=True):
    """A queue in a list, with the number of its jobs in each state.

    `ready` is an estimate while the queue has a long backlog that it has not read yet. `oldest_ready_ms` is the time
    since which the oldest ready job has been waiting. `problems` are for an operator to look into. A queue that is
    `paused` hands out no jobs, and `rate_limit` is how many may start per second. `put_off` counts the jobs that
    wait for a worker with other code, up to a limit. A `waiting` job waits for its key or a parent.
    `oldest_key_wait_ms` is the time since which the oldest job that waits for its key has been due.
    """

    group: str
    topic: str
    ready: int
    delayed: int
    waiting: int
    running: int
    failed: int
    oldest_ready_ms: int | None
    next_due_ms: int | None
    dead_letter_topic: str | None
    worker_count: int
    problems: list[str]
    paused: bool
    rate_limit: float | None
    put_off: int
    unattended_ms: Annotated[int, Meta(description="for how long it has had ready jobs and no worker; 0 if paused")]
    failing_tasks: Annotated[list[FailingTask], Meta(description="those most of whose latest attempts have failed")]
    broken_tasks: Annotated[list[BrokenTask], Meta(description="those of them that fail for most of their latest jobs")]
    stalled_tasks: Annotated[list[StalledTask], Meta(description="those whose jobs keep returning without progress")]
    oldest_key_wait_ms: int | None


class QueuePage(Struct, frozen=True):
    """Queues by group and topic; `total` counts all matches, `next` is the next page's `after`."""

    queues: list[QueueLine]
    total: int
    next: str | None


class QueuePartition(Struct, frozen=True):
    """All jobs before `start_offset` have ended; `unfinished` counts the jobs that have not."""

    partition: int
    start_offset: int
    unfinished: int


class WorkerAnswer(Struct, frozen=True):
    """A worker of a queue. `since_ms` is when it took the oldest of its running jobs."""

    name: str
    running: int
    since_ms: int | None


class CountersAnswer(Struct, frozen=True):
    """What has happened to the jobs of a queue since a broker last loaded it."""

    taken: int
    done: int
    retried: int
    expired: int
    failed: int
    cancelled: int
    duplicates: int
    lost: int


class PriorityCount(Struct, frozen=True):
    """How many ready jobs have a priority, not counting those that wait for their keys."""

    priority: int
    ready: int


class QueueAnswer(QueueLine, frozen=True):
    """A queue, as in a list, with its partitions, workers and counters.

    `version` grows when the queue is created again or its offsets are set. `priorities` has those other than 0,
    highest first.
    """

    partitions: list[QueuePartition]
    workers: list[WorkerAnswer]
    counters: CountersAnswer
    version: int
    priorities: list[PriorityCount]


class QueuesAnswer(Struct, frozen=True):
    """The queues of a group, by topic."""

    queues: list[QueueAnswer]


class HistoryAnswer(Struct, frozen=True):
    """The attempts that were done and that failed, in consecutive intervals from `start_ms` up to the current one.

    It covers the last 24 hours, or the time since a broker last loaded the queue.
    """

    start_ms: int
    interval_ms: int
    done: list[int]
    failed: list[int]


class JobQuery(DecodingQuery, frozen=True):
    """How to show the message of a job, and how long to wait for its end."""

    values: Annotated[Values, Meta(description="json: values that are JSON are given as JSON")] = "text"
    timeout_ms: Annotated[
        int,
        Meta(ge=0, le=HTTP_READ_TIME_MAX_MS, description="long poll: how long to wait until the job has ended"),
    ] = 0
    history: Annotated[bool, Meta(description="add the records of all its attempts")] = False
    secrets: _Secrets = False


class FindJobQuery(JobQuery, frozen=True):
    """How to show the message of a job, how long to wait for its end, and where to look for the job first."""

    topic: Annotated[str | None, Meta(description="the topic whose queue is searched first")] = None
    check_elsewhere: Annotated[
        bool, Meta(description="answer 409 instead of 404 if the job is unfinished in a queue that is not searched")
    ] = False


class JobsQuery(DecodingQuery, frozen=True):
    """Which jobs to list."""

    state: Annotated[CountedState, Meta(description="ready, delayed, waiting, running or failed")]
    after: Annotated[str, Meta(description="pagination cursor: the `next` of the previous page")] = ""
    limit: Annotated[int, Meta(ge=1, le=JOBS_LISTED_MAX, description="jobs in one page")] = 100
    values: Annotated[Values, Meta(description="json: values that are JSON are given as JSON")] = "text"
    search: Annotated[str, Meta(description="a case-insensitive substring of the id, message or error")] = ""
    secrets: _Secrets = False


class JobAnswer(Struct, frozen=True, omit_defaults=True):
    """A job. `attempts` includes a running one, and `error` says why the last one failed.

    `in_queue` says that the queue still holds the job: it is unfinished, or has failed and can be retried, or was
    cancelled and is still running. So the job has ended if it is `failed`, or no longer `in_queue`.

    `time_ms` is when the job became ready, is due, started or failed, depending on its state. `record` is null if its
    message can no longer be read. `outcome` is `done` if the job has a `result`, and `cancelled` if it was
    cancelled; both expire. `progress` is what a running job has last reported. `snooze_reason` says why a worker has
    put the job off, until it starts again. `waits_for` says for which other jobs a waiting job waits. `wait_reason` is
    a sentence that says why a job has not started; lists leave it out.

    The job of a task has its `task` and its `uuid`. `ended` is the record of a job that has ended, and
    `history` has those of all its attempts. `topic` is given if the job was found in any queue of its group.
    `masked` says that `record` has `**********` in place of secret arguments.

    `result_problem` says that `result` is not what the task has returned, and what JSON has changed about that value.

    `bookmark` is what the job has saved for its next run. `snoozes` and `interruptions` count the runs that used no
    attempt. Once the job has ended, they are in `ended`.

    For a member of a tree, `tree` is the uuid of the root, and `enqueued_by` that of the member which has enqueued it.
    """

    id: str
    state: FoundState
    in_queue: bool
    attempts: int
    time_ms: int | None
    error: str | None
    worker: str | None
    lock_expires_ms: int | None
    record: RecordAnswer | None
    outcome: Literal["done", "cancelled"] | None = None
    result: Any = None
    progress: Any = None
    snooze_reason: str | None = None
    uuid: str | None = None
    task: str | None = None
    ended: JobRecord | None = None
    history: list[JobRecord] | None = None
    topic: str | None = None
    waits_for: str | None = None
    wait_reason: str | None = None
    masked: bool = False
    bookmark: Any = None
    snoozes: int = 0
    interruptions: int = 0
    tree: str | None = None
    enqueued_by: str | None = None
    result_problem: str | None = None

    @property
    def has_ended(self) -> bool:
        """Whether the job has failed, or has left its queue."""
        return self.state == "failed" or not self.in_queue


class ParentsQuery(Query, frozen=True):
    """Which parents of a job to list."""

    after: Annotated[int, Meta(ge=0, le=JOB_PARENTS_MAX, description="pagination cursor: the previous `next`")] = 0
    results: Annotated[bool, Meta(description="add their results")] = False


class ParentAnswer(Struct, frozen=True):
    """A job that another runs after. If it was a duplicate, `job` is the one that does its work.

    `job` has no `record`. It is null if the job is in no queue yet, has left no record, or may not be read.
    """

    uuid: str
    job: JobAnswer | None


class ParentPage(Struct, frozen=True):
    """Parents in the order in which they were given; `next` is the next page's `after`."""

    parents: list[ParentAnswer]
    total: int
    next: int | None


class JobPage(Struct, frozen=True):
    """Jobs by partition and offset; `next` is the next page's `after`. With a filter, a page can be short or empty."""

    jobs: list[JobAnswer]
    next: str | None


class KeysQuery(Query, frozen=True):
    """How many keys to list."""

    limit: Annotated[int, Meta(ge=1, le=JOB_SEARCH_PAGE_MAX, description="the number of keys")] = 20


KeyWait = Literal["key", "place", "rate", "pause"]


class KeyLine(Struct, frozen=True):
    """An exclusive key, or the key of a `limit`, for which jobs wait. The broker keeps only a `hash` of the key.

    `backlog` counts the jobs of the queue that are due and wait, and `oldest_due_ms` is the earliest of their due
    times. `waits_for` says why: another job has the exclusive `key`, no `place` is free, the `rate` allows no start, or
    a job has asked for a `pause`, which ends at `paused_until_ms`. `holder_count` other jobs of the group hold the key
    or its places now. `first_job` is the id of the job that is next. Its `arguments` are written as in a call,
    shortened, and with secrets masked. `max_in_progress` and `rate` apply to that job, and `overridden` says that an
    operator has set either. While the jobs wait out the interval of an earlier job, `rate` is that of the earlier job.
    """

    hash: str
    backlog: int
    oldest_due_ms: int
    holder_count: int
    first_job: str
    task: str | None
    arguments: str | None
    waits_for: KeyWait = "key"
    limit: str | None = None
    max_in_progress: int | None = None
    rate: float | None = None
    overridden: bool = False
    paused_until_ms: int | None = None


class KeyList(Struct, frozen=True):
    """Keys, the one with the longest backlog first."""

    keys: list[KeyLine]


class ResumedKey(Struct, frozen=True):
    """The answer to the end of a key's pause. `was_paused` is false if the key had no pause."""

    was_paused: bool


class LimitNumbersBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The numbers for each key of a limit. If one is left out, each job keeps the number that it was given."""

    max_in_progress: Annotated[int, Meta(ge=1, le=JOBS_PER_KEY_MAX, description="jobs that run at once")] | None = None
    rate: Annotated[float, Meta(ge=RATE_PER_KEY_MIN, le=RATE_PER_KEY_MAX, description="starts a second")] | None = None


class OverrideLine(Struct, frozen=True):
    """The numbers that an operator has given a limit. Where one is null, each job keeps its own."""

    limit: str
    max_in_progress: int | None
    rate: float | None


class OverrideList(Struct, frozen=True):
    """The overridden limits of a group, by name."""

    overrides: list[OverrideLine]


JobIds = Annotated[list[str], Meta(min_length=1, max_length=JOBS_TAKEN_MAX)]
_IF_STATE = Meta(description="with `ids`: the state in which they were seen; if one is in another, none is changed")


class JobsToRetry(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Either the `ids` or uuids of some jobs, or `states` for all jobs in them."""

    ids: JobIds | None = None
    states: Annotated[list[RetriedState], Meta(min_length=1)] | None = None
    fresh: Annotated[bool, Meta(description="drop their bookmarks, so that they start from the beginning")] = False
    out_of_order: Annotated[bool, Meta(description="also retry events that later ones of their key have overtaken")] = (
        False
    )
    if_state: Annotated[RetriedState, _IF_STATE] | None = None


class JobsToCancel(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Either the `ids` or uuids of some jobs, or `states` for all jobs in them. With `running`, they may be running."""

    ids: JobIds | None = None
    states: Annotated[list[DroppedState], Meta(min_length=1)] | None = None
    running: bool = False
    if_state: Annotated[CountedState, _IF_STATE] | None = None


class JobCount(Struct, frozen=True, omit_defaults=True):
    """The number of jobs that were changed. A retry has `skipped` so many members of cancelled trees."""

    count: int
    skipped: int = 0


def skipped_warning(count: int) -> str:
    """What to tell the user of a retry that has skipped so many jobs."""
    if count == 1:
        return "1 job was not retried, since its tree was cancelled"
    return f"{count:,} jobs were not retried, since their trees were cancelled"


class NewJob(Struct, frozen=True):
    """The job that was enqueued as the copy of another, in the same queue."""

    id: str
    uuid: str
    task: str


QUEUE_PATH = "/groups/{group}/queues/{topic}"

LIST_QUEUES = Call("GET", "/queues", query=QueuesQuery, answer=QueuePage)
LIST_QUEUES_OF_GROUP = Call("GET", "/groups/{group}/queues", answer=QueuesAnswer)
DESCRIBE_QUEUE = Call("GET", QUEUE_PATH, answer=QueueAnswer)
CREATE_QUEUE = Call("PUT", QUEUE_PATH, answer=QueueAnswer)
DELETE_QUEUE: Call[None] = Call("DELETE", QUEUE_PATH)
PAUSE_QUEUE: Call[None] = Call("POST", f"{QUEUE_PATH}/pause")
RESUME_QUEUE: Call[None] = Call("POST", f"{QUEUE_PATH}/resume")
QUEUE_HISTORY = Call("GET", f"{QUEUE_PATH}/history", answer=HistoryAnswer)
LIST_JOBS = Call("GET", f"{QUEUE_PATH}/jobs", query=JobsQuery, answer=JobPage)
LIST_KEYS = Call("GET", f"{QUEUE_PATH}/keys", query=KeysQuery, answer=KeyList)
DESCRIBE_JOB = Call("GET", f"{QUEUE_PATH}/jobs/{{job}}", query=JobQuery, answer=JobAnswer)
FIND_JOB = Call("GET", "/groups/{group}/jobs/{job}", query=FindJobQuery, answer=JobAnswer)
LIST_PARENTS = Call("GET", f"{QUEUE_PATH}/jobs/{{job}}/parents", query=ParentsQuery, answer=ParentPage)
RETRY_JOBS = Call("POST", f"{QUEUE_PATH}/jobs/retry", body=JobsToRetry, answer=JobCount)
CANCEL_JOBS = Call("POST", f"{QUEUE_PATH}/jobs/cancel", body=JobsToCancel, answer=JobCount)
RERUN_JOB = Call("POST", f"{QUEUE_PATH}/jobs/{{job}}/rerun", answer=NewJob)
LIST_OVERRIDES = Call("GET", "/groups/{group}/limits", answer=OverrideList)
OVERRIDE_LIMIT = Call("PUT", "/groups/{group}/limits/{limit}", body=LimitNumbersBody, answer=OverrideLine)
CLEAR_OVERRIDE: Call[None] = Call("DELETE", "/groups/{group}/limits/{limit}")
RESUME_KEY = Call("POST", "/groups/{group}/keys/{hash}/resume", answer=ResumedKey)
