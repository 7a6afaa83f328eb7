"""A forked process that is a child of `multiprocessing`, but runs its own exit handlers.

It never runs those that it has inherited: they clean up what the parent still uses. There is no public way to drop or
run exit handlers, or to prepare the queues and locks of `multiprocessing` after a plain fork. So this module uses
private names. If they change, `test_work_children.py` fails.
"""

import atexit
import multiprocessing
import multiprocessing.util
import os
import warnings
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.process import BaseProcess
from weakref import WeakSet, finalize

from logmq.api.worker.slots.process.buffers import flush_output
from logmq.runtime.threads import Closing

_not_inherited: WeakSet[Closing] = WeakSet()


def not_inherited[C: Closing](end: C) -> C:
    """Have forked processes close a pipe or a socket, so that its other end notices when this process is gone."""
    _not_inherited.add(end)
    return end


def fork(run: Callable[[], int]) -> int:
    """Call `run` in a new process, which then exits at once with the returned code. Returns its id. Raises: OSError."""
    flush_output()  # or both would write it
    # Python warns about any fork beside threads, and the client's thread is always there. With `-W error`, Python 3.15
    # would raise the warning after the fork, and leave a process whose id nobody knows.
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        process_id = os.fork()
    if process_id:
        return process_id

    code = 1
    try:
        code = run()
    finally:
        os._exit(code)


def new_process(main: Callable[[], None], name: str, parent_id: int) -> BaseProcess:
    """Describe a child before its fork, so that each gets its own number. It takes `parent_id` for its parent's."""
    process = multiprocessing.Process(target=main, name=name, daemon=False)
    process._parent_pid = parent_id  # type: ignore[attr-defined]
    return process


def run_as_program(process: BaseProcess, parent_sentinel: int) -> int:
    """In a forked process: run its target, wait for its threads, and run the exit handlers. Returns the exit code."""
    code: int = process._bootstrap(parent_sentinel)  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    flush_output()
    return code


def drop_inherited_exit_handlers() -> None:
    """In a forked process: forget the handlers of `atexit`, except the one that `multiprocessing` needs."""
    atexit._clear()
    atexit.register(multiprocessing.util._exit_function)  # type: ignore[attr-defined]  # as its own fork does

    # `weakref.finalize` registers one handler for all its objects, when the first is made.
    for inherited in list(finalize._registry):  # type: ignore[attr-defined]
        inherited.atexit = False
    finalize._registered_with_atexit = False  # type: ignore[attr-defined]


def _close_in_child() -> None:
    for end in list(_not_inherited):
        with suppress(OSError):
            end.close()
    _not_inherited.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)
