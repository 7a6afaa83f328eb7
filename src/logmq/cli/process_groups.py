"""Stops the commands of `logmq work` together with their children, even if the worker itself is killed.

A worker cannot react to SIGKILL, so it runs this file as a second process, the guard. It tells the guard through a pipe
which process groups are running, and the guard stops those that are left when the pipe closes. The guard imports only
the standard library.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress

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

    @contextmanager
    def watching(self, group_id: int) -> Iterator[None]:
        """Have a process group stopped if this process ends before the block has completed."""
        self._tell(group_id)
        yield
        self._tell(-group_id)

    def close(self) -> None:
        """Wait until the guard has stopped the groups that it still watches, and has exited."""
        self._process.communicate()

    def _tell(self, change: int) -> None:
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):  # the jobs can go on without a guard that somebody has killed
            self._process.stdin.write(b"%d\n" % change)


def _guard() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # systemd sends it to all processes of a service
    group_ids = set()
    for change in map(int, sys.stdin.buffer):
        if change > 0:
            group_ids.add(change)
        else:
            group_ids.discard(-change)
    for pause_s in stopping(group_ids):
        time.sleep(pause_s)


if __name__ == "__main__":
    _guard()
