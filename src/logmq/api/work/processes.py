"""`Topic.work(processes=...)`: gives each job to a child process, and replaces the children that end.

The dispatcher and the channels to the children are on the client's event loop. The caller's thread starts and reaps the
children, since that blocks, and since a forked child continues the thread that has forked it.
"""

from __future__ import annotations

import asyncio
import atexit
import multiprocessing
import multiprocessing.util  # its exit handler waits for children, so ours must be registered later
import pickle
import signal
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, cast

from logmq.api.client import Topic
from logmq.api.jobs import sentry
from logmq.api.jobs.blocking import Job
from logmq.api.jobs.handles import log_failure
from logmq.api.jobs.state import Hold
from logmq.api.session.runner import SessionThread
from logmq.api.tasks import Changes
from logmq.api.work import lifeline
from logmq.api.work.blocking import BlockingExecutor
from logmq.api.work.child import SIZE, Acknowledge, ChildPlan, Ended, Ready, Retiring, Timed, framed, main
from logmq.api.work.options import WorkOptions, WrongHandler, check_handler
from logmq.api.work.signals import listening_for_signals
from logmq.api.work.stacks import with_stack
from logmq.api.work.tasks import raise_logged
from logmq.background import Tasks
from logmq.client.errors import ClientClosed
from logmq.clock import monotonic
from logmq.errors import LogMQError
from logmq.log_relay import logger
from logmq.wire.jobs import Outcome

if TYPE_CHECKING:
    from logmq.api.async_client import AsyncTopic

_log = logger("logmq.jobs")

_CHECK_S = 0.5
"""How often all children are checked. A dead child's channel stays open if a process that it has forked shares it."""
_ENDING_CHECK_S = 0.005
_EXIT_S = 3.0
"""How long a child has to clean up and exit before it is killed."""
_DUMP_S = 0.5
"""How long a child has to write its stack at the time limit."""
_UNKILLABLE_S = 30.0
"""After this, an overdue job is retried although its process still exists, as it may on a hung file system."""
_GATHER_S = 0.001
"""While jobs take less than this, outcomes wait so long for those of the other children, to share one fsync."""
_KILLED_STARTS_MAX = 5
_SPAWN_ADVICE = (
    "unless processes are forked, the handler and the topic's type must be defined at the top level of a module,"
    ' and work() must be called under `if __name__ == "__main__":`'
)


class _Child(asyncio.Protocol):
    """A worker process, and the parent's end of its channel."""

    def __init__(self, plan: ChildPlan, on_message: Callable[[_Child, object], None]) -> None:
        """Start it. Raises: TypeError, OSError."""
        self.hold: Hold | None = None
        self.job_began_s = 0.0
        self.has_started = False
        self.is_overdue = False
        self.kill_at_s = inf
        """Finite once the child is expected to end."""
        self.disconnected = asyncio.Event()
        self.transport: asyncio.Transport | None = None
        self._on_message = on_message
        self._received = bytearray()

        self.channel, channel_end = socket.socketpair()
        self.lifeline, lifeline_end = lifeline.new_pair()
        self.process = multiprocessing.Process(target=main, args=(plan, channel_end, lifeline_end), name="logmq-worker")
        try:
            with channel_end, closing(lifeline_end):
                self.process.start()
        except BaseException as error:
            self.channel.close()
            self.lifeline.close()
            if isinstance(error, pickle.PicklingError | AttributeError | TypeError):
                raise TypeError(f"cannot pass the handler to a worker process ({error}); {_SPAWN_ADVICE}") from None
            raise
        self.pid = cast(int, self.process.pid)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        received = self._received
        received += data
        while len(received) >= SIZE.size and len(received) >= (end := SIZE.size + SIZE.unpack_from(received)[0]):
            message = pickle.loads(received[SIZE.size : end])
            del received[:end]
            self._on_message(self, message)

    def connection_lost(self, _: Exception | None) -> None:
        self.disconnected.set()
        self._on_message(self, Retiring())

    def send(self, message: object) -> None:
        if self.transport is not None and not self.transport.is_closing():
            self.transport.write(framed(message))

    def disconnect(self) -> None:
        if self.transport is not None:
            self.transport.abort()

    def kill(self) -> None:
        """For any thread."""
        lifeline.kill_group(self.pid)
        self.process.kill()

    def how_it_ended(self) -> str:
        code = self.process.exitcode or 0
        if code >= 0:
            return f"exited with code {code}"
        with suppress(ValueError):
            return f"was killed by {signal.Signals(-code).name}"
        return f"was killed by signal {-code}"


