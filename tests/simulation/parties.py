"""Processes that share one event loop in virtual time. Each has a clock of its own, and can be frozen or killed.

A task or a callback belongs to the party that has created it, since it inherits that party's context.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar, copy_context
from heapq import heapify, heappop, heappush
from typing import Any

from tests.simulation.cluster.virtual_time import VirtualLoop
from tests.support.clocks import LoopClock

_CLOCK_RESOLUTION_S = 1e-9
_SLEEP_MAX_S = 86_400
_UNTIDY_TIMERS_MAX = 100
"""A larger heap is rebuilt when most of its timers are cancelled. All three values are those of asyncio."""

_current: ContextVar[Party] = ContextVar("party")


def current_party() -> Party:
    return _current.get()


class _Call:
    """In place of `asyncio.Handle`."""

    __slots__ = ("arguments", "callback", "context")

    def __init__(self, callback: Callable[..., Any], arguments: tuple[Any, ...], context: Context | None) -> None:
        self.callback = callback
        self.arguments = arguments
        self.context = copy_context() if context is None else context

    def cancel(self) -> None:
        self.callback = self.arguments = None

    def cancelled(self) -> bool:
        return self.callback is None


class _Timer(_Call):
    """One that is due while its party is frozen can still be cancelled by what runs before it."""

    __slots__ = ("due_s", "waits_in")

    due_s: float
    waits_in: PartyLoop | None

    @property
    def is_packet(self) -> bool:
        return isinstance(getattr(self.callback, "__self__", None), asyncio.Transport)

    def when(self) -> float:
        return self.due_s

    def cancel(self) -> None:
        if self.waits_in is not None:
            self.waits_in.cancelled_count += 1
        self.callback = self.arguments = self.waits_in = None

    def run_unless_cancelled(self) -> None:
        if self.callback is not None:
            self.callback(*self.arguments)


class _DueTime(float):
    """An entry in the heap of timers, which can be compared without calling Python code."""

    __slots__ = ("timer",)


class Party:
    """One process. Its name is also that of its host."""

    def __init__(self, name: str, *, wrong_by_s: float = 0, uptime_s: float = 0) -> None:
        self.name = name
        self.wrong_by_s = wrong_by_s
        """How far its date is ahead of the true one."""
        self.is_dead = False
        self.is_frozen = False
        self.context = Context()
        self.context.run(_current.set, self)
        self._uptime_s = uptime_s
        self._loop: PartyLoop = asyncio.get_running_loop()
        self._true_clock = LoopClock(self._loop)
        self._held_back: list[_Call] = []
        self._overdue: list[_Timer] = []
        self._loop.parties.append(self)

    def now_ms(self) -> int:
        return self._true_clock.now_ms() + round(self.wrong_by_s * 1000)

    def monotonic(self) -> float:
        return self._loop.time() + self._uptime_s

    def start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run a coroutine in this process. The task never ends if the process is killed first."""
        return self._loop.create_task(work, context=self.context.copy())

    def kill(self) -> None:
        """Nothing of this process runs any more, not even its `finally` blocks."""
        self.is_dead = self.is_frozen = True

    def freeze(self) -> None:
        self.is_frozen = True

    def thaw(self) -> None:
        if not self.is_dead:
            self.release()

    def release(self) -> None:
        """Run what has been held back, even for a process that was killed."""
        self.is_frozen = False
        held_back, self._held_back = self._held_back, []
        for call in held_back:
            if not call.cancelled():
                self._loop.call_soon(call.callback, *call.arguments, context=call.context)

        overdue, self._overdue = self._overdue, []
        overdue.sort(key=lambda timer: not timer.is_packet)  # a real event loop reads its sockets first
        for timer in overdue:
            self._loop.call_soon(timer.run_unless_cancelled, context=timer.context)

    def run_timer(self, timer: _Timer) -> None:
        if self.is_frozen:
            self._overdue.append(timer)
        else:
            timer.callback(*timer.arguments)

    def run(self, call: _Call) -> None:
        if self.is_frozen:
            self._held_back.append(call)
        else:
            call.callback(*call.arguments)


class PartyLoop(VirtualLoop):
    """Holds back the callbacks of frozen and killed parties.

    It runs callbacks in the same order as asyncio, whose handles and checks would take a fifth of a simulation's time.
    """

    get_debug = bool  # always false; each new future asks

    def __init__(self) -> None:
        super().__init__()
        self.parties: list[Party] = []
        self.cancelled_count = 0
        """Of the timers in the heap."""

    def call_soon(self, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> Any:
        return self.add_call(callback, arguments, context)

    call_soon_threadsafe = call_soon

    def call_later(self, delay: float, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> Any:
        return self.add_timer(self._virtual.now + delay, callback, arguments, context)

    def call_at(self, when: float, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> Any:
        return self.add_timer(when, callback, arguments, context)

    def add_call(self, callback: Callable[..., Any], arguments: tuple[Any, ...], context: Any) -> _Call:
        if self._closed:
            raise RuntimeError("Event loop is closed")
        call = _Call(callback, arguments, context)
        self._ready.append(call)
        return call

    def add_timer(self, due_s: float, callback: Callable[..., Any], arguments: tuple[Any, ...], context: Any) -> _Timer:
        if self._closed:
            raise RuntimeError("Event loop is closed")
        entry = _DueTime(due_s)
        entry.timer = timer = _Timer(callback, arguments, context)
        timer.due_s = due_s
        timer.waits_in = self
        heappush(self._scheduled, entry)
        return timer

    def _run_once(self) -> None:
        heap, ready, clock = self._scheduled, self._ready, self._virtual
        if 2 * self.cancelled_count > len(heap) > _UNTIDY_TIMERS_MAX:
            heap[:] = [entry for entry in heap if entry.timer.callback is not None]
            heapify(heap)
            self.cancelled_count = 0
        while heap and heap[0].timer.callback is None:
            heappop(heap)
            self.cancelled_count -= 1

        if ready or self._stopping:
            clock.select(0)
        else:
            clock.select(min(heap[0] - clock.now, _SLEEP_MAX_S) if heap else None)
        end_s = clock.now + _CLOCK_RESOLUTION_S
        while heap and heap[0] < end_s:
            timer = heappop(heap).timer
            timer.waits_in = None
            ready.append(timer)

        for _ in range(len(ready)):
            call = ready.popleft()
            if call.callback is None:
                continue
            try:
                if (party := call.context.get(_current)) is None:
                    call.context.run(call.callback, *call.arguments)
                else:
                    call.context.run(party.run if type(call) is _Call else party.run_timer, call)
            except SystemExit, KeyboardInterrupt:
                raise
            except BaseException as error:
                self.call_exception_handler({"message": f"Exception in callback {call.callback}", "exception": error})

    def release_parties(self) -> None:
        """At the end of a run, let the tasks of all parties end when they are cancelled."""
        for party in self.parties:
            party.release()


def party_of(context: Context | None) -> Party | None:
    return _current.get(None) if context is None else context.get(_current)


class PartyClock:
    """The clock of whichever party reads it, and the true one outside all parties."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._true_clock = LoopClock(loop)

    def now_ms(self) -> int:
        return _current.get(self._true_clock).now_ms()

    def monotonic(self) -> float:
        return _current.get(self._true_clock).monotonic()
