"""Runs the command of `logmq work` for one job: the value on standard input, the other facts in its environment.

The command gets a session of its own. So Ctrl-C in the terminal does not interrupt it, and a signal from the worker
reaches everything that it has started.
"""

from __future__ import annotations

import asyncio
import codecs
import json
import os
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from subprocess import PIPE
from typing import TYPE_CHECKING, NamedTuple

from logmq.api.worker.slots.process.orphans import Guard, new_mark_name, stopping
from logmq.cli.output.terminal import visible_text
from logmq.limits import JOB_RESULT_SIZE_MAX, KIB

if TYPE_CHECKING:
    from logmq.api.jobs.handles import HeldJob

_STDOUT = 1
_STDERR = 2
_PREFIX = "LOGMQ_JOB_"
_VARIABLE_SIZE_MAX = 64 * KIB
"""Linux refuses to start a program with a variable of more than 128 KiB."""
_TAIL_SIZE = 1_000
"""Bytes at the end of standard error that become part of the reason for a failure."""
_LAST_OUTPUT_S = 0.5
"""How long to read on after the command has exited. A process that it left behind may keep the pipe open."""
_REAP_INTERVAL_S = 0.05


class Result(NamedTuple):
    """How a command ended. A negative `code` is the signal that killed it."""

    code: int
    was_stopped: bool
    error_output: str
    output: bytes
    """The command's standard output, if that is kept. It ends soon after the limit for results."""

    def __str__(self) -> str:
        if self.code >= 0:
            return f"exit code {self.code}"
        return f"killed by signal {-self.code} ({signal.strsignal(-self.code)})"


def environment_of(job: HeldJob[bytes], group: str) -> tuple[dict[str, str], list[str]]:
    """The command's environment, and the names of the variables that were left out because they cannot be passed."""
    facts = {
        "ID": job.id,
        "TOPIC": job.topic,
        "GROUP": group,
        "ATTEMPT": str(job.attempt),
        "MAX_ATTEMPTS": str(job.max_attempts),
        "HEADERS": json.dumps(job.headers),
    }
    if job.raw_key is not None:
        facts["KEY"] = os.fsdecode(job.raw_key)
    unusable = [name for name, text in facts.items() if "\0" in text or len(os.fsencode(text)) > _VARIABLE_SIZE_MAX]
    inherited = {name: text for name, text in os.environ.items() if not name.startswith(_PREFIX)}
    own = {_PREFIX + name: text for name, text in facts.items() if name not in unusable}
    return inherited | own, [_PREFIX + name for name in unusable]


class _Process(asyncio.SubprocessProtocol):
    """Forwards a command's standard error and keeps its last part. With `keeps_output`, it collects standard output."""

    def __init__(self, *, keeps_output: bool) -> None:
        loop = asyncio.get_running_loop()
        self.exited: asyncio.Future[None] = loop.create_future()
        self.silent: asyncio.Future[None] = loop.create_future()
        self.tail = b""
        self.output = bytearray()
        self._decoder = codecs.getincrementaldecoder("utf-8")("surrogateescape")
        self._open_pipes = {_STDOUT, _STDERR} if keeps_output else {_STDERR}

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if fd == _STDOUT:
            if len(self.output) <= JOB_RESULT_SIZE_MAX:
                self.output += data
            return
        self.tail = (self.tail + data)[-_TAIL_SIZE:]
        with suppress(OSError):
            sys.stderr.buffer.write(self._escaped(data) if sys.stderr.isatty() else data)
            sys.stderr.buffer.flush()

    def _escaped(self, data: bytes) -> bytes:
        """The command may quote its message. Carriage returns are kept, for progress bars."""
        return "\r".join(map(visible_text, self._decoder.decode(data).split("\r"))).encode()

    def pipe_connection_lost(self, fd: int, exc: Exception | None) -> None:
        if self._open_pipes == {fd}:
            self.silent.set_result(None)
        self._open_pipes.discard(fd)

    def process_exited(self) -> None:
        self.exited.set_result(None)


class _Reaper:
    """Collects the orphans that have ended, if the worker is process 1 because `run_under_init` could not fork.

    It has to leave the commands themselves to asyncio, which needs their exit codes.
    """

    def __init__(self) -> None:
        self.command_ids: set[int] = set()
        self._starts: set[asyncio.Future[None]] = set()
        self._task = asyncio.create_task(self._reap()) if os.getpid() == 1 else None

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()

    @contextmanager
    def starting(self) -> Iterator[None]:
        """A block that starts a command, and adds it to `command_ids`."""
        start: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._starts.add(start)
        try:
            yield
        finally:
            self._starts.remove(start)
            start.set_result(None)

    async def _reap(self) -> None:
        while True:
            with suppress(ChildProcessError):
                await self._reap_ended()
            await asyncio.sleep(_REAP_INTERVAL_S)

    async def _reap_ended(self) -> None:
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):  # noqa: ASYNC222
            if self._starts:  # it may be one of these
                await asyncio.wait(self._starts.copy())
            if ended.si_pid in self.command_ids:
                return
            os.waitpid(ended.si_pid, os.WNOHANG)  # noqa: ASYNC222


class JobCommand:
    """Runs one command any number of times, on the running event loop. Call `close` at the end. Raises: OSError."""

    def __init__(self, command: Sequence[str], *, keeps_output: bool = False) -> None:
        self.program = command[0]
        self._keeps_output = keeps_output
        self._command = command
        self._guard = Guard()
        self._reaper = _Reaper()

    def close(self) -> None:
        """End the guard, which first stops any command that is still running."""
        self._reaper.close()
        self._guard.close()

    async def run(
        self, data: bytes, environment: dict[str, str], stop: asyncio.Future[None], on_start: Callable[[], None]
    ) -> Result:
        """Run the command until it exits or `stop` is done. Raises: OSError: it cannot be started."""
        mark_name = new_mark_name()
        mark = f"{mark_name}=1"
        with self._guard.watching(mark) as announce:
            with self._reaper.starting():
                transport, process = await asyncio.get_running_loop().subprocess_exec(
                    partial(_Process, keeps_output=self._keeps_output),
                    *self._command,
                    stdin=PIPE,
                    stdout=PIPE if self._keeps_output else None,
                    stderr=PIPE,
                    env={**environment, mark_name: "1"},
                    start_new_session=True,
                    preexec_fn=announce,
                )
                self._reaper.command_ids.add(transport.get_pid())
            process.exited.add_done_callback(lambda _: self._reaper.command_ids.discard(transport.get_pid()))
            on_start()
            return await self._supervise(transport, process, data, stop, mark)

    async def _supervise(
        self,
        transport: asyncio.SubprocessTransport,
        process: _Process,
        data: bytes,
        stop: asyncio.Future[None],
        mark: str,
    ) -> Result:
        stdin = transport.get_pipe_transport(0)
        assert isinstance(stdin, asyncio.WriteTransport)
        try:
            stdin.write(data)
            stdin.close()
            await asyncio.wait([process.exited, stop], return_when=asyncio.FIRST_COMPLETED)
            if was_stopped := not process.exited.done():
                for pause_s in stopping([transport.get_pid()], [mark]):
                    await asyncio.sleep(pause_s)
                await process.exited
            await asyncio.wait([process.silent], timeout=_LAST_OUTPUT_S)
        finally:
            if stdin.get_write_buffer_size():
                stdin.abort()
            transport.close()
        code = transport.get_returncode()
        assert code is not None
        error_output = visible_text(process.tail.decode(errors="replace").strip())
        return Result(code, was_stopped, error_output, bytes(process.output))
