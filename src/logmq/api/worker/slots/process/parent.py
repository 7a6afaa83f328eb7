"""Slots that are processes: gives each job to a child process, and replaces the children that end.

The driver and the channels to the children are on the client's event loop. The caller's thread starts and reaps the
children, since that blocks, and since a forked process continues the thread that has forked it.
"""

import asyncio
import atexit
import logging
import multiprocessing.util  # noqa: F401 - its exit handler waits for children, so ours must be registered later
import os
import pickle
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from math import inf
from typing import Any, cast

from logmq.api.jobs import observing
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.blocking import Job
from logmq.api.jobs.handles import WorkerHandle, log_failure
from logmq.api.jobs.worker import JobWorker
from logmq.api.session.runner import SessionThread
from logmq.api.waiting import Changes
from logmq.api.worker.commands import WORKER_STOPS, Interruption
from logmq.api.worker.options import WorkOptions, WrongHandler
from logmq.api.worker.rules import JobRules
from logmq.api.worker.runner import Runner, release_after_signal, reporting
from logmq.api.worker.signals import STOPPED_CODES
from logmq.api.worker.slots.contract import SlotOwner, SupervisedSlots
from logmq.api.worker.slots.process import buffers, start_method, versions
from logmq.api.worker.slots.process.child import ChildPlan
from logmq.api.worker.slots.process.interrupts import CLEAN_UP_S, RELEASE_S
from logmq.api.worker.slots.process.messages import (
    SIZE,
    Acknowledge,
    AskStatus,
    Ended,
    Failure,
    Logged,
    Progress,
    Ready,
    Retiring,
    Save,
    Starting,
    Status,
    Timed,
    framed,
    message_for,
)
from logmq.api.worker.slots.process.starting import ChildProcess, Start, Starter, StartRetries
from logmq.api.worker.slots.process.template import TemplateLost
from logmq.client.errors import ClientClosed
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.wire.jobs import Ack, Outcome

_log = logger("logmq.jobs")

_CHECK_S = 0.5
"""How often all children are checked. A dead child's channel stays open if a process that it has forked shares it."""
_ENDING_CHECK_S = 0.005
_EXIT_S = 10.0
"""How long a child has for its tear-down and its exit handlers, or to flush after a failed job, before it is killed."""
_UNKILLABLE_S = 30.0
"""After this, an interrupted job is retried although its process still exists, as it may on a hung file system."""


