"""Starts the children of a worker, by forking or by spawning, and paces the attempts if that fails."""

import multiprocessing
import os
import pickle
import socket
import sys
from collections.abc import Callable
from concurrent.futures import wait
from contextlib import ExitStack, closing
from contextvars import copy_context
from functools import partial
from multiprocessing.process import BaseProcess
from typing import Any, Protocol, cast

from logmq.api.worker import databases
from logmq.api.worker.commands import Interruption
from logmq.api.worker.databases import django
from logmq.api.worker.slots.process import forks, interrupts, orphans, start_method
from logmq.api.worker.slots.process.child import PROCESS_NAME, ChildEnds, ChildPlan, main, mark_value
from logmq.api.worker.slots.process.template import Template
from logmq.api.worker.slots.process.versions import CheckedTarget
from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import monotonic
from logmq.runtime.pacing import Backoff
from logmq.runtime.threads import ThreadPool, gevent_monkey

_log = logger("logmq.jobs")

_UNKNOWN_CODE = 255
"""Stands for the exit code of a child that something else has reaped."""
_FIRST_PAUSE_S = 0.25
_PAUSE_MAX_S = 30.0
_FIRST_ROUNDS_MAX = 5
"""A worker whose first child never starts gives up after so many attempts, which take four seconds."""
_LATER_ROUNDS_MAX = 16
"""One that has had children, and has none left, goes on for about five minutes."""
_CHECK_S = 0.5
_FIRST_REPORT_S = 10.0
_REPORT_INTERVAL_S = 60.0
_START_MAX_S = 1800.0
"""How long a start may take while nothing shows how long the program needs, as for loading a large model."""
_START_MIN_S = 60.0
_START_FACTOR = 10
"""After the first child is ready, a start may take so many times as long as the slowest, or `_START_MIN_S`."""


class _Process(Protocol):
    @property
    def pid(self) -> int | None: ...

    @property
    def exitcode(self) -> int | None: ...

    def kill(self) -> None: ...


class _Spawned:
    """A child of this very process, whose end is noticed even if something else reaps it.

    gevent's event loop reaps all children, and so does the kernel if SIGCHLD is ignored. `multiprocessing` then takes
    them to be running for ever.
    """

    def __init__(self, process: BaseProcess) -> None:
        self.pid = cast(int, process.pid)
        self._process = process
        self._exit_code: int | None = None
        self._watcher: Any = None

        if gevent_monkey() is not None and sys.platform != "win32":
            loop = sys.modules["gevent"].get_hub().loop
            if loop.default:  # only the main thread's loop can watch children
                self._watcher = loop.child(self.pid, ref=False)
                self._watcher.start(self._note_status)

    @property
    def exitcode(self) -> int | None:
        if self._exit_code is None:
            code = self._process.exitcode
            if code is None and sys.platform != "win32" and not _is_running(self.pid):
                code = _UNKNOWN_CODE
            if code is not None:
                self._end(code)
        return self._exit_code

    def kill(self) -> None:
        if self._exit_code is None:  # otherwise its id may belong to another process by now
            self._process.kill()

    def _note_status(self) -> None:
        self._end(os.waitstatus_to_exitcode(self._watcher.rstatus))

    def _end(self, code: int) -> None:
        self._exit_code = code
        if self._watcher is not None:
            self._watcher.close()
            self._watcher = None


