"""Where a job was when it was ended from outside, by its time limit or by a crash."""

from __future__ import annotations

import asyncio
import sys
import traceback
from collections.abc import Iterator
from types import FrameType, FunctionType, TracebackType
from typing import Any, NamedTuple

from logmq.api.work.calls import is_worker_frame


class Place(NamedTuple):
    """One line of a stack. Unlike a frame, it does not change, and can come from another process."""

    path: str
    line: int
    function: str


Stack = list[Place]
"""The outermost call comes first."""


def thread_stack(thread_id: int, caller: FrameType | None) -> Stack:
    """What `caller` has called on a thread. It is empty if `caller` is not running there."""
    frames: list[FrameType] = []
    if (top := sys._current_frames().get(thread_id)) is not None:
        for frame, _ in traceback.walk_stack(top):
            if frame is caller:
                return _places(frames[::-1])
            frames.append(frame)
    return []


def task_stack(task: asyncio.Task[Any]) -> Stack:
    """The coroutines that a task's own coroutine awaits. It is empty while the task is running."""
    frames = []
    awaited = getattr(task.get_coro(), "cr_await", None)
    while (frame := getattr(awaited, "cr_frame", None)) is not None:
        frames.append(frame)
        awaited = getattr(awaited, "cr_await", None)
    return _places(frames)


def _places(frames: list[FrameType]) -> Stack:
    shown = [frame for frame in frames if not is_worker_frame(frame)]
    return [Place(frame.f_code.co_filename, frame.f_lineno or 0, frame.f_code.co_name) for frame in shown]


def with_stack(error: Exception, stack: Stack) -> Exception:
    """Give an error a traceback as if the job had raised it. Error trackers group their events by that."""
    entry = None
    for path, line, function in reversed(stack):
        # Frames cannot be constructed, but a new generator has one.
        code = _placeholder.__code__.replace(co_filename=path, co_name=function, co_firstlineno=line)
        frame = FunctionType(code, {})().gi_frame
        entry = TracebackType(entry, frame, -1, line)
    return error.with_traceback(entry)


def _placeholder() -> Iterator[None]:
    yield
