"""The one account for data in transit: the requests, responses and results of every protocol.

Each transfer has a *share* of the account. A small transfer never waits. A large transfer waits in a *line* for its
turn, first come, first served, and then has memory for all of its bytes. Nobody waits long for a slow holder. The
broker's own work loses its place in the line after a second, what a client has yet to read has no place at all, and
waiting uploads *overtake* slow uploads in spare memory. The fuller the account is, the smaller the answers become.

    line        has the memory of
    uploads     large requests that are arriving
    outcomes    the same for the outcomes of jobs and for committed offsets, which must not wait for producers
    decoding    large HTTP bodies, from their arrival to their response
    answers     reads, until their response is written

A transfer moves through the lines only from top to bottom, so no two shares can wait for each other.

The broker reads whole batches, so a read of a topic is large if its first batch is large. For FOLLOW, CONSUME and HTTP,
the size after decompression counts.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext
from math import inf
from typing import Self
from weakref import WeakValueDictionary

from logmq.limits import (
    MIB,
    READ_SIZE,
    TRANSIT_PATIENCE_S,
    TRANSIT_SMALL_SIZE,
    TRANSIT_UPLOAD_GRACE_S,
    TRANSIT_UPLOAD_RATE_MIN,
)

_COPY_COUNT = 3
"""A request that has to be decoded is in memory as it came, decoded, and as it is stored."""
_ANSWER_FRACTION = 8
"""One answer gets this fraction of what is free."""
_BATCH_SIZE = MIB
"""The estimate for a batch whose size is not known yet. Even the smallest read returns a whole batch."""
_TRIALS_MAX = 4
"""Reads of one topic that find out at the same time whether their answers are small. Each may hold a batch."""


def decoded_size(size: int) -> int:
    """The memory that a request of `size` bytes takes while it is decoded and stored."""
    return _COPY_COUNT * size


class Transit:
    """The account of one broker. Not thread-safe."""

    def __init__(
        self,
        size_max: int,
        uploads_size_max: int,
        loop: asyncio.AbstractEventLoop,
        is_storage_behind: Callable[[], bool] = bool,
    ) -> None:
        self.size_max = size_max
        self.size = 0
        self.answer_size_max = 0
        """How many bytes of records the next answer should have at most."""
        self.is_scarce = False
        """Whether data that can be read again later should be dropped instead of kept."""
        self.results_size_max = size_max // 2
        """For the results that one queue has yet to move, and those that it expects from its running jobs."""
        self.uploads = UploadLine(self, uploads_size_max, loop)
        self.outcomes = UploadLine(self, uploads_size_max, loop)
        self.decoding = Line(self, size_max // 2, loop, is_worth_waiting=is_storage_behind)
        self.answers = Line(self, size_max // 2, loop)
        self.count(0)

    @property
    def waiting_count(self) -> int:
        """The requests and answers that wait for their turn."""
        lines = self.uploads, self.outcomes, self.decoding, self.answers
        return sum([len(line.waiting) + line.waiting_trial_count for line in lines])

    def count(self, growth: int) -> None:
        """Note that a share has grown or shrunk."""
        self.size += growth
        self.is_scarce = self.size > self.size_max // 4
        self.answer_size_max = max(READ_SIZE, (self.size_max - self.size) // _ANSWER_FRACTION)


class Line:
    """Admits shares in turn while those that have a place in it hold less than `size_max` bytes.

    A share loses its place after `patience_s`, unless `is_worth_waiting` says that admitting more would not help.
    """

    def __init__(
        self,
        transit: Transit,
        size_max: int,
        loop: asyncio.AbstractEventLoop,
        *,
        patience_s: float = TRANSIT_PATIENCE_S,
        is_worth_waiting: Callable[[], bool] = bool,
    ) -> None:
        self.transit = transit
        self.is_full = False
        """Whether another large share would have to wait."""
        self.waiting: OrderedDict[Share, tuple[int, Callable[[], object]]] = OrderedDict()
        """Each with the size that it wants, and what to call once it has that."""
        self.waiting_trial_count = 0
        """The readers that wait in `trial_in`."""
        self._size_max = size_max
        self._loop = loop
        self._patience_s = patience_s
        self._is_worth_waiting = is_worth_waiting
        self._placed: dict[Share, float] = {}
        """Each with the time at which it is overdue, the earliest first."""
        self._placed_size = 0
        self._timer: asyncio.TimerHandle | None = None
        self._trials = WeakValueDictionary[str, asyncio.Semaphore]()

    def passes(self, size: float) -> bool:
        """Whether a transfer of this size would go ahead without waiting."""
        return size <= TRANSIT_SMALL_SIZE or not self.is_full

    @asynccontextmanager
    async def trial_in(self, topic: str) -> AsyncIterator[None]:
        """Wait for a turn to read a topic without memory in this block. Reads of other topics do not wait for it."""
        trials = self._trials.setdefault(topic, asyncio.Semaphore(_TRIALS_MAX))
        self.waiting_trial_count += 1
        try:
            await trials.acquire()
        finally:
            self.waiting_trial_count -= 1

        try:
            yield
        finally:
            trials.release()

    def resize(self, share: Share, size: int, *, has_place: bool) -> None:
        """Give a share a new size, whether or not there is room. With a place, it has its whole time ahead."""
        self._enter(share, size, has_place=has_place)
        if self.is_full or self._placed_size >= self._size_max:
            self._admit_waiting()

    def _enter(self, share: Share, size: int, *, has_place: bool) -> None:
        """Record the new size of a share. With `has_place`, also give it a place in the line and a new deadline."""
        if self._placed.pop(share, None) is not None:
            self._placed_size -= share.size
        self.transit.count(size - share.size)
        share.size = size
        if has_place:
            self._placed[share] = self._loop.time() + self._patience_s
            self._placed_size += size

    def _admit_waiting(self) -> None:
        while self._placed and self._is_overdue(oldest := next(iter(self._placed))):
            self._enter(oldest, oldest.size, has_place=False)

        while self.waiting and self._placed_size < self._size_max:
            share, (size, on_admitted) = self.waiting.popitem(last=False)
            self._admit(share, size)
            self._loop.call_soon(on_admitted)

        self.is_full = self._placed_size >= self._size_max
        if self.is_full and self._timer is None and self._patience_s < inf:
            self._timer = self._loop.call_later(self._patience_s / 10, self._on_timer)

    def _admit(self, share: Share, size: int) -> None:
        self._enter(share, size, has_place=True)

    def _is_overdue(self, share: Share) -> bool:
        return self._placed[share] <= self._loop.time() and not self._is_worth_waiting()

    def _on_timer(self) -> None:
        self._timer = None
        self._admit_waiting()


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

    def take(self, size: int) -> bool:
        """Take memory unless the share has some or would have to wait. Returns whether it has memory now."""
        if not (self.size or self.line.is_full):
            self.line.resize(self, size, has_place=True)
        return self.size > 0

    async def wait(self, size: int) -> None:
        """Take memory in turn, unless the share has some. Release the share even if this call is cancelled."""
        if not self.take(size):
            admitted = asyncio.Event()
            self.line.waiting[self] = size, admitted.set
            await admitted.wait()

    def take_for_answer(self, size_max: int) -> int | None:
        """Take memory for an answer with up to `size_max` bytes of records, without waiting.

        Returns how many bytes the answer may have, or None if the share would have to wait.
        """
        size = min(size_max, self.line.transit.answer_size_max)
        return size if self.take(max(size, _BATCH_SIZE)) else None

    async def wait_for_answer(self, size_max: int) -> int:
        """Wait for memory for an answer that is known to be large. Returns how many bytes of records it may have."""
        if (size := self.take_for_answer(size_max)) is not None:
            return size

        transit = self.line.transit
        size = min(size_max, transit.answer_size_max)
        await self.wait(max(size, _BATCH_SIZE))
        return min(size, transit.answer_size_max)  # earlier answers may have used up the account

    async def load[T](
        self,
        read: Callable[[int], Awaitable[T]],
        size_of: Callable[[T], float],
        size_max: int = _BATCH_SIZE,
        *,
        topic: str | None = None,
    ) -> T:
        """Read an answer of unknown size, and wait for memory only if the answer turns out to be large.

        `read` gets the number of bytes that it may return. While the line is full, it is first asked for a small
        answer. If it returns more, that result is dropped, and `read` is called again in the share's turn.
        Name the `topic` if `read` may wait for a thread or a store: even the small read returns a whole batch.
        """
        if (size := self.take_for_answer(size_max)) is not None:
            return await read(size)

        async with nullcontext() if topic is None else self.line.trial_in(topic):
            answer = await read(min(size_max, TRANSIT_SMALL_SIZE))
        if size_of(answer) <= TRANSIT_SMALL_SIZE:
            return answer

        del answer
        return await read(await self.wait_for_answer(size_max))

    def hold(self, size: int) -> None:
        """Count memory that is in use already, in place of what the share had. Small amounts do not count."""
        if size > TRANSIT_SMALL_SIZE:
            self.line.resize(self, size, has_place=True)
        elif self.size:
            self.release()

    def hold_for_client(self, size: int) -> None:
        """Count memory that stays in use for as long as a client takes, in place of what the share had.

        Nobody waits for that memory, and small amounts do not count.
        """
        if size > TRANSIT_SMALL_SIZE:
            self.line.resize(self, size, has_place=False)
        elif self.size:
            self.release()

    def release(self) -> None:
        """Return the memory, or stop waiting for it."""
        if self.size:
            self.line.resize(self, 0, has_place=False)
        elif self.line.waiting:
            self.line.waiting.pop(self, None)


class UploadLine(Line):
    """A line whose shares keep their places for as long as their clients send. Waiting uploads overtake them.

    An upload that overtakes reads into spare memory, which is half as large as the line, and is charged only for what
    has arrived beyond the size of a small request. The upload stays in the line meanwhile, so it can always finish in
    its turn.
    """

    def __init__(self, transit: Transit, size_max: int, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(transit, size_max, loop, patience_s=inf)
        self.paused: dict[Upload, None] = {}
        """The waiting uploads that may not overtake either."""
        self._spare_size = size_max // 2
        self._spare_used = 0
        self._overtaking: dict[Upload, _Overtaking] = {}
        self._finishing: Upload | None = None
        """The one slow upload that may exceed their half, or they could fill it with parts and all be paused."""
        self._exceeding: set[Upload] = set()
        """The quick uploads that use the spare memory although they do not fit into it."""

    def overtake(self, upload: Upload) -> bool:
        """Charge a waiting upload for what has arrived, and return whether it may read on."""
        now_s = self._loop.time()
        if (overtaking := self._overtaking.get(upload)) is not None:
            overtaking.note_progress(upload.received_size, now_s)
            self._charge(overtaking, upload.received_size)

        if not self._make_room(upload, self._spare_used):
            self.paused[upload] = None
            if overtaking is not None:
                overtaking.pause()
            if upload in self._exceeding:  # it has become slow
                self._resume_paused()
            return False

        self.paused.pop(upload, None)
        if overtaking is None:
            self._overtaking[upload] = _Overtaking(upload.received_size, now_s)
        elif overtaking.is_slow:  # in advance, or the next chunks of many slow uploads would add up
            self._charge(overtaking, upload.received_size + TRANSIT_SMALL_SIZE)
        return True

    def stop_overtaking(self, upload: Upload) -> None:
        """Free the spare memory of an upload, and let paused uploads use it."""
        self.paused.pop(upload, None)
        self._exceeding.discard(upload)
        if (overtaking := self._overtaking.pop(upload, None)) is None:
            return
        self._charge(overtaking, 0)
        if self._finishing is upload:
            self._finishing = None
        self._resume_paused()

    def _resume_paused(self) -> None:
        expected_use = self._spare_used
        for paused in list(reversed(self.paused)):  # the newest is the least likely to be slow
            if self._make_room(paused, expected_use):
                expected_use += TRANSIT_SMALL_SIZE  # its next chunk is probably waiting
                del self.paused[paused]
                self._loop.call_soon(paused.on_admitted)

    def _admit(self, share: Share, size: int) -> None:
        super()._admit(share, size)
        if isinstance(share, Upload):
            self.stop_overtaking(share)

    def _charge(self, overtaking: _Overtaking, end: int) -> None:
        """Charge an upload for its bytes up to the position `end`."""
        size = max(0, end - overtaking.start)
        growth = size - overtaking.size
        overtaking.size = size
        self._spare_used += growth
        self.transit.count(growth)

    def _make_room(self, upload: Upload, used_size: int) -> bool:
        """Whether an upload may read on while `used_size` bytes of the spare memory are in use."""
        overtaking = self._overtaking.get(upload)
        needed_size = used_size + upload.expected_size - (0 if overtaking is None else overtaking.size)
        if overtaking is not None and overtaking.is_slow:
            return self._make_room_for_slow(upload, needed_size)
        if upload in self._exceeding:
            return True

        is_full = used_size > self._spare_size
        if not is_full:
            if needed_size <= self._spare_size:
                return True
            self._exceeding = set(filter(self._is_still_quick, self._exceeding))
        # The uploads that exceed the limit halve in size from one to the next, so together they are less than twice
        # the largest request. An upload that has hardly begun may be slow, and so keeps no other upload out.
        has_room = all(other.size_max >= 2 * upload.size_max for other in self._exceeding)
        if has_room and (is_full or upload.received_size > TRANSIT_SMALL_SIZE):
            self._exceeding.add(upload)
        return has_room

    def _is_still_quick(self, upload: Upload) -> bool:
        """Judge the pace of an upload now, since a client that has stalled never asks again."""
        overtaking = self._overtaking.get(upload)
        if overtaking is not None and not overtaking.is_slow:
            overtaking.note_progress(upload.received_size, self._loop.time())
        return overtaking is None or not overtaking.is_slow

    def _make_room_for_slow(self, upload: Upload, needed_size: int) -> bool:
        """Whether all of a slow upload would fit into the spare memory, of which slow uploads get only about half."""
        if needed_size <= self._spare_size // 2:
            return True
        if self._finishing is None and needed_size <= self._spare_size * 3 // 4:
            self._finishing = upload
        return self._finishing is upload and needed_size <= self._spare_size


class _Overtaking:
    """An upload in spare memory: it is charged for `size` bytes from the position `start` on."""

    __slots__ = ("_reading_since", "is_slow", "size", "start")

    def __init__(self, received_size: int, now_s: float) -> None:
        self.start = max(received_size, TRANSIT_SMALL_SIZE)
        self.size = 0
        self.is_slow = False
        self._reading_since: tuple[int, float] | None = received_size, now_s
        """The position and the time from which its pace is measured. None while it is paused."""

    def note_progress(self, received_size: int, now_s: float) -> None:
        """Judge the client's pace. A pause does not count, and leaves the verdict as it is."""
        if self._reading_since is None:
            self._reading_since = received_size, now_s
            return
        position, since_s = self._reading_since
        if now_s - since_s > TRANSIT_UPLOAD_GRACE_S:
            self.is_slow = received_size - position < TRANSIT_UPLOAD_RATE_MIN * (now_s - since_s)

    def pause(self) -> None:
        """Stop measuring the pace."""
        self._reading_since = None


