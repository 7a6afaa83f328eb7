"""`logmq work`: a worker that runs a command for each job."""

import asyncio
import shutil
import signal
import sys
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Literal

import click

from logmq.api.arguments.settings import TIMEOUT_S
from logmq.api.async_client import AsyncClient
from logmq.api.worker.commands import Report, ReportWaiting
from logmq.api.worker.driver import Driver
from logmq.api.worker.first_process import run_under_init
from logmq.api.worker.options import WorkOptions, work_options
from logmq.api.worker.signals import Signals
from logmq.api.worker.sources.contract import Source
from logmq.cli.exits import ExitCode
from logmq.cli.options.broker import server_option, topic_argument
from logmq.cli.options.parameters import CountOrAuto, CountParameter, Quantity, argument, parse_seconds
from logmq.cli.options.typed_names import NameOf, suggest_before_creating
from logmq.cli.working.command_slots import CommandSlots
from logmq.cli.working.job_attempts import JobAttempts, ResultFormat, say
from logmq.cli.working.job_command import JobCommand
from logmq.client.address import Address
from logmq.errors import StartupError
from logmq.limits import JOB_LOCK_MAX_MS, JOB_LOCK_MIN_MS, JOBS_TAKEN_MAX
from logmq.remote.working import choose_source

_CONCURRENCY_MAX = 1_000
_PREFETCH_MAX = JOBS_TAKEN_MAX - _CONCURRENCY_MAX


@click.command(context_settings={"show_default": False})
@topic_argument
@argument("command", nargs=-1, required=True, help="The program to run and its arguments, after --.")
@click.option(
    "--group",
    "-g",
    type=NameOf("group"),
    required=True,
    metavar="GROUP",
    help="The group whose workers share the jobs.",
)
@click.option(
    "--concurrency",
    "-c",
    type=CountParameter(1, _CONCURRENCY_MAX),
    default=1,
    help="Number of jobs to run at once; 1 by default.",
)
@click.option(
    "--prefetch",
    type=CountOrAuto(_PREFETCH_MAX),
    metavar="auto|COUNT",
    default=0,
    help="With auto, take short jobs in advance. A number takes so many of any length; 0 by default.",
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
    prefetch: int | Literal["auto"],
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
            )._replace(count_max=count, jobs_await_outcomes=True)
            source, options = await choose_source(server, jobs, options)

            with closing(JobCommand(command, keeps_output=result_format is not None)) as job_command:
                attempts = JobAttempts(
                    job_command, group, options.time_limit_s, quiet=quiet, result_format=result_format
                )
                return await _run(options, source, attempts)

    run_under_init()
    suggest_before_creating()
    raise SystemExit(asyncio.run(serve()))


class _CommandDriver(Driver[CommandSlots]):
    def report(self, news: Report) -> None:
        """Nothing else is printed, since each job is reported when its command has ended."""
        if isinstance(news, ReportWaiting):
            say(f"waiting for running jobs ({news.running_count}); press Ctrl-C again to stop them")


async def _run(options: WorkOptions, source: Source, attempts: JobAttempts) -> ExitCode:
    """Run jobs until the worker is stopped, and return the exit code. Raises: LogMQError, BrokenPipeError."""
    driver = _CommandDriver(options, [source], partial(CommandSlots, attempts, options))
    signals = Signals()

    def on_signal(number: int) -> None:
        if not signals.add(number):
            return
        if driver.error is None:
            driver.on_signal()
        else:  # which counts as the first signal
            driver.abort()

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
            asyncio.get_running_loop().add_signal_handler(number, on_signal, number)
    attempts.report(f"taking jobs from {options.plan.topics[0]} for group {options.plan.group}")

    watching = asyncio.create_task(driver.slots.watch())
    await driver.run()
    watching.cancel()
    if driver.error is not None:
        raise driver.error
    return ExitCode.INTERRUPTED if driver.is_aborted else ExitCode.OK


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
