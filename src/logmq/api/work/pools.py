"""Keeps the pools of `concurrent.futures` from making a program wait for the jobs that its worker has given up.

Python waits for every pool at its exit, even for daemon threads, and `asyncio.run` waits for its loop's default pool.
There is no public way to prevent that, short of `os._exit`, which would lose the exit code and the exit handlers. So
this module uses private names. If a later Python lacks them, the program waits as it would without this module.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import traceback
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import pairwise
from types import FrameType
from typing import Any

from logmq.clock import monotonic

_EXIT_S = 1.0
"""How long thread pools get to finish, since they may also have calls of the program itself."""

_abandoned_calls: set[FrameType] = set()


def pool_calls() -> dict[FrameType, threading.Thread]:
    """The calls that are running in thread pools now. There is no telling who has submitted them."""
    tops = sys._current_frames()
    calls = {}
    for thread in list(_thread_queues()):
        if (top := tops.get(thread.ident)) is not None:
            for (frame, _), (caller, _) in pairwise(traceback.walk_stack(top)):
                if caller.f_code.co_name == "_worker":
                    calls[frame] = thread
    return calls


def replace_default_pool(busy: Collection[threading.Thread]) -> None:
    """Give the running loop a new pool for `asyncio.to_thread`, if one of these threads may be of its present one."""
    loop = asyncio.get_running_loop()
    prefixes = ["asyncio"]
    if not isinstance(loop, asyncio.BaseEventLoop):
        prefixes += ["uvloop", "ThreadPoolExecutor"]  # depending on its version
    if any(thread.name.startswith(tuple(prefixes)) for thread in busy):
        loop.set_default_executor(ThreadPoolExecutor(thread_name_prefix="asyncio"))


def exit_despite(calls: set[FrameType]) -> None:
    """Do not let pools delay the program's exit, if one of these calls is still running then."""
    if calls:
        _abandoned_calls.update(calls)
        _forget_ended_calls()
        with suppress(AttributeError, RuntimeError):  # the exit may have begun
            threading._register_atexit(_leave_pools)  # type: ignore[attr-defined]  # the last one runs first


def _forget_ended_calls() -> None:
    running = {frame for top in sys._current_frames().values() for frame, _ in traceback.walk_stack(top)}
    _abandoned_calls.intersection_update(running)


def _leave_pools() -> None:
    _forget_ended_calls()
    if _abandoned_calls:
        _abandoned_calls.clear()
        with suppress(AttributeError):
            _kill_process_pools()
            _leave_thread_pools()


def _kill_process_pools() -> None:
    for manager in list(getattr(sys.modules.get("concurrent.futures.process"), "_threads_wakeups", ())):
        if manager.daemon:  # which it inherits from the job's thread
            for process in list(manager.processes.values()):
                process.kill()


def _leave_thread_pools() -> None:
    deadline_s = monotonic() + _EXIT_S
    while (calls := pool_calls()) and monotonic() < deadline_s:
        next(iter(calls.values())).join(_EXIT_S / 20)
    for thread in set(calls.values()):
        del _thread_queues()[thread]
        if not thread.daemon:
            _make_daemon(thread)


def _make_daemon(thread: Any) -> None:
    thread._daemonic = True
    if sys.version_info >= (3, 13):
        threading._thread_shutdown = _join_non_daemons  # the original has a list of its own, in C
    else:
        threading._shutdown_locks.discard(thread._tstate_lock)  # type: ignore[attr-defined]


def _join_non_daemons() -> None:
    while others := [one for one in threading.enumerate() if not one.daemon and one.is_alive()]:
        # The main thread, on which this runs, already counts as ended.
        others[0].join()


def _thread_queues() -> Any:
    """A mapping whose keys are the threads of all pools."""
    return getattr(sys.modules["concurrent.futures.thread"], "_threads_queues", {})
