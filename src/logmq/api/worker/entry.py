"""Puts a worker together from a driver, its sources and its slots, and runs it for a blocking or an async caller."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import Future
from contextlib import closing, suppress
from contextvars import copy_context
from functools import partial
from typing import Any, NoReturn

from logmq.api.jobs.asynchronous import TaskHandle
from logmq.api.jobs.blocking import ThreadHandle
from logmq.api.jobs.handles import WorkerHandle
from logmq.api.session.attached import asyncio_runner
from logmq.api.session.runner import SessionThread
from logmq.api.session.session import ClientSession
from logmq.api.worker import exits
from logmq.api.worker.contexts import Kept, living_async
from logmq.api.worker.driver import Driver
from logmq.api.worker.options import WorkOptions, WrongHandler, check_handler, job_handler
from logmq.api.worker.signals import listening_for_signals
from logmq.api.worker.slots import to_thread
from logmq.api.worker.slots.contract import SlotOwner, SupervisedSlots
from logmq.api.worker.slots.coroutines import CoroutineSlots
from logmq.api.worker.slots.mixed import MixedSlots
from logmq.api.worker.slots.threads import ThreadSlots
from logmq.api.worker.sources.kafka import KafkaSource
from logmq.client.errors import ClientClosed
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.runtime.loops import running_loop

type Handler = Callable[[Any], Any]
type ClientThread = Callable[[], SessionThread]

_log = logger("logmq.jobs")

_OPEN_CHECK_S = 0.5


def work(
    handler: Handler, options: WorkOptions, client: ClientThread, *, has_coroutines: bool = False, owner: object = None
) -> bool:
    """Run a worker with the slots that its options ask for, and block until the worker stops.

    `owner` is the program's client, for which a test may keep an event loop.

    Returns whether a signal has stopped it.
    """
    if options.rules_of is None:
        check_handler(handler, is_async_wanted=False)
        handler = job_handler(handler, options)
    if options.processes is not None:
        return _worker_with_processes(handler, options, client, has_coroutines=has_coroutines).run()
    if not has_coroutines:
        return _SupervisedWorker(options, client, partial(ThreadSlots, handler, options, client())).run()

    if running_loop() is not None:
        raise RuntimeError(
            "work() cannot run async tasks while an event loop is running on this thread, as in an async test;"
            " use `await asyncio.to_thread(mq.work, timeout=0)`, or `await mq.work()` of an AsyncClient"
        )
    working = work_beside_loop(handler, options, client, check_open=client)
    with asyncio_runner(owner, working) as runner:
        if options.survives_exits:
            return exits.run_despite_exits(runner.get_loop(), working, to_thread.calling_job)
        return runner.run(working, context=copy_context())  # a kept runner has the context of its first call


async def work_beside_loop(
    handler: Handler, options: WorkOptions, client: ClientThread, check_open: Callable[[], object]
) -> bool:
    """Run a worker for a coroutine until the worker stops. Returns whether a signal has stopped it.

    The driver is on the client's thread, so a job that blocks this loop loses no locks.

    Cancelling aborts the worker, and so does ClientClosed from `check_open`.
    """
    if options.processes is not None:
        return await _worker_with_processes(handler, options, client, has_coroutines=True).run_on_thread(check_open)

    pool = to_thread.default_pool()
    async with living_async(options.lifespan):
        worker = _SupervisedWorker(options, client, partial(MixedSlots, handler, options, client(), pool))
        try:
            return await worker.run_on_thread(check_open)
        finally:
            await worker.driver.slots.coroutines.wait()


async def work_on_loop(
    handler: Callable[[Any], Awaitable[object]], options: WorkOptions, session: Callable[[], ClientSession]
) -> None:
    """Run the worker of `AsyncTopic.work` until it stops.

    Without processes, the driver shares the running event loop with the jobs.
    """
    check_handler(handler, is_async_wanted=True)
    handler = job_handler(handler, options)
    if options.processes is not None:
        with closing(SessionThread(session()._new_session)) as twin:
            twin.session.connect_child = session().connect_child
            await work_beside_loop(handler, options, lambda: twin, check_open=session)
        return
    if options.kept is Kept.EVERYTHING:
        raise ValueError("keep_context needs threads or processes; to share variables, set them in lifespan")

    sources = sources_on_loop(options, session)
    pool = to_thread.default_pool()
    async with living_async(options.lifespan):
        driver = Driver(options, sources, partial(CoroutineSlots, handler, options, pool))
        with listening_for_signals(driver.on_signal):
            try:
                await driver.run()
            finally:
                await driver.slots.wait()
        if driver.error is not None:
            _raise_logged(driver.error, options)


def sources_on_loop(options: WorkOptions, session: Callable[[], ClientSession]) -> list[KafkaSource]:
    """A new source for each group, for a driver on the running event loop."""
    return _sources(options, [TaskHandle(plan, session, raise_errors=options.raise_errors) for plan in options.plans])


def _sources(options: WorkOptions, handles: Iterable[WorkerHandle]) -> list[KafkaSource]:
    """A new source for the group of each handle."""
    has_several_queues = sum(len(plan.topics) for plan in options.plans) > 1
    on_recreated = (options.on_recreated or _set_up_nothing) if has_several_queues else None
    return [KafkaSource(handle, options.on_reconnect.get(handle.group), on_recreated) for handle in handles]


async def _set_up_nothing(_topic: str) -> None:
    """The worker's first request for jobs creates the queue."""


