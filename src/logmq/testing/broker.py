"""`logmq.testing.Broker`: the embedded broker with fault injection."""

from __future__ import annotations

import asyncio
import inspect
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from logmq.api.outbox.testing import hidden_jobs, test_brokers
from logmq.api.session.attached import attached
from logmq.embedded import broker as embedded
from logmq.embedded.host import BrokerThread, ProgramHost
from logmq.testing import jobs
from logmq.testing.faults import Faults, with_faults
from logmq.testing.time import MovedClock, MovedLoop
from logmq.values.arguments import Duration, check_seconds

if TYPE_CHECKING:
    from logmq.api.async_client import AsyncClient
    from logmq.api.client import Client
    from logmq.api.task_queue.defined_task import DefinedTask

_STEP_MIN_S = 0.01
_STEP_GROWTH = 4


class Broker(embedded.Broker):
    """A `logmq.Broker` with methods that inject faults and move time forward.

    `path` and `settings` are the same as for `logmq.Broker`, except that `idle_timeout_ms` defaults to 0, so that
    moving time does not close idle connections. The methods may be called from any thread.
    """

    def __init__(self, path: str | os.PathLike[str] | None = None, **settings: object) -> None:
        super().__init__(path, **{"idle_timeout_ms": 0, **settings})
        self._faults = Faults()
        self._clock = MovedClock()
        self._loop: MovedLoop | None = None
        self._cut_off_workers: set[str] = set()
        """Workers that were alive when an injected fault ended their connections."""
        self._attached: list[Client | AsyncClient] = []

    def _new_host(self) -> ProgramHost:
        return ProgramHost(self._clock, partial(with_faults, faults=self._faults))

    def _new_loop(self) -> asyncio.AbstractEventLoop:
        self._loop = MovedLoop(self._clock)
        return self._loop

    def _start(self) -> BrokerThread:
        running = super()._start()
        test_brokers.add(self)
        return running

    def _release(self) -> None:
        test_brokers.discard(self)
        hidden_jobs.clear()
        super()._release()

    def _set(self, change: Callable[[], None]) -> None:
        """Change something on the broker's loop."""

        async def change_there() -> None:
            change()

        self._thread().call(change_there())

    @contextmanager
    def attach(self, client: Client | AsyncClient) -> Iterator[None]:
        """Within this block, make a client of the application use this broker, with all its topics and tasks.

        with logmq_own_broker.attach(app.mq):
            job = app.build_report.enqueue(2030)
            app.mq.work(timeout=0)

        The client's connections are closed when the block begins, and when it ends. Spawned worker processes would not
        use this broker, so within the block `work` raises `RuntimeError` instead of spawning them.

        Within the block, all calls of a blocking client's `work` run its async tasks on one event loop. The end of the
        block cancels the asyncio tasks that are left on that loop.
        """
        if not hasattr(client, "_reconnect"):
            raise TypeError(f"client must be a logmq.Client or AsyncClient, not {type(client).__name__}")
        original = client._new_session
        client._reconnect(self._runner().session._new_session)
        self._attached.append(client)
        try:
            with attached(client):  # the tasks that its end cancels must still reach this broker
                yield
        finally:
            self._attached.remove(client)
            hidden_jobs.clear()
            client._reconnect(original)

    def enqueued(self, task: DefinedTask[..., Any]) -> list[dict[str, Any]]:
        """Return the calls of a task that are waiting to run, the oldest first, without running them.

            assert logmq_own_broker.enqueued(send_welcome) == [{"email": "ada@example.com"}]

        Each has the arguments that were given, by the names of their parameters. Delayed jobs are included, and so is
        what has been committed to an outbox. It looks in all queues, unless you pass `task.using(queue=...)`.

        Raises `TypeError` if `task` is not a task.
        """
        from logmq.testing.tasks import waiting_calls  # noqa: PLC0415 - most tests have no tasks

        return waiting_calls(self, task)

    def refuse_next(self, count: int = 1) -> None:
        """Reject the next `count` produce requests with a retriable error. Nothing of them is stored."""
        self._set(lambda: setattr(self._faults, "refusals", count))

    def fill(self, full: bool = True) -> None:
        """Simulate a full disk: writes fail and reads still work. `fill(False)` makes writes succeed again."""
        self._set(lambda: setattr(self._faults, "is_full", full))

    def delay(self, seconds: Duration) -> None:
        """Delay the responses to produce and fetch requests by `seconds` from now on. `delay(0)` removes the delay."""
        delay_s = check_seconds(seconds, "seconds")
        self._set(lambda: setattr(self._faults, "delay_s", delay_s))

    def cut_connections(self) -> None:
        """Drop all client connections abruptly, as a network failure would. Clients can reconnect at once."""
        self._note_workers()
        self._set(self._thread().started.clients.abort)

    def _note_workers(self) -> None:
        broker = self._thread().started.broker
        self._set(lambda: self._cut_off_workers.update(jobs.connected_workers(broker)))

    def restart(self) -> None:
        """Stop the broker and start it again with the same port and data. This clears all injected faults."""
        port = self.port
        self._note_workers()
        with self._starting:
            self._stop()
            self._config = replace(self._config, port=port)
            self._faults = Faults()
        self.start()

    def move_time(self, seconds: Duration) -> None:
        """Move the broker's clock forward by `seconds`, without waiting.

        Timers that become due fire in the background: sessions and transactions time out, and the next retention check
        deletes expired messages. Your program's own clock does not change.

        Each schedule that has become due sends one message before it returns, for its latest tick, as after downtime.
        That includes the periodic tasks of an attached client, even if no worker has set their schedules yet.

        When it returns, the jobs whose delay or back-off has passed are ready. A running job stays with its worker if
        that renews its locks by itself and is still connected, as with `Topic.jobs` and `logmq work`. Other locks
        expire when their time has passed.
        """
        running, seconds = self._thread(), check_seconds(seconds, "seconds")
        for client in self._attached:
            from logmq.testing.tasks import relay_outboxes, set_schedules  # noqa: PLC0415 - most tests have no tasks

            set_schedules(self, client)
            if client._tasks.outboxes:  # a delay counts from when its job reaches the broker
                relay_outboxes(self, client)

        assert self._loop is not None
        move = partial(self._loop.move, seconds)
        running.call(jobs.move_time(running.started.broker, move, seconds, self._cut_off_workers))

    def work_until_done(self, client: Client, *, within: Duration = 3600, **options: Any) -> None:
        """Run a client's tasks and handlers, and move the time in steps, until none of their jobs is unfinished.

            logmq_own_broker.work_until_done(app.mq)

        That covers delays, back-offs, snoozes, debouncing and rates. A job that has failed for good counts as finished.
        The time is moved by `within` seconds at most. The other `options` are those of `Client.work`.

        Raises `TimeoutError` if jobs are still unfinished then, and what `Client.work` raises.
        """
        if inspect.iscoroutinefunction(client.work):
            raise TypeError("for a logmq.AsyncClient, await awork_until_done instead")
        for _ in self._rounds(client, check_seconds(within, "within")):
            client.work(timeout=0, **options)

    async def awork_until_done(self, client: AsyncClient, *, within: Duration = 3600, **options: Any) -> None:
        """Run an asynchronous client's tasks and handlers, and move the time, until none of their jobs is unfinished.

        The arguments and the errors are those of `work_until_done`.
        """
        if not inspect.iscoroutinefunction(client.work):
            raise TypeError("for a logmq.Client, call work_until_done instead")
        for _ in self._rounds(client, check_seconds(within, "within")):
            await client.work(timeout=0, **options)

    def _rounds(self, client: Client | AsyncClient, within_s: float) -> Iterator[None]:
        """Yield whenever the client's workers should run, and move the time in between. Raises: TimeoutError."""
        running = self._thread()
        groups = sorted({client._tasks.group, *[group for group, _ in client._tasks.handlers]})
        left_s = within_s
        idle_step_s = _STEP_MIN_S
        taken_count = 0
        while True:
            yield
            unfinished = running.call(jobs.unfinished_jobs(running.started.broker, groups, self._clock))
            if not unfinished.counts:
                return
            if left_s <= 0:
                counts = ", ".join(f"{count} in {topic}" for topic, count in unfinished.counts.items())
                raise TimeoutError(f"jobs are still unfinished after {within_s:g} seconds: {counts}")

            # The broker cannot tell the end of every wait, so the steps grow while no job starts.
            idle_step_s = _STEP_MIN_S if unfinished.taken_count != taken_count else _STEP_GROWTH * idle_step_s
            taken_count = unfinished.taken_count
            step_s = idle_step_s if unfinished.wait_s == inf else max(unfinished.wait_s + _STEP_MIN_S, idle_step_s)
            self.move_time(min(step_s, left_s))
            left_s -= step_s

    def expire_locks(self) -> None:
        """Take all running jobs away from their workers, as if those had died or lost their network for too long.

        Each job has then failed one attempt, and waits for the group's back-off. Its worker gets `LockLost`.
        """
        running = self._thread()
        running.call(jobs.expire_locks(running.started.broker))
