"""Stops the commands of `logmq work` together with their children, even if the worker itself is killed.

A worker cannot react to SIGKILL, so it runs this file as a second process, the guard. That stops the process groups
that are still running when its pipe closes. It imports only the standard library. The pipe has two kinds of lines:

    7 4711    command number 7 is process group 4711. The command's own process writes this before it runs the program,
              since the worker may be killed at any moment after the fork
    7         command number 7 has ended
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count

_KILL_AFTER_S = 5.0
_CHECK_INTERVAL_S = 0.05


def stopping(group_ids: Collection[int]) -> Iterator[float]:
    """Send SIGTERM to process groups, and SIGKILL to what is left five seconds later. Yields the seconds to sleep."""
    left = _signal(group_ids, signal.SIGTERM)
    for _ in range(round(_KILL_AFTER_S / _CHECK_INTERVAL_S)):
        if not left:
            return
        yield _CHECK_INTERVAL_S
        left = _signal(left, 0)
    _signal(left, signal.SIGKILL)


def _signal(group_ids: Collection[int], number: int) -> list[int]:
    """Send a signal to process groups, and return those that still exist."""
    reached = []
    for group_id in group_ids:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(group_id, number)
            reached.append(group_id)
    return reached


class Guard:
    """The worker's side of the guard. Raises: OSError: it cannot be started."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-I", "-S", __file__],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # a signal to the worker's process group must not reach it
        )
        self._numbers = count()

    @contextmanager
    def watching(self) -> Iterator[Callable[[], None]]:
        """Have a command stopped if this process ends before the block has completed.

        It yields the `preexec_fn` for starting the command, which must get a process group of its own.
        """
        number = next(self._numbers)
        try:
            yield partial(self._announce, number)
        except OSError:  # it could not be started
            self._tell(b"%d\n" % number)
            raise
        self._tell(b"%d\n" % number)

    def _announce(self, number: int) -> None:
        signal.signal(signal.SIGPIPE, signal.SIG_IGN)
        self._tell(b"%d %d\n" % (number, os.getpid()))
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)

    def close(self) -> None:
        """Wait until the guard has stopped the groups that it still watches, and has exited."""
        self._process.communicate()

    def _tell(self, line: bytes) -> None:
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):  # the jobs can go on without a guard that somebody has killed
            self._process.stdin.write(line)


def _guard() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # systemd sends it to all processes of a service
    group_ids: dict[bytes, int] = {}
    for number, *group_id in map(bytes.split, sys.stdin.buffer):
        if group_id:
            group_ids[number] = int(group_id[0])
        else:
            group_ids.pop(number, None)
    for pause_s in stopping(group_ids.values()):
        time.sleep(pause_s)


if __name__ == "__main__":
    _guard()
