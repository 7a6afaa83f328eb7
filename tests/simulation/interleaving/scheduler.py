"""An event loop in virtual time that may let other tasks run at every `await`, and has no threads.

What a broker or a client gives to a thread runs on the loop instead, and their time and random values come from the
simulation. So one seed decides everything.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Executor, Future
from contextlib import contextmanager
from math import inf
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from tests.simulation.parties import PartyClock, PartyLoop, party_of

from logmq.api.jobs.workers import Workers
from logmq.runtime import sources
from logmq.storage.local.checkpointer import Checkpointer, CheckpointPlan
from logmq.storage.local.committer import Committer

DELAY_MAX_S = 0.004


class ShufflingLoop(PartyLoop):
    """Holds back some of the tasks that are ready to continue. New tasks start in order, as asyncio promises."""

    def __init__(self, random: Random) -> None:
        super().__init__()
        self.random = random
        self.disk_delay_s = 0.0
        """How much longer each commit of the local engine takes."""
        self.busy_s = 0.0
        """A broker's task that yields to other work waits for up to this long."""
        self._delay_probability = random.choice([0.05, 0.2, 0.5])

    def call_soon(self, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> asyncio.Handle:
        task = getattr(callback, "__self__", None)
        if not isinstance(task, asyncio.Task):
            return self.add_call(callback, arguments, context)

        if not hasattr(task, "has_started"):
            task.has_started = True
        elif self.busy_s and not arguments and (party := party_of(context)) and party.name.startswith("broker"):
            return self.add_timer(self.time() + self.random.random() * self.busy_s, callback, arguments, context)
        elif self.random.random() < self._delay_probability:
            return self.add_timer(self.time() + self.delay_s(), callback, arguments, context)
        return self.add_call(callback, arguments, context)

    call_soon_threadsafe = call_soon

    def run_in_executor(self, _executor: Any, function: Callable[..., Any], *arguments: Any) -> Any:
        async def later() -> Any:
            await asyncio.sleep(self.delay_s())
            return function(*arguments)

        return self.create_task(later())

    def delay_s(self) -> float:
        return self.random.random() * DELAY_MAX_S


class _LoopCommitter(Committer):
    """The local engine's committer. What its thread would commit is committed after a delay, as by a slow disk."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._queue.put(None)
        self._thread.join()
        self._given: list[Any] = []
        self._sync_timer: asyncio.TimerHandle | None = None
        self._queue = SimpleNamespace(put=self._give, empty=lambda: True)

    def _may_commit_here(self, items: list[Any]) -> bool:
        self._average_s = self._loop.random.choice([0.0, 1.0, 1.0])  # instead of how long commits really take
        return not self._loop.disk_delay_s and super()._may_commit_here(items)

    def _give(self, items: list[Any] | None) -> None:
        if items and not self._given:
            self._loop.call_later(self._loop.delay_s() + self._loop.disk_delay_s, self._commit_given)
        self._given += items or []

    def _commit_given(self) -> None:
        items, self._given = self._given, []
        self._carry_out(items)
        if self._sync.interval_ms is not None and self._sync_timer is None and self._commits.unsynced:
            self._sync_timer = self._loop.call_later(self._sync.interval_ms / 1000, self._sync_after_interval)

    def _sync_after_interval(self) -> None:
        self._sync_timer = None
        self._sync_in_time(0, due=-inf)

    async def close(self) -> None:
        self._hand_over()
        self._commit_given()
        if self._sync_timer is not None:
            self._sync_timer.cancel()
        await super().close()


class _LoopCheckpointer(Checkpointer):
    """Whoever would wait for the thread that writes a checkpoint writes it instead."""

    def write(self, plan: CheckpointPlan) -> None:
        if not plan.written.is_set():
            super().write(plan)

    def finish_running(self) -> None:
        if self._running is not None:
            self.write(self._running)
        super().finish_running()


class _NoThreads(Executor):
    """An executor that does its work at once."""

    def __init__(self, *_arguments: Any, **_options: Any) -> None:
        pass

    def submit(self, function: Callable[..., Any], *arguments: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(function(*arguments))
        return future


def _keep_locks_on_the_loop(workers: Workers, worker: Any, lock_s: float) -> None:
    workers._locks.keep(worker, lock_s)


@contextmanager
def _without_threads() -> Iterator[None]:
    with (
        patch("logmq.storage.local.store.Committer", _LoopCommitter),
        patch("logmq.storage.local.recovery.recovery.Checkpointer", _LoopCheckpointer),
        patch("logmq.storage.local.store.ThreadPool", _NoThreads),
        patch.object(Workers, "_keep_on_thread", _keep_locks_on_the_loop),
    ):
        yield


def run(main: Coroutine[Any, Any, None], random: Random, expected: type[BaseException] | tuple[()] = ()) -> None:
    """Run to the end. An error that no task has handled fails the run, unless it is `expected`."""
    loop, unhandled = ShufflingLoop(random), []
    loop.set_exception_handler(lambda _, context: unhandled.append(context))
    ids = Random(repr(random.getstate()))  # a UUID decides, for example, which broker coordinates an atomic write
    with _without_threads(), sources.simulated(PartyClock(loop), ids):
        try:
            loop.run_until_complete(main)
            assert all(isinstance(one.get("exception"), expected) for one in unhandled), unhandled
        finally:
            loop.release_parties()
            while tasks := sorted(asyncio.all_tasks(loop), key=hash):
                for task in tasks:
                    task.cancel()
                # A task whose clean-up fails may take that error for an ordinary one, and go on.
                loop.run_until_complete(asyncio.wait([asyncio.gather(*tasks, return_exceptions=True)], timeout=60))
            loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()
