"""Pools of threads that work inside any program.

The standard library's pools refuse work as soon as the main thread returns, although other threads and `atexit`
handlers may still use the broker. These do not keep the process alive, so their owner has to shut them down.
"""

import _thread
import queue
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextlib import suppress
from functools import partial
from typing import Any, Protocol, cast


def gevent_monkey() -> Any:
    """gevent's module `monkey`, if it has replaced threads with greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey is not None and monkey.is_module_patched("threading") else None


def is_gevent_hub() -> bool:
    """Whether this runs in gevent's event loop, which cannot wait. Signal handlers often do."""
    if gevent_monkey() is None:
        return False
    gevent = sys.modules["gevent"]
    return gevent.getcurrent() is gevent.get_hub()


def unpatched(name: str) -> Any:
    """A function of the module `_thread` that works on real threads, also under gevent."""
    monkey = gevent_monkey()
    return getattr(_thread, name) if monkey is None else monkey.get_original("_thread", name)


class shared_property[T]:  # noqa: N801 - as `functools.cached_property`
    """A cached property whose value is the same for all threads. If several compute it at once, the first result stays.

    `functools.cached_property` gives each of them its own result, and keeps the last.
    """

    def __init__(self, compute: Callable[[Any], T]) -> None:
        self._compute = compute

    def __get__(self, owner: object, _: object = None) -> T:
        if owner is None:  # `help` and `unittest.mock` look at the class
            return cast(T, self)
        return cast(T, vars(owner).setdefault(self._compute.__name__, self._compute(owner)))


class Closing(Protocol):
    """An object that has to be closed when the process ends."""

    def close(self) -> None:
        """Close it; closing twice is fine."""


def delays_exit(thread: threading.Thread) -> bool:
    """Whether the process lasts as long as this thread. A child's main thread is a daemon if one has forked it."""
    return thread.is_alive() and (not thread.daemon or thread is threading.main_thread())


def refuse_eventlet() -> None:
    """Raise RuntimeError if eventlet has replaced threads, since the client's event loop would block all of them."""
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise RuntimeError("LogMQ does not work under eventlet's monkey patching; use gevent, threads or asyncio")


class ThreadPool(Executor):
    """Up to `count_max` threads, started as they are needed."""

    def __init__(self, count_max: int, name: str) -> None:
        self._count_max = count_max
        self._name = name
        self._queue: queue.SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._threads: list[threading.Thread] = []
        self._unfinished_count = 0
        self._is_shut_down = False

    def submit[**P, T](self, function: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Future[T]:
        """Run a function on a thread of the pool, and return its future. Raises: RuntimeError, after `shutdown`.

        If no thread can be started, the caller may do the work.
        """
        future: Future[T] = Future()
        work = partial(function, *arguments, **keywords)
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError(f"the threads {self._name} have been shut down")
            self._unfinished_count += 1
            if len(self._threads) >= min(self._unfinished_count, self._count_max) or self._add_thread():
                self._queue.put((future, work))
                return future
        self._run(future, work)
        return future

    def _add_thread(self) -> bool:
        thread = threading.Thread(target=self._work, name=f"{self._name}_{len(self._threads)}", daemon=True)
        try:
            thread.start()
        except RuntimeError:
            return False
        self._threads.append(thread)
        return True

    def _work(self) -> None:
        while (item := self._queue.get()) is not None:
            self._run(*item)
            del item  # it may refer to much memory, or to open files

    def _run[T](self, future: Future[T], work: Callable[[], T]) -> None:
        try:
            if not future.set_running_or_notify_cancel():
                return
            result = work()
        except BaseException as error:
            future.set_exception(error)
            del future, work  # the error's traceback has this frame
        else:
            future.set_result(result)
        finally:
            with self._lock:
                self._unfinished_count -= 1

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Accept no more work, and let the threads end once they have done what is queued.

        With `wait`, block until they have ended. With `cancel_futures`, cancel the work that has not started.
        """
        with self._lock:
            self._is_shut_down = True
        with suppress(queue.Empty):
            while cancel_futures:
                if (item := self._queue.get_nowait()) is not None:
                    item[0].cancel()
        for _ in self._threads:
            self._queue.put(None)
        if wait:
            for thread in self._threads:
                thread.join()
