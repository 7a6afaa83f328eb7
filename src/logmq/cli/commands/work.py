"""`logmq work`: a worker that runs a command for each job."""

from __future__ import annotations

import asyncio
import shutil
import signal
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from math import inf
from pathlib import Path

import click

from logmq.api.arguments.settings import TIMEOUT_S
from logmq.api.async_client import AsyncClient
from logmq.api.async_topic import AsyncTopic
from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.worker.dispatcher import Dispatcher, Executor
from logmq.api.worker.first_process import run_under_init
from logmq.api.worker.options import WorkOptions, work_options
from logmq.api.worker.tasks import task_handles
from logmq.cli.broker_options import server_option, topic_argument
from logmq.cli.exits import ExitCode
from logmq.cli.http_only import is_http_only
from logmq.cli.http_worker import HttpWorker
from logmq.cli.job_attempts import JobAttempts, ResultFormat, say
from logmq.cli.job_command import JobCommand
from logmq.cli.options import CountParameter, Quantity, argument, parse_seconds
from logmq.cli.reconnecting import retried
from logmq.cli.standard_output import is_output_closed
from logmq.client.address import Address
from logmq.client.errors import TimedOut
from logmq.errors import JobFinished, LockLost, StartupError, UnknownJob
from logmq.limits import JOB_LOCK_MAX_MS, JOB_LOCK_MIN_MS, JOBS_TAKEN_MAX
from logmq.runtime.background import Tasks
from logmq.wire.jobs import Outcome

_CONCURRENCY_MAX = 1_000
_PREFETCH_MAX = JOBS_TAKEN_MAX - _CONCURRENCY_MAX
_WATCH_INTERVAL_S = 0.2


@click.command(context_settings={"show_default": False})
@topic_argument
@argument("command", nargs=-1, required=True, help="The program to run and its arguments, after --.")
@click.option("--group", "-g", required=True, metavar="GROUP", help="The group whose workers share the jobs.")
@click.option(
    "--concurrency",
    "-c",
    type=CountParameter(1, _CONCURRENCY_MAX),
    default=1,
    help="Number of jobs to run at once; 1 by default.",
)
@click.option(
    "--prefetch",
    type=CountParameter(0, _PREFETCH_MAX),
    default=0,
    help="Take this many further jobs in advance; 0 by default.",
)
@click.option("--count", "-n", type=CountParameter(min=1), help="Exit after this many jobs.")
@click.option(
    "idle_ms",
    "--idle-timeout",
    type=Quantity("time", parse_seconds, "0 or 30s"),
    help="Exit when no job has been ready or running here for this long.",
)
@click.option(
    "limit_ms",
    "--job-timeout",
    type=Quantity("time", parse_seconds, "10m", minimum=1),
    help="Stop a command that runs for longer, and retry its job.",
)
@click.option(
    "lock_ms",
    "--lock-time",
    type=Quantity("time", parse_seconds, "30s (100ms at least)", minimum=JOB_LOCK_MIN_MS),
    help="How soon the jobs are handed out again if this worker dies; by default the group's setting.",
)
@click.option(
    "result_format",
    "--result",
    type=click.Choice(["text", "json"]),
    help="Store the command's standard output as the job's result, instead of passing it on.",
)
@click.option("--name", metavar="NAME", help="The worker's name; by default the host's name and the process id.")
@click.option("--quiet", "-q", is_flag=True, help="Report only failures.")
@server_option
def work(
    topic: str,
    command: tuple[str, ...],
    group: str,
    concurrency: int,
    prefetch: int,
    count: int | None,
    idle_ms: int | None,
    limit_ms: int | None,
    lock_ms: int | None,
    result_format: ResultFormat | None,
    name: str | None,
    quiet: bool,
    server: Address,
) -> None:
    """Run a command for each job in a queue.

    \b
        logmq work emails --group mailers --concurrency 4 -- ./send.sh

    The command gets the job's value on standard input, and LOGMQ_JOB_ID, LOGMQ_JOB_ATTEMPT, LOGMQ_JOB_KEY and more in
    its environment. Exit code 0 finishes the job, 65 fails it, and any other retries it.

    Cancelling a job stops its command. Ctrl-C or SIGTERM waits for the running commands; a second one stops them.
    """
    if sys.platform == "win32":
        raise StartupError("work needs Linux or macOS: on Windows, run it in WSL")
    _check_program(command[0])
    if lock_ms is not None and lock_ms > JOB_LOCK_MAX_MS:
        raise click.UsageError("--lock-time can be 7d at most; locks are renewed, so long jobs do not need a long one")

    async def serve() -> ExitCode:
        async with AsyncClient(server, timeout=TIMEOUT_S) as log:
            jobs = log.topic(topic)
            options = work_options(
                [jobs],
                group,
                concurrency=concurrency,
                prefetch=prefetch,
                time_limit=_seconds(limit_ms),
                grace_period=None,
                timeout=_seconds(idle_ms),
                lock_time=_seconds(lock_ms),
                name=name,
            )._replace(count_max=count)
            needs_http = await retried(f"take jobs from {topic}", TIMEOUT_S, partial(is_http_only, server))
            with closing(JobCommand(command, keeps_output=result_format is not None)) as job_command:
                attempts = JobAttempts(
                    job_command, group, options.time_limit_s, quiet=quiet, result_format=result_format
                )
                if not needs_http:
                    return await CommandExecutor(attempts, options, jobs).run()
                worker = HttpWorker(server, options, attempts, TIMEOUT_S)
                if result_format is not None:
                    await worker.require_results()
                return await _work_over_http(worker, attempts, options)

    run_under_init()
    raise SystemExit(asyncio.run(serve()))


