"""Closes the blocking clients of a child of multiprocessing when it ends."""

import sys
import threading
from contextlib import ExitStack
from weakref import WeakSet

from logmq.runtime.threads import Closing, delays_exit

_WAITER = "logmq-exit-clients"
_ANY_WAITER = "logmq-exit"
"""The thread of `embedded/at_exit.py` waits for ours, so brokers are closed after their clients."""


_OPEN: WeakSet[Closing] = WeakSet()


def close_with_child(client: Closing) -> None:
    """In a forked child of multiprocessing, which ends without `atexit`, close `client` after the last thread."""
    if "multiprocessing" not in sys.modules:
        return
    import multiprocessing  # noqa: PLC0415 - this waits if another thread is still importing it

    if multiprocessing.get_start_method(allow_none=True) == "spawn":
        return
    is_importing_main = getattr(multiprocessing.current_process(), "_inheriting", False)
    if is_importing_main or multiprocessing.parent_process() is not None:
        _OPEN.add(client)
        if all(thread.name != _WAITER for thread in threading.enumerate()):
            threading.Thread(target=_close_last, name=_WAITER, daemon=False).start()


def _close_last() -> None:
    while (thread := next(filter(_is_awaited, threading.enumerate()), None)) is not None:
        thread.join()
    with ExitStack() as stack:  # one that fails does not keep the others from sending
        for client in list(_OPEN):
            stack.callback(client.close)


def _is_awaited(thread: threading.Thread) -> bool:
    return delays_exit(thread) and not thread.name.startswith(_ANY_WAITER)
