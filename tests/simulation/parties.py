"""Processes that share one event loop in virtual time. Each has a clock of its own, and can be frozen or killed.

A task or a callback belongs to the party that has created it, since it inherits that party's context.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar
from typing import Any, TypeVar

from tests.simulation.cluster.virtual_time import VirtualLoop
from tests.support.clocks import LoopClock

T = TypeVar("T")

_current: ContextVar[Party] = ContextVar("party")


def current_party() -> Party:
    return _current.get()


class _Timer:
    """One that is due while its party is frozen can still be cancelled by what runs before it."""

    handle: asyncio.TimerHandle

    def __init__(self, callback: Callable[..., Any], arguments: tuple[Any, ...]) -> None:
        self._callback = callback
        self._arguments = arguments

    @property
    def is_packet(self) -> bool:
        return isinstance(getattr(self._callback, "__self__", None), asyncio.Transport)

    def run_unless_cancelled(self) -> None:
        is_cancelled = self.handle.cancelled()
        del self.handle  # which refers to this timer
        if not is_cancelled:
            self._callback(*self._arguments)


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
        self._held_back: list[tuple[Callable[..., Any], tuple[Any, ...], Context | None]] = []
        self._overdue: list[tuple[_Timer, Context | None]] = []
        self._loop.parties.append(self)

    def now_ms(self) -> int:
        return self._true_clock.now_ms() + round(self.wrong_by_s * 1000)

    def monotonic(self) -> float:
        return self._loop.time() + self._uptime_s

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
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
        for callback, arguments, context in held_back:
            self._loop.call_soon(callback, *arguments, context=context or self.context.copy())

        overdue, self._overdue = self._overdue, []
        overdue.sort(key=lambda one: not one[0].is_packet)  # a real event loop reads its sockets first
        for timer, context in overdue:
            self._loop.call_soon(timer.run_unless_cancelled, context=context or self.context.copy())

    def run_timer(self, timer: _Timer, context: Context | None) -> None:
        if self.is_frozen:
            self._overdue.append((timer, context))
        else:
            timer.run_unless_cancelled()

    def run(self, callback: Callable[..., Any], arguments: tuple[Any, ...], context: Context | None) -> None:
        if self.is_frozen:
            self._held_back.append((callback, arguments, context))
        else:
            callback(*arguments)


class PartyLoop(VirtualLoop):
    """Holds back the callbacks of frozen and killed parties."""

    def __init__(self) -> None:
        super().__init__()
        self.parties: list[Party] = []

    def call_soon(self, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> asyncio.Handle:
        if (party := party_of(context)) is None:
            return super().call_soon(callback, *arguments, context=context)
        return super().call_soon(party.run, callback, arguments, context, context=context)

    def call_at(self, when: float, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> Any:
        if (party := party_of(context)) is None:
            return super().call_at(when, callback, *arguments, context=context)
        timer = _Timer(callback, arguments)
        timer.handle = super().call_at(when, party.run_timer, timer, context, context=context)
        return timer.handle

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
