"""The process from which all children of a worker are forked.

It is forked when `work` is called, and runs no jobs. So no child inherits a connection or a lock that the parent's
threads have taken since. It answers one request at a time:

    parent                                  template
    S, a mark's name, 3 ends    -->
                                <--         the id of a new child, or an OSError
    E                           -->
                                <--         the exit codes of the children that have ended since the last time

To a job, the template is its parent process. So it reports the signals that it gets, on a second socket.
"""

import asyncio
import gc
import os
import signal
import socket
import struct
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing, suppress
from contextvars import copy_context
from functools import partial
from multiprocessing.connection import Connection, wait
from typing import Any

from logmq.api.worker import databases, signals
from logmq.api.worker.slots.process import files, forks, positions
from logmq.api.worker.slots.process.child import PROCESS_NAME, ChildEnds, ChildPlan, main
from logmq.api.worker.slots.process.interrupts import Pipes
from logmq.api.worker.slots.process.messages import framed, read_message

_START = b"S"
_ENDED = b"E"
_REQUEST_SIZE_MAX = 1024
_REPORTED_SIGNALS = ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2")
"""By name, since Windows lacks most of them."""
_SIGNAL_REPORT = struct.Struct("B?")
"""The signal's number, and whether a job has sent it."""
_CHECK_S = 0.5

type _Mask = set[int | signal.Signals]


class TemplateLost(RuntimeError):
    """The template is gone. A new one would not be clean, so the worker has to stop."""

    def __str__(self) -> str:
        return "the process that starts the worker processes has been killed; restart the worker"


