"""Two pipes that tie a worker process to its parent, even while the job holds the GIL.

The parent never writes to the first, which so becomes readable only when the parent is gone. Linux then kills the
child's process group; on other systems a thread does. To the second, `faulthandler` writes the stack of a dying child.
That says little about an async job, so at the time limit a signal handler adds a better one, if Python can still run.
"""

from __future__ import annotations

import faulthandler
import os
import re
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from multiprocessing import Pipe
from typing import Any, NamedTuple
from weakref import WeakSet

from logmq.api.work import calls
from logmq.api.work.stacks import Place, Stack
from logmq.threads import unpatched

_FRAME = re.compile(r'  File "(.*)", line (\d+) in (.*)')
_DUMP_SIZE_MAX = 65536
_ASYNC_TITLE = "Async stack:\n"

async_stack: Callable[[], Stack] = list
"""In a child, the running job replaces this if its main thread only waits for a coroutine."""

_parent_ends: WeakSet[Any] = WeakSet()


class Ends(NamedTuple):
    """One side's ends of the pipes. They are connections of `multiprocessing`, which can pass them to any child."""

    life: Any
    stack: Any

    def close(self) -> None:
        """Close both."""
        self.life.close()
        self.stack.close()


def new_pair() -> tuple[Ends, Ends]:
    """The parent's ends, which no forked process inherits, and the child's."""
    life_reader, life_writer = Pipe(duplex=False)
    stack_reader, stack_writer = Pipe(duplex=False)
    ours = Ends(life_writer, stack_reader)
    _parent_ends.update(ours)
    return ours, Ends(life_reader, stack_writer)


def attach(ends: Ends) -> None:
    """In the child: lead a new process group, which Ctrl-C does not reach and which ends with the parent."""
    if sys.platform != "win32":
        os.setsid()
        stack = ends.stack.fileno()
        os.set_blocking(stack, False)  # the parent reads it only after the child's death
        faulthandler.enable(stack, all_threads=False)
        signal.signal(signal.SIGVTALRM, partial(_add_stack_and_die, stack))
        faulthandler.register(signal.SIGVTALRM, stack, all_threads=False, chain=True)

    if not _ask_for_sigkill(ends.life.fileno()) or ends.life.poll():  # the parent may have died already
        unpatched("start_new_thread")(_die_with_parent, (ends,))


def _add_stack_and_die(descriptor: int, *_: object) -> None:
    try:
        lines = [f'  File "{path}", line {line} in {function}\n' for path, line, function in reversed(async_stack())]
        if lines:
            os.write(descriptor, "".join([_ASYNC_TITLE, *lines]).encode())
    finally:
        os._exit(1)


def _ask_for_sigkill(descriptor: int) -> bool:
    """Unlike PR_SET_PDEATHSIG, this also reaches a job's subprocesses, and works behind a fork server."""
    with suppress(ImportError, AttributeError, OSError):  # only Linux has F_SETSIG
        import fcntl  # noqa: PLC0415

        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(descriptor, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_ASYNC)
        return True
    return False


def _die_with_parent(ends: Ends) -> None:
    with suppress(EOFError, OSError):
        ends.life.recv_bytes()
    kill_group(os.getpid())
    os._exit(1)


def dump_and_end(pid: int) -> None:
    """Have a child write its stack and die. The signal is one that programs hardly use."""
    if sys.platform != "win32":
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGVTALRM)


def kill_group(pid: int) -> None:
    """Kill a child that has attached itself, and the subprocesses of its jobs."""
    if sys.platform != "win32":
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)


def last_stack(ends: Ends) -> Stack:
    """The frames of the handler in a child that has died. There are none after SIGKILL or an exit."""
    if sys.platform == "win32" or not ends.stack.poll():
        return []
    dump = os.read(ends.stack.fileno(), _DUMP_SIZE_MAX).decode(errors="replace")
    frames = []
    for path, line, function in _FRAME.findall(dump.split(_ASYNC_TITLE)[-1]):
        if path == calls.__file__:
            break
        frames.append(Place(path, int(line), function))
    return frames[::-1]


def _close_parent_ends() -> None:
    for end in list(_parent_ends):
        end.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_parent_ends)
