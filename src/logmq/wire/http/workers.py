"""The calls with which a worker takes jobs and acknowledges them."""

from typing import Annotated, Any

from msgspec import Meta, Raw, Struct

from logmq.limits import (
    HTTP_READ_TIME_MAX_MS,
    JOB_DELAY_MAX_MS,
    JOB_LOCK_MAX_MS,
    JOB_LOCK_MIN_MS,
    JOBS_TAKEN_MAX,
    JOBS_TAKEN_SIZE,
    MIB,
    WORKER_NAME_SIZE_MAX,
)
from logmq.wire.http.call import Call
from logmq.wire.http.queues import QUEUE_PATH
from logmq.wire.http.records import DecodingQuery, RecordAnswer, Values

_NO_JSON = Raw()
"""Stands for a missing field, since `null` is a value too."""

LockTime = Annotated[int, Meta(ge=JOB_LOCK_MIN_MS, le=JOB_LOCK_MAX_MS, description="how long the lock lasts")]


class TakeQuery(DecodingQuery, frozen=True):
    """How many jobs to take, and for how long."""

    count: Annotated[int, Meta(ge=1, le=JOBS_TAKEN_MAX, description="maximum number of jobs")] = 1
    timeout_ms: Annotated[
        int, Meta(ge=0, le=HTTP_READ_TIME_MAX_MS, description="long poll: how long to wait for a job")
    ] = 0
    lock_ms: LockTime | None = None
    worker: (
        Annotated[str, Meta(min_length=1, max_length=WORKER_NAME_SIZE_MAX, description="shown beside its running jobs")]
        | None
    ) = None
    bytes_max: Annotated[
        int, Meta(ge=1, le=JOBS_TAKEN_SIZE, description="approximate size limit; at least one job is returned")
    ] = MIB
    values: Annotated[Values, Meta(description="json: values that are JSON are given as JSON")] = "text"


class TakenJob(Struct, frozen=True, omit_defaults=True):
    """A job that the worker holds for `lock_ms`. It needs the `receipt` to acknowledge it. The first attempt is 1."""

    id: str
    receipt: str
    attempt: int
    attempts_max: int
    lock_ms: int
    record: RecordAnswer
    bookmark: Annotated[Any, Meta(description="what an earlier run has saved, if anything")] = None


class TakenJobs(Struct, frozen=True):
    """The jobs that were taken; none if the time ran out."""

    jobs: list[TakenJob]


class Receipts(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The `receipt` of one job, or the `receipts` of several."""

    receipt: str | None = None
    receipts: Annotated[list[str], Meta(max_length=JOBS_TAKEN_MAX)] | None = None


class Completion(Receipts, frozen=True):
    """The `receipt` of one job, with its `result` if it has one, or the `receipts` of several."""

    result: Annotated[Raw, Meta(description="any JSON; stored in the same commit as the job's end")] = _NO_JSON


class Progress(Receipts, frozen=True):
    """The `receipt` of one job, with its `progress` if there is any to report, or the `receipts` of several."""

    progress: Annotated[Raw, Meta(description="any JSON; shown while this attempt runs")] = _NO_JSON


class NewBookmark(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The `receipt` of one job, and the `bookmark` that its next run gets."""

    receipt: str
    bookmark: Annotated[Raw, Meta(description="any JSON of up to 4 KiB")]
    sequence: Annotated[
        int, Meta(ge=0, le=1 << 53, description="a save is ignored after one with this receipt and a higher number")
    ] = 0
    resumable: Annotated[
        bool, Meta(description="attempts count from the last changed bookmark, and a cancelled job's save is refused")
    ] = False


class Release(Receipts, frozen=True):
    """The `receipt` of one job or the `receipts` of several, and how long they wait before they are ready again."""

    delay_ms: Annotated[int, Meta(ge=0, le=JOB_DELAY_MAX_MS, description="snoozes the jobs for this long")] = 0
    interrupted: Annotated[bool, Meta(description="the jobs have started, and their worker is stopping")] = False


class Rejection(Receipts, frozen=True):
    """The `receipt` of one job or the `receipts` of several, and what went wrong."""

    reason: str = ""


class Retry(Rejection, frozen=True):
    """The `receipt` of one job or the `receipts` of several, what went wrong, and when to try again."""

    delay_ms: Annotated[int, Meta(ge=0, le=JOB_DELAY_MAX_MS, description="instead of the group's back-off")] | None = (
        None
    )


class Extension(Receipts, frozen=True):
    """The `receipt` of one job or the `receipts` of several, and a new lock time if it should change."""

    lock_ms: LockTime | None = None


TAKE_JOBS = Call("POST", f"{QUEUE_PATH}/take", query=TakeQuery, answer=TakenJobs)
FINISH_JOBS: Call[None] = Call("POST", f"{QUEUE_PATH}/done", body=Completion)
FAIL_JOBS: Call[None] = Call("POST", f"{QUEUE_PATH}/retry", body=Retry)
REJECT_JOBS: Call[None] = Call("POST", f"{QUEUE_PATH}/reject", body=Rejection)
RELEASE_JOBS: Call[None] = Call("POST", f"{QUEUE_PATH}/release", body=Release)
EXTEND_LOCKS: Call[None] = Call("POST", f"{QUEUE_PATH}/extend", body=Extension)
REPORT_PROGRESS: Call[None] = Call("POST", f"{QUEUE_PATH}/progress", body=Progress)
SAVE_BOOKMARK: Call[None] = Call("POST", f"{QUEUE_PATH}/bookmark", body=NewBookmark)
