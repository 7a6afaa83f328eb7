"""Calls a handler for a job, in whichever thread, task or process, and turns its end into the job's outcome.

Tasks, declared handlers and `django.tasks` are all such handlers. A slot gives each call its own `contextvars` context.
"""

import asyncio
import inspect
import os
import traceback
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any, NamedTuple, Protocol, cast

from logmq.api.codec.value_codec import ValueCodec
from logmq.api.jobs import observing
from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.bookmarks import SaveHost, is_stop_at_bookmark
from logmq.api.jobs.handles import HeldJob, JobHandle, log_failure
from logmq.api.jobs.reasons import printable, reason_text
from logmq.api.jobs.snoozing import snooze_if_asked
from logmq.api.worker import databases
from logmq.api.worker.exits import is_from_signal_handler
from logmq.api.worker.options import WorkOptions, WrongHandler, wrong_handler
from logmq.api.worker.signals import is_due_to_signal
from logmq.api.worker.stacks import Stack, drop_worker_frames
from logmq.api.worker.steps import end_steps, starting_run
from logmq.diagnostics.log_relay import logger
from logmq.wire.follow_ups import is_in_job
from logmq.wire.jobs import Outcome

_log = logger("logmq.jobs")


class JobInterrupted(BaseException):
    """Raised in a job that has to end. Like KeyboardInterrupt, it is not caught by `except Exception`."""


class Reaction(NamedTuple):
    """What a job in a child process has done about an interruption."""

    stack: Stack
    """Where the job was."""
    is_cancelled: bool
    """Whether cancelling its asyncio task is enough. Otherwise the exception is raised too."""


class InterruptHooks(Protocol):
    """How to interrupt a blocking handler that has more to stop, or to store, than its slot knows of."""

    def take_held_up_s(self) -> float:
        """Return for how long other jobs have held this job up since the last call, which extends its time limit."""

    def cancel(self) -> None:
        """Tell a job on a thread that it was cancelled or abandoned. This must not block."""

    def time_out(self, error: Exception) -> None:
        """Tell a job on a thread that it has reached its time limit. This is called on a new thread."""

    def react(self) -> Reaction:
        """Interrupt a job in a child process, and say what was done. This is called in a signal handler."""


class Host(SaveHost, Protocol):
    """The process in which jobs run: the worker's own, or one of its children. Thread-safe."""

    was_signalled: bool
    """Whether SIGTERM or Ctrl-C has reached it."""

    def fail(self, error: BaseException) -> bool:
        """Stop the worker gracefully, and have `work` raise `error`. Returns False if there is an earlier error."""

    def untimed(self, attempt: Attempt) -> AbstractContextManager[None]:
        """A block in which a job has no time limit. The limit starts again at its end."""

    def set_hooks(self, attempt: Attempt, hooks: InterruptHooks) -> None:
        """Use these hooks until the job has ended."""

    def raised_interruption(self) -> BaseException | None:
        """The interruption that was raised in the running job, if any: its failure, or JobInterrupted for a release."""


def host_of(job: HeldJob[Any]) -> Host:
    """The process in which `work` runs a job."""
    return cast(Host, job._handle.host)