class _Child(asyncio.Protocol):
    """What the parent knows about a worker process, and its end of the channel."""

    def __init__(self, process: ChildProcess, start: Start, on_message: Callable[[_Child, object], None]) -> None:
        self.process = process
        self.start = start
        self.has_loaded = False
        self.has_started = False
        self.start_timeout: TimeoutError | None = None
        self.start_failure: Failure | None = None
        self.attempt: Attempt | None = None
        self.job_began_s = 0.0
        self.interruption: Interruption | None = None
        self.has_job_ended = False
        """Whether the interrupted job has ended by itself. Its outcome waits until the process has ended too."""
        self.ready_by_s = inf
        """Finite from the end of a job until it has flushed that job's logs and reports, which may hang."""
        self.kill_at_s = inf
        """Finite once the child is expected to end."""
        self.was_killed = False
        self.disconnected = asyncio.Event()
        self.transport: asyncio.Transport | None = None
        self._on_message = on_message
        self._received = bytearray()

    def __str__(self) -> str:
        return f"worker process {self.process.pid}"

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport of the channel to the child."""
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        """Add bytes from the child to the buffer, and pass each complete message to `on_message`."""
        received = self._received
        received += data
        while len(received) >= SIZE.size and len(received) >= (end := SIZE.size + SIZE.unpack_from(received)[0]):
            message = pickle.loads(received[SIZE.size : end])
            del received[:end]
            self._on_message(self, message)

    def connection_lost(self, _: Exception | None) -> None:
        """Note that the channel has closed, and treat that as if the child had announced its exit."""
        self.disconnected.set()
        self._on_message(self, Retiring())

    def send(self, message: object) -> None:
        """Send a message to the child. The message is dropped if the channel is not open."""
        if self.transport is not None and not self.transport.is_closing():
            self.transport.write(framed(message))

    async def disconnect_with_loop(self) -> None:
        """Close the channel when the event loop cancels its last tasks, as it does if the client is closed first."""
        assert self.transport is not None
        try:
            await self.disconnected.wait()
        finally:
            self.transport.abort()

    async def drain(self) -> None:
        """Read the last messages of a dead child, and close the channel."""
        if self.transport is not None:
            with suppress(TimeoutError):
                await asyncio.wait_for(self.disconnected.wait(), _CHECK_S)
            self.transport.abort()

    def kill(self) -> None:
        """Kill the child and its process group. If the child has a job, also kill all programs of that job.

        Any thread may call this.
        """
        self.process.kill(with_job=self.attempt is not None)

    def how_it_ended(self) -> str:
        """Describe the child's exit code or fatal signal in words, such as "was killed by SIGKILL"."""
        code = self.process.exit_code or 0
        if code >= 0:
            return f"exited with code {code}"
        with suppress(ValueError):
            return f"was killed by {signal.Signals(-code).name}"
        return f"was killed by signal {-code}"

    def start_error(self) -> RuntimeError:
        """Build the error that says why the child has ended before it was ready for jobs."""
        if self.start_failure is not None:
            cause = self.start_failure.error()
            error = RuntimeError(f"{self} raised {cause!r} while it started")
            error.__cause__ = cause
            return error
        if self.start_timeout is not None:
            stack = self.process.last_stack()
            return RuntimeError(f"{self} was killed, since {self.start_timeout}" + (stack and f":\n{stack}\n"))
        return RuntimeError(f"{self} {self.how_it_ended()} while it started (see its output)")

    def job_error(self) -> Exception:
        """Build the error for the job that the child was running when the child ended.

        If the job was interrupted with an error, such as a timeout, that error is used. The child's last stack is added
        as a note.
        """
        error: Exception = ChildProcessError(f"the job's process {self.how_it_ended()}")
        if self.interruption is not None and self.interruption.error is not None:
            error = self.interruption.error
        if stack := self.process.last_stack():
            error.add_note(stack)
        return error