class ChildProcess:
    """A child that has been started, and the parent's ends of its channel and pipes."""

    def __init__(self, process: _Process, ends: ChildEnds, guard: orphans.Guard | None) -> None:
        self.pid = cast(int, process.pid)
        self.channel = ends.channel
        self._process = process
        self._ends = ends
        self._job_count = 0
        self._group = orphans.Family(self.pid)
        self._job_family = self._group
        """With the programs of its latest job."""
        self._watch: Callable[[orphans.Family | None], None] = guard.watcher() if guard else lambda _: None
        self._watch(self._group)

    @property
    def exit_code(self) -> int | None:
        """The child's exit code, or None while it runs. If a signal has killed it, the signal's number negated."""
        return self._process.exitcode

    def begin_job(self) -> None:
        """Attribute the programs that the child starts from now on to a new job. Call this before sending the job."""
        self._job_count += 1
        mark = f"{self._ends.mark_name}={mark_value(self._job_count)}"
        self._job_family = orphans.Family(self.pid, mark, orphans.current_tick())
        self._watch(self._job_family)

    def end_job(self) -> None:
        """Note that the child's job has ended, so that programs which the job has detached may outlive the worker."""
        self._watch(self._group)

    def interrupt(self, interruption: Interruption) -> bool:
        """Raise an exception in the child's job. Returns False if that is not possible."""
        return interrupts.send(self._ends.pipes, self.pid, interruption)

    def last_stack(self) -> str:
        """Return the stack that the child wrote when it crashed or was interrupted, or an empty string."""
        return interrupts.last_stack(self._ends.pipes)

    def kill(self, *, with_job: bool) -> None:
        """Kill the child and its process group. Any thread may call this.

        With `with_job`, also kill the programs of the child's latest job that have left the group.
        """
        orphans.kill([self._job_family if with_job else self._group])
        self._process.kill()  # it may not have its group yet

    def close(self) -> None:
        """Stop guarding a child that has been killed, and close its pipes. The channel is left open."""
        self._watch(None)
        self._ends.pipes.close()


class Starter:
    """Creates child processes, which end with this one. Not thread-safe. Raises: OSError, RuntimeError."""

    def __init__(self, plan: ChildPlan) -> None:
        self._plan = plan
        self._template = None
        if plan.is_forked:
            databases.before_fork()
            self._template = Template(plan)
        else:
            start_method.check_spawning_is_safe()

        self._guard = None
        if sys.executable and not getattr(sys, "frozen", False):  # otherwise there is no interpreter to run it
            try:
                self._guard = orphans.Guard(kills=True)
            except OSError:
                self.close()
                raise
            forks.not_inherited(self._guard.pipe)

    def dismiss(self) -> None:
        """Keep the template from delaying the program's exit. For any thread."""
        if self._template is not None:
            self._template.dismiss()

    def close(self) -> None:
        """End the helper processes, after the children have ended."""
        for helper in (self._guard, self._template):
            if helper is not None:
                helper.close()

    def start(self, check_wait: Callable[[], None]) -> ChildProcess:
        """Start a child. If that takes long, `check_wait` is called repeatedly, and may raise TimeoutError.

        Raises: OSError, TemplateLost; TypeError: the plan cannot be pickled.
        """
        mark_name = orphans.new_mark_name()
        with ExitStack() as on_failure, ExitStack() as always:
            channel, their_channel = socket.socketpair()
            on_failure.enter_context(forks.not_inherited(channel))
            always.enter_context(their_channel)
            pipes, their_pipes = interrupts.new_pipes()
            on_failure.enter_context(closing(pipes))
            always.enter_context(closing(their_pipes))

            their_ends = ChildEnds(their_channel, their_pipes, mark_name)
            process = self._new_process(their_ends, check_wait)
            on_failure.pop_all()
        return ChildProcess(process, ChildEnds(channel, pipes, mark_name), self._guard)

    def _new_process(self, ends: ChildEnds, check_wait: Callable[[], None]) -> _Process:
        if self._template is not None:
            return self._template.start(ends, check_wait)

        set_up: list[object] = [start_method.Unset()]
        if django.is_set_up():
            set_up.append(django.ChildSetUp(self._plan.load_program))
        target: Any = CheckedTarget(partial(_main_after, set_up))  # which is callable only in the child

        context = multiprocessing.get_context("spawn")
        process = context.Process(target=target, args=(self._plan, ends), name=PROCESS_NAME)
        _start_on_thread(process, check_wait)
        return _Spawned(process)

    async def pass_on_signals(self) -> None:
        """Act on the signals that jobs send to their parent, if that is the template. Runs until it is cancelled."""
        if self._template is not None:
            await self._template.pass_on_signals()

    def poll(self) -> None:
        """Update the exit codes of the children, and reap their orphans. Raises: TemplateLost."""
        if self._template is not None:
            self._template.poll()
        orphans.reap()


def _main_after(_set_up: list[object], plan: ChildPlan, ends: ChildEnds) -> None:
    """A process's target is unpickled before its arguments."""
    main(plan, ends)