class Runner:
    """Runs the jobs of one process. Thread-safe."""

    def __init__(
        self,
        host: Host,
        codecs: Mapping[str, ValueCodec],
        ends_worker: Callable[[BaseException], bool],
        *,
        raise_errors: bool,
    ) -> None:
        """Make a runner for the jobs of this process.

        `ends_worker` is asked whether a job's SystemExit, KeyboardInterrupt or the like should stop the worker.
        """
        self._host = host
        self._codecs = codecs
        self._ends_worker = ends_worker
        self._raise_errors = raise_errors
        self._pid = os.getpid()

    @classmethod
    def in_worker(cls, host: Host, options: WorkOptions) -> Runner:
        """The runner for the worker's own process."""

        def ends_worker(error: BaseException) -> bool:
            """Whether an exception such as SystemExit from a job stops the worker, instead of only failing the job."""
            return not options.survives_exits or isinstance(error, KeyboardInterrupt) or is_from_signal_handler(error)

        return cls(host, options.codecs, ends_worker, raise_errors=options.raise_errors)

    def run[J: HeldJob[Any]](
        self, attempt: Attempt, handle: JobHandle, kind: type[J], call: Callable[[J], None]
    ) -> BaseException | None:
        """Run a job with a blocking call, and give it an outcome. Returns the failure that was reported, if any."""
        with observing.job_scope(attempt):
            is_in_job.set(True)
            try:
                if (job := handle.job(kind, attempt, self._codecs[attempt.topic])) is not None:
                    call(job)
            except BaseException as error:
                if os.getpid() != self._pid:  # the job has forked, and this is the exit of its own child
                    raise
                return self.decide(attempt, error)
            return self.decide(attempt, None)

    async def run_async(
        self,
        attempt: Attempt,
        handle: JobHandle,
        handler: Callable[[AsyncJob[Any]], Awaitable[object]],
        is_worker_cancelled: Callable[[], object],
    ) -> None:
        """Await the handler of an async job, and give the attempt an outcome.

        Raises: CancelledError, if `asyncio.run` has cancelled the job together with its worker.
        """
        with observing.job_scope(attempt):
            is_in_job.set(True)
            try:
                if (job := handle.job(AsyncJob, attempt, self._codecs[attempt.topic])) is not None:
                    await await_handler(handler, job)
            except GeneratorExit:  # the event loop has gone
                raise
            except BaseException as error:
                if isinstance(error, asyncio.CancelledError) and is_worker_cancelled():
                    raise
                self.decide(attempt, error)
            else:
                self.decide(attempt, None)

    def decide(self, attempt: Attempt, error: BaseException | None) -> BaseException | None:
        """Set the outcome of a job whose handler has returned or raised `error`, unless the job already has one.

        A handler that returns makes the job done, an interruption releases the job, and any other error fails the
        attempt. Returns the failure that was reported, if any.
        """
        if error is None:
            error = attempt.stop_at_bookmark
        else:
            drop_worker_frames(error)
        is_cancellation = isinstance(error, asyncio.CancelledError)

        if attempt.given_up_because:
            if not is_cancellation:
                _log_late_end(attempt, error)
        elif error is None:
            attempt.decide(Outcome.DONE)
        elif isinstance(error, JobInterrupted) or is_stop_at_bookmark(error):
            attempt.interrupted().decide(Outcome.RETURN)
        elif is_cancellation and attempt.is_cancelled:
            attempt.decide(Outcome.RETURN)  # which finishes a cancelled job
        elif isinstance(error, KeyboardInterrupt) and self._ends_worker(error):
            attempt.interrupted().decide(Outcome.RETURN)
            self._host.fail(error)
        elif isinstance(error, WrongHandler):
            attempt.decide(Outcome.RETURN)
            self._host.fail(error)
        else:
            return self._fail(attempt, error)
        return None

    def _fail(self, attempt: Attempt, error: BaseException) -> BaseException | None:
        """Fail an attempt with its handler's error, and either log the error or stop the worker to raise it.

        Returns the error if it was reported as the job's failure, and otherwise None.
        """
        shown = printable(error)
        host = self._host
        if isinstance(host.raised_interruption(), TimeoutError):
            attempt.note_time_limit()
        is_released = decide_failure(attempt, shown, lambda: host.was_signalled and not host.raised_interruption())

        is_ordinary = isinstance(error, Exception | asyncio.CancelledError)
        stops_worker = self._raise_errors or (not is_ordinary and self._ends_worker(error))
        will_be_raised = stops_worker and host.fail(error)
        if will_be_raised or is_released:
            return None
        is_reported = True
        with reporting():
            is_reported = log_failure(attempt, shown)
        return shown if is_reported else None


