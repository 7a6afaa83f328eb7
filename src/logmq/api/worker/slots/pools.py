"""The option `abandon_pools`: lets a program exit although the pools of `concurrent.futures` are still busy.

Python waits for every pool at its exit, even for daemon threads. There is no public way to prevent that, short of
`os._exit`, which would lose the exit code and the exit handlers. So this module uses private names, and nothing calls
it unless the program asks for it. If a later Python lacks them, the program waits, and `test_bad_jobs.py` fails.
"""

import sys
import threading
from contextlib import suppress
from typing import Any

from logmq.runtime.clock import monotonic

_EXIT_S = 1.0
"""How long thread pools get to finish. There is no telling which of their calls are those of a job."""


def leave_at_exit() -> None:
    """Do not let pools delay the program's exit for more than a second."""
    with suppress(AttributeError, RuntimeError):  # the exit may have begun
        threading._register_atexit(_leave_pools)  # type: ignore[attr-defined]  # the last one runs first


def _leave_pools() -> None:
    with suppress(AttributeError):
        _kill_process_pools()
        _leave_thread_pools()


def _kill_process_pools() -> None:
    for manager in list(getattr(sys.modules.get("concurrent.futures.process"), "_threads_wakeups", ())):
        if manager.daemon:  # which it inherits from the job's thread
            for process in list(manager.processes.values()):
                process.kill()


def _leave_thread_pools() -> None:
    queues = getattr(sys.modules.get("concurrent.futures.thread"), "_threads_queues", {})
    deadline_s = monotonic() + _EXIT_S
    for thread in list(queues):
        if sys.version_info >= (3, 15) and not thread.daemon:
            continue  # the interpreter waits for it in any case, and only `queues` lets it end
        thread.join(max(0, deadline_s - monotonic()))
        queues.pop(thread, None)
        if thread.is_alive() and not thread.daemon:
            _make_daemon(thread)


def _make_daemon(thread: Any) -> None:
    thread._daemonic = True
    threading._thread_shutdown = _join_non_daemons  # type: ignore[attr-defined]  # the original has its own list, in C


def _join_non_daemons() -> None:
    while others := [one for one in threading.enumerate() if not one.daemon and one.is_alive()]:
        # The main thread, on which this runs, already counts as ended.
        others[0].join()
