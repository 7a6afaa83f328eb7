"""The event loop that the async tasks of a process share, as they would under an ASGI server.

Otherwise each task would get a new loop, which breaks clients that keep their connections between tasks.
"""

from __future__ import annotations

import asyncio
import os
import threading
from contextlib import closing, suppress

from asgiref.sync import SyncToAsync

from logmq.log_relay import logger
from logmq.threads import gevent_monkey

_log = logger("logmq.django")

_BLOCKED_S = 2.0
"""A loop that does not answer for this long after a task's time limit is replaced."""

_loops: dict[int, SharedLoop] = {}
"""By process id, since a forked child does not have its parent's threads."""


class SharedLoop:
    """An event loop with a thread of its own. Thread-safe."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._is_replaced = False
        self._replacing = threading.Lock()

    @staticmethod
    def use() -> SharedLoop | None:
        """Make `async_to_sync` on this thread use the loop of this process."""
        if gevent_monkey() is not None:
            return None  # all greenlets would see a running loop, and Django would refuse their queries
        pid = os.getpid()
        if (shared := _loops.get(pid)) is None:
            new = SharedLoop()
            shared = _loops.setdefault(pid, new)
            if shared is new:
                threading.Thread(target=new._run, name="async-tasks", daemon=True).start()
            else:  # another thread was faster
                new._loop.close()
        SyncToAsync.threadlocal.main_event_loop = shared._loop
        SyncToAsync.threadlocal.main_event_loop_pid = pid
        return shared

    def replace_if_blocked(self) -> bool:
        """Give later tasks a new loop if this one does not answer. Returns whether it is replaced, now or earlier."""
        with self._replacing:
            if not (self._is_replaced or self._answers()):
                _log.warning("a task blocks the event loop, so later async tasks get a new one")
                del _loops[os.getpid()]
                self._is_replaced = True
                self._loop.call_soon_threadsafe(self._loop.stop)
            return self._is_replaced

    def _answers(self) -> bool:
        answered = threading.Event()
        self._loop.call_soon_threadsafe(answered.set)
        return answered.wait(_BLOCKED_S)

    def _run(self) -> None:
        exits = suppress(SystemExit, KeyboardInterrupt)  # asyncio lets these escape from any of its tasks
        with closing(self._loop):
            while not self._is_replaced:
                with exits:
                    self._loop.run_forever()
            while tasks := asyncio.all_tasks(self._loop):
                with exits:
                    self._loop.run_until_complete(asyncio.wait(tasks))
