"""Threads and child processes in virtual time, as slots for the real driver and runner of a worker.

A function without `async` runs in a greenlet, and lets time pass with `block_on(asyncio.sleep(1))`. Children belong to
the party of their worker, so they are frozen and killed with it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from functools import partial
from itertools import count
from random import Random
from typing import Any

from greenlet import getcurrent, greenlet

from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.blocking import Job
from logmq.api.worker.commands import Interruption
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.rules import JobRules
from logmq.api.worker.runner import JobInterrupted, Runner, result_of
from logmq.api.worker.slots.contract import SlotOwner, Slots
from logmq.api.worker.slots.coroutines import CoroutineSlots
from logmq.api.worker.slots.process.parent import ProcessSlots
from logmq.wire.jobs import Outcome

Handler = Callable[[Any], Any]

_KILL_S = 3
"""How long an interrupted job may go on."""


@dataclass
class Thread:
    on_abandoned: Callable[[], object] = bool
    """The job can set this. A real one would learn of it only from the worker's log."""


@dataclass(eq=False)
class Child:
    next_job: asyncio.Future[Attempt] | None = None
    call: asyncio.Task[object] | None = None
    """Cancelling this stands for the interruption, and cancelling it again for SIGKILL."""
    interruption: Interruption | None = None


class Crash(BaseException):
    """A job raises this to end its child process."""


current_slot: ContextVar[Thread | Child | None] = ContextVar("slot", default=None)
"""None in a coroutine of the worker's own process."""


def block_on[T](awaitable: Awaitable[T]) -> T:
    """Hold up the calling thread or child until this has ended."""
    return getcurrent().parent.switch(awaitable)


async def run_blocking(function: Callable[[], object]) -> None:
    thread = greenlet(function)
    thread.gr_context = getcurrent().gr_context
    awaited = thread.switch()
    while not thread.dead:
        try:
            result = await awaited
        except BaseException as error:
            awaited = thread.throw(type(error), error, error.__traceback__)
        else:
            awaited = thread.switch(result)


class SimulatedThreads(CoroutineSlots):
    """Async functions get the real slots. The others get a thread, which cannot be interrupted."""

    def __init__(self, handler: Handler, options: WorkOptions, owner: SlotOwner) -> None:
        super().__init__(handler, options, None, owner)
        self._threads: dict[Attempt, Thread] = {}

    def start(self, attempt: Attempt, rules: JobRules) -> None:
        if rules.is_async:
            super().start(attempt, rules)
        else:
            self._threads[attempt] = Thread()
            self._loop.create_task(self._serve(attempt), context=self.context.copy())

    def interrupt(self, attempt: Attempt, interruption: Interruption) -> None:
        if attempt not in self._threads:
            super().interrupt(attempt, interruption)

    def abandon(self, attempt: Attempt) -> None:
        if attempt in self._threads:
            self._threads[attempt].on_abandoned()
        else:
            super().abandon(attempt)

    def runs_in_parallel(self, attempt: Attempt) -> bool:
        return attempt in self._threads

    async def _serve(self, attempt: Attempt) -> None:
        current_slot.set(self._threads[attempt])
        await asyncio.sleep(0)  # each switch of threads lets other things happen first
        if not attempt.given_up_because:
            call = partial(result_of, self._handler)
            await run_blocking(partial(self._runner.run, attempt, self.handles[attempt.group], Job, call))

        await asyncio.sleep(0)
        del self._threads[attempt]
        self._loop.call_soon(self.on_ended, attempt, context=self.context.copy())


class SimulatedProcesses(Slots):
    """Children that start slowly, retire, and sometimes die while they wait for a job."""

    clean_up_s = ProcessSlots.clean_up_s
    release_s = ProcessSlots.release_s

    def __init__(self, handler: Handler, options: WorkOptions, random: Random, owner: SlotOwner) -> None:
        """Each child enters and leaves the `lifespan` around its start, so that a test can tell when that was."""
        super().__init__()
        self._handler = handler
        self._options = options
        self._random = random
        self._owner = owner
        self._runner = Runner.in_worker(owner, options)
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()
        self._usable: list[Child] = []
        self._idle: list[Child] = []
        self._busy: dict[Attempt, Child] = {}
        self._supervisors = [asyncio.create_task(self._supervise()) for _ in range(options.concurrency)]

    def free_count(self, unused_count: int) -> int:
        return min(unused_count, len(self._idle))

    def are_available(self) -> bool:
        return bool(self._usable)

    def runs_in_parallel(self, attempt: Attempt) -> bool:
        return True

    def start(self, attempt: Attempt, rules: JobRules) -> None:
        if not self._idle:  # the child for which it was taken has died
            self._loop.call_soon(self._owner.on_ended, attempt.decide(Outcome.RETURN))
            return
        child = self._busy[attempt] = self._idle.pop()
        child.call = self._loop.create_task(self._run(child, attempt, rules), context=self._context.copy())
        child.next_job.set_result(attempt)

    def interrupt(self, attempt: Attempt, interruption: Interruption) -> None:
        if (child := self._busy.get(attempt)) in self._usable:
            self._usable.remove(child)
            child.interruption = interruption
            child.call.cancel()
            self._loop.call_later(_KILL_S, child.call.cancel)

    def abandon(self, attempt: Attempt) -> None:
        if attempt in self._busy:
            self._busy[attempt].call.cancel()

    async def wait(self) -> None:
        """End all children."""
        for supervisor in self._supervisors:
            supervisor.cancel()
        for supervisor in self._supervisors:
            with suppress(asyncio.CancelledError):
                await supervisor

    async def _supervise(self) -> None:
        while not self._owner.is_stopping():
            with self._options.lifespan():
                await asyncio.sleep(self._random.choice([0.01, 0.01, 0.3, 2]))
            await self._live(Child())

    async def _live(self, child: Child) -> None:
        self._usable.append(child)
        self._make_idle(child)
        self._owner.step()

        for job_count in count(1):
            dies_after_s = self._random.uniform(0, 0.02) if self._random.random() < 0.05 else None
            await asyncio.wait([child.next_job], timeout=dies_after_s)
            if not child.next_job.done():
                self._idle.remove(child)
                self._usable.remove(child)
                self._owner.step()
                return

            attempt = child.next_job.result()
            await asyncio.wait([child.call])
            if not child.call.cancelled():
                child.call.result()
            del self._busy[attempt]

            if child in self._usable and job_count == self._options.processes.job_count_max:
                self._usable.remove(child)
            if goes_on := child in self._usable:
                self._make_idle(child)
            self._owner.on_ended(attempt.decide(Outcome.RETURN))  # if it was interrupted before it started
            if not goes_on:
                return

    def _make_idle(self, child: Child) -> None:
        child.next_job = self._loop.create_future()
        self._idle.append(child)

    async def _run(self, child: Child, attempt: Attempt, rules: JobRules) -> None:
        current_slot.set(child)
        handle = self._owner.handles[attempt.group]
        kind = AsyncJob if rules.is_async else Job
        await run_blocking(partial(self._runner.run, attempt, handle, kind, partial(self._call, child)))

    def _call(self, child: Child, job: Any) -> None:
        try:
            if (running := self._handler(job)) is not None:
                block_on(running)
            if child.interruption is not None and job._attempt.ack is None:
                raise asyncio.CancelledError  # as in a real child, swallowing the interruption does not finish a job
        except asyncio.CancelledError:
            raise (child.interruption and child.interruption.error) or JobInterrupted() from None
        except Crash:
            self._usable.remove(child)
            raise ChildProcessError("the job's process was killed by SIGSEGV") from None
