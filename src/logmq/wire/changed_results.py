"""The result of a task whose return value JSON would have changed. It is stored data.

    {"logmq-changed": "the return value of task shop.total changes from Decimal to str ...", "json": "19.90"}

The job is done, since its task has had its effects. But nobody may take the JSON for what the task has returned.
"""

from __future__ import annotations

import msgspec
from msgspec import Raw, Struct

_START = b'{"logmq-changed":'


class _ChangedResult(Struct, rename={"problem": "logmq-changed"}):
    problem: str
    json: Raw


def changed_result(problem: str, json: bytes) -> bytes:
    """What to store in place of this JSON of a return value."""
    return msgspec.json.encode(_ChangedResult(problem, Raw(json)))


def problem_of_result(result: bytes) -> str | None:
    """What JSON would have changed about the return value; None for an ordinary result."""
    if not result.startswith(_START):
        return None
    try:
        return msgspec.json.decode(result, type=_ChangedResult).problem
    except msgspec.DecodeError:  # an application's own JSON
        return None
