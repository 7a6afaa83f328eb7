"""Writes to standard output, and notices without writing that nobody reads it any more, as after `| head -1`."""

import asyncio
import os
import select
import stat
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

_STDOUT = 1
_CHECK_INTERVAL_S = 0.2


def write_all(data: bytes) -> None:
    """Write and flush. With PYTHONUNBUFFERED, a single write stops halfway if a signal arrives."""
    rest = memoryview(data)
    while rest:
        rest = rest[sys.stdout.buffer.write(rest) :]
    sys.stdout.buffer.flush()


def is_output_closed(*, only_pipes: bool = True) -> bool:
    """Whether standard output is a pipe without a reader; without `only_pipes`, also a closed socket or terminal."""
    if sys.platform == "win32":
        return False
    output = select.poll()
    output.register(_STDOUT, select.POLLOUT)
    is_closed = any(events & (select.POLLERR | select.POLLHUP) for _, events in output.poll(0))
    return is_closed and (not only_pipes or stat.S_ISFIFO(os.fstat(_STDOUT).st_mode))


@asynccontextmanager
async def while_output_is_read() -> AsyncIterator[None]:
    """Interrupt the block when standard output is a pipe without a reader. Raises: BrokenPipeError."""

    async def watch() -> None:
        while not is_output_closed():  # noqa: ASYNC110 - event loops cannot wait for this without writing
            await asyncio.sleep(_CHECK_INTERVAL_S)
        deadline.reschedule(0)

    try:
        async with asyncio.timeout(None) as deadline:
            watching = asyncio.create_task(watch())
            try:
                yield
            finally:
                watching.cancel()
    except TimeoutError:
        if not deadline.expired():
            raise
        raise BrokenPipeError from None