def _worker_with_processes(
    handler: Handler, options: WorkOptions, client: ClientThread, *, has_coroutines: bool
) -> _SupervisedWorker[Any]:
    """Make a worker whose slots are child processes."""
    from logmq.api.worker.slots.process.parent import ProcessSlots  # noqa: PLC0415 - it imports multiprocessing

    new_slots = partial(ProcessSlots, handler, options, client(), is_async=has_coroutines)
    return _SupervisedWorker(options, client, new_slots)


def _raise_logged(error: BaseException, options: WorkOptions) -> NoReturn:
    """Raise what has stopped a worker. It is logged too, since a background task is often awaited only at shutdown."""
    if isinstance(error, LogMQError | WrongHandler | RuntimeError):
        _log.error("the worker of group %s has stopped: %s", options.plan.group, error)
    raise error


class _SupervisedWorker[S: SupervisedSlots]:
    """A driver on the client's event loop, and a thread that receives the signals and looks after the slots."""

    def __init__(self, options: WorkOptions, client: ClientThread, new_slots: Callable[[SlotOwner], S]) -> None:
        handles = [ThreadHandle(plan, client, raise_errors=options.raise_errors) for plan in options.plans]
        if options.processes is not None and any(seed.router for seed in client().session.seeds):
            # The broker cannot see whether this machine still answers. It need not, since no job can take our GIL.
            for handle in handles:
                handle.worker.state.limit_silence(0)
        self.driver = Driver(options, _sources(options, handles), new_slots)
        self._options = options
        self._client = client()
        self._driving: asyncio.Task[None] | None = None
        self._has_begun = threading.Event()
        """Set once `run` listens for signals. Child processes inherit nothing that is newer."""

    def run(self) -> bool:
        """Work on this thread. Returns whether a signal has stopped the worker."""
        with self.driver.slots.opened():
            with listening_for_signals(self.driver.on_signal):
                self._has_begun.set()
                with self._options.companion():
                    interruption = self._supervise_to_the_end()
            if (failure := interruption or self.driver.error) is not None:
                raise failure
        return self.driver.was_signalled

    def _supervise_to_the_end(self) -> BaseException | None:
        """Start the driver, and look after the slots on this thread until the worker has stopped.

        An exception, as from the program's own signal handler, counts as a signal to stop. The first such exception is
        returned, unless a third one ends the wait and is raised.
        """
        interruption: BaseException | None = None
        for interruptions_left in (2, 1, 0):
            try:
                with suppress(ClientClosed):
                    self._client.call_soon(self._start_driver)
                    self.driver.slots.supervise()
                break
            except BaseException as error:
                interruption = interruption or error
                self.driver.on_signal()
                if not interruptions_left:
                    raise
        return interruption

    def _start_driver(self) -> None:
        """On the client's event loop, start the driver unless it has been started."""
        if self._driving is None:
            self._driving = asyncio.create_task(self.driver.run())
            self._driving.add_done_callback(self._on_driver_ended)

    def _on_driver_ended(self, driving: asyncio.Task[None]) -> None:
        """Keep any error of the driver for `run` to raise, and tell the slots that there will be no more jobs."""
        if not driving.cancelled() and (error := driving.exception()) is not None:
            self.driver.fail(error)
        self.driver.slots.end()

    async def run_on_thread(self, check_open: Callable[[], object]) -> bool:
        """Run the worker on a new thread, and wait for it without blocking the event loop.

        Returns whether a signal has stopped it. Cancelling this aborts the worker, and so does ClientClosed from
        `check_open`.
        """
        ended: Future[BaseException | None] = Future()

        def run() -> None:
            """Run the worker, and pass its error, or None, to the coroutine that waits for it."""
            try:
                self.run()
            except BaseException as error:
                ended.set_result(error)
            else:
                ended.set_result(None)
            finally:
                self._has_begun.set()

        # With signal handlers on this thread, the listener of the other one is called too.
        with listening_for_signals(lambda **_: None):
            threading.Thread(target=run, name="job-supervisor", daemon=True).start()
            self._has_begun.wait()  # other tasks must not open anything before the fork
            ending = asyncio.wrap_future(ended)
            try:
                with suppress(ClientClosed):
                    while not ending.done():
                        check_open()
                        await asyncio.wait([ending], timeout=_OPEN_CHECK_S)
            finally:
                if not ending.done():
                    self.driver.abort()
                await asyncio.wait([ending])
        if (error := ending.result()) is not None:
            _raise_logged(error, self._options)
        return self.driver.was_signalled