def _is_running(pid: int) -> bool:
    """Whether a process exists. Not for Windows, where this would kill it."""
    try:
        os.kill(pid, 0)
    except OSError:
        return False
    return True


def _start_on_thread(process: BaseProcess, check_wait: Callable[[], None]) -> None:
    """`process.start` may wait until the program has been imported, which may hang."""
    pool = ThreadPool(1, "job-starter")
    try:
        started = pool.submit(copy_context().run, _start, process)
        while not wait([started], _CHECK_S).done:
            check_wait()
    finally:
        pool.shutdown(wait=False)
    started.result()


def _start(process: BaseProcess) -> None:
    """Start a child process. Raises: OSError; TypeError: its arguments cannot be pickled."""
    try:
        process.start()
    except ConnectionError:  # it has stopped reading its arguments
        raise ChildProcessError("it has exited while it loaded the program (see its output)") from None
    except (pickle.PicklingError, AttributeError, TypeError) as error:
        advice = (
            "unless processes are forked, the handler, the lifespan and the topic's type must be defined"
            " at the top level of a module"
        )
        raise TypeError(f"cannot pass the handler to a worker process ({error}); {advice}") from None


class Start:
    """The time that one child has needed so far to get ready."""

    def __init__(self, limit_factor: int) -> None:
        self.limit_factor = limit_factor
        """It may take so many times the usual limit."""
        self.began_s = monotonic()
        self._report_after_s = _FIRST_REPORT_S

    @property
    def elapsed_s(self) -> float:
        """The seconds since it began."""
        return monotonic() - self.began_s

    def report_if_slow(self, child: str, limit_s: float) -> None:
        """Log from time to time that the child is not ready yet."""
        if (elapsed_s := self.elapsed_s) >= self._report_after_s:
            self._report_after_s = elapsed_s + _REPORT_INTERVAL_S
            _log.warning("%s is still starting after %.0f s; it is replaced after %.0f s", child, elapsed_s, limit_s)


class StartRetries:
    """Decides how long a start may take, when to try again after a failure, and when to give up. Not thread-safe."""

    def __init__(self) -> None:
        self.next_at_s = 0.0
        """No child is started before this time."""
        self._usual_limit_s = _START_MAX_S
        self._limit_factor = 1
        self._slowest_s = 0.0
        self._pauses = Backoff(_FIRST_PAUSE_S, _PAUSE_MAX_S)
        self._round_count = 0
        self._rounds_max = _FIRST_ROUNDS_MAX
        self._last_failure_s = 0.0

    @property
    def is_failing(self) -> bool:
        """Whether a start has failed since a child last became ready. For any thread."""
        return self._round_count > 0

    def begin(self) -> Start:
        """Note that a child is about to be started."""
        return Start(self._limit_factor)

    def succeeded(self, start: Start) -> None:
        """Note that a child has become ready."""
        self._slowest_s = max(self._slowest_s, start.elapsed_s)
        self._usual_limit_s = max(_START_MIN_S, _START_FACTOR * self._slowest_s)
        self._limit_factor = 1
        self._pauses.reset()
        self._round_count = 0
        self._rounds_max = _LATER_ROUNDS_MAX

    def check(self, start: Start, child: str) -> None:
        """Log a slow start. Raises: TimeoutError, after which the next may take twice as long, in case it needs to."""
        limit_s = min(start.limit_factor * self._usual_limit_s, _START_MAX_S)
        if start.elapsed_s >= limit_s:
            self._limit_factor = 2 * start.limit_factor if limit_s < _START_MAX_S else start.limit_factor
            raise TimeoutError(f"it was not ready after {limit_s:.0f} s")
        start.report_if_slow(child, limit_s)

    def failed(self, error: RuntimeError, began_s: float, *, is_last_child: bool) -> bool:
        """Note and log the failure of a start that began at `began_s`. Returns False if the worker has to give up."""
        if began_s >= self._last_failure_s:  # children that were started together count once
            self._round_count += 1
            self._last_failure_s = monotonic()
            self.next_at_s = self._last_failure_s + self._pauses.next_pause_s()
        if is_last_child and self._round_count >= self._rounds_max:
            return False
        pause_s = max(0.0, self.next_at_s - monotonic())
        _log.error("%s; trying again in %.1f s", error, pause_s, exc_info=error.__cause__)
        return True
