"""The process around a blocking client: whether its threads are real ones, and how it ends."""

from __future__ import annotations

import _thread
import sys
import threading
from contextlib import ExitStack
from typing import Any, Protocol
from weakref import WeakSet

_WAITER = "logmq-exit-clients"
_ANY_WAITER = "logmq-exit"
"""That of `embedded/at_exit.py` waits for the one here, so brokers are closed after their clients."""


class Closing(Protocol):
    """What has to be closed."""

    def close(self) -> None:
        """Close it; closing twice is fine."""


_OPEN: WeakSet[Closing] = WeakSet()


def gevent_monkey() -> Any:
    """gevent's module `monkey`, if it has replaced threads with greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey is not None and monkey.is_module_patched("threading") else None


def unpatched(name: str) -> Any:
    """A function of the module `_thread` that works on real threads, also under gevent."""
    monkey = gevent_monkey()
    return getattr(_thread, name) if monkey is None else monkey.get_original("_thread", name)


def refuse_eventlet() -> None:
    """Raise RuntimeError if eventlet has replaced threads, since the client's event loop would block all of them."""
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise RuntimeError("LogMQ does not work under eventlet's monkey patching; use gevent, threads or asyncio")


def close_with_child(client: Closing) -> None:
    """In a forked child of multiprocessing, which ends without `atexit`, close `client` after the last thread."""
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing is None or multiprocessing.get_start_method(allow_none=True) == "spawn":
        return
    is_importing_main = getattr(multiprocessing.current_process(), "_inheriting", False)
    if is_importing_main or multiprocessing.parent_process() is not None:
        _OPEN.add(client)
        if all(thread.name != _WAITER for thread in threading.enumerate()):
            threading.Thread(target=_close_last, name=_WAITER, daemon=False).start()


def _close_last() -> None:
    while (thread := next(filter(_delays_exit, threading.enumerate()), None)) is not None:
        thread.join()
    with ExitStack() as stack:  # one that fails does not keep the others from sending
        for client in list(_OPEN):
            stack.callback(client.close)


def _delays_exit(thread: threading.Thread) -> bool:
    return thread.is_alive() and not thread.daemon and not thread.name.startswith(_ANY_WAITER)
