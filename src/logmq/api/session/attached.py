"""The clients that a test has pointed at its own broker, and the event loop that each keeps for its async tasks.

A process that imports the program anew would not follow such a client.
"""

import asyncio
import inspect
import os
from collections.abc import Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any, NamedTuple

from logmq.runtime.loops import running_loop


class KeptLoop:
    """One event loop for successive calls of `work`, since a pool of connections works only on its first loop.

    Between the calls the loop stands still, and keeps its asyncio tasks. Thread-safe.
    """

    def __init__(self) -> None:
        self._idle: dict[int, asyncio.Runner] = {}
        """By process id, since a forked child shares the descriptors of its parent's loop."""
        self._is_closed = False

    @contextmanager
    def lent(self, main: Coroutine[Any, Any, object]) -> Iterator[asyncio.Runner]:
        """Yield the runner for a coroutine. While another thread has the loop, that runner has a new one."""
        # With a factory, the loop does not stay the current one of a thread that runs it only once.
        runner = self._idle.pop(os.getpid(), None) or asyncio.Runner(loop_factory=asyncio.new_event_loop)
        try:
            yield runner
        finally:
            # An exception, as from a signal handler, may have left the coroutine halfway. Closing cancels it.
            has_ended = inspect.getcoroutinestate(main) == inspect.CORO_CLOSED
            is_kept = has_ended and self._idle.setdefault(os.getpid(), runner) is runner
            if not is_kept:
                runner.close()
            elif self._is_closed:
                self.close()

    def close(self) -> None:
        """Cancel the loop's tasks, and close the loop. If the loop is lent, that happens when it is returned."""
        self._is_closed = True
        if (runner := self._idle.pop(os.getpid(), None)) is None:
            return

        if running_loop() is not None:  # closing runs the kept loop once more, which this thread cannot do
            with ThreadPoolExecutor(1) as other_thread:
                other_thread.submit(runner.close).result()
        else:
            runner.close()


class Attachment(NamedTuple):
    """A client within a block of `logmq.testing.Broker.attach`."""

    client: object
    loop: KeptLoop


attachments: list[Attachment] = []


@contextmanager
def attached(client: object) -> Iterator[None]:
    """Count a client as attached within this block, and close its event loop at the end."""
    with closing(KeptLoop()) as loop:
        attachment = Attachment(client, loop)
        attachments.append(attachment)
        try:
            yield
        finally:
            attachments.remove(attachment)


def asyncio_runner(client: object, main: Coroutine[Any, Any, object]) -> AbstractContextManager[asyncio.Runner]:
    """A block with the runner for the coroutine of a client's worker. Its loop is new unless the client is attached."""
    kept = next((one.loop for one in attachments.copy() if one.client is client), None)
    return asyncio.Runner() if kept is None else kept.lent(main)
