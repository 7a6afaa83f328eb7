"""Runs a `ClientSession` on a thread of its own, for callers that block.

The caller's thread only waits on a lock. So any number of threads can call, also ones that run an event loop, and
Ctrl-C interrupts the wait. Under gevent the thread is a real one, and a waiting greenlet lets the others run.
"""

import _thread
import asyncio
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import nullcontext, suppress
from functools import partial
from importlib import import_module
from typing import Any, Protocol

from logmq.api.arguments.values import Single
from logmq.api.reading.direct import NeedsHttp
from logmq.api.record import Receipt, Record
from logmq.api.sending.calls import DirectAttempt
from logmq.api.session.process import close_with_child
from logmq.api.session.session import ClientSession, ClientSessions, begin_closing
from logmq.client.errors import ClientClosed, OutcomeUnknown
from logmq.diagnostics.log_relay import relayed_logging
from logmq.runtime.clock import monotonic
from logmq.runtime.loops import new_loop
from logmq.runtime.threads import gevent_monkey, is_gevent_hub, refuse_eventlet, unpatched

_POLL_S = 0.2
"""How often a waiting thread checks that the loop still runs. On Windows it notices Ctrl-C only then."""
_IMPORTED_BY_THE_LOOP = ("uvloop", "cramjam", "encodings.idna")
"""Under gevent the caller imports these first: a real thread that waits for a patched import lock may never wake up."""


class Signal(Protocol):
    """Set once by any thread, and waited for by one caller."""

    def set(self) -> None:
        """End the wait."""

    def wait(self, timeout_s: float) -> bool:
        """Block until the signal is set. Returns False after the timeout."""


class _ThreadSignal:
    __slots__ = ("_lock", "set")

    def __init__(self) -> None:
        """Make a signal from a lock that is held. Setting the signal releases the lock."""
        self._lock = _thread.allocate_lock()
        self._lock.acquire()
        self.set = self._lock.release

    def wait(self, timeout_s: float) -> bool:
        """Block until the signal is set. Returns False if `timeout_s` has passed first."""
        return self._lock.acquire(True, timeout_s)


class _GreenletSignal:
    def __init__(self) -> None:
        self._hub = import_module("gevent").get_hub()
        self._event = import_module("gevent.event").Event()

    def set(self) -> None:
        self._hub.loop.run_callback_threadsafe(self._event.set)

    def wait(self, timeout_s: float) -> bool:
        return bool(self._event.wait(timeout_s))


