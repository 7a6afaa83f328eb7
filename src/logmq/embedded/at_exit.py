"""Closes the brokers that are still open when the program ends, after everything that may still use them.

Their last checkpoint makes the next start quick, and their temporary directories are deleted.
"""

import atexit
import sys
import threading
from weakref import WeakSet

from logmq.runtime.threads import Closing, delays_exit

_OPEN: WeakSet[Closing] = WeakSet()
_WAITER = "logmq-exit"


def close_at_exit(broker: Closing) -> None:
    """Close the broker with the program, unless that has happened before."""
    _OPEN.add(broker)
    parent_process = getattr(sys.modules.get("multiprocessing"), "parent_process", None)  # it may be half imported
    if parent_process is None or parent_process() is None:
        return
    # A child of multiprocessing may end without running `atexit`, but it waits for its threads.
    if all(thread.name != _WAITER for thread in threading.enumerate()):
        threading.Thread(target=_close_after_threads, name=_WAITER, daemon=False).start()


def _close_after_threads() -> None:
    """Threads that start brokers at the same time may each start one of these, which must not wait for each other."""
    while others := [one for one in threading.enumerate() if one.name != _WAITER and delays_exit(one)]:
        others[0].join()
    _close_all()


def _close_all() -> None:
    for broker in list(_OPEN):
        broker.close()


class _AfterHandlers:
    """An `atexit` handler that acts when it is released, which is after all handlers have run.

    They run in reverse order, so otherwise those that were registered earlier would find the broker closed.
    """

    def __call__(self) -> None:
        pass

    def __del__(self) -> None:
        _close_all()


atexit.register(_AfterHandlers())
