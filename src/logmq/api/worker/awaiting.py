"""Lets a coroutine wait for a blocking executor, which runs on a thread."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress

from logmq.api.worker.blocking import BlockingExecutor
from logmq.api.worker.signals import listening_for_signals
from logmq.api.worker.tasks import raise_logged
from logmq.client.errors import ClientClosed

_CHECK_S = 0.5


async def await_executor(executor: BlockingExecutor, group: str, check_open: Callable[[], object]) -> None:
    """Run an executor until it ends. Cancelling aborts it, and so does ClientClosed from `check_open`."""
    ended: Future[BaseException | None] = Future()

    def run() -> None:
        try:
            executor.run()
        except BaseException as error:
            ended.set_result(error)
        else:
            ended.set_result(None)
        finally:
            executor.has_begun.set()

    # With signal handlers on this thread, the executor's own listener is called too.
    with listening_for_signals(lambda **_: None):
        threading.Thread(target=run, name="job-supervisor", daemon=True).start()
        executor.has_begun.wait()  # other tasks must not open anything before the fork
        ending = asyncio.wrap_future(ended)
        try:
            with suppress(ClientClosed):
                while not ending.done():
                    check_open()
                    await asyncio.wait([ending], timeout=_CHECK_S)
        finally:
            if not ending.done():
                executor.abort()
            await asyncio.wait([ending])
    if (error := ending.result()) is not None:
        raise_logged(error, group)
