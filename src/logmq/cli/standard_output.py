"""Notices that nobody reads standard output any more, as after `| head -1`, without writing to it."""

from __future__ import annotations

import asyncio
import os
import select
import stat
import sys

_STDOUT = 1
_CHECK_INTERVAL_S = 0.2


def is_output_closed(*, only_pipes: bool = True) -> bool:
    """Whether standard output is a pipe without a reader; without `only_pipes`, also a closed socket or terminal."""
    if sys.platform == "win32":
        return False
    output = select.poll()
    output.register(_STDOUT, select.POLLOUT)
    is_closed = any(events & (select.POLLERR | select.POLLHUP) for _, events in output.poll(0))
    return is_closed and (not only_pipes or stat.S_ISFIFO(os.fstat(_STDOUT).st_mode))


async def wait_for_closed_output() -> None:
    """Return when standard output is a pipe without a reader."""
    while not is_output_closed():  # noqa: ASYNC110 - event loops cannot wait for this without writing
        await asyncio.sleep(_CHECK_INTERVAL_S)
