"""Runs a broker on a thread of its own."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import threading
import weakref
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import AsyncExitStack, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from logmq.config import Config
from logmq.diagnostics.log_relay import relay_broker_logging
from logmq.embedded.appends import Appends
from logmq.embedded.dates import date_by_arrival
from logmq.embedded.forks import Held, identity_of, release_in_children
from logmq.embedded.loop import has_greenlets
from logmq.errors import DirectoryInUse, LogMQError
from logmq.runtime.clock import SYSTEM_CLOCK, Clock
from logmq.runtime.loops import reserve_standard_descriptors
from logmq.runtime.threads import refuse_eventlet
from logmq.server.descriptors import descriptor_limit, with_connections_that_fit
from logmq.server.host import Started
from logmq.server.server import Server
from logmq.storage.engine import LogStore

if TYPE_CHECKING:
    from logmq.embedded.direct import Direct


_POLL_S = 1.0
_INTERRUPTED_S = 2.0
"""How long an interrupted start waits for the broker to stop. A recovery goes on in the background until it is done."""
_FAULTS = {signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGPROF, signal.SIGSEGV}
"""The signals that are about the thread itself, for faulthandler and profilers."""


class BrokerClosed(LogMQError):
    """The broker cannot be used: it was closed, has stopped, or belongs to another process."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"this broker cannot be used: {reason}")


class ProgramHost:
    """The `Host` of a broker inside a program, whose signals, output and limits it leaves alone."""

    expects_clients = False

    def __init__(
        self, clock: Clock = SYSTEM_CLOCK, enter: Callable[[LogStore], LogStore] = lambda store: store
    ) -> None:
        self._clock = clock
        self._enter = enter
        self._stop: Callable[[], object] = lambda: None
        self.is_stopping = False
        self.started: Future[Started] = Future()
        """The broker, once it accepts connections, or why it does not."""

    @property
    def clock(self) -> Clock:
        """The clock that this host was given for the broker."""
        return self._clock

    def fit(self, config: Config) -> Config:
        """Lower `connections_max` to what the broker's share of the file descriptors allows.

        This logs a warning only if the program has changed that setting.
        """
        level = logging.DEBUG if config.connections_max == Config().connections_max else logging.WARNING
        return with_connections_that_fit(config, self.descriptors_max(), level)

    def descriptors_max(self) -> int:
        """Half of the process's file descriptors.

        The others are left to the program, which may also run the clients.
        """
        return descriptor_limit() // 2

    def listen_for_stop(self, stop: Callable[[], None], stack: AsyncExitStack) -> None:
        """Keep `stop` for the program to call."""
        self._stop = partial(asyncio.get_running_loop().call_soon_threadsafe, stop)
        if self.is_stopping:
            stop()

    def stop(self) -> None:
        """Ask the broker to stop, from any thread, even before it has started."""
        self.is_stopping = True
        with suppress(RuntimeError):  # its loop is closed already
            self._stop()

    def listen_for_reload(self, reload: Callable[[], None], stack: AsyncExitStack) -> None:
        """Nothing asks for it: changed certificates are noticed by themselves."""

    def enter(self, store: LogStore) -> LogStore:
        """Make the store date appends by the broker's clock, and return the store that the broker should use."""
        store.date_appends_with(partial(date_by_arrival, self._clock))
        return self._enter(store)

    def announce(self, started: Started, stack: AsyncExitStack) -> None:
        """Tell the program, once the listeners accept connections."""
        asyncio.get_running_loop().call_soon(self.started.set_result, started)


