"""One attempt at a job of `logmq work`: runs the command, and tells the broker what its exit code means."""

import asyncio
import errno
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Literal

import click
import msgspec

from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.worker.signals import STOPPED_CODES
from logmq.api.worker.slots.contract import SlotOwner
from logmq.cli.output.standard_output import is_output_closed
from logmq.cli.working.job_command import JobCommand, Result, environment_of
from logmq.errors import InvalidJobRequest, MessageTooLarge, StartupError
from logmq.limits import JOB_RESULT_SIZE_MAX
from logmq.runtime.clock import monotonic
from logmq.values.escaping import visible_line

type ResultFormat = Literal["text", "json"]

REJECT_CODE = 65
"""EX_DATAERR of sysexits.h: the input is wrong, so another attempt would not help."""
_NOT_RUNNABLE_CODES = (126, 127)
"""The exit codes with which shells and `env` report a program that is not executable or does not exist."""


class JobAttempts:
    """Makes the attempts of one worker. A job that it leaves without an outcome is for the worker to give back."""

    def __init__(
        self,
        command: JobCommand,
        group: str,
        time_limit_s: float,
        *,
        quiet: bool,
        result_format: ResultFormat | None = None,
    ) -> None:
        """With a `result_format`, the command's output becomes the result of its job."""
        self._command = command
        self._group = group
        self._time_limit_s = time_limit_s
        self._quiet = quiet
        self._result_format = result_format

    async def run(
        self,
        job: AsyncJob[Any],
        worker: SlotOwner,
        stop: asyncio.Future[None],
        on_start: Callable[[], None],
    ) -> None:
        """Run the command until it exits or `stop` is done.

        Raises: StartupError, and what the job's methods raise.
        """
        began_s = monotonic()
        environment, left_out = environment_of(job, self._group)
        for name in left_out:
            say(f"job {job.id}: {name} is not set, because it is too long or contains a null byte")
        try:
            result = await self._command.run(job.value or b"", environment, stop, on_start)
        except OSError as error:
            raise StartupError(f"cannot run {self._command.program}: {_why_not_started(error)}") from None

        if result.code in _NOT_RUNNABLE_CODES:
            worker.fail(StartupError(f"stopped, because {result} means that the command cannot find or run a program"))
        if job.is_cancelled:  # giving it back finishes it
            say(f"job {job.id} was cancelled")
        elif result.was_stopped and (lock_error := job._attempt.error) is not None:
            say(f"job {job.id} was stopped: {lock_error}")
        else:
            await self._acknowledge(job, worker, result, monotonic() - began_s)

    async def _acknowledge(self, job: AsyncJob[Any], worker: SlotOwner, result: Result, took_s: float) -> None:
        if result.was_stopped:
            how = f"timed out after {self._time_limit_s:g}s"
            was_interrupted = worker.is_aborted
        else:
            how = str(result)
            # systemd signals the commands together with their worker.
            was_interrupted = worker.is_stopping() and result.code in STOPPED_CODES
        reason = f"{how}: {result.error_output}" if result.error_output else how

        if result.code not in (0, REJECT_CODE) and not result.was_stopped and is_output_closed(only_pipes=False):
            worker.fail(BrokenPipeError())
            say(f"job {job.id} is given back ({how}), because standard output is closed")
        elif was_interrupted:
            job._attempt.is_interrupted = True
            say(f"job {job.id} was interrupted, and is given back")
        elif result.code == 0 and not result.was_stopped:
            await self._finish(job, result.output, took_s)
        elif result.code == REJECT_CODE and not result.was_stopped:
            await job.reject(reason)
            say(f"job {job.id} failed ({how}); it will not be retried")
        else:
            await job.retry(reason=reason)
            fate = "it will be retried" if job.attempt < job.max_attempts else "it will not be retried"
            say(f"job {job.id} failed ({how}) in attempt {job.attempt} of {job.max_attempts}; {fate}")

    async def _finish(self, job: AsyncJob[Any], output: bytes, took_s: float) -> None:
        if self._result_format is not None:
            try:
                _set_result(job, _json_of(output, self._result_format))
            except _UnusableOutput as error:  # the command has succeeded, so a retry would repeat its effects
                await job.reject(str(error))
                say(f"job {job.id} failed ({error}); it will not be retried")
                return
        try:
            await job.done()
        except (InvalidJobRequest, MessageTooLarge) as error:  # the attempt has then failed
            say(f"job {job.id} failed, since the broker cannot store its result: {error}")
        else:
            self.report(f"job {job.id} done in {took_s:.2f}s")

    def report(self, news: str) -> None:
        """Print news that is not a failure."""
        if not self._quiet:
            say(news)


class _UnusableOutput(Exception):
    """A command's output cannot be a result."""


def _set_result(job: AsyncJob[Any], json: msgspec.Raw) -> None:
    """Make a command's output the result of its job. Raises: _UnusableOutput."""
    try:
        job.set_result(json)
    except (TypeError, MessageTooLarge) as error:
        raise _UnusableOutput(f"its output cannot be a result: {error}") from None


def _json_of(output: bytes, result_format: ResultFormat) -> msgspec.Raw:
    """A command's output as a result. Raises: _UnusableOutput."""
    too_large = _UnusableOutput(
        f"its output is too large: a result can have at most {JOB_RESULT_SIZE_MAX} bytes of JSON"
    )
    if len(output) > JOB_RESULT_SIZE_MAX:
        raise too_large
    try:
        if result_format == "json":
            msgspec.json.decode(output)
            return msgspec.Raw(output.strip())
        encoded = msgspec.json.encode(output.decode())
    except (ValueError, RecursionError) as error:
        raise _UnusableOutput(f"its output is not {'JSON' if result_format == 'json' else 'UTF-8'}: {error}") from None
    if len(encoded) > JOB_RESULT_SIZE_MAX:
        raise too_large
    return msgspec.Raw(encoded)


def _why_not_started(error: OSError) -> str:
    hint = "if it is a script, check its #! line, and that its lines do not end with CRLF"
    return f"{error.strerror}; {hint}" if error.errno in (errno.ENOENT, errno.ENOEXEC) else str(error.strerror)


def say(news: str) -> None:
    """Print a line on standard error."""
    with suppress(OSError):  # a closed terminal must not keep a finished job from being acknowledged
        click.echo(f"logmq: {visible_line(news)}", err=True)