async def _work_over_http(worker: HttpWorker, attempts: JobAttempts, options: WorkOptions) -> ExitCode:
    _begin(attempts, options, worker.interrupt)
    await worker.run()
    if worker.error is not None:
        raise worker.error
    return ExitCode.INTERRUPTED if worker.is_aborted else ExitCode.OK


def _begin(attempts: JobAttempts, options: WorkOptions, on_signal: Callable[[], None]) -> None:
    """Handle the signals that stop a worker, and then say that it runs."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
            asyncio.get_running_loop().add_signal_handler(number, on_signal)
    attempts.report(f"taking jobs from {options.plan.topics[0]} for group {options.plan.group}")


def _seconds(time_ms: int | None) -> float | None:
    return None if time_ms is None else time_ms / 1000


def _check_program(program: str) -> None:
    """Refuse a program that cannot be run, before any job is taken. Raises: click.UsageError."""
    if shutil.which(program) is not None:
        return
    is_file = program.isprintable() and len(program) < 255 and Path(program).is_file()
    if is_file and "/" in program:
        hint = f"it is not executable; run chmod +x {program}"
    elif is_file:
        hint = f"it is not in PATH; write ./{program}"
    elif " " in program:
        hint = "there is no such program; to use a shell, write -- sh -c '...'"
    else:
        hint = "there is no such program"
    raise click.UsageError(f"cannot run {program!r}: {hint}")


class CommandExecutor(Executor):
    """Runs a command for each job. It keeps the job until the command has ended, so that attempts do not overlap."""

    handles_outages = True

    def __init__(self, attempts: JobAttempts, options: WorkOptions, topic: AsyncTopic[bytes]) -> None:
        self._attempts = attempts
        self._options = options
        (self._handle,) = task_handles(topic._session, options).values()
        self._dispatcher = Dispatcher([self._handle], options, self)
        self._tasks = Tasks()
        self._stops: dict[Attempt, asyncio.Future[None]] = {}
        """For each running job, the future that stops its command."""

    async def run(self) -> ExitCode:
        """Work until the dispatcher ends. Raises: LogMQError, BrokenPipeError."""
        _begin(self._attempts, self._options, self._on_signal)
        watching = asyncio.create_task(self._watch())
        await self._dispatcher.run()
        watching.cancel()
        if self._dispatcher.error is not None:
            raise self._dispatcher.error
        return ExitCode.INTERRUPTED if self._dispatcher.is_aborted else ExitCode.OK

    def start(self, attempt: Attempt) -> None:
        """Run the command in a new task."""
        self._stops[attempt] = asyncio.get_running_loop().create_future()
        self._tasks.start(self._work_on(attempt))

    def interrupt(self, attempt: Attempt, error: Exception) -> float:
        """Stop the job's command, and have the dispatcher wait for that."""
        self.cancel(attempt)
        return inf

    def cancel(self, attempt: Attempt) -> None:
        """Stop the job's command."""
        if not self._stops[attempt].done():
            self._stops[attempt].set_result(None)

    def stop_cancelled(self, attempt: Attempt) -> None:
        """Stop the job's command."""
        self.cancel(attempt)

    async def stop_jobs(self) -> None:
        """Stop all commands, and wait until they have ended."""
        for attempt in self._stops:
            self.cancel(attempt)
        await self._tasks.wait()

    def announce_stop(self, running_count: int) -> None:
        """Print what the worker is waiting for."""
        say(f"waiting for running jobs ({running_count}); press Ctrl-C again to stop them")

    def announce_release(self, running_count: int) -> None:
        """Print nothing, since each job is reported when its command has ended."""

    def _on_signal(self) -> None:
        if self._dispatcher.error is not None:  # which counts as the first signal
            self._dispatcher.interrupt()
        self._dispatcher.interrupt()

    async def _watch(self) -> None:
        """Stop the worker when its output is closed, and a command whose job another worker may get."""
        while True:
            await asyncio.sleep(_WATCH_INTERVAL_S)
            self._check_output()
            for attempt in self._stops:
                if attempt.error is not None:
                    self.cancel(attempt)

    def _check_output(self) -> None:
        if not self._dispatcher.is_stopping() and is_output_closed():
            self._dispatcher.fail(BrokenPipeError())

    async def _work_on(self, attempt: Attempt) -> None:
        job = self._handle.job(AsyncJob, attempt, self._options.codecs[attempt.topic])
        try:
            self._check_output()
            if job is not None and not self._dispatcher.is_stopping():
                on_start = partial(self._dispatcher.start_time_limit, attempt)  # starting many commands takes a while
                await self._attempts.run(job, self._dispatcher, self._stops[attempt], on_start, lambda: attempt.error)
        except (LockLost, JobFinished, UnknownJob, TimedOut) as error:
            say(str(error))
        except Exception as error:
            self._dispatcher.fail(error)
        finally:
            del self._stops[attempt]
            self._dispatcher.finish(attempt.decide(Outcome.RETURN))  # unless it has an outcome
