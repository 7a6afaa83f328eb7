"""Arguments that name a job by itself or by its uuid, such as a parent or the root of a tree."""

from typing import Any, Protocol
from uuid import UUID

from logmq.wire.job_records import as_uuid

ROOT_RULE = "tree takes the root of a tree or its uuid"


class _HasUuid(Protocol):
    @property
    def uuid(self) -> str: ...


type JobOrUuid = _HasUuid | str | UUID


def uuid_of(job: Any, rule: str) -> str:
    """The uuid that an argument stands for. `rule` says what the argument may be. Raises: TypeError, ValueError."""
    if isinstance(job, str | UUID):
        text = str(job)
    elif hasattr(type(job), "uuid"):
        text = job.uuid
    else:
        raise TypeError(f"{rule}, not {type(job).__name__}")
    if (uuid := as_uuid(text)) is None:
        raise ValueError(f"{rule}, not {text!r}")
    return uuid
