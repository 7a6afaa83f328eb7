"""What identifies the job of a task, and the record that a queue keeps of each attempt that has ended.

A job's `id`, such as `0-17`, is its position in its queue. Its `uuid` is chosen by whoever enqueues it, and is in its
message, so it stays the same whatever happens to the queue, and cannot be guessed.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec
from msgspec import UNSET, Struct

from logmq.runtime.sources import random_bytes
from logmq.wire.celery_messages import call_in

if TYPE_CHECKING:  # the command line does not load the code for batches
    from logmq.records.records import BatchRecord

RecordOutcome = Literal["done", "retried", "failed", "cancelled", "expired", "duplicate", "acknowledged"]
type _Headers = Iterable[tuple[str, bytes | None]]

TASK_NAME_LENGTH_MAX = 250
_VARIANTS = {f"{number:x}": "89ab"[number % 4] for number in range(16)}
"""The digit that marks a UUID's variant, for each random digit."""
_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
_HEX_UUID = re.compile(r"([0-9a-f]{8})([0-9a-f]{4})([0-9a-f]{4})([0-9a-f]{4})([0-9a-f]{12})")


class JobRecord(Struct, frozen=True, omit_defaults=True, gc=False):
    """How one attempt at a job has ended, or the job itself if it never started. It is stored as JSON.

    `outcome` is `retried` if the attempt has failed and the job runs again. `attempts` includes this one. `error` is
    that of the last attempt that failed, also for a job that is done, or says why the job never started.
    `duplicate_of` is the `uuid`, or else the `id`, of the job that does the work of a duplicate. `task`, `uuid` and
    `enqueued_ms` come from the job's message. `release` is that of the worker, if it has named one. `unique` is set
    only for a duplicate whose call had a unique key. `snoozes` and `interruptions` count the earlier runs that
    used no attempt. For a member of a tree, `tree` is the `uuid` of the root, and `enqueued_by` that of the job which
    has enqueued the member. `result_problem` says what JSON has changed about the return value of a job that is done.

    A Celery worker acknowledges a task whether or not it succeeds. So its record says `acknowledged`, and has no
    `started_ms`, until the worker reports how the task has run. After `retried`, such a task goes on as a new job.
    """

    id: str
    outcome: RecordOutcome
    finished_ms: int
    uuid: str | None = None
    task: str | None = None
    enqueued_ms: int | None = None
    started_ms: int | None = None
    attempts: int = 0
    worker: str | None = None
    error: str | None = None
    duplicate_of: str | None = None
    release: str | None = None
    unique: bool = False
    snoozes: int = 0
    interruptions: int = 0
    tree: str | None = None
    enqueued_by: str | None = None
    result_problem: str | None = None


def new_uuid(now_ms: int) -> str:
    """A UUID of version 7 (RFC 9562): the time, by which a broker finds the job quickly, and 74 random bits."""
    return new_uuids(now_ms, 1)[0]


def new_uuids(now_ms: int, count: int) -> list[str]:
    """Several UUIDs of version 7 for the same time."""
    time = f"{now_ms:012x}"
    start = f"{time[:8]}-{time[8:]}-7"
    digits = random_bytes(10 * count).hex()
    uuids = []
    for at in range(0, len(digits), 20):
        variant = _VARIANTS[digits[at + 3]]
        uuids.append(f"{start}{digits[at : at + 3]}-{variant}{digits[at + 4 : at + 7]}-{digits[at + 8 : at + 20]}")
    return uuids


def as_uuid(text: object) -> str | None:
    """The usual form of a UUID, which may be in upper case or lack its hyphens; None for anything else."""
    if not isinstance(text, str):
        return None
    if _UUID.fullmatch(text := text.lower()):
        return text
    match = _HEX_UUID.fullmatch(text)
    return None if match is None else "-".join(match.groups())


class JobIdentity(NamedTuple):
    """What a message says about its job."""

    task: str | None = None
    uuid: str | None = None


class _Call(Struct, gc=False):
    task: str
    id: Any = None


class _Sender(Struct, gc=False):
    task: str
    queue_name: Any = UNSET
    """Django's backend writes this field into every job, and `@mq.task` into none."""


_decode_call = msgspec.json.Decoder(_Call).decode
_decode_sender = msgspec.json.Decoder(_Sender).decode
_NO_IDENTITY = JobIdentity()


def identity_of(message: BatchRecord | None) -> JobIdentity:
    """The task and the uuid in the message of one of LogMQ's, Django's or Celery's tasks."""
    return _NO_IDENTITY if message is None else identity_in(message.value, message.headers)


def identity_in(value: bytes | None, headers: _Headers = ()) -> JobIdentity:
    """The task and the uuid of a job of LogMQ, Django or Celery, from the value and the headers of its message."""
    if (call := (call_in(headers) if headers else None) or _json_call(value)) is None:
        return _NO_IDENTITY
    task, id = call
    return JobIdentity(task[:TASK_NAME_LENGTH_MAX], as_uuid(id))


def task_in(value: bytes | None) -> str | None:
    """The name of the task that the value of a message calls; None if the value is not a call."""
    call = _json_call(value)
    return None if call is None else call[0][:TASK_NAME_LENGTH_MAX]


def is_own_call(message: BatchRecord) -> bool:
    """Whether a message calls a task of `@mq.task`, rather than one of Django or Celery."""
    if call_in(message.headers) is not None:
        return False
    try:
        return _decode_sender(message.value or b"").queue_name is UNSET
    except msgspec.DecodeError, RecursionError:
        return False


def _json_call(value: bytes | None) -> tuple[str, object] | None:
    """The task's name and the job's id, if this value is the JSON of a call; otherwise None."""
    if not value or b'"task"' not in value:
        return None
    try:
        try:
            call = _decode_call(value)
        except msgspec.ValidationError:
            return None
        except msgspec.DecodeError:  # Django allows NaN
            call = msgspec.convert(json.loads(value), _Call)
            call.task.encode()  # which refuses half of a surrogate pair
    except ValueError, RecursionError:
        return None
    return call.task, call.id


def is_snooze(record: JobRecord) -> bool:
    """Whether a task of Celery has asked to run again without an error, as `chord_unlock` does while it waits."""
    return record.outcome == "retried" and not record.error
