"""`logmq work`: a worker that runs a command for each job."""

from __future__ import annotations

import asyncio
import errno
import shutil
import signal
import sys
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from logmq.api.arguments.settings import TIMEOUT_S
from logmq.api.async_client import AsyncClient
from logmq.api.jobs.asynchronous import AsyncJob, AsyncWorker
from logmq.api.tasks import Changes, Tasks
from logmq.cli.broker_options import server_option, topic_argument
from logmq.cli.exits import ExitCode
from logmq.cli.job_command import JobCommand, Result, environment_of
from logmq.cli.options import CountParameter, Quantity, argument, parse_seconds
from logmq.cli.standard_output import is_output_closed
from logmq.cli.terminal import visible_text
from logmq.client.address import Address
from logmq.client.errors import TimedOut
from logmq.errors import JobFinished, LockLost, LogMQError, StartupError, UnknownJob
from logmq.limits import JOB_LOCK_MAX_MS, JOB_LOCK_MIN_MS

REJECT_CODE = 65
"""EX_DATAERR of sysexits.h: the input is wrong, so another attempt would not help."""
_NOT_RUNNABLE_CODES = (126, 127)
"""With these, shells and `env` report a program that is not executable or does not exist."""
_CONCURRENCY_MAX = 1_000
_WATCH_INTERVAL_S = 0.2


@dataclass(frozen=True, slots=True)
class WorkOptions:
    """What to run, and for how long."""

    group: str
    command: tuple[str, ...]
    concurrency: int
    count: int | None
    idle_s: float | None
    limit_s: float | None
    quiet: bool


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
@click.option("--name", metavar="NAME", help="The worker's name; by default the host's name and the process id.")
@click.option("--quiet", "-q", is_flag=True, help="Report only failures.")
@server_option
def work(
    topic: str,
    command: tuple[str, ...],
    group: str,
    concurrency: int,
    count: int | None,
    idle_ms: int | None,
    limit_ms: int | None,
    lock_ms: int | None,
    name: str | None,
    quiet: bool,
    server: Address,
) -> None:
    """Run a command for each job in a queue.

    \b
        logmq work emails --group mailers --concurrency 4 -- ./send.sh

    The command gets the job's value on standard input, and LOGMQ_JOB_ID, LOGMQ_JOB_ATTEMPT, LOGMQ_JOB_KEY and more in
    its environment. Exit code 0 finishes the job, 65 makes it a dead letter, and any other retries it.

    Ctrl-C or SIGTERM waits for the running commands; a second one stops them.
    """
    if sys.platform == "win32":
        raise StartupError("work needs Linux or macOS: on Windows, run it in WSL")
    _check_program(command[0])
    if lock_ms is not None and lock_ms > JOB_LOCK_MAX_MS:
        raise click.UsageError("--lock-time can be 7d at most; locks are renewed, so long jobs do not need a long one")
    options = WorkOptions(group, command, concurrency, count, _seconds(idle_ms), _seconds(limit_ms), quiet)

    async def serve() -> ExitCode:
        async with (
            AsyncClient(server, timeout=TIMEOUT_S) as log,
            log.worker(group, [topic], lock_time=_seconds(lock_ms), name=name) as worker,
        ):
            with closing(JobCommand(command, options.limit_s)) as job_command:
                return await CommandWorker(worker, job_command, options).run(topic)

    raise SystemExit(asyncio.run(serve()))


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


