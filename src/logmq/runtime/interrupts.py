"""Makes Ctrl-C and SIGTERM work while an event loop is running."""

import asyncio
import signal
import socket
import sys
import threading
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from logmq.errors import LogMQError
from logmq.runtime.background import shielded

_FINISH_S = 3.0
_CLEAN_UP_S = 10


def run[T](work: Coroutine[Any, Any, T]) -> T:
    """Run `work`, as `asyncio.run` does; Ctrl-C cancels it at any time. Raises: KeyboardInterrupt.

    A signal that arrives just before the loop goes to sleep is too late for Python's own check, and `asyncio.run` alone
    would not notice it until something else wakes the loop. `signal.set_wakeup_fd` exists for this case.
    """
    gets_signals = threading.current_thread() is threading.main_thread()
    return asyncio.run(_woken_by_signals(work) if gets_signals else work)


def run_until_terminated(work: Coroutine[Any, Any, None]) -> None:
    """Run `work`, which Ctrl-C or SIGTERM cancels. SIGTERM then ends the process, after ten seconds at the latest."""
    if sys.platform == "win32" or signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL:
        run(work)
        return

    async def terminable() -> None:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None

        def on_signal(*_: object) -> None:  # not the loop's kind of handler, since a write may block the loop for good
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.signal(signal.SIGALRM, lambda *_: signal.raise_signal(signal.SIGTERM))
            signal.alarm(_CLEAN_UP_S)
            loop.call_soon_threadsafe(task.cancel)

        signal.signal(signal.SIGTERM, on_signal)
        try:
            await work
        finally:
            if signal.signal(signal.SIGTERM, signal.SIG_DFL) is not on_signal:
                signal.raise_signal(signal.SIGTERM)

    run(terminable())


async def finish(step: Coroutine[Any, Any, None]) -> None:
    """Await a step that is given three more seconds if the caller is cancelled."""
    task = asyncio.create_task(step)
    try:
        await shielded(task)
    except asyncio.CancelledError:
        with suppress(LogMQError, TimeoutError):
            await asyncio.wait_for(task, _FINISH_S)
        raise


async def _woken_by_signals[T](work: Coroutine[Any, Any, T]) -> T:
    loop = asyncio.get_running_loop()
    woken, wakes = socket.socketpair()
    with woken, wakes:
        woken.setblocking(False)
        wakes.setblocking(False)
        try:
            loop.add_reader(woken, woken.recv, 64)
        except NotImplementedError:  # the event loop of Windows, which has set a wakeup descriptor of its own
            return await work
        signal.set_wakeup_fd(wakes.fileno(), warn_on_full_buffer=False)
        try:
            return await work
        finally:
            signal.set_wakeup_fd(-1)
            loop.remove_reader(woken)
