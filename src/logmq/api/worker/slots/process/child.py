"""A worker process, which runs one job at a time on its main thread."""

from __future__ import annotations

import asyncio
import atexit
import gc
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from contextvars import copy_context
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from logmq.api.arguments.values import ValueCodec
from logmq.api.jobs import observing
from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.blocking import Job
from logmq.api.jobs.handles import JobHandle, log_failure
from logmq.api.jobs.reasons import printable, reason_text
from logmq.api.worker import runner as calls
from logmq.api.worker.contexts import JobContexts, Kept, Lifespan, LifespanTask, Variables, adopt_variables, living
from logmq.api.worker.databases import django
from logmq.api.worker.options import ProcessLimits, WrongHandler
from logmq.api.worker.rules import JobRules
from logmq.api.worker.signals import is_due_to_signal, listening_for_signals
from logmq.api.worker.slots.process import buffers, files, forks
from logmq.api.worker.slots.process.interrupts import Interrupts, JobInterrupted, Pipes, Reaction
from logmq.api.worker.slots.process.memory import OwnMemory
from logmq.api.worker.slots.process.messages import (
    READS_TUPLES,
    Acknowledge,
    AskStatus,
    Ended,
    Failure,
    Progress,
    Ready,
    Retiring,
    Starting,
    Status,
    Timed,
    attempt_of,
    framed,
    read_message,
)
from logmq.api.worker.stacks import Stack, task_stack
from logmq.diagnostics.log_relay import logger
from logmq.wire.jobs import Outcome

PROCESS_NAME = "logmq-worker"

_log = logger("logmq.jobs")

_MARK_VALUES_MAX = 1000
"""The C library never frees a value that an environment variable has had."""


class ChildPlan(NamedTuple):
    """All that a child needs. It is pickled unless the child is forked."""

    handler: Callable[[Any], Any]
    is_async: bool
    """Whether any job needs an event loop."""
    rules_of: Callable[[Attempt], JobRules] | None
    group: str
    value_types: dict[str, Any]
    limits: ProcessLimits
    raise_errors: bool
    kept: Kept
    lifespan: Lifespan
    start_method: str
    parent_reports_failures: bool
    listener_keys: Collection[buffers.HandlerKey]
    connect: Callable[[], None] | None
    """Lets the child's jobs use the broker that runs in its parent."""
    prepare: Callable[[], object] | None
    """Configures a child that has not inherited its parent's state, before anything else."""
    inherited_files: files.Inherited | None = None
    """Set if the child is a copy of its parent."""
    load_program: Callable[[], object] | None = None
    """See `WorkOptions.load_program`."""


class ChildEnds(NamedTuple):
    """What ties one child to its parent."""

    channel: socket.socket
    pipes: Pipes
    mark_name: str
    """The environment variable by which the programs of the child's running job are found."""


def mark_value(job_count: int) -> str:
    """The value of that variable during a child's job with this number."""
    return str(job_count % _MARK_VALUES_MAX)


def main(plan: ChildPlan, ends: ChildEnds) -> None:
    """Run jobs until the parent has no more, a limit is reached, or a job is interrupted."""
    if plan.start_method != "spawn":
        gc.freeze()  # collecting what a fork has inherited would copy its pages, and run the parent's finalizers
        forks.drop_inherited_exit_handlers()
        atexit.register(_flush_at_exit, plan.inherited_files)  # the first handler runs last
    if sys.platform != "win32":
        os.setsid()  # Ctrl-C does not reach a process group of its own, and the parent can kill it as a whole
    os.environ[ends.mark_name] = ""  # adding a variable later could disturb the threads of C libraries
    ends.channel.set_inheritable(False)
    ends.channel.setblocking(True)
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)

    runner = JobRunner(plan, ends)
    # systemd signals all processes of a service, but it is for the parent to decide when a job ends.
    with listening_for_signals(runner.note_signal):
        try:
            runner.run()
        finally:
            buffers.flush_all()  # now, since a thread that a job has left behind may delay the exit handlers
    if plan.start_method == "forkserver" and sys.version_info < (3, 13):
        forks.run_exit_handlers()


def _flush_at_exit(inherited_files: files.Inherited | None) -> None:
    """Do for a fork what the exit of the interpreter, and the handlers that it has dropped, would have done."""
    files.close_own_compressed()
    if inherited_files is not None:
        inherited_files.flush()
    else:  # with a fork server, no file is the worker's, so those from before `gc.freeze` count too
        gc.disable()
        gc.unfreeze()
    files.flush_own()
    buffers.flush_all()  # last, since an exporter may hang


class ProcessJob(Job[Any], eq=False):
    """A job in a worker process."""

    def _confirm(self) -> None:
        if self._attempt.error is not None:
            raise self._attempt.error


class AsyncProcessJob(AsyncJob[Any], eq=False):
    """A job of an asynchronous handler in a worker process."""

    async def _confirm(self) -> None:
        if self._attempt.error is not None:
            raise self._attempt.error


