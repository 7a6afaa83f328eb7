"""What the pipeline holds before a commit: the contents of the next batch, when that is due, and who waits."""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from logmq.diagnostics.callbacks import call_each
from logmq.storage.calls import PendingCall
from logmq.storage.cluster.formats import ProducerMark
from logmq.storage.cluster.log.plan import CommitBatch, CommitPlan
from logmq.storage.engine import AppendResult
from logmq.storage.producers import BATCHES_REMEMBERED
from logmq.storage.waiters import set_outcome

_GATHERING_S = 0.002
"""How long what comes after a pause waits for the rest: librdkafka sends each partition in a request of its own."""
_STRICT_LINGER_MS = 100
"""A linger of this length or more was chosen to limit the cost, so no producer cuts it short."""


class NextBatch:
    """The appends and changes that are in no batch yet."""

    def __init__(self) -> None:
        self.calls: list[PendingCall] = []
        self.size = 0
        """Of the calls, in bytes."""
        self.taken_count = 0
        """The number of calls that were put into batches."""
        self.changes: list[asyncio.Future[None]] = []
        """These complete when the batch is committed."""
        self.joining: list[Callable[[], None]] = []
        """Callbacks that append just before the batch is made."""
        self.is_requested = False
        """Whether one of them needs that batch."""
        self._trims: dict[int, int] = {}
        self._drops: list[int] = []
        self._skips: dict[int, int] = {}
        self._marks: list[ProducerMark] = []

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to commit."""
        return not (self.calls or self.changes)

    def add(self, call: PendingCall) -> None:
        """Add a call's appends to those that wait for the next batch."""
        self.calls.append(call)
        self.size += call.size

    def change(
        self, trims: Mapping[int, int], drops: Sequence[int], skips: Mapping[int, int], marks: Sequence[ProducerMark]
    ) -> None:
        """Add trims, drops and skips, by log id, and the marks of producers to the next batch."""
        for log_id, offset in trims.items():
            self._trims[log_id] = max(offset, self._trims.get(log_id, 0))
        for log_id, offset in skips.items():
            self._skips[log_id] = max(offset, self._skips.get(log_id, 0))
        self._drops += drops
        self._marks += marks

    def call_joining(self) -> None:
        """Run the callbacks in `joining` once, so that their appends become part of the next batch."""
        joining = self.joining
        self.joining = []
        self.is_requested = False
        call_each(joining)

    def take(self, plan: CommitPlan, name: str, now_ms: int, size_max: int) -> CommitBatch:
        """Make a batch of all changes, and of the oldest calls that fit into `size_max` bytes.

        The first call is taken even if it is larger. The remaining calls wait for the next batch.
        """
        calls = self._take_calls(size_max)
        batch = plan.batch(calls, self._trims, self._drops, self.changes, name, now_ms, self._skips, self._marks)
        self._trims, self._drops, self.changes, self._skips, self._marks = {}, [], [], {}, []
        return batch

    def _take_calls(self, size_max: int) -> list[PendingCall]:
        """Remove and return the oldest calls that fit into `size_max` bytes, and always the first call."""
        size = count = 0
        for call in self.calls:
            if count and size + call.size > size_max:
                break
            size += call.size
            count += 1
        calls, self.calls = self.calls[:count], self.calls[count:]
        self.taken_count += count
        self.size -= size
        return calls


class Linger:
    """The least time between two batches, and the timer for the next one."""

    def __init__(self, linger_ms: int) -> None:
        self.is_strict = linger_ms >= _STRICT_LINGER_MS
        self._linger_s = linger_ms / 1000
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._due_s = self._loop.time()
        self._was_full = False

    def begin(self, *, was_full: bool) -> None:
        """Start the linger after a batch has been made. `was_full` says whether that batch filled an object."""
        self._due_s = self._loop.time() + self._linger_s
        self._was_full = was_full

    def left_s(self) -> float:
        """Return the seconds until the linger ends, or 0 if the last batch filled an object."""
        return 0 if self._was_full else max(0.0, self._due_s - self._loop.time())

    def call_at_end(self, flush: Callable[[], None]) -> None:
        """Set the timer to call `flush` when the linger ends, unless the timer is already set.

        If the linger is already over, the timer still waits a moment, so that related requests can arrive.
        """
        if self._timer is None:
            gathered_s = self._loop.time() + min(_GATHERING_S, self._linger_s)
            self._timer = self._loop.call_at(max(self._due_s, gathered_s), flush)

    def cut_short(self, flush: Callable[[], None]) -> None:
        """End the linger early: call `flush` as soon as the event loop has finished its current turn."""
        self.cancel()
        self._timer = self._loop.call_later(0, flush)

    def cancel(self) -> None:
        """Clear the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


class UnansweredCalls:
    """Counts the calls that wait for their results, and holds back further ones."""

    def __init__(self, size_max: int, refusal_size: int) -> None:
        """Backpressure begins at `size_max` bytes."""
        self.size = 0
        self.count = 0
        self.blocked_count = 0
        """Idempotent producers with as many calls as they may have in flight."""
        self._size_max = size_max
        self._refusal_size = refusal_size
        self._by_producer: Counter[int] = Counter()
        self._capacity: asyncio.Future[None] | None = None

    @property
    def is_overfull(self) -> bool:
        """Whether backpressure was not enough, so that further calls are refused."""
        return self.size >= self._refusal_size

    def add(self, call: PendingCall) -> None:
        """Count a new call."""
        self.size += call.size
        self.count += 1
        for producer in _producers_of(call):
            self._by_producer[producer] += 1
            self.blocked_count += self._by_producer[producer] == BATCHES_REMEMBERED

    def answer(self, call: PendingCall, results: list[AppendResult]) -> None:
        """Give a call its results and stop counting the call, unless `Pipeline.give_up` has already answered it."""
        if call.done():
            return
        self.size -= call.size
        self.count -= 1
        for producer in _producers_of(call):
            self.blocked_count -= self._by_producer[producer] == BATCHES_REMEMBERED
            self._by_producer[producer] -= 1
            if not self._by_producer[producer]:
                del self._by_producer[producer]
        call.complete(results)

    def backpressure(self) -> asyncio.Future[None] | None:
        """None while the unanswered calls are below their limit in bytes; otherwise a future to wait for."""
        if self.size < self._size_max:
            return None
        if self._capacity is None:
            self._capacity = asyncio.get_running_loop().create_future()
        return self._capacity

    def release(self) -> None:
        """End the backpressure."""
        if self._capacity is not None:
            capacity, self._capacity = self._capacity, None
            set_outcome(capacity, None, None)


def _producers_of(call: PendingCall) -> set[int]:
    """Return the ids of the idempotent producers that have appends in a call."""
    return {append.producer.producer_id for append in call.appends if append.producer is not None}