class ProcessSlots(SupervisedSlots):
    """One child for each slot. The driver is on the event loop of `client`."""

    clean_up_s = _UNKILLABLE_S
    release_s = RELEASE_S

    def __init__(
        self,
        handler: Callable[[Any], object],
        options: WorkOptions,
        client: SessionThread,
        owner: SlotOwner,
        *,
        is_async: bool,
    ) -> None:
        assert options.processes is not None
        super().__init__()
        self._options = options
        self._client = client
        self._owner = owner
        self._changes = Changes()
        self._has_ended = False
        self._log_handlers = buffers.listener_handlers()
        self._plan = ChildPlan(
            handler=handler,
            is_async=is_async,
            rules_of=options.rules_of,
            value_types={name: codec.kind for name, codec in options.codecs.items()},
            limits=options.processes,
            raise_errors=options.raise_errors,
            kept=options.kept,
            lifespan=options.lifespan,
            is_forked=start_method.children_are_forked(),
            parent_reports_failures=observing.reports_failures(),
            listener_keys=list(self._log_handlers),
            connect=self._client.session.connect_child,
            prepare=options.prepare_child,
            load_program=options.load_program,
        )
        self._children: list[_Child] = []
        """Only the caller's thread changes this."""
        self._retries = StartRetries()
        self._pid = os.getpid()
        self._idle: list[_Child] = []
        self._busy: dict[Attempt, _Child] = {}
        self._confirming = Tasks()
        self._channels = Tasks()
        self._signal_relay: asyncio.Task[None] | None = None

    # -- the caller's thread -----------------------------------------------------------------------------------------

    @contextmanager
    def opened(self) -> Iterator[None]:
        """Prepare to start children within a block. At the block's end, kill all children that are left."""
        with closing(Starter(self._plan)) as self._starter:
            atexit.register(self._at_exit)  # in case this is a daemon thread
            try:
                yield
            finally:
                atexit.unregister(self._at_exit)
                self._kill_children()

    def _at_exit(self) -> None:
        """Abort the worker and kill its children, because the program exits while the worker is still running."""
        if os.getpid() == self._pid:  # the children of another worker inherit this handler
            self._owner.abort()
            for child in list(self._children):
                child.kill()
            self._starter.dismiss()

    def supervise(self) -> None:
        """Start children, replace those that end, and give them time to exit after `end`."""
        self._start_children()
        while self._client.call(self._wait_for_change()):
            try:
                self._starter.poll()
                for child in list(self._children):
                    self._check(child)
                self._start_children()
            except TemplateLost as error:
                self._owner.fail(error)
                time.sleep(_CHECK_S)

        for child in self._children:
            if not self._may_have_set_up(child):
                child.kill()
        deadline_s = monotonic() + _EXIT_S
        for child in self._children:
            self._wait_for_exit(child, min(deadline_s, child.kill_at_s))

    def _may_have_set_up(self, child: _Child) -> bool:
        """Whether a child may have begun its set-up, and so should get time for its tear-down.

        A child that is still importing the program has nothing to tear down.
        """
        return child.has_loaded or self._plan.is_forked

    def _check(self, child: _Child) -> None:
        """Remove a child that has exited, kill a child that should have exited, or check on a child's start."""
        if child.process.exit_code is not None:
            self._remove(child)
        elif monotonic() >= child.kill_at_s and not child.was_killed:
            child.was_killed = True
            child.kill()
        elif not child.has_started and child.start_timeout is None:
            self._check_start(child)

    def _check_start(self, child: _Child) -> None:
        """If a child has exceeded its time for starting, interrupt the child and have it killed shortly after."""
        try:
            self._retries.check(child.start, str(child))
        except TimeoutError as timeout:
            child.start_timeout = timeout
            child.process.interrupt(WORKER_STOPS)  # which makes it write its stack
            self._client.call_soon(partial(self._expect_end, child, _CHECK_S))

    def _check_wait(self, start: Start) -> None:
        """Raise TimeoutError if the worker should no longer wait for a child that does not exist yet."""
        if self._owner.is_stopping() and start.elapsed_s >= _EXIT_S:
            raise TimeoutError("the worker is stopping")
        self._retries.check(start, "a worker process")

    def _wait_for_exit(self, child: _Child, deadline_s: float) -> None:
        """Block until a child has exited, or until the monotonic time `deadline_s`."""
        with suppress(TemplateLost):
            self._starter.poll()
            while child.process.exit_code is None and monotonic() < deadline_s:
                time.sleep(_ENDING_CHECK_S)
                self._starter.poll()

    def _kill_children(self) -> None:
        """Kill all children, wait up to `_EXIT_S` for them to exit, and close their pipes and channels."""
        for child in self._children:
            child.kill()
        deadline_s = monotonic() + _EXIT_S
        for child in self._children:
            self._wait_for_exit(child, deadline_s)
            child.process.close()
            with suppress(ClientClosed):
                self._client.call(child.drain())
            if child.transport is None:
                child.process.channel.close()

    def _start_children(self) -> None:
        """Start children until each slot has a child, unless the worker is stopping or pauses after a failed start."""
        while len(self._children) < self._options.concurrency and not self._owner.is_stopping():
            if monotonic() < self._retries.next_at_s:
                return
            start = self._retries.begin()
            try:
                process = self._starter.start(partial(self._check_wait, start))
                self._children.append(_Child(process, start, self._on_message))
            except OSError as error:
                self._note_failed_start(RuntimeError(f"cannot start a worker process: {error}"), start)
            except Exception as error:
                self._owner.fail(error)

    def _note_failed_start(self, error: RuntimeError, start: Start) -> None:
        """Record that a child could not start. If no child has started and the retries are used up, fail the worker."""
        if self._owner.is_stopping():
            return
        is_last_child = not any(child.has_started for child in self._children)
        if not self._retries.failed(error, start.began_s, is_last_child=is_last_child):
            self._owner.fail(error)

    def _remove(self, child: _Child) -> None:
        """Clean up after a child that has exited, and report the end of the job that it was running, if any.

        A job that still has no outcome after this is given back to the broker.
        """
        child.process.kill(with_job=False)  # its process group, which may share the channel
        attempt = self._client.call(self._unfinished_job(child))
        if attempt is not None:
            child.process.kill(with_job=True)
            attempt.note_unknown_writes()
        self._children.remove(child)
        try:
            if attempt is None:
                self._note_idle_exit(child)
            elif not self._is_settled(child, attempt):
                self._fail_job(child, attempt)
        finally:
            child.process.close()
            if attempt is not None:
                self._client.call_soon(partial(self._owner.on_ended, attempt.decide(Outcome.RETURN)))

    def _is_settled(self, child: _Child, attempt: Attempt) -> bool:
        """Whether a job whose process has ended needs no report of a failure.

        That is the case if the job had ended by itself, was interrupted only to be released, or was given up, or if the
        worker was aborted.
        """
        is_released = child.interruption is not None and child.interruption.error is None
        return child.has_job_ended or is_released or bool(attempt.given_up_because) or self._owner.is_aborted

    def _note_idle_exit(self, child: _Child) -> None:
        """Handle the exit of a child that had no job: count a failed start, or log an exit that was not normal."""
        if self._owner.is_stopping():
            return
        if not child.has_loaded and child.process.exit_code == versions.EXIT_CODE:
            self._owner.fail(versions.restart_error())
        elif not child.has_started:
            self._note_failed_start(child.start_error(), child.start)
        elif child.was_killed and child.ready_by_s != inf:
            _log.warning("%s was killed, since it had not flushed its logs and reports after %g s", child, _EXIT_S)
        elif child.was_killed:
            _log.warning("%s was killed, since it had not exited after %g s", child, _EXIT_S)
        elif child.process.exit_code:
            _log.warning("%s %s while it had no job", child, child.how_it_ended())

    def _fail_job(self, child: _Child, attempt: Attempt) -> None:
        """Report that a job's process has died, and choose the job's outcome as if its handler had raised an error.

        The hook `on_killed` may choose the outcome first. If the signal that stops the worker has also ended the
        process during the job's last attempt, the job is released instead of failing, unless it has no other attempt.
        """
        error = child.job_error()
        was_stopped = self._owner.was_signalled and child.process.exit_code in STOPPED_CODES
        with observing.job_scope(attempt):
            observing.killed(attempt, attempt.group, error, monotonic() - child.job_began_s)
            try:
                if (on_killed := self._options.on_killed) is not None and attempt.ack is None:
                    job = self._owner.handles[attempt.group].job(Job, attempt, self._options.codecs[attempt.topic])
                    if job is not None:
                        on_killed(job, error)
                    if attempt.ack is not None:
                        return
            except Exception:
                _log.exception("cannot record the failure of %s", attempt)
            if was_stopped and attempt.is_last and not attempt.runs_once and attempt.ack is None:
                release_after_signal(attempt, error)
            else:
                Runner.in_worker(self._owner, self._options).decide(attempt, error)

    # -- the event loop ----------------------------------------------------------------------------------------------

    async def _wait_for_change(self) -> bool:
        """Connect to new children, and wait until it is time to check the children again.

        Returns False without waiting once `end` has been called.
        """
        if self._signal_relay is None and not self._has_ended:
            self._signal_relay = asyncio.create_task(self._starter.pass_on_signals())
        for child in self._children:
            if child.transport is None:
                await self._connect(child)
                if self._has_ended:
                    child.send(None)
            if monotonic() >= child.ready_by_s:
                self._expect_end(child, 0)
        if self._has_ended:
            return False
        is_one_ending = any(child.kill_at_s != inf for child in self._children)
        await self._changes.wait(_ENDING_CHECK_S if is_one_ending else _CHECK_S)
        return True

    async def _connect(self, child: _Child) -> None:
        """Attach a new child's channel to the event loop, so that the child's messages are read."""
        await asyncio.get_running_loop().connect_accepted_socket(lambda: child, child.process.channel)
        self._channels.start(child.disconnect_with_loop())

    async def _unfinished_job(self, child: _Child) -> Attempt | None:
        """Read the last messages of a dead child. Then detach and return the job that it still has, if any."""
        await child.drain()
        self._expect_end(child, 0)
        return self._take_job(child)

    def _take_job(self, child: _Child) -> Attempt | None:
        """Detach a child's job from the child, and return that job. Returns None if the child has no job."""
        if (attempt := child.attempt) is not None:
            child.attempt = None
            del self._busy[attempt]
        return attempt

    def _expect_end(self, child: _Child, within_s: float) -> None:
        """Give a child no more jobs, and have it killed unless it exits within `within_s` seconds."""
        child.kill_at_s = min(child.kill_at_s, monotonic() + within_s)
        if child in self._idle:
            self._idle.remove(child)
        self._changes.notify()

    def end(self) -> None:
        """Tell the children to exit."""
        self._has_ended = True
        self._changes.notify()
        if self._signal_relay is not None:
            self._signal_relay.cancel()
        for child in list(self._children):
            child.send(None)

    def free_count(self, unused_count: int) -> int:
        """The number of children that wait for a job."""
        return min(unused_count, len(self._idle))

    def are_available(self) -> bool:
        """Whether any child has started and is not about to end."""
        return bool(self._idle) or any(child.has_started and child.kill_at_s == inf for child in self._children)

    def problem(self) -> str:
        """Tell the operator if no child is available because starts keep failing. Otherwise the text is empty.

        A child that is merely being replaced does not count as a problem.
        """
        return "its child processes cannot start" if self._retries.is_failing and not self.are_available() else ""

    def start(self, attempt: Attempt, rules: JobRules) -> None:
        """Send a job to an idle child. If the last idle child has died in the meantime, give the job back."""
        if not self._idle:
            asyncio.get_running_loop().call_soon(self._owner.on_ended, attempt.decide(Outcome.RETURN))
            return
        child = self._busy[attempt] = self._idle.pop()
        child.attempt = attempt
        child.job_began_s = monotonic()
        child.process.begin_job()
        child.send(message_for(attempt))

    def runs_in_parallel(self, attempt: Attempt) -> bool:
        """Return True, since each job has a process of its own."""
        return True

    def interrupt(self, attempt: Attempt, interruption: Interruption) -> None:
        """Raise an exception in a running job, and have its process killed if that does not exit in time.

        The job's outcome is sent only when the process has ended, so that two attempts do not overlap.
        """
        child = self._busy.get(attempt)
        if child is not None and child.interruption is None and child.kill_at_s == inf:
            child.interruption = interruption
            clean_up_s = RELEASE_S if interruption is WORKER_STOPS else CLEAN_UP_S
            self._expect_end(child, clean_up_s if child.process.interrupt(interruption) else 0)

    def abandon(self, attempt: Attempt) -> None:
        """Kill the job's process."""
        if (child := self._busy.get(attempt)) is not None:
            child.kill()
            self._expect_end(child, 0)

    def _on_message(self, child: _Child, message: object) -> None:
        """Pass a message from a child to the method that handles it. messages.py describes the messages."""
        match message:
            case (bytes() | None as result,):
                self._on_succeeded(child, result)
            case Ended():
                self._on_ended(child, message)
            case Ready():
                self._on_ready(child)
            case Acknowledge():
                self._on_acknowledge(child, message)
            case Timed() | Progress() | Save() | AskStatus() if child.attempt is not None:
                self._on_job_message(child, child.attempt, message)
            case Logged():
                buffers.deliver(message, self._log_handlers)
            case Retiring():
                self._on_retiring(child, message)
            case Starting():
                child.has_loaded = True
            case Failure():
                child.start_failure = message

    def _on_job_message(self, child: _Child, attempt: Attempt, message: Timed | Progress | Save | AskStatus) -> None:
        """Act on a message from a running job about its time limit, its progress, its bookmark or its status."""
        match message:
            case Timed():
                self._owner.on_timed(attempt, is_timed=message.is_on)
            case Progress():
                attempt.progress = message.json
            case Save():
                self._confirming.start(self._save(child, attempt, message.ack))
            case AskStatus():
                child.send(Status(attempt.is_cancelled, self._owner.is_stopping()))

    def _on_retiring(self, child: _Child, message: Retiring) -> None:
        """Note that a child is about to exit, and log the reason if the child has given one."""
        if message.reason:
            child.ready_by_s = inf
            level = logging.WARNING if message.is_warning else logging.INFO
            _log.log(level, "replacing %s: %s", child, message.reason)
        self._expect_end(child, _EXIT_S)
        self._owner.step()

    def _on_ready(self, child: _Child) -> None:
        """Note that a child waits for a job, and make its slot available.

        If the child is already expected to end, it is told to exit instead.
        """
        child.ready_by_s = inf
        if not child.has_started:
            child.has_started = True
            self._retries.succeeded(child.start)
        if child.kill_at_s == inf and child.start_timeout is None:
            self._idle.append(child)
            self._owner.step()
        else:  # its job or its start has ended just before the interruption
            child.send(None)

    def _on_succeeded(self, child: _Child, result: bytes | None) -> None:
        """Keep the result of a child's job, report the job as done, and make the child available for the next job.

        If the child is already expected to end, as after an interruption, the child is told to exit instead.
        """
        assert child.attempt is not None
        child.attempt.result = result
        if child.kill_at_s != inf:
            self._on_ended(child, Ended())
            self._on_ready(child)
            return

        attempt = child.attempt
        child.process.end_job()
        self._take_job(child)
        self._idle.append(child)
        self._owner.on_ended(attempt.decide(Outcome.DONE))

    def _on_ended(self, child: _Child, ended: Ended) -> None:
        """Take over the outcome and the failure of a job whose handler has ended, and report the end to the driver.

        If the job was interrupted, `_remove` reports the end later, when the process has exited.
        """
        attempt = child.attempt
        assert attempt is not None
        if ended.ack is not None:
            attempt.claim_outcome(ended.ack)
        attempt.decide(Outcome.DONE)
        if ended.failure is not None:
            self._report(attempt, ended.failure.error())
        if child.interruption is not None:
            child.has_job_ended = True
            child.kill_at_s = monotonic() + CLEAN_UP_S  # for its tear-down
            return
        child.ready_by_s = monotonic() + _EXIT_S
        child.process.end_job()
        self._take_job(child)
        self._owner.on_ended(attempt)

    def _report(self, attempt: Attempt, error: BaseException) -> None:
        """Report an error that a job has raised in a child. With `raise_errors` or a wrong handler, fail the worker."""
        with observing.job_scope(attempt), reporting():
            if not (self._options.raise_errors or isinstance(error, WrongHandler)):
                observing.failed(error)  # the child has logged it
            elif not self._owner.fail(error):
                log_failure(attempt, error)

    def _on_acknowledge(self, child: _Child, message: Acknowledge) -> None:
        """Send the broker an outcome that the handler has chosen, as with `job.done()`.

        If the handler waits for the broker's answer, that answer is passed to the child. If the handler does not wait
        and the job was interrupted, the outcome is sent only after the process has ended.
        """
        attempt = child.attempt
        assert attempt is not None
        attempt.claim_outcome(message.ack)
        attempt.set_awaited(message.is_awaited)
        if message.is_awaited or child.interruption is None:  # otherwise the outcome waits for the end of the process
            self._worker_of(attempt).submit(attempt)
        if message.is_awaited:
            self._confirming.start(self._confirm(child, attempt))

    def _worker_of(self, attempt: Attempt) -> JobWorker:
        """Return the `JobWorker` through which the jobs of this job's group reach the broker."""
        return cast(WorkerHandle, self._owner.handles[attempt.group]).worker

    async def _confirm(self, child: _Child, attempt: Attempt) -> None:
        """Wait for the broker's answer to a job's outcome, and send the child the error, or None on success."""
        try:
            await self._worker_of(attempt).confirm(attempt)
        except LogMQError as error:
            child.send(error)
        else:
            child.send(None)

    async def _save(self, child: _Child, attempt: Attempt, ack: Ack) -> None:
        """Store a job's bookmark at the broker, and send the child the error, or True on success."""
        try:
            await self._worker_of(attempt).bookmarks.save(ack)
        except LogMQError as error:
            child.send(error)
        else:
            attempt.note_saved(ack)  # the parent decides what follows if the child dies
            child.send(True)  # the child reads None if its parent is gone