class BrokerThread:
    """A running broker and its event loop."""

    def __init__(
        self, config: Config, host: ProgramHost, new_loop: Callable[[], asyncio.AbstractEventLoop], owner: object = None
    ) -> None:
        """Start it; returns when it accepts connections. Raises: StartupError.

        `owner` is what the program closes it with. If the program drops that, the broker continues to run until the
        program ends or opens the directory again.
        """
        refuse_eventlet()
        if not has_greenlets():
            relay_broker_logging()
        _stop_abandoned(config.data_dir)
        self.directory = config.data_dir.absolute()
        self._host = host
        reserve_standard_descriptors()
        self._loop = new_loop()
        self._has_ended = False
        _RUNNING[self] = owner
        self._thread = threading.Thread(target=self._run, args=(config,), name="logmq", daemon=True)
        try:
            self._thread.start()
            self.started = self._result(host.started)
        except BaseException as error:
            host.stop()
            if self._thread.is_alive():
                self._thread.join(_INTERRUPTED_S)
            else:  # if it has yet to begin, it will leave the directory alone
                _RUNNING.pop(self, None)
            if type(error) is DirectoryInUse:
                owner = "another process" if error.pid is None else f"another process (pid {error.pid})"
                advice = "stop that one, or connect to it as a client"
                raise _in_use(config.data_dir, error.pid, f"{owner}; {advice}") from None
            raise
        self.appends = Appends(self, self.started.broker, host.clock)

    @property
    def addresses(self) -> Sequence[tuple[str, int]]:
        """Where it listens; nowhere before it has started."""
        started = getattr(self, "started", None)
        return () if started is None else started.addresses

    @property
    def is_stopping(self) -> bool:
        """Whether it was asked to stop."""
        return self._host.is_stopping

    @cached_property
    def direct(self) -> Direct:
        """The calls that read and administer. They are imported on first use, since many programs only append."""
        from logmq.embedded.direct import Direct  # noqa: PLC0415

        return Direct(self.started.broker)

    def _run(self, config: Config) -> None:
        # Signals are for the program's threads, and SIGPIPE must not end it. The broker's other threads inherit this.
        if not has_greenlets():
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals() - _FAULTS)
        failure: BaseException = BrokerClosed("it was closed while it started")
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                try:
                    if not self._host.is_stopping:
                        runner.run(Server(config, self._host).run())
                finally:
                    self._has_ended = True
        except BaseException as error:
            if self._host.started.done():
                raise
            failure = error
        finally:
            self._has_ended = True
            _RUNNING.pop(self, None)
            if not self._host.started.done():
                self._host.started.set_exception(failure)

    def call[T](self, work: Coroutine[Any, Any, T], timeout_s: float | None = None) -> T:
        """Run a coroutine on the broker's loop and wait for its result. Raises: BrokerClosed, TimeoutError."""
        try:
            future = asyncio.run_coroutine_threadsafe(work, self._loop)
        except RuntimeError:
            work.close()
            self.check()
            raise
        try:
            return self._result(future, self.check) if timeout_s is None else future.result(timeout_s)
        except CancelledError:
            self.check()
            raise

    @staticmethod
    def _result[T](future: Future[T], check: Callable[[], None] = lambda: None) -> T:
        """Wait for a future, but call `check` now and then: a loop that has stopped completes none."""
        while True:
            try:
                future.exception(_POLL_S)
            except TimeoutError:
                check()
            else:
                return future.result()

    def call_soon(self, work: Callable[[], None]) -> None:
        """Let the broker's loop run `work`, and do not wait. Raises: BrokerClosed."""
        try:
            self._loop.call_soon_threadsafe(work)
        except RuntimeError:
            self.check()
            raise

    def check(self) -> None:
        """Check that the loop still runs. Raises: BrokerClosed."""
        if self._has_ended:
            raise BrokerClosed("it has stopped; its log says why")

    def stop(self) -> None:
        """Let clients finish their requests, write a checkpoint and end; returns when everything is released."""
        self._host.stop()
        self._thread.join()


_RUNNING: dict[BrokerThread, object] = {}
"""The brokers of this process, with their owners."""


def _stop_abandoned(directory: Path) -> None:
    """Stop the broker of this process that has a directory, if the program cannot close it any more.

    That happens when a notebook cell is run again. Raises: DirectoryInUse: the program can still use it.
    """
    identity = identity_of(directory)
    for running in [one for one in list(_RUNNING) if identity is not None and identity_of(one.directory) == identity]:
        if not running.is_stopping and _has_owner(running):
            owner = "another logmq.Broker of this process; use that one, or call its close() first"
            raise _in_use(directory, os.getpid(), owner)
        running.stop()


def _has_owner(running: BrokerThread) -> bool:
    """Whether anything but `_RUNNING` refers to its owner."""
    if _RUNNING.get(running) is None:
        return running in _RUNNING
    owner, _RUNNING[running] = weakref.ref(_RUNNING[running]), None
    gc.collect()
    _RUNNING[running] = owner()
    return _RUNNING[running] is not None


def _in_use(directory: Path, pid: int | None, by: str) -> DirectoryInUse:
    error = DirectoryInUse(str(directory), pid)
    error.args = (f"{directory} is in use by {by}",)  # its own advice is for `logmq serve`
    return error


def _held() -> Held:
    running = list(_RUNNING)
    paths = [one.directory for one in running]
    if has_greenlets():  # they survive the fork, and a commit that was waiting must not be written twice
        paths += [file for directory in paths for file in directory.glob("*")]
    return Held(
        {found for path in paths if (found := identity_of(path)) is not None},
        [address for one in running for address in one.addresses],
    )


release_in_children(_held, _RUNNING.clear)
