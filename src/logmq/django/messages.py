"""The JSON of a task's job and of its result. Both are stored data, so a new field needs a default.

    job       {"task": "shop.tasks.send_receipt", "args": [7], "id": "5f3a...", ...}
    result    {"call": <the job>, "status": "SUCCESSFUL", "return_value": 42, "errors": [], ...}

Only `task` is required in a job, so a schedule or any other producer can send one.
"""

import json
from datetime import datetime
from typing import Any, Literal

import msgspec
from msgspec import Struct

from logmq.results.store import DEFERRED, RESULTS

_MOVED_CLASSES = {
    "logmq.api.work.interrupts.JobInterrupted": "logmq.api.worker.runner.JobInterrupted",
    "logmq.api.work.options.WrongHandler": "logmq.api.worker.options.WrongHandler",
}
"""Stored results name the class of each error, and Django imports it. An exception that moves needs a row here."""


class Call(Struct):
    """A task with its arguments."""

    task: str
    """The import path of the task."""
    args: list[Any] = []
    kwargs: dict[str, Any] = {}
    id: str = ""
    queue_name: str | None = None
    priority: int | None = None
    run_after: datetime | None = None
    enqueued_at: datetime | None = None
    waited_s: float | None = 0
    """For how long it has been put off by workers whose code does not fit it. None if its sender's did not either."""
    names: Any = None
    """The names of the parameters that `args` were passed for. Only searches use them."""


class Failure(Struct):
    """The exception of one attempt."""

    exception_class_path: str
    traceback: str

    def __post_init__(self) -> None:
        self.exception_class_path = _MOVED_CLASSES.get(self.exception_class_path, self.exception_class_path)


class Result(Struct):
    """What is known about a call. Most fields are those of Django's `TaskResult`."""

    call: Call
    status: Literal["READY", "RUNNING", "FAILED", "SUCCESSFUL"] = "READY"
    started_at: datetime | None = None
    last_attempted_at: datetime | None = None
    finished_at: datetime | None = None
    errors: list[Failure] = []
    worker_ids: list[str] = []
    return_value: Any = None
    job_id: str | None = None
    """The job of the latest attempt."""
    bookmark_hash: str | None = None
    """The hash of the last bookmark that the successful run has saved, if it has saved any."""

    @property
    def is_finished(self) -> bool:
        """Whether it has succeeded, or failed for good."""
        return self.status in {"FAILED", "SUCCESSFUL"}


def key_of(id: str) -> bytes:
    """The key under which a result is stored."""
    return id.encode(errors="backslashreplace")


def first_kind(call: Call) -> str:
    """The topic that has a call's result until it starts."""
    return RESULTS if call.run_after is None else DEFERRED


def encode(message: Call | Result) -> bytes:
    """The JSON of a message. Django promises what `json.dumps` does, which differs from msgspec for NaN and keys."""
    return json.dumps(message, default=_builtin, separators=(",", ":")).encode()


def decode[S: Struct](data: bytes | None, kind: type[S]) -> S:
    """The message in some JSON. Raises: ValueError."""
    return msgspec.convert(json.loads(data or b"null"), kind)


def _builtin(value: Struct | datetime) -> object:
    return value.isoformat() if isinstance(value, datetime) else msgspec.structs.asdict(value)
