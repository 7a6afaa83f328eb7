"""The processes that parse and compare schemas.

A thread would hold the GIL, and could not be stopped. `multiprocessing` would import the main module of a program that
embeds the broker, or fork its threads' locks. So a worker is a new interpreter, with a socket as its standard input.
"""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec

from logmq.schemas import errors
from logmq.schemas.errors import CheckerUnavailable, InvalidSchema, SchemaTooComplex
from logmq.schemas.limits import (
    BUSY_WORKER_WAIT_S,
    SLOW_CALL_S,
    SLOW_CALLS_MAX,
    WORK_TIME_MAX_S,
    WORKER_IDLE_S,
    WORKERS_MAX,
)
from logmq.schemas.messages import SIZE, Request, Response, framed
from logmq.schemas.values import Source

_PROGRAM = "import sys; sys.path[:] = sys.argv[2:]; from logmq.schemas.worker import serve; serve(int(sys.argv[1]))"
_CLOSED = "the broker is stopping"


class Workers:
    """Hands each call to a free worker, in the order of arrival."""

    def __init__(self) -> None:
        self._all: set[_Worker] = set()
        self._idle: dict[_Worker, asyncio.TimerHandle] = {}
        self._first_in_line = asyncio.Lock()
        self._slow_calls = asyncio.Semaphore(SLOW_CALLS_MAX)
        self._changed = asyncio.Event()
        self._is_closed = False

    async def call(self, operation: str, sources: list[Source], *words: str) -> list[str]:
        """Run a function of operations.py. Raises: SchemaError."""
        try:
            request = framed(Request(operation, sources, words, WORK_TIME_MAX_S))
        except UnicodeEncodeError:
            raise InvalidSchema("the schema is not valid Unicode: it has half of a surrogate pair") from None
        response = await self._exchange(request)
        if response.error:
            raise getattr(errors, response.error)(*response.texts)
        return response.texts

    async def _exchange(self, request: bytes) -> Response:
        """A call that turns out to be slow while too many others are is stopped, and starts over after them."""
        with suppress(TimeoutError):
            async with self._worker() as worker, asyncio.timeout(None) as deadline:
                watching = asyncio.create_task(self._watch(deadline))
                try:
                    return await worker.exchange(request)
                finally:
                    watching.cancel()
        async with self._slow_calls, self._worker() as worker:
            return await worker.exchange(request)

    async def _watch(self, deadline: asyncio.Timeout) -> None:
        """After a while, count a call as slow until this is cancelled, or stop it if there are too many."""
        await asyncio.sleep(SLOW_CALL_S)
        if self._slow_calls.locked():
            deadline.reschedule(0)
        else:
            async with self._slow_calls:
                await asyncio.Future()

    @asynccontextmanager
    async def _worker(self) -> AsyncIterator[_Worker]:
        worker = await self._take()
        try:
            yield worker
        except BaseException:  # also if cancelled, since the next caller would get this answer
            self._stop(worker)
            raise
        if self._is_closed:
            self._stop(worker)
        else:
            self._idle[worker] = asyncio.get_running_loop().call_later(WORKER_IDLE_S, self._stop, worker)
            self._changed.set()

    def close(self) -> None:
        """Stop all workers."""
        self._is_closed = True
        for worker in list(self._idle):
            self._stop(worker)
        for worker in self._all:
            worker.kill()  # its caller is waiting on the socket, and closes it

    async def _take(self) -> _Worker:
        async with self._first_in_line:
            with suppress(TimeoutError):
                async with asyncio.timeout(BUSY_WORKER_WAIT_S):
                    await self._wait_while_busy(1)
            await self._wait_while_busy(WORKERS_MAX)
            if self._is_closed:
                raise CheckerUnavailable(_CLOSED)
            while self._idle:
                worker, timer = self._idle.popitem()  # the one used last, so that the others time out
                timer.cancel()
                if worker.is_running():
                    return worker
                self._stop(worker)
            self._all.add(worker := _Worker())
            return worker

    async def _wait_while_busy(self, count: int) -> None:
        """Wait until a worker is idle, or there are fewer than `count`."""
        while not self._idle and len(self._all) >= count:
            self._changed.clear()
            await self._changed.wait()

    def _stop(self, worker: _Worker) -> None:
        if (timer := self._idle.pop(worker, None)) is not None:
            timer.cancel()
        self._all.remove(worker)
        self._changed.set()
        worker.close()


class _Worker:
    """One process, and the socket to it."""

    def __init__(self) -> None:
        try:
            self._socket, theirs = socket.socketpair()
        except OSError as error:
            raise _cannot_start(error) from None
        with theirs:
            try:
                self._process = subprocess.Popen(
                    [_interpreter(), "-P", "-c", _PROGRAM, str(os.getpid()), *map(str, sys.path)],
                    stdin=theirs.fileno(),
                    stdout=subprocess.DEVNULL,
                    start_new_session=True,  # Ctrl-C in a terminal is for the broker
                )
            except OSError as error:
                self._socket.close()
                raise _cannot_start(error) from None
        self._socket.setblocking(False)

    def is_running(self) -> bool:
        return self._process.poll() is None

    async def exchange(self, request: bytes) -> Response:
        try:
            await asyncio.get_running_loop().sock_sendall(self._socket, request)
            (size,) = SIZE.unpack(await self._receive(SIZE.size))
            return msgspec.msgpack.decode(await self._receive(size), type=Response)
        except OSError, EOFError:
            self.kill()
        if self._process.returncode == -signal.SIGPROF:
            raise SchemaTooComplex(f"the schema is too complex: the work was cut off after {WORK_TIME_MAX_S:g} seconds")
        raise CheckerUnavailable(f"the process that checks schemas ended with status {self._process.returncode}")

    async def _receive(self, size: int) -> bytearray:
        data = bytearray()
        while len(data) < size:
            if not (part := await asyncio.get_running_loop().sock_recv(self._socket, size - len(data))):
                raise EOFError
            data += part
        return data

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def close(self) -> None:
        self.kill()
        self._socket.close()


def _interpreter() -> str:
    """The path of Python. In a server that embeds it, such as uWSGI, `sys.executable` is that server."""
    executable = sys.executable or ""
    if not Path(executable).name.lower().startswith("python"):
        for prefix in (sys.exec_prefix, sys.base_exec_prefix):
            candidate = Path(prefix, "bin", f"python{sys.version_info.major}.{sys.version_info.minor}")
            if candidate.exists():
                return str(candidate)
    return executable


def _cannot_start(error: OSError) -> CheckerUnavailable:
    return CheckerUnavailable(f"cannot start the process that checks schemas: {error.strerror}")