class Template:
    """The parent's side. Not thread-safe. Raises: OSError."""

    def __init__(self, plan: ChildPlan) -> None:
        inherited = files.Inherited()
        plan = plan._replace(inherited_files=inherited)
        self._socket, theirs = socket.socketpair()
        self._socket.setblocking(True)
        forks.not_inherited(self._socket)
        self._signal_reports, their_reports = socket.socketpair(type=socket.SOCK_DGRAM)
        forks.not_inherited(self._signal_reports)
        try:
            with theirs, their_reports, inherited.forking():
                self._pid = _fork(partial(_serve, plan, theirs, their_reports))
        except BaseException:
            self._socket.close()
            self._signal_reports.close()
            raise
        self._input = self._socket.makefile("rb")
        forks.not_inherited(self._input)
        self._exit_codes: dict[int, int] = {}
        self._is_answer_due = False

    def start(self, ends: ChildEnds, check_wait: Callable[[], None]) -> ForkedProcess:
        """Fork a child. While that takes long, `check_wait` is called. Raises: OSError, TemplateLost."""
        self._send(_START + ends.mark_name.encode(), ends.channel, *ends.pipes)
        try:
            while not wait([self._socket], _CHECK_S):
                check_wait()
        except TimeoutError:  # a handler that the program has registered for forks may hang
            os.kill(self._pid, signal.SIGKILL)
            raise

        answer = self._answer()
        if isinstance(answer, OSError):
            raise answer
        return ForkedProcess(answer, self._exit_codes)

    def poll(self) -> None:
        """Update the `exitcode` of all children. Raises: TemplateLost."""
        self._send(_ENDED)
        self._exit_codes.update(self._answer())

    async def pass_on_signals(self) -> None:
        """Act on the signals that the template gets, until this is cancelled. For any event loop."""
        # It reads from a copy, since `close` may be called on another thread before it has ended.
        with suppress(OSError), socket.socket(fileno=os.dup(self._signal_reports.fileno())) as reports:
            reports.setblocking(False)
            while report := await asyncio.get_running_loop().sock_recv(reports, _SIGNAL_REPORT.size):
                number, is_from_job = _SIGNAL_REPORT.unpack(report)
                signals.pass_on(number, is_from_job=is_from_job)

    def dismiss(self) -> None:
        """Tell the template to exit. For any thread."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """End the template, after its children have ended."""
        self.dismiss()
        self._signal_reports.close()
        self._input.close()
        self._socket.close()
        with suppress(ChildProcessError):  # the program may reap all its children
            os.waitpid(self._pid, 0)

    def _send(self, request: bytes, *ends: Any) -> None:
        try:
            if self._is_answer_due:  # an exception from a signal handler has ended the last wait
                late_answer = self._answer()
                if isinstance(late_answer, dict):
                    self._exit_codes.update(late_answer)
            socket.send_fds(self._socket, [request], [one.fileno() for one in ends])
        except ConnectionError:
            raise TemplateLost from None
        self._is_answer_due = True

    def _answer(self) -> Any:
        answer = read_message(self._input)
        self._is_answer_due = False
        if answer is None:
            raise TemplateLost
        return answer


class ForkedProcess:
    """A child of the template, with the attributes of a `multiprocessing.Process`."""

    def __init__(self, pid: int, exit_codes: dict[int, int]) -> None:
        self.pid = pid
        self._exit_codes = exit_codes
        self._exit_code: int | None = None

    @property
    def exitcode(self) -> int | None:
        """None while the process is running; the negative number of the signal that has killed it."""
        if self._exit_code is None and self.pid in self._exit_codes:
            self._exit_code = self._exit_codes[self.pid]
            del self._exit_codes[self.pid]  # only now, so that `kill` finds it in one place or the other
        return self._exit_code

    def kill(self) -> None:
        """Send SIGKILL, unless the process has ended. For any thread, unlike `exitcode`, which moves the code here."""
        if self.pid not in self._exit_codes and self._exit_code is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)


def _awaited_signals() -> set[signal.Signals]:
    return {signal.Signals[name] for name in (*_REPORTED_SIGNALS, "SIGIO", "SIGALRM")}


def _fork(serve: Callable[[_Mask], int]) -> int:
    """The forking thread becomes the main thread of each child, which must not count as a daemon thread there.

    The template's signals are blocked before the fork. A library may start a thread in its handler for forks, as
    OpenTelemetry does, and any of them that reached such a thread would end the template.
    """
    forked: Future[int] = Future()

    def fork() -> None:
        programs_mask = signal.pthread_sigmask(signal.SIG_BLOCK, _awaited_signals())
        try:
            forked.set_result(forks.fork(partial(serve, programs_mask)))
        except Exception as error:
            forked.set_exception(error)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, programs_mask)

    if threading.current_thread().daemon:
        threading.Thread(target=copy_context().run, args=(fork,), daemon=False).start()
    else:
        fork()
    return forked.result()


def _serve(plan: ChildPlan, requests: socket.socket, signal_reports: socket.socket, programs_mask: _Mask) -> int:
    try:
        with closing(_Server(plan, requests, signal_reports, programs_mask)) as server, suppress(ConnectionError):
            server.run()
    except Exception:
        traceback.print_exc()
        return 1
    return 0


class _Server:
    """The template's side."""

    def __init__(
        self, plan: ChildPlan, requests: socket.socket, signal_reports: socket.socket, programs_mask: _Mask
    ) -> None:
        gc.freeze()
        positions.separate_from_parent()  # the parent may read on, but each child begins here
        databases.cut_off_inherited()
        os.setsid()
        self._plan = plan
        self._worker_id = os.getppid()
        self._children: set[int] = set()
        self._requests = forks.not_inherited(requests)
        self._signal_reports = forks.not_inherited(signal_reports)
        signal_reports.setblocking(False)

        # By this, `multiprocessing` tells whether a child's parent is alive.
        self._sentinel, self._own_sentinel_end = socket.socketpair()
        forks.not_inherited(self._own_sentinel_end)

        self._awaited_signals = _awaited_signals()
        self._programs_mask = programs_mask
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # for a new child, until that has its own handler
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)

    def run(self) -> None:
        """Answer requests until the parent has closed its end."""
        self._requests.setblocking(True)
        _announce_input_with_sigio(self._requests)
        while True:
            self._report_signals_until_request()
            request, descriptors, *_ = socket.recv_fds(self._requests, _REQUEST_SIZE_MAX, 3)
            if not request:
                return
            if request == _ENDED:
                self._requests.sendall(framed(_reap(self._children)))
            else:
                mark_name = request.removeprefix(_START).decode()
                self._requests.sendall(framed(self._start(descriptors, mark_name)))

    def close(self) -> None:
        """Close the sockets that it has opened."""
        self._sentinel.close()
        self._own_sentinel_end.close()

    def _report_signals_until_request(self) -> None:
        """A timer ends each wait. `sigtimedwait` can make a signal up if the process is suspended past its timeout."""
        if not hasattr(signal, "sigwaitinfo"):  # macOS has no call that waits for a signal and reveals its sender
            return
        while not wait([self._requests], 0):
            signal.setitimer(signal.ITIMER_REAL, _CHECK_S)  # children do not inherit it
            received = signal.sigwaitinfo(self._awaited_signals)
            if received.si_signo not in {signal.SIGIO, signal.SIGALRM}:
                with suppress(BlockingIOError):  # many others are on their way
                    self._signal_reports.send(_SIGNAL_REPORT.pack(received.si_signo, self._is_job(received.si_pid)))

    def _is_job(self, process_id: int) -> bool:
        """Whether a process is a child, or in a child's session."""
        try:
            return os.getsid(process_id) in self._children
        except OSError:  # it has ended
            return False

    def _start(self, descriptors: list[int], mark_name: str) -> int | OSError:
        channel = socket.socket(fileno=descriptors[0])
        pipes = Pipes(*map(Connection, descriptors[1:]))
        child_main = partial(self._run_child, ChildEnds(channel, pipes, mark_name))
        process = forks.new_process(child_main, PROCESS_NAME, self._worker_id)
        with closing(channel), closing(pipes):
            try:
                pid = forks.fork(partial(forks.run_as_program, process, self._sentinel.fileno()))
            except OSError as error:
                return error
        self._children.add(pid)
        return pid

    def _run_child(self, ends: ChildEnds) -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, self._programs_mask)
        main(self._plan, ends)


def _announce_input_with_sigio(source: socket.socket) -> None:
    """This lets a single thread wait for both input and signals."""
    import fcntl  # noqa: PLC0415  # Windows lacks it

    fcntl.fcntl(source, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(source, fcntl.F_SETFL, fcntl.fcntl(source, fcntl.F_GETFL) | os.O_ASYNC)


def _reap(children: set[int]) -> dict[int, int]:
    exit_codes = {}
    for pid in list(children):
        ended_pid, status = os.waitpid(pid, os.WNOHANG)
        if ended_pid:
            exit_codes[pid] = os.waitstatus_to_exitcode(status)
            children.remove(pid)
    return exit_codes