class Upload(Share):
    """The memory for the request that a client is sending. After a pause, `on_admitted` says when to ask again."""

    __slots__ = ("expected_size", "on_admitted", "received_size", "size_max")

    line: UploadLine

    def __init__(self, line: UploadLine, on_admitted: Callable[[], object]) -> None:
        super().__init__(line)
        self.on_admitted = on_admitted
        self.received_size = 0
        self.expected_size = 0
        """The size of the request, as far as it is known. 0 while there is no large request."""
        self.size_max = 0
        """The largest size that the request may turn out to have."""

    @property
    def is_paused(self) -> bool:
        """Whether the client must not be read for now."""
        return self in self.line.paused

    @property
    def is_in_the_way(self) -> bool:
        """Whether the upload has its turn while other uploads are paused."""
        return self.size > 0 and bool(self.line.paused)

    def admits(self, received_size: int, size: int) -> bool:
        """Whether to read on after `received_size` bytes of a request that has announced its size."""
        return self._admits(received_size, expected_size=size, size_max=size)

    def admits_unannounced(self, received_size: int, size_max: int) -> bool:
        """Whether to read on after `received_size` bytes of a request of unknown size.

        When the request gets its turn, it gets memory for the largest allowed size.
        """
        is_large = received_size > TRANSIT_SMALL_SIZE
        expected_size = min(2 * received_size, size_max) if is_large else 0
        return self._admits(received_size, expected_size, size_max)

    def _admits(self, received_size: int, expected_size: int, size_max: int) -> bool:
        is_next_request = received_size < self.received_size
        if is_next_request or 0 < self.size < size_max:
            self.release()
        if expected_size <= TRANSIT_SMALL_SIZE:
            return True

        self.received_size = received_size
        self.expected_size = expected_size
        self.size_max = size_max
        if self.take(size_max):
            return True
        self.line.waiting[self] = size_max, self.on_admitted
        return self.line.overtake(self)

    def release(self) -> None:
        """Return the memory, or stop waiting for it."""
        self.received_size = self.expected_size = 0
        super().release()
        self.line.stop_overtaking(self)