def decide_failure(attempt: Attempt, error: BaseException, was_signalled: Callable[[], bool]) -> bool:
    """Give a job whose handler has failed the outcome RETRY, unless the job already has an outcome.

    If the worker's stop signal has caused the failure of a last attempt, the job is released instead, and this returns
    True. A job that runs only once still fails.
    """
    if attempt.is_last and not attempt.runs_once and attempt.ack is None and is_due_to_signal(error, was_signalled):
        release_after_signal(attempt, error)
        return True
    attempt.decide(Outcome.RETRY, None, reason_text(error))
    return False


def release_after_signal(attempt: Attempt, error: BaseException) -> None:
    """Release a job whose last attempt has failed because all processes of its worker were told to stop.

    The attempt does not count, and a warning is logged.
    """
    attempt.interrupted().decide(Outcome.RETURN)
    message = "%s failed because its worker was being stopped, so the attempt does not count"
    with reporting():
        _log.warning(message, attempt, exc_info=error)


def log_failed_clean_up(attempt: object, error: BaseException | None) -> None:
    """Log an exception that a job has raised after being interrupted. The interruption still decides the outcome."""
    if isinstance(error, Exception):
        with reporting():
            _log.warning("%s raised an exception after it was interrupted", attempt, exc_info=printable(error))


def _log_late_end(attempt: Attempt, error: BaseException | None) -> None:
    """Warn that a handler has ended after the worker had given its job up, so that its outcome is ignored."""
    shown = None if error is None else printable(error)
    with reporting():
        _log.warning("%s ended after %s, so its outcome is ignored", attempt, attempt.given_up_because, exc_info=shown)


@contextmanager
def reporting() -> Iterator[None]:
    """A block for logging about a job, in which an error of the program's log handlers is printed, not raised."""
    try:
        yield
    except Exception:
        traceback.print_exc(chain=False)  # as `logging` does for the errors that it catches


# -- the call itself ---------------------------------------------------------------------------------------------------


def call_handler[J: HeldJob[Any]](handler: Callable[[J], object], threads: databases.JobThreads, job: J) -> None:
    """Run a job with a blocking handler. Raises: what it raises; WrongHandler."""
    with observing.running(job), databases.blocking_job(job._attempt, threads):
        result_of(handler, job)


async def await_handler[J: HeldJob[Any]](handler: Callable[[J], Awaitable[object]], job: J) -> None:
    """Run a job with an asynchronous handler. Raises: what it raises; WrongHandler."""
    attempt = job._attempt
    with observing.running(job):
        async with databases.async_job(attempt):
            starting_run.set((attempt.token, job.offset))
            try:
                await awaitable_of(handler, job)
            except Exception as error:
                if not snooze_if_asked(job, error):
                    raise
            finally:
                attempt.is_cut_short |= attempt.is_cancelled  # the handler may have swallowed its CancelledError
                if attempt.stop_at_bookmark is not None:
                    await end_steps(attempt)


def result_of[J: HeldJob[Any]](handler: Callable[[J], object], job: J) -> object:
    """Call a blocking handler and return its result. If its exception asks for a snooze, snooze the job.

    Raises: any other exception of the handler; WrongHandler, if the handler has returned a coroutine.
    """
    try:
        result = handler(job)
    except Exception as error:
        if not snooze_if_asked(job, error):
            raise
        return None
    if inspect.iscoroutine(result):
        result.close()
        raise wrong_handler(handler, is_async_wanted=False)
    return result


def awaitable_of[J: HeldJob[Any]](handler: Callable[[J], object], job: J) -> Awaitable[object]:
    """Call an async handler and return its awaitable.

    Raises: what the handler raises; WrongHandler, if its result cannot be awaited.
    """
    result = handler(job)
    if not inspect.isawaitable(result):
        raise wrong_handler(handler, is_async_wanted=True)
    return result
