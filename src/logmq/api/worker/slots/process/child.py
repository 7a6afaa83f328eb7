"""A worker process, which runs one job at a time on its main thread."""

import asyncio
import atexit
import gc
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, closing, contextmanager, nullcontext, suppress
from contextvars import copy_context
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from logmq.api.codec.value_codec import ValueCodec
from logmq.api.jobs import observing
from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.blocking import Job
from logmq.api.jobs.handles import JobHandle
from logmq.api.jobs.reasons import printable
from logmq.api.worker import databases
from logmq.api.worker.contexts import JobContexts, Kept, Lifespan, LifespanTask, Variables, adopt_variables, living
from logmq.api.worker.options import ProcessLimits
from logmq.api.worker.rules import JobRules
from logmq.api.worker.runner import (
    InterruptHooks,
    Reaction,
    Runner,
    await_handler,
    awaitable_of,
    call_handler,
    result_of,
)
from logmq.api.worker.signals import listening_for_signals
from logmq.api.worker.slots.process import buffers, files, forks, positions, seeds, start_method
from logmq.api.worker.slots.process.interrupts import Interrupts, Pipes
from logmq.api.worker.slots.process.memory import OwnMemory
from logmq.api.worker.slots.process.messages import (
    Acknowledge,
    AskStatus,
    Ended,
    Failure,
    Progress,
    Ready,
    Retiring,
    Save,
    Starting,
    Status,
    Timed,
    attempt_in,
    framed,
    read_message,
)
from logmq.api.worker.stacks import Stack, drop_worker_frames, task_stack
from logmq.client.errors import ServerError
from logmq.diagnostics.log_relay import logger
from logmq.wire.jobs import Ack, Outcome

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
    value_types: dict[str, Any]
    limits: ProcessLimits
    raise_errors: bool
    kept: Kept
    lifespan: Lifespan
    is_forked: bool
    parent_reports_failures: bool
    listener_keys: Collection[buffers.HandlerKey]
    connect: Callable[[], None] | None
    """Lets the child's jobs use the broker that runs in its parent."""
    prepare: Callable[[], object] | None
    """Configures a child that has not inherited its parent's state, before anything else."""
    inherited_files: files.Inherited | None = None
    """Set if the child is a copy of its parent."""
    load_program: Callable[[], object] | None = None
    """Imports the program as the parent has done, for a child that needs Django before it can import the handler."""


class ChildEnds(NamedTuple):
    """What ties one child to its parent."""

    channel: socket.socket
    pipes: Pipes
    mark_name: str
    """The environment variable by which the programs of the child's running job are found."""


def mark_value(job_count: int) -> str:
    """Return the value that the variable `ChildEnds.mark_name` has during a child's job with this number."""
    return str(job_count % _MARK_VALUES_MAX)


def main(plan: ChildPlan, ends: ChildEnds) -> None:
    """Run jobs until the parent has no more, a limit is reached, or a job is interrupted."""
    if plan.inherited_files is not None:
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

    child = Child(plan, ends)
    # systemd signals all processes of a service, but it is for the parent to decide when a job ends.
    with listening_for_signals(child.note_signal):
        try:
            child.run()
        finally:
            buffers.flush_all()  # now, since a thread that a job has left behind may delay the exit handlers


def _flush_at_exit(inherited_files: files.Inherited) -> None:
    """Do for a fork what the exit of the interpreter, and the handlers that it has dropped, would have done."""
    files.close_own_compressed()
    inherited_files.flush()
    files.flush_own()
    buffers.flush_all()  # last, since an exporter may hang


class ProcessJob(Job[Any], eq=False):
    """A job in a worker process."""

    def _confirm(self) -> None:
        """Raise the error if the job's outcome was refused. `Child.submit` has already waited for the answer."""
        if self._attempt.error is not None:
            raise self._attempt.error