class CommandWorker:
    """Takes a job whenever one of its slots is free, until it is told to stop."""

    def __init__(self, worker: AsyncWorker, command: JobCommand, options: WorkOptions) -> None:
        self._worker = worker
        self._command = command
        self._options = options
        self._loop = asyncio.get_running_loop()
        self._tasks = Tasks()
        self._changes = Changes()
        self._running: dict[AsyncJob[Any], asyncio.Future[None]] = {}
        """For each running job, the future that stops its command."""
        self._taken_count = 0
        self._busy_until_s = self._loop.time()
        self._is_stopping = self._is_taking = self._is_aborted = False
        self._failure: Exception | None = None

    async def run(self, topic: str) -> ExitCode:
        """Work until there is a reason to stop, and wait for the running commands. Raises: LogMQError."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
                self._loop.add_signal_handler(number, self._on_signal)
        self._report(f"taking jobs from {topic} for group {self._options.group}")
        watching = asyncio.create_task(self._watch())
        try:
            await self._take_all()
        except LogMQError as error:
            self._stop(error)
        await self._tasks.wait()
        watching.cancel()
        if self._failure is not None:
            raise self._failure
        return ExitCode.INTERRUPTED if self._is_aborted else ExitCode.OK

    async def _watch(self) -> None:
        """Stop the worker when its output is closed, and a command whose job another worker may get."""
        while True:
            await asyncio.sleep(_WATCH_INTERVAL_S)
            self._check_output()
            for job, stop in self._running.items():
                if _lock_error(job) is not None and not stop.done():
                    stop.set_result(None)

    def _check_output(self) -> None:
        if not self._is_stopping and is_output_closed():
            self._stop(BrokenPipeError())

    def _on_signal(self) -> None:
        if not self._is_stopping:
            if self._running:
                _say(f"waiting for running jobs ({len(self._running)}); press Ctrl-C again to stop them")
            self._stop()
            return
        self._is_aborted = True
        for stop in self._running.values():
            if not stop.done():
                stop.set_result(None)

    def _stop(self, failure: Exception | None = None) -> None:
        self._failure = self._failure or failure
        self._is_stopping = True
        self._worker.interrupt()
        self._changes.notify()

    async def _take_all(self) -> None:
        options = self._options
        while self._taken_count != options.count:
            await self._changes.until(lambda: len(self._running) < options.concurrency or self._is_stopping)
            if self._is_stopping:
                return
            free = options.concurrency - len(self._running)
            count = free if options.count is None else min(free, options.count - self._taken_count)
            wait_s = None if self._running else self._idle_left_s()
            self._is_taking = True
            jobs = await self._worker.take(count, timeout=wait_s)
            self._is_taking = False
            if jobs:
                self._check_output()
            if not jobs and wait_s is not None and not self._idle_left_s():
                return
            for job in jobs:
                if self._is_stopping:
                    await job.release(wait=False)
                else:
                    self._running[job] = self._loop.create_future()
                    self._taken_count += 1
                    self._tasks.start(self._work_on(job))

    def _idle_left_s(self) -> float | None:
        idle_s = self._options.idle_s
        return None if idle_s is None else max(0.0, self._busy_until_s + idle_s - self._loop.time())

    async def _work_on(self, job: AsyncJob[Any]) -> None:
        try:
            await self._run_and_acknowledge(job)
        except (LockLost, JobFinished, UnknownJob, TimedOut) as error:
            _say(str(error))
        except Exception as error:
            self._stop(error)
        finally:
            del self._running[job]
            self._busy_until_s = self._loop.time()
            if self._options.idle_s is not None and self._is_taking and not self._running:
                self._worker.interrupt()  # the idle time begins now
            self._changes.notify()

    async def _run_and_acknowledge(self, job: AsyncJob[Any]) -> None:
        options, began_s = self._options, self._loop.time()
        environment, left_out = environment_of(job, options.group)
        for name in left_out:
            _say(f"job {job.id}: {name} is not set, because it is too long or contains a null byte")
        try:
            result = await self._command.run(job.value or b"", environment, self._running[job])
        except OSError as error:
            self._stop(StartupError(f"cannot run {options.command[0]}: {_why_not_started(error)}"))
            await job.release()
            return
        if result.code in _NOT_RUNNABLE_CODES:
            self._stop(StartupError(f"stopped, because {result} means that the command cannot find or run a program"))
        await self._acknowledge(job, result, self._loop.time() - began_s)

    async def _acknowledge(self, job: AsyncJob[Any], result: Result, took_s: float) -> None:
        was_signalled = self._is_stopping and -result.code in (signal.SIGINT, signal.SIGTERM)  # as systemd does
        how = f"timed out after {self._options.limit_s or 0:g}s" if result.was_stopped else str(result)
        reason = f"{how}: {result.error_output}" if result.error_output else how
        if result.was_stopped and (error := _lock_error(job)) is not None:
            _say(f"job {job.id} was stopped: {error}")
        elif result.code not in (0, REJECT_CODE) and not result.was_stopped and is_output_closed(only_pipes=False):
            self._stop(BrokenPipeError())
            await job.release(wait=False)
            _say(f"job {job.id} is given back ({how}), because standard output is closed")
        elif self._is_aborted if result.was_stopped else was_signalled:
            await job.release(wait=False)
            _say(f"job {job.id} was interrupted, and is given back")
        elif result.code == 0 and not result.was_stopped:
            await job.done()
            self._report(f"job {job.id} done in {took_s:.2f}s")
        elif result.code == REJECT_CODE and not result.was_stopped:
            await job.reject(reason)
            _say(f"job {job.id} rejected ({how})")
        else:
            await job.retry(reason=reason)
            fate = "it will be retried" if job.attempt < job.max_attempts else "it will not be retried"
            _say(f"job {job.id} failed ({how}) in attempt {job.attempt} of {job.max_attempts}; {fate}")

    def _report(self, news: str) -> None:
        if not self._options.quiet:
            _say(news)


def _lock_error(job: AsyncJob[Any]) -> LogMQError | None:
    """Why the broker has refused to renew a job's lock, if it has."""
    error: LogMQError | None = job._hold.error
    return error


def _why_not_started(error: OSError) -> str:
    hint = "if it is a script, check its #! line, and that its lines do not end with CRLF"
    return f"{error.strerror}; {hint}" if error.errno in (errno.ENOENT, errno.ENOEXEC) else str(error.strerror)


def _say(news: str) -> None:
    with suppress(OSError):  # a closed terminal must not keep a finished job from being acknowledged
        click.echo(f"logmq: {visible_text(news)}", err=True)