class ProcessExecutor(BlockingExecutor):
    """One call of `Topic.work` with processes. It uses the client of `topic`, and works on all topics in `options`."""

    def __init__(
        self,
        handler: Callable[[Any], object],
        options: WorkOptions,
        topic: Topic[Any],
        *,
        around: Callable[[], AbstractContextManager[object]] = nullcontext,
        on_killed: Callable[[Job[Any], Exception], None] | None = None,
        is_async: bool = False,
    ) -> None:
        """Each child runs all its jobs within one `around()`.

        `on_killed` is called on the caller's thread for a job whose process has crashed or was stopped at the time
        limit. If it acknowledges the job, it also has to report the failure. Otherwise the job is retried.
        """
        check_handler(handler, is_async_wanted=is_async)
        assert options.processes is not None
        super().__init__(options, topic)
        self._options = options
        self._on_killed = on_killed
        self._plan = ChildPlan(
            handler=handler,
            is_async=is_async,
            group=options.plan.group,
            value_types={name: codec.kind for name, codec in options.codecs.items()},
            limits=options.processes,
            raise_errors=options.raise_errors,
            parent_has_sentry=sentry.is_active(),
            connect=self._runner.session.connect_child,
            around=around,
        )
        self._children: list[_Child] = []
        """Only the caller's thread changes this."""
        self._killed_start_count = 0
        self._idle: list[_Child] = []
        self._busy: dict[Hold, _Child] = {}
        self._confirming = Tasks()
        self._are_jobs_quick = False
        self._all_ended = Changes()
        self._handle.worker.gather = self._gather

    # -- the caller's thread -----------------------------------------------------------------------------------------

    def run(self) -> None:
        """Work until the dispatcher and all children have ended."""
        atexit.register(self._at_exit)  # in case this is a daemon thread
        try:
            super().run()
        finally:
            atexit.unregister(self._at_exit)
            for child in self._children:
                child.kill()
            for child in self._children:
                child.process.join(_EXIT_S)
                child.lifeline.close()
                if child.transport is None:
                    child.channel.close()

    def abort(self) -> None:
        """Stop without a grace period. For any thread."""
        self._dispatcher.interrupt()
        self._dispatcher.interrupt()

    def _at_exit(self) -> None:
        self.abort()
        for child in list(self._children):
            child.kill()

    def _supervise(self) -> None:
        self._start_children()
        while self._runner.call(self._wait_for_change()):
            for child in list(self._children):
                if child.process.exitcode is not None:
                    self._replace(child)
                elif monotonic() >= child.kill_at_s:
                    child.kill()

        deadline_s = monotonic() + _EXIT_S
        for child in self._children:
            if child.has_started:
                child.process.join(max(0, deadline_s - monotonic()))

    def _start_children(self) -> None:
        while len(self._children) < self._options.concurrency and not self._dispatcher.is_stopping():
            try:
                self._children.append(_Child(self._plan, self._on_message))
            except Exception as error:
                self._dispatcher.fail(error)

    def _replace(self, child: _Child) -> None:
        child.kill()  # its subprocesses
        hold = self._runner.call(self._unfinished_job(child))
        frames = lifeline.last_stack(child.lifeline)
        child.lifeline.close()
        self._children.remove(child)
        if hold is None and not self._dispatcher.is_stopping():
            self._note_idle_exit(child)

        try:
            self._start_children()  # first: a report wakes threads, whose locks a forked child would inherit
            if hold is not None and not (hold.given_up_because or self._dispatcher.is_aborted):
                self._fail_job(hold, with_stack(self._error_of(child), frames))
        finally:
            if hold is not None:
                self._runner.call_soon(partial(self._dispatcher.finish, hold.decide(Outcome.RETURN)))

    def _note_idle_exit(self, child: _Child) -> None:
        """Stop the worker if its children cannot start. A single one may just have been killed at that moment."""
        code = child.process.exitcode or 0
        news = f"worker process {child.pid} {child.how_it_ended()}"
        if not child.has_started:
            self._killed_start_count += 1
        if not child.has_started and (code >= 0 or self._killed_start_count >= _KILLED_STARTS_MAX):
            self._dispatcher.fail(RuntimeError(f"{news} while it started (see its output); {_SPAWN_ADVICE}"))
        elif code:
            _log.warning("%s while it had no job", news)

    def _error_of(self, child: _Child) -> Exception:
        if child.is_overdue:
            return TimeoutError(f"the job exceeded the time limit of {self._options.time_limit_s:g} s")
        return ChildProcessError(f"the job's process {child.how_it_ended()}")

    def _fail_job(self, hold: Hold, error: Exception) -> None:
        with sentry.job_scope(hold):
            try:
                if self._on_killed is not None and hold.ack is None:
                    job = self._handle.job(Job, hold, self._options.codecs[hold.topic])
                    if job is not None:
                        self._on_killed(job, error)
                    if hold.ack is not None:
                        return
            except Exception:
                _log.exception("cannot record the failure of %s", hold)
            self._dispatcher.decide(hold, error)

    # -- the event loop ----------------------------------------------------------------------------------------------

    async def _wait_for_change(self) -> bool:
        """Connect to new children, and wait until one may have ended. False once the dispatcher has."""
        dispatching = self._dispatch()
        for child in self._children:
            if child.transport is None and not self._is_over:
                await self._connect(child)
        if self._is_over:
            dispatching.result()
            return False
        is_one_ending = any(child.kill_at_s != inf for child in self._children)
        await self._changes.wait(_ENDING_CHECK_S if is_one_ending else _CHECK_S)
        return True

    async def _connect(self, child: _Child) -> None:
        await asyncio.get_running_loop().connect_accepted_socket(lambda: child, child.channel)

    async def _unfinished_job(self, child: _Child) -> Hold | None:
        """The job that a dead child was running, once its last messages have been read."""
        with suppress(TimeoutError):
            await asyncio.wait_for(child.disconnected.wait(), _CHECK_S)
        child.disconnect()
        self._expect_end(child, 0)
        return self._take_job(child)

    def _take_job(self, child: _Child) -> Hold | None:
        if (hold := child.hold) is not None:
            child.hold = None
            del self._busy[hold]
        return hold

    def _expect_end(self, child: _Child, within_s: float) -> None:
        child.kill_at_s = min(child.kill_at_s, monotonic() + within_s)
        if child in self._idle:
            self._idle.remove(child)
        self._changes.notify()

    def _end(self) -> None:
        for child in list(self._children):
            child.send(None)
            child.disconnect()

    def capacity(self) -> int:
        """The number of children that wait for a job."""
        return len(self._idle)

    def start(self, hold: Hold) -> None:
        """Send a job to an idle child. If the one for which it was taken has died since, it is given back."""
        if not self._idle:
            asyncio.get_running_loop().call_soon(self._dispatcher.finish, hold.decide(Outcome.RETURN))
            return
        child = self._busy[hold] = self._idle.pop()
        child.hold = hold
        child.job_began_s = monotonic()
        child.send(hold)
        self._dispatcher.start_time_limit(hold)

    def time_out(self, hold: Hold) -> float:
        """End the job's process. The job is retried after that, so that its attempts do not overlap."""
        child = self._busy.get(hold)
        if child is not None and child.kill_at_s == inf:
            child.is_overdue = True
            lifeline.dump_and_end(child.pid)
            self._expect_end(child, _DUMP_S)
        return _UNKILLABLE_S

    def cancel(self, hold: Hold) -> None:
        """Kill the job's process."""
        if (child := self._busy.get(hold)) is not None:
            child.kill()
            self._expect_end(child, 0)

    def _on_message(self, child: _Child, message: object) -> None:
        if isinstance(message, Ended):
            self._on_ended(child, message)
        elif isinstance(message, Acknowledge):
            self._on_acknowledge(child, message)
        elif isinstance(message, Timed) and not child.is_overdue:
            self._on_timed(child, message)
        elif isinstance(message, Retiring):
            self._expect_end(child, _EXIT_S)
        elif isinstance(message, Ready) and child.kill_at_s == inf:
            self._on_ready(child)

    def _on_timed(self, child: _Child, message: Timed) -> None:
        assert child.hold is not None
        if message.is_on:
            self._dispatcher.start_time_limit(child.hold)
        else:
            self._dispatcher.suspend_time_limit(child.hold)

    def _on_ready(self, child: _Child) -> None:
        child.has_started = True
        self._killed_start_count = 0
        self._idle.append(child)
        self._dispatcher.advance()

    def _on_ended(self, child: _Child, ended: Ended) -> None:
        hold = self._take_job(child)
        assert hold is not None
        hold.ack = hold.ack or ended.ack
        if ended.failure is not None:
            self._report(hold, ended.failure.error())
        self._dispatcher.finish(hold.decide(Outcome.DONE))

        self._are_jobs_quick = monotonic() - child.job_began_s < _GATHER_S
        if not self._expects_outcome():
            self._all_ended.notify()

    async def _gather(self) -> None:
        if self._expects_outcome():
            await self._all_ended.wait(_GATHER_S)

    def _expects_outcome(self) -> bool:
        """Whether the job that has started last is likely to end in a moment."""
        if not (self._are_jobs_quick and self._busy):
            return False
        hold, child = next(reversed(self._busy.items()))
        return hold.ack is None and monotonic() - child.job_began_s < _GATHER_S

    def _report(self, hold: Hold, error: BaseException) -> None:
        with sentry.job_scope(hold):
            if not (self._options.raise_errors or isinstance(error, WrongHandler)):
                sentry.capture(error)  # the child has logged it
            elif not self._dispatcher.fail(error):
                log_failure(hold, error)

    def _on_acknowledge(self, child: _Child, message: Acknowledge) -> None:
        hold = child.hold
        assert hold is not None
        hold.ack = hold.ack or message.ack
        hold.is_awaited = message.is_awaited
        self._handle.worker.submit(hold)
        if message.is_awaited:
            self._confirming.start(self._confirm(child, hold))

    async def _confirm(self, child: _Child, hold: Hold) -> None:
        try:
            await self._handle.worker.confirm(hold)
        except LogMQError as error:
            child.send(error)
        else:
            child.send(None)


async def work_in_processes(handler: Callable[[Any], object], options: WorkOptions, topic: AsyncTopic[Any]) -> None:
    """`AsyncTopic.work` with processes: runs their executor on a thread, with a blocking twin of the topic's client."""
    session = topic._session()
    ended: Future[BaseException | None] = Future()

    def run() -> None:
        try:
            executor.run()
        except BaseException as error:
            ended.set_result(error)
        else:
            ended.set_result(None)

    # With signal handlers on this thread, the executor's own listener is called too.
    with closing(SessionThread(session._new_session)) as runner, listening_for_signals(lambda: None):
        runner.session.connect_child = session.connect_child
        executor = ProcessExecutor(handler, options, Topic(topic.name, bytes, int, lambda: runner), is_async=True)
        threading.Thread(target=run, name="job-processes", daemon=True).start()
        ending = asyncio.wrap_future(ended)
        try:
            with suppress(ClientClosed):
                while not ending.done():
                    topic._session()  # raises once the client is closed
                    await asyncio.wait([ending], timeout=_CHECK_S)
        finally:
            executor.abort()
            await asyncio.wait([ending])
    if (error := ending.result()) is not None:
        raise_logged(error, options.plan.group)
