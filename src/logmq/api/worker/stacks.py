"""Where a running job is, as a traceback for the error with which it is interrupted."""

import asyncio
import sys
import traceback
from collections.abc import Iterable
from types import FrameType, TracebackType
from typing import Any, NamedTuple


class Place(NamedTuple):
    """A frame and its position at one moment. The frame itself moves on."""

    frame: FrameType
    instruction: int
    line: int


type Stack = list[Place]
"""The outermost call comes first."""


def thread_stack(thread_id: int, caller: FrameType | None) -> Stack:
    """What `caller` has called on a thread. It is empty if `caller` is not running there."""
    return stack_between(caller, sys._current_frames().get(thread_id))


def stack_between(caller: FrameType | None, innermost: FrameType | None) -> Stack:
    """The calls that lead from `caller` to `innermost`. It is empty if there are none."""
    frames: list[FrameType] = []
    if innermost is not None:
        for frame, _ in traceback.walk_stack(innermost):
            if frame is caller:
                return _places(reversed(frames))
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


def _places(frames: Iterable[FrameType]) -> Stack:
    return [Place(frame, frame.f_lasti, frame.f_lineno or 0) for frame in frames if not _is_worker_frame(frame)]


def with_stack(error: Exception, stack: Stack) -> Exception:
    """Give an error the traceback that it would have if the job had raised it. Error trackers group events by that."""
    entry = None
    for frame, instruction, line in reversed(stack):
        entry = TracebackType(entry, frame, instruction, line)
    return error.with_traceback(entry)


def drop_worker_frames(error: BaseException) -> None:
    """Make an exception's traceback start in the handler."""
    while error.__traceback__ is not None and _is_worker_frame(error.__traceback__.tb_frame):
        error.with_traceback(error.__traceback__.tb_next)  # a frozen dataclass would refuse an assignment


def _is_worker_frame(frame: FrameType) -> bool:
    """Whether a frame runs the worker's own code, which is of no interest in a job's traceback."""
    return str(frame.f_globals.get("__name__")).startswith(("logmq.api.worker.", "logmq.api.task_queue."))
