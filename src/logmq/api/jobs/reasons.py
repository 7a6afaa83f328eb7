"""The text that tells the broker why an attempt failed.

For an exception it is its type and message, and then its traceback:

    ValueError: nobody is not an address
    Traceback (most recent call last):
      ...
      File "mail.py", line 12, in deliver
        raise ValueError(f"{email.to} is not an address")
    ValueError: nobody is not an address
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Iterable
from typing import Any

from logmq.arguments import checked
from logmq.limits import JOB_REASON_SIZE_MAX

TRACEBACK_TITLE = "Traceback (most recent call last):\n"
_OMISSION = TRACEBACK_TITLE + "  ...\n"
_PART_SIZE_MAX = JOB_REASON_SIZE_MAX // 5
"""Characters of one message or frame in a reason that is too long, so that the innermost frames always fit."""


def reason_text(reason: object) -> str:
    """The text for a reason or an exception. The broker marks the cut if a text is too long. Raises: TypeError."""
    if isinstance(reason, BaseException):
        summary = "".join(traceback.format_exception_only(reason)).strip()
        if reason.__traceback__ is not None:
            return with_traceback(summary, traceback.format_exception(reason))
        reason = summary
    return _encodable(checked(reason, str, "reason"))


def with_traceback(summary: str, entries: Iterable[str]) -> str:
    """A summary followed by the entries of a traceback, of which the outermost are left out if they do not fit."""
    parts = [_encodable(part) for part in (f"{summary}\n", *entries)]
    if sum(map(len, parts)) > JOB_REASON_SIZE_MAX:
        parts = [part if len(part) <= _PART_SIZE_MAX else f"{part[: _PART_SIZE_MAX - 4]}...\n" for part in parts]
    if sum(map(len, parts)) > JOB_REASON_SIZE_MAX:
        first = parts[0] + _OMISSION
        start = len(parts)
        size_left = JOB_REASON_SIZE_MAX - len(first)
        while (size_left := size_left - len(parts[start - 1])) >= 0:
            start -= 1
        parts = [first, *parts[start:]]
    return "".join(parts).rstrip()


def awaited_frames(task: asyncio.Task[Any]) -> list[str]:
    """The formatted frames of the coroutines that a task's own coroutine awaits."""
    frames = []
    awaited = getattr(task.get_coro(), "cr_await", None)
    while (frame := getattr(awaited, "cr_frame", None)) is not None:
        frames.append((frame, frame.f_lineno))
        awaited = getattr(awaited, "cr_await", None)
    return traceback.StackSummary.extract(frames).format()


def _encodable(text: str) -> str:
    return text[: JOB_REASON_SIZE_MAX + 1].encode(errors="backslashreplace").decode()