class JobRunner(JobHandle):
    """The child's side of the channel. Any thread may acknowledge the running job, or log."""

    def __init__(self, plan: ChildPlan, ends: ChildEnds) -> None:
        self.raise_errors = plan.raise_errors
        self.interrupts = Interrupts(ends.pipes)
        self._plan = plan
        self._codecs = {topic: ValueCodec(topic, kind, int) for topic, kind in plan.value_types.items()}
        self._channel = ends.channel
        self._mark_name = ends.mark_name
        self._input = ends.channel.makefile("rb")
        self._pid = os.getpid()
        self._current: Attempt | None = None
        self._was_signalled = False
        """Whether SIGTERM has reached this process during the running job."""
        self._acknowledging = threading.Lock()
        self._sending = threading.RLock()
        self._asyncio = asyncio.Runner()
        """All asynchronous jobs share its event loop, so that they can share connections."""
        self._django = django.JobThreads()
        self._memory = None
        if (size_max := plan.limits.memory_size_max) is not None:
            self._memory = OwnMemory(size_max, is_forked=plan.start_method != "spawn")

    # -- the life of the process -------------------------------------------------------------------------------------

    def run(self) -> None:
        """Set up, run jobs, and tear down."""
        self._send(framed(Starting()))
        with closing(self._asyncio), ExitStack() as stack:
            try:
                variables = self._set_up(stack)
            except BaseException as error:
                calls.drop_worker_frames(error)
                self._send(framed(Failure.of(printable(error))))
                raise SystemExit(1) from None
            self._run_jobs(JobContexts(self._plan.kept, variables))
            try:
                stack.close()
            except Exception:
                _log.exception("the tear-down of worker process %d has failed", self._pid)

    def _set_up(self, stack: ExitStack) -> Variables:
        plan = self._plan
        if plan.start_method == "fork":
            django.after_fork()
        stack.callback(django.end_thread)
        if plan.prepare is not None:
            plan.prepare()
        if plan.start_method == "fork":
            buffers.drop_inherited_records()
        buffers.forward_records(plan.listener_keys, lambda logged: self._send(framed(logged)))
        if plan.connect is not None:
            plan.connect()

        if not plan.is_async:
            return stack.enter_context(living(plan.lifespan))
        lifespan = LifespanTask(plan.lifespan)
        variables = self._asyncio.run(lifespan.begin())
        stack.callback(lambda: self._asyncio.run(lifespan.end()))
        return variables

    def _run_jobs(self, contexts: JobContexts) -> None:
        self._send(framed(READS_TUPLES) + framed(Ready()))
        for job_count in count(1):
            if (message := read_message(self._input)) is None:
                return
            has_older_parent = isinstance(message, Attempt)
            attempt = message if has_older_parent else attempt_of(message)
            attempt.group = attempt.group or self._plan.group
            os.environ[self._mark_name] = mark_value(job_count)
            ended = contexts.run(partial(self._call, attempt))
            retiring = self._retiring(job_count)
            self._end_job()
            if ended is not None:
                self._report_failure(ended)
                self._send(framed(retiring or Ready()))
            elif retiring is not None or has_older_parent:
                self._send(framed(Ended(attempt.ack)) + framed(retiring or Ready()))
            else:
                self._send(framed((attempt.result,)))
            if retiring is not None:
                return

    def _retiring(self, job_count: int) -> Retiring | None:
        if self.interrupts.received is not None:  # the exception may have left anything half done
            return Retiring()
        if job_count == self._plan.limits.job_count_max:
            return Retiring(f"it has reached max_jobs_per_process={job_count}")
        if self._memory is not None and (size := self._memory.excessive_size()) is not None:
            limit = f"max_memory_per_process={self._memory.size_max}"
            return Retiring(f"it uses {size} bytes after job number {job_count}, more than {limit}", is_warning=True)
        return None

    # -- a job -------------------------------------------------------------------------------------------------------

    def _call(self, attempt: Attempt) -> Ended | None:
        """Run a job. Returns None if it has succeeded."""
        self._current = attempt
        self._was_signalled = False
        is_async = self._is_async(attempt)
        kind: Any = AsyncProcessJob if is_async else ProcessJob
        with observing.job_scope(attempt):
            try:
                job = self.job(kind, attempt, self._codecs[attempt.topic])
                if job is not None and is_async:
                    self._call_async(job)
                elif job is not None:
                    calls.call_handler(self._call_handler, job, self._django)
            except BaseException as error:
                if os.getpid() != self._pid:  # the job has forked, and this is the exit of its own child
                    raise
                return self._failed(attempt, error)
            if attempt.ack is not None and attempt.ack.outcome is not Outcome.DONE:
                return Ended()  # the handler may have reported a failure to Sentry
            attempt.decide(Outcome.DONE)
            return None

    def _is_async(self, attempt: Attempt) -> bool:
        plan = self._plan
        return plan.is_async and (plan.rules_of is None or plan.rules_of(attempt).is_async)

    def _call_handler(self, job: ProcessJob) -> None:
        with self.interrupts:
            calls.result_of(self._plan.handler, job)
        self._check_interruption(job._attempt)

    def _check_interruption(self, attempt: Attempt) -> None:
        """A job that swallows its interruption is not done, unless it says so."""
        if self.interrupts.received is not None and attempt.ack is None:
            raise self.interrupts.failure()

    def _call_async(self, job: AsyncProcessJob) -> None:
        context = copy_context()
        error = self._asyncio.run(self._error_of(job), context=context)
        adopt_variables(context)
        if error is not None:
            raise error

    async def _error_of(self, job: AsyncProcessJob) -> BaseException | None:
        """Run a job. Raising its error through the event loop would add the loop's frames to the traceback."""
        try:
            await calls.await_handler(self._await_handler, job)
        except BaseException as error:
            return error
        return None

    async def _await_handler(self, job: AsyncProcessJob) -> None:
        task = asyncio.current_task()
        assert task is not None
        with self.interrupts:
            self.interrupts.react = partial(_cancel, task)
            await calls.awaitable_of(self._plan.handler, job)
        self._check_interruption(job._attempt)

    def _failed(self, attempt: Attempt, error: BaseException) -> Ended:
        calls.drop_worker_frames(error)
        if isinstance(error, WrongHandler):
            return Ended(attempt.decide(Outcome.RETURN).ack, Failure.of(error))
        if isinstance(error, JobInterrupted):
            return Ended(attempt.decide(Outcome.RETURN).ack)

        error = printable(error)
        if self.interrupts.received is None and calls.releases_last_attempt(attempt, error, self.is_due_to_signal):
            return Ended(attempt.ack)
        attempt.decide(Outcome.RETRY, None, reason_text(error))
        if self.raise_errors:
            return Ended(attempt.ack, Failure.of(error))
        with calls.reporting():
            log_failure(attempt, error)
        if self._plan.parent_reports_failures and not observing.reports_failures():
            return Ended(attempt.ack, Failure.of(error))
        return Ended(attempt.ack)

    def _end_job(self) -> None:
        with self._acknowledging:
            self._current = None
        buffers.flush_output()

    def _report_failure(self, ended: Ended) -> None:
        """Tell the parent that the job has ended, and send what it has reported: the next job may kill the process."""
        self._send(framed(ended))
        if self.interrupts.received is None:
            buffers.flush_logs()
            observing.flush_failures()
        else:
            buffers.flush_all()  # the tear-down comes next, and may take too long

    def _send(self, data: bytes) -> None:
        if os.getpid() == self._pid:  # not in a process that a job has forked
            with self.interrupts.deferred(), self._sending, suppress(ConnectionError):
                self._channel.sendall(data)

    # -- for the job -------------------------------------------------------------------------------------------------

    def note_signal(self, **_: bool) -> None:
        """Note that SIGTERM or SIGINT has arrived."""
        self._was_signalled = True

    def is_due_to_signal(self, error: BaseException) -> bool:
        """Whether the running job has failed because all processes of its worker were told to stop."""
        return is_due_to_signal(error, lambda: self._was_signalled)

    def is_cancelled(self, attempt: Attempt) -> bool:
        """Ask the parent."""
        return self._status(attempt).is_cancelled

    def is_stopping(self, attempt: Attempt) -> bool:
        """Ask the parent."""
        return self._status(attempt).is_stopping

    def _status(self, attempt: Attempt) -> Status:
        with self.interrupts.deferred(), self._acknowledging:
            if attempt is not self._current or os.getpid() != self._pid:
                return Status(is_cancelled=False, is_stopping=False)
            self._send(framed(AskStatus()))
            return read_message(self._input) or Status(is_cancelled=False, is_stopping=True)  # the parent is gone

    def set_progress(self, attempt: Attempt, progress: bytes) -> None:
        """Pass it on to the parent."""
        with self.interrupts.deferred(), self._acknowledging:
            if attempt is self._current:
                self._send(framed(Progress(progress)))

    @contextmanager
    def untimed(self, _: Attempt) -> Iterator[None]:
        """A block in which the running job has no time limit. The limit starts again at its end."""
        self._send(framed(Timed(is_on=False)))
        try:
            yield
        finally:
            self._send(framed(Timed(is_on=True)))

    def submit(self, attempt: Attempt) -> None:
        """If the caller wants the broker's answer, this already waits for it."""
        assert attempt.ack is not None
        with self.interrupts.deferred(), self._acknowledging:
            if attempt is not self._current:
                return
            self._send(framed(Acknowledge(attempt.ack, attempt.is_awaited)))
            if attempt.is_awaited:
                attempt.error = read_message(self._input)
                attempt.is_answered = True

    acknowledge = submit


def _cancel(task: asyncio.Task[Any], own_stack: Stack) -> Reaction:
    """Cancel an asynchronous job. Code that blocks the event loop gets the exception instead."""
    running = asyncio.current_task(task.get_loop())
    if running is not task:
        task.get_loop().call_soon_threadsafe(task.cancel)
    return Reaction(own_stack or task_stack(task), is_cancelled=running is None)
