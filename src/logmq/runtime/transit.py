"""One account for the memory of all data in transit: requests, responses and results, of every protocol.

    waiting --(its line has room)--> active --(TRANSIT_PATIENCE_S)--> passive        until the share is released

Requests and answers each have a line, which admits shares in turn while its active ones have less than half of the
account. All shares make answers smaller, but only active ones make others wait. So a read that hangs cannot stop a
line, and no two shares can wait for each other. Requests stay active while the storage is backed up, since admitting
more would not help.

What a client has yet to read is passive from the start. Outcomes are counted, but join no line.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import Self

from logmq.limits import MIB, READ_SIZE, TRANSIT_PATIENCE_S, TRANSIT_SMALL_SIZE

COPY_COUNT = 3
"""A request that has to be decoded is in memory as it came, decoded, and as it is stored."""

_ANSWER_FRACTION = 8
"""One answer gets this fraction of what is free."""
_BATCH_SIZE = MIB
"""The estimate for a message or batch whose size is not known yet. Even the smallest answer has a whole one."""


class Transit:
    """The account of one broker. Not thread-safe."""

    def __init__(self, size_max: int, loop: asyncio.AbstractEventLoop) -> None:
        self.size_max = size_max
        self.size = 0
        self.answer_size_max = 0
        """How many bytes of records the next answer should have at most."""
        self.requests = Line(self, loop)
        self.answers = Line(self, loop)
        self.count_waiting_elsewhere: Callable[[], int] = int
        """The number of requests that have had their turn here, but wait for the memory of their protocol."""
        self.count(0)

    @property
    def waiting_count(self) -> int:
        """The requests and answers that wait for memory."""
        return len(self.requests.waiting) + len(self.answers.waiting) + self.count_waiting_elsewhere()

    def count(self, growth: int) -> None:
        """Note that a share has grown or shrunk."""
        self.size += growth
        self.answer_size_max = max(READ_SIZE, (self.size_max - self.size) // _ANSWER_FRACTION)


class Line:
    """The shares of one kind, first come, first served."""

    def __init__(self, transit: Transit, loop: asyncio.AbstractEventLoop) -> None:
        self.transit = transit
        self.is_full = False
        """Whether another share would have to wait."""
        self.waiting: OrderedDict[Share, tuple[int, Callable[[], object]]] = OrderedDict()
        """Each with the size that it wants, and what to call once it has that."""
        self.is_backed_up: Callable[[], bool] = bool
        """Whether the storage takes no more for now."""
        self._loop = loop
        self._active: dict[Share, float] = {}
        """Each with the time at which it is overdue, the earliest first."""
        self._active_size = 0
        self._active_size_max = transit.size_max // 2
        self._timer: asyncio.TimerHandle | None = None

    def resize(self, share: Share, size: int, *, is_active: bool) -> None:
        """Give a share a new size, whether or not there is room. An active one has its whole time ahead."""
        self._enter(share, size, is_active=is_active)
        if self.is_full or self._active_size >= self._active_size_max:
            self._admit()

    def _is_overdue(self, share: Share) -> bool:
        return self._active[share] <= self._loop.time() and not self.is_backed_up()

    def _enter(self, share: Share, size: int, *, is_active: bool) -> None:
        if self._active.pop(share, None) is not None:
            self._active_size -= share.size
        self.transit.count(size - share.size)
        share.size = size
        if is_active:
            self._active[share] = self._loop.time() + TRANSIT_PATIENCE_S
            self._active_size += size

    def _admit(self) -> None:
        while self._active and self._is_overdue(oldest := next(iter(self._active))):
            self._enter(oldest, oldest.size, is_active=False)

        while self.waiting and self._active_size < self._active_size_max:
            share, (size, on_admitted) = self.waiting.popitem(last=False)
            self._enter(share, size, is_active=True)
            self._loop.call_soon(on_admitted)

        self.is_full = self._active_size >= self._active_size_max
        if self.is_full and self._timer is None:
            self._timer = self._loop.call_later(TRANSIT_PATIENCE_S / 10, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._admit()


class Share:
    """The memory that one request, answer or connection has. As a context manager, it is released at the end."""

    __slots__ = ("line", "size")

    def __init__(self, line: Line) -> None:
        self.line = line
        self.size = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def ask(self, size: int, on_admitted: Callable[[], object]) -> bool:
        """Take memory unless it has some, and return whether it has. If not, `on_admitted` is called in its turn."""
        if self.size:
            return True
        if self.line.is_full:
            self.line.waiting[self] = size, on_admitted
            return False
        self.line.resize(self, size, is_active=True)
        return True

    async def wait(self, size: int = 0) -> None:
        """Take memory in its turn unless it has some, at least for a batch. Release it even if this is cancelled."""
        size = max(size, _BATCH_SIZE)
        if self.line.is_full:
            admitted = asyncio.Event()
            if not self.ask(size, admitted.set):
                await admitted.wait()
        elif not self.size:
            self.line.resize(self, size, is_active=True)

    async def wait_for_answer(self, size_max: int) -> int:
        """As `wait`, for an answer with up to `size_max` bytes of records. Returns how many it may have."""
        size = min(size_max, self.line.transit.answer_size_max)
        has_to_wait = self.line.is_full
        await self.wait(size)
        if has_to_wait:  # those before it may have used up the account
            size = min(size, self.line.transit.answer_size_max)
        return size

    def hold(self, size: int) -> None:
        """Count memory that is in use already, in place of what it had. Small amounts do not count."""
        if size > TRANSIT_SMALL_SIZE:
            self.line.resize(self, size, is_active=True)
        elif self.size:
            self.release()

    def hold_for_client(self, size: int) -> None:
        """As `hold`, for memory that stays in use for as long as a client takes. Nobody waits for it."""
        if size > TRANSIT_SMALL_SIZE:
            self.line.resize(self, size, is_active=False)
        elif self.size:
            self.release()

    def release(self) -> None:
        """Return its memory, or give up its place in the line."""
        if self.size:
            self.line.resize(self, 0, is_active=False)
        elif self.line.waiting:
            self.line.waiting.pop(self, None)


class Upload(Share):
    """The message that a connection is receiving, if its size is not known in advance."""

    __slots__ = ("_received_size",)

    def __init__(self, transit: Transit) -> None:
        super().__init__(transit.requests)
        self._received_size = 0

    def admits(self, received_size: int, on_admitted: Callable[[], object]) -> bool:
        """Whether to read on after so many bytes of a message. If not, `on_admitted` is called in its turn."""
        if received_size < self._received_size:  # this is the next message
            self.release()
        self._received_size = received_size
        if 0 < self.size < received_size:
            self.hold(2 * received_size)
        return received_size <= TRANSIT_SMALL_SIZE or self.ask(_BATCH_SIZE, on_admitted)