class SessionThread:
    """A session and its thread. `closed` makes the error for calls after `close`. Safe to use from any thread."""

    def __init__(
        self, new_session: Callable[[], ClientSession], closed: Callable[[], ClientClosed] = ClientClosed
    ) -> None:
        self._closed = closed
        self.other_sessions = ClientSessions(new_session, closed)
        """The sessions for the calls that a blocking client makes on the program's own event loops."""
        self._process = os.getpid()
        self._is_closing = self._has_ended = False
        self._closer = threading.RLock()
        """Reentrant, because a signal handler may call `close` on the thread that holds it."""
        self.is_flushing = False
        """Whether a call of `close` is waiting for buffered messages."""
        self._failure: BaseException | None = None
        self._ended: Signal | None = None
        refuse_eventlet()
        monkey = gevent_monkey()
        self.new_signal: Callable[[], Signal] = _ThreadSignal if monkey is None else _GreenletSignal
        """Makes a signal that the current thread or greenlet can wait for."""
        self._thread_id: Callable[[], int] = unpatched("get_ident")
        started = self.new_signal()
        if monkey is None:
            threading.Thread(target=self._run, args=(new_session, started), name="logmq-client", daemon=True).start()
        else:
            for module in _IMPORTED_BY_THE_LOOP:
                with suppress(ImportError):
                    import_module(module)
            unpatched("start_new_thread")(self._run, (new_session, started))
        self._wait(started)

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop and wait for its result; an interruption cancels it. Raises: ClientClosed."""
        if self._thread_id() == self._own_thread and os.getpid() == self._process:
            work.close()
            raise RuntimeError("cannot wait for a LogMQ client on its own I/O thread, where a finalizer may run")
        done = self.new_signal()
        tasks = list[asyncio.Task[T]]()

        def begin() -> None:
            """On the loop, start the coroutine as a task that signals its end to the waiting thread."""
            tasks.append(self._loop.create_task(work))
            tasks[0].add_done_callback(lambda _: done.set())

        try:
            self.call_soon(begin)
            self._wait(done)
        except BaseException:
            self.session._sender.links.pause()  # or the next send could overtake this call
            try:
                self.call_soon(lambda: tasks[0].cancel() if tasks else work.close())
            except ClientClosed:
                if not tasks:
                    work.close()
            raise
        if tasks[0].cancelled():
            raise self._closed()
        # An error refers to this frame. If that still had the task, the cycle would keep the caller's objects open.
        return tasks.pop().result()

    def send(self, topic: str, message: Single) -> Receipt:
        """Send one message, on this thread if possible; returns its place once it is durable."""
        attempt = DirectAttempt(topic, message)
        try:
            if (receipt := self.session._sender.send(attempt)) is None and attempt.failure is not None:
                receipt = self._resume(attempt)
        except BaseException:
            if attempt.partition is not None:
                with suppress(ClientClosed):
                    self.call_soon(partial(self.session._sender.abandon, attempt))
            raise
        if receipt is None:
            return self.call(self.session.send(topic, message))

        if not receipt.offset and self.session.has_set_up(topic):
            with suppress(ClientClosed):
                self.call(self.session.repair_topic(topic))
        return receipt

    def _resume(self, attempt: DirectAttempt) -> Receipt:
        try:
            return self.call(self.session.resume(attempt))
        except ClientClosed:
            if attempt.is_in_doubt or attempt.awaited is not None:
                raise OutcomeUnknown("the client was closed before the broker answered") from None
            raise

    def get(self, topic: str, key: bytes) -> Record[Any] | None:
        """The newest message of a key, looked up on this thread if possible."""
        began_s = monotonic()
        direct = self.session.direct_lookup
        with suppress(NeedsHttp):
            return direct.get(topic, key)

        record = self.call(self.session.admin.get(topic, key, spent_s=monotonic() - began_s))
        if direct.should_connect():
            self.call(direct.connect())
        return record

    def call_soon(self, work: Callable[[], object]) -> None:
        """Let the loop run `work`, and do not wait. Raises: ClientClosed."""
        if os.getpid() != self._process:
            raise ClientClosed("this buffer, subscription or transaction was opened before a fork; open another")
        if self._is_closing:
            raise self._closed()
        try:
            self._loop.call_soon_threadsafe(work)
        except RuntimeError:
            raise self._closed() from None

    @property
    def can_wait(self) -> bool:
        """Whether the current thread may use `call`. A finalizer can run on any thread, and at any time."""
        return self._thread_id() != self._own_thread and not sys.is_finalizing()

    def close(self, *, flush: bool = True) -> None:
        """Close the session and end the thread. A forked process leaves both to its parent.

        With `flush`, it waits for another thread that is doing this. Raises: SendError, in the first call only.
        """
        if os.getpid() != self._process:
            return
        waits_for_flush = flush and self.can_wait
        if waits_for_flush and self._is_closing and is_gevent_hub():
            return
        if waits_for_flush and not self._is_closing:
            self.session._sender.wait_for_other_thread()

        with self._closer if waits_for_flush else nullcontext():
            if self._is_closing:
                return
            try:
                self.is_flushing = waits_for_flush
                self._end(flush=flush)
            finally:
                self.is_flushing = False

    def _end(self, *, flush: bool) -> None:
        self._is_closing = True
        self.other_sessions.close_soon()
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(begin_closing, self._closing, flush)
        if self.can_wait:
            ended = self._ended = self.new_signal()
            while not self._has_ended and not ended.wait(_POLL_S):
                pass
            if self._failure is not None:
                raise self._failure

    def _wait(self, signal: Signal) -> None:
        """Block until the signal is set. If the session's thread ends first, raise its failure or ClientClosed."""
        while not signal.wait(_POLL_S):
            if self._has_ended:
                raise self._failure or self._closed()

    def _run(self, new_session: Callable[[], ClientSession], started: Signal) -> None:
        self._own_thread = self._thread_id()
        try:
            with relayed_logging(), asyncio.Runner(loop_factory=new_loop) as runner:
                runner.run(self._serve(new_session, started))
        except BaseException as error:
            self._failure = error
        finally:
            self._has_ended = True
            if self._ended is not None:
                self._ended.set()

    async def _serve(self, new_session: Callable[[], ClientSession], started: Signal) -> None:
        self._loop = asyncio.get_running_loop()
        self._closing: asyncio.Future[bool] = self._loop.create_future()
        self.session = new_session()
        started.set()
        await self.session.close(flush=await self._closing)


class Runners:
    """One runner for each process, started with the first call. So a client can be created before a fork.

    A forked process keeps its parent's runner without touching it, since both share its sockets.
    """

    def __init__(
        self, new_session: Callable[[], ClientSession], closed: Callable[[], ClientClosed] = ClientClosed
    ) -> None:
        self._new_session = new_session
        self._closed = closed
        self._by_process: dict[int, SessionThread] = {}
        self._locks: dict[int, threading.RLock] = {}
        self._is_closed = False

    def current(self) -> SessionThread:
        """The runner of this process. Raises: ClientClosed."""
        runner = self._by_process.get(os.getpid())
        if runner is None and not self._is_closed:
            with self._lock():
                runner = self._by_process.get(os.getpid())
                if runner is None and not self._is_closed:
                    runner = self._by_process[os.getpid()] = SessionThread(self._new_session, self._closed)
                    close_with_child(self)
        if runner is None or self._is_closed:
            raise self._closed()
        return runner

    def close(self, *, flush: bool = True) -> None:
        """Close the runner of this process, and start no other. Raises: SendError."""
        self._is_closed = True
        if os.getpid() not in self._by_process:
            with self._lock():  # another thread may be starting it
                pass
        if (runner := self._by_process.get(os.getpid())) is not None:
            runner.close(flush=flush)

    @property
    def is_flushing(self) -> bool:
        """Whether a call of `close` in this process is waiting for buffered messages."""
        runner = self._by_process.get(os.getpid())
        return runner is not None and runner.is_flushing

    def _lock(self) -> threading.RLock:
        """The lock of this process. A forked child needs its own, since it could inherit one that is held."""
        return self._locks.setdefault(os.getpid(), threading.RLock())