class AsyncProcessJob(AsyncJob[Any], eq=False):
    """A job of an asynchronous handler in a worker process."""

    async def _confirm(self) -> None:
        """Raise the error if the job's outcome was refused. `Child.submit` has already waited for the answer."""
        if self._attempt.error is not None:
            raise self._attempt.error


class Child(JobHandle):
    """The child's side of the channel, and the `Host` of its jobs. Any thread may acknowledge the job, or log."""

    def __init__(self, plan: ChildPlan, ends: ChildEnds) -> None:
        self.raise_errors = plan.raise_errors
        self.host = self
        self.interrupts = Interrupts(ends.pipes, lambda: self._current)
        self._plan = plan
        codecs = {topic: ValueCodec(topic, kind, int) for topic, kind in plan.value_types.items()}
        self._runner = Runner(self, codecs, ends_worker=lambda _: False, raise_errors=plan.raise_errors)
        self._failure: Failure | None = None
        """What the parent has to raise or report for the running job."""
        self._channel = ends.channel
        self._mark_name = ends.mark_name
        self._input = ends.channel.makefile("rb")
        self._pid = os.getpid()
        self._current: Attempt | None = None
        self.was_signalled = False
        """Whether SIGTERM has reached this process during the running job."""
        self._acknowledging = threading.Lock()
        self._sending = threading.RLock()
        self._asyncio = asyncio.Runner()
        """All asynchronous jobs share its event loop, so that they can share connections."""
        self._call_blocking = partial(call_handler, self._call_handler, databases.JobThreads())
        self._memory = None
        if (size_max := plan.limits.memory_size_max) is not None:
            self._memory = OwnMemory(size_max, is_forked=plan.is_forked)

    # -- the life of the process -------------------------------------------------------------------------------------

    def run(self) -> None:
        """Set up, run jobs, and tear down."""
        self._send(framed(Starting()))
        with closing(self._asyncio), ExitStack() as stack:
            try:
                variables = self._set_up(stack)
            except BaseException as error:
                databases.explain_failure()
                drop_worker_frames(error)
                self._send(framed(Failure.of(printable(error))))
                raise SystemExit(1) from None
            self._run_jobs(JobContexts(self._plan.kept, variables))
            try:
                stack.close()
            except Exception:
                _log.exception("the tear-down of worker process %d has failed", self._pid)

    def _set_up(self, stack: ExitStack) -> Variables:
        """Prepare the process for jobs, and enter the program's lifespan. The tear-down is pushed onto `stack`.

        Returns the context variables that the lifespan has set.
        """
        plan = self._plan
        if plan.is_forked:
            positions.separate_from_parent()
            seeds.reseed()
            databases.after_fork()
        stack.callback(databases.end_thread)
        if plan.prepare is not None:
            with nullcontext() if plan.is_forked else start_method.left_to_program():
                plan.prepare()
        if plan.is_forked:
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
        """Receive jobs from the parent, run each job, and report how it has ended.

        This returns when the parent sends None or is gone, or when the child has to retire.
        """
        self._send(framed(Ready()))
        for job_count in count(1):
            if (message := read_message(self._input)) is None:
                return
            attempt = attempt_in(message)
            os.environ[self._mark_name] = mark_value(job_count)
            ended = contexts.run(partial(self._call, attempt))
            retiring = self._retiring(job_count)
            self._end_job()
            if ended is not None:
                self._report_failure(ended)
                self._send(framed(retiring or Ready()))
            elif retiring is not None or attempt.result_problem or (attempt.ack is not None and attempt.ack.outboxes):
                self._send(framed(Ended(attempt.ack)) + framed(retiring or Ready()))
            else:
                self._send(framed((attempt.result,)))
            if retiring is not None:
                return

    def _retiring(self, job_count: int) -> Retiring | None:
        """Return the message that announces the child's exit, or None if the child can run another job.

        A child exits after an interruption, and when it has reached its limit on jobs or on memory.
        """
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
        """Run a job. Returns None if the job has succeeded, and otherwise the `Ended` message for the parent."""
        self._current = attempt
        self.was_signalled = False
        self._failure = None
        if self._is_async(attempt):
            logged = self._runner.run(attempt, self, AsyncProcessJob, self._call_async)
        else:
            logged = self._runner.run(attempt, self, ProcessJob, self._call_blocking)

        if logged is not None and self._plan.parent_reports_failures and not observing.reports_failures():
            self._failure = Failure.of(logged)
        assert attempt.ack is not None
        has_succeeded = logged is None and self._failure is None and attempt.ack.outcome is Outcome.DONE
        return None if has_succeeded else Ended(attempt.ack, self._failure)

    def _is_async(self, attempt: Attempt) -> bool:
        """Whether a job's handler is asynchronous, and so has to run on the event loop."""
        plan = self._plan
        return plan.is_async and (plan.rules_of is None or plan.rules_of(attempt).is_async)

    def _call_handler(self, job: ProcessJob) -> None:
        """Call a blocking handler, and allow the parent to interrupt the call."""
        with self.interrupts:
            result_of(self._plan.handler, job)
        self._check_interruption(job._attempt)

    def _check_interruption(self, attempt: Attempt) -> None:
        """Raise the interruption's error if the handler has swallowed it and returned without choosing an outcome."""
        if self.interrupts.received is not None and attempt.ack is None:
            raise self.interrupts.failure()

    def _call_async(self, job: AsyncProcessJob) -> None:
        """Run an asynchronous job on the child's event loop until the job ends, and raise its error, if any."""
        context = copy_context()
        loop = self._asyncio.get_loop()
        task = loop.create_task(self._error_of(job), context=context)
        try:
            error = loop.run_until_complete(task)
        except SystemExit:  # asyncio lets this escape from any task, and the job's own must not outlive the job
            task.cancel()
            loop.run_until_complete(asyncio.wait([task]))
            raise
        adopt_variables(context)
        if error is not None:
            raise error

    async def _error_of(self, job: AsyncProcessJob) -> BaseException | None:
        """Run an asynchronous job, and return the error that it has raised, or None.

        Raising the error through the event loop would add the loop's frames to the traceback.
        """
        try:
            await await_handler(self._await_handler, job)
        except BaseException as error:
            return error
        return None

    async def _await_handler(self, job: AsyncProcessJob) -> None:
        """Await an asynchronous handler, and let an interruption from the parent cancel its task."""
        task = asyncio.current_task()
        assert task is not None
        with self.interrupts:
            self.interrupts.react = partial(_cancel, task)
            await awaitable_of(self._plan.handler, job)
        self._check_interruption(job._attempt)

    def _end_job(self) -> None:
        """Note that no job is running any more, and flush standard output and standard error."""
        with self._acknowledging:
            self._current = None
        buffers.flush_output()

    def _report_failure(self, ended: Ended) -> None:
        """Tell the parent that a job has ended without success, and flush the job's logs and error reports.

        They are flushed now because the next job may kill the process.
        """
        databases.explain_failure()
        self._send(framed(ended))
        if self.interrupts.received is None:
            buffers.flush_logs()
            observing.flush_failures()
        else:
            buffers.flush_all()  # the tear-down comes next, and may take too long

    def _send(self, data: bytes) -> None:
        """Write framed messages to the parent. An interruption waits until the write is complete.

        Nothing is sent if the parent is gone, or if the caller is a process that a job has forked.
        """
        if os.getpid() == self._pid:  # not in a process that a job has forked
            with self.interrupts.deferred(), self._sending, suppress(ConnectionError):
                self._channel.sendall(data)

    # -- for the job -------------------------------------------------------------------------------------------------

    def note_signal(self, **_: bool) -> None:
        """Note that SIGTERM or SIGINT has arrived."""
        self.was_signalled = True

    def fail(self, error: BaseException) -> bool:
        """Have the parent stop and raise this error, when the job has ended."""
        ack = None if self._current is None else self._current.ack
        was_released_by_signal = self.was_signalled and ack is not None and ack.outcome is Outcome.RETURN
        if not was_released_by_signal:
            self._failure = Failure.of(printable(error))
        return True

    def set_hooks(self, attempt: Attempt, hooks: InterruptHooks) -> None:
        """Let the running job react to an interruption."""
        self.interrupts.react = lambda _: hooks.react()

    def raised_interruption(self) -> BaseException | None:
        """Return the error of an interrupted job, or None if the running job was not interrupted.

        For a job that is to be released, the error is JobInterrupted.
        """
        return None if self.interrupts.received is None else self.interrupts.failure()

    def is_cancelled(self, attempt: Attempt) -> bool:
        """Ask the parent whether the job has been cancelled, and wait for the answer."""
        return self._status(attempt).is_cancelled

    def is_stopping(self, attempt: Attempt) -> bool:
        """Ask the parent whether the worker is stopping, and wait for the answer."""
        return self._status(attempt).is_stopping

    def _status(self, attempt: Attempt) -> Status:
        """Ask the parent whether the job is cancelled and whether the worker is stopping.

        If the job no longer runs in this process, both answers are False. If the parent is gone, the worker counts as
        stopping.
        """
        with self.interrupts.deferred(), self._acknowledging:
            if attempt is not self._current or os.getpid() != self._pid:
                return Status(is_cancelled=False, is_stopping=False)
            self._send(framed(AskStatus()))
            return read_message(self._input) or Status(is_cancelled=False, is_stopping=True)  # the parent is gone

    def set_progress(self, attempt: Attempt, progress: bytes) -> None:
        """Send a job's progress to the parent, unless the job has ended."""
        with self.interrupts.deferred(), self._acknowledging:
            if attempt is self._current:
                self._send(framed(Progress(progress)))

    def save(self, attempt: Attempt, ack: Ack) -> None:
        """Have the parent store a bookmark."""
        answer = None
        with self.interrupts.deferred(), self._acknowledging:
            if attempt is self._current and os.getpid() == self._pid:
                self._send(framed(Save(ack)))
                answer = read_message(self._input)
        if answer is not True:
            raise answer or ServerError(
                "LOCK_LOST", f"cannot save a bookmark, since this process does not hold {attempt}"
            )

    @contextmanager
    def untimed(self, attempt: Attempt) -> Iterator[None]:
        """A block in which the running job has no time limit. The limit starts again at its end."""
        self._send(framed(Timed(is_on=False)))
        try:
            yield
        finally:
            self.restart_time_limit(attempt)

    def has_uncommitted_work(self) -> bool:
        """Whether the calling job may have uncommitted work in its own database. This may wait for a query."""
        return databases.has_uncommitted_work()

    async def has_uncommitted_work_async(self) -> bool:
        """Whether the calling job may have uncommitted work, found without blocking the event loop."""
        return await databases.has_uncommitted_work_async()

    def restart_time_limit(self, attempt: Attempt) -> None:
        """Let a job's time limit count from now."""
        self._send(framed(Timed(is_on=True)))

    def submit(self, attempt: Attempt) -> None:
        """Send a job's outcome to the parent, unless the job has ended.

        If the handler wants the broker's answer, this blocks until the parent has passed that answer on.
        """
        assert attempt.ack is not None
        with self.interrupts.deferred(), self._acknowledging:
            if attempt is not self._current:
                return
            self._send(framed(Acknowledge(attempt.ack, attempt.awaited_since_s is not None)))
            if attempt.awaited_since_s is not None:
                attempt.conclude(read_message(self._input))

    acknowledge = submit


def _cancel(task: asyncio.Task[Any], own_stack: Stack) -> Reaction:
    """Cancel an asynchronous job. Code that blocks the event loop gets the exception instead."""
    running = asyncio.current_task(task.get_loop())
    if running is not task:
        task.get_loop().call_soon_threadsafe(task.cancel)
    return Reaction(own_stack or task_stack(task), is_cancelled=running is None)
