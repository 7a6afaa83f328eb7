"""Messages that are sent without waiting for each, with bounded memory and an exact account of what was stored."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from logmq.api.arguments.values import Envelope, Outgoing, key_bytes
from logmq.api.buffer import _Stored
from logmq.api.codec.chunks import Chunk, bodies_of
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.sending.runs import count_below, count_in, give_numbers, numbers_in
from logmq.api.sending.sender import Sender
from logmq.api.sending.yielded import Yielded
from logmq.api.waiting import Changes
from logmq.client.errors import OutcomeUnknown, SendError
from logmq.limits import KIB, MIB
from logmq.runtime.clock import SYSTEM_CLOCK

_CHUNK_SIZE = 256 * KIB
"""The caller hands its messages to the sender when they have this size, or after `_LINGER_S`."""
_LINGER_S = 0.005
_TICK_S = 0.0005
"""Messages within this time share one reading of the date, which costs a tenth as much as a whole message."""
_UNANSWERED_SIZE_MAX = 3 * MIB
_CHUNK_COUNT_MAX = 1000
_OVERHEAD_SIZE = 150
"""The memory that a message takes beside its bytes."""


@dataclass(eq=False, slots=True)
class _Flush:
    """A wait for the messages with numbers below `end`."""

    end: int
    unanswered_count: int


class SendBuffer:
    """Collects messages for the sender, and keeps track of their outcomes. Only adding is thread-safe.

    `call_soon` runs a function on the loop. The buffer is in `unfinished` while it has something to send or to report.
    No message after one that has failed is sent any more, so in each partition the stored ones have no gap.
    """

    def __init__(
        self,
        codec: ValueCodec,
        sender: Sender,
        unfinished: set[SendBuffer],
        call_soon: Callable[[Callable[[], None]], object],
    ) -> None:
        self._codec = codec
        self._now_ms = codec.now_ms
        self._next_tick_s = 0.0
        self._time_ms = 0
        self._topic = codec.topic
        self._sender = sender
        self._unfinished = unfinished
        self._call_soon = call_soon
        self._added: list[Outgoing] = []
        self._yielded: Yielded | None = None
        self._chunk_left = _CHUNK_SIZE
        self._is_lingering = False
        self._chunk_start = self._unanswered_count = 0
        self._flushes: set[_Flush] = set()
        self._changes = Changes()
        self._failure: tuple[int, Exception] | None = None
        self._not_stored: set[int] = set()
        self._unknown: set[int] = set()
        self.taken_count = 0
        self.error: SendError | None = None
        """The failure, once it has been raised."""
        self.waiting_since_s = 0.0
        self.is_withdrawn = False

    def add(self, value: Any, key: Any, headers: Any, timestamp: Any, partition: Any) -> bool:
        """Take one message, with the arguments of `send`.

        Returns whether the caller must wait for `drain` before it goes on.
        Raises: SendError, TypeError, ValueError.
        """
        if self.error is not None:
            raise self.error
        if (now_s := SYSTEM_CLOCK.monotonic()) >= self._next_tick_s:
            self._tick(now_s)
        message = self._codec.outgoing(self, self._time_ms, value, key, headers, timestamp, partition)
        self._added.append(message)
        self._chunk_left -= len(message.body) + _OVERHEAD_SIZE
        return self._announce()

    def add_each(self, values: Iterable[Any], key_of: Callable[[Any], Any], envelope: Envelope) -> bool:
        """Take values one by one, as many as fit. A buffer that takes values in this way has only one `envelope`.

        Each message is on its way before the next value is asked for, so `values` may be slow.

        Returns False if the values have ended, and True if the caller must wait for `drain` before it goes on.
        Raises: SendError; the error of a wrong value, after the values before that value have been taken.
        """
        if self.error is not None:
            raise self.error
        if (yielded := self._yielded) is None:
            yielded = self._yielded = Yielded(envelope)

        encode = self._codec.conversions.encode
        fixed_size = len(envelope.headers) + _OVERHEAD_SIZE
        for value in values:
            key = key_bytes(key_of(value))
            encoded = None if value is None else encode(value)
            if (now_s := SYSTEM_CLOCK.monotonic()) >= self._next_tick_s:
                self._tick(now_s)
            yielded.keys.append(key)
            yielded.values.append(encoded)
            yielded.times_ms.append(self._time_ms)
            self._chunk_left -= len(key or b"") + len(encoded or b"") + fixed_size
            if self._announce():
                return True
        return False

    def add_from(self, values: Sequence[Any], start: int, key: Any, envelope: Envelope) -> tuple[int, bool]:
        """Take a chunk of the values from the index `start` on, as one run. `key` is that of `send_many`.

        Returns the index of the next value, and whether the caller must wait for `drain` before it goes on.
        Raises: as `add_each`.
        """
        if self.error is not None:
            raise self.error
        self._tick(SYSTEM_CLOCK.monotonic())
        chunk = Chunk(
            self._codec.conversions,
            values[start : start + _CHUNK_COUNT_MAX],
            key,
            size_max=self._chunk_left,
            fixed_size=len(envelope.headers) + _OVERHEAD_SIZE,
        )

        must_wait = False
        if bodies := bodies_of(chunk.keys, chunk.values, envelope.headers):
            self._added.append(envelope.run(self, chunk.keys, bodies, self._time_ms))
            self._chunk_left -= chunk.size
            must_wait = self._announce()
        chunk.raise_refusal()
        return start + len(bodies), must_wait

    async def add_all(self, values: Sequence[Any], key: Any, envelope: Envelope) -> None:
        """On the event loop, take all these values, and wait while too many are unanswered. Raises: as `add_each`."""
        start = 0
        while start < len(values):
            start, must_wait = self.add_from(values, start, key, envelope)
            if must_wait:
                await self.drain()

    async def drain(self) -> None:
        """Send what was added, and wait while too much is unanswered. Raises: SendError."""
        size = _CHUNK_SIZE - self._chunk_left
        self._chunk_left = _CHUNK_SIZE
        self._hand_over()
        count = self.taken_count - self._chunk_start
        self._chunk_start = self.taken_count
        count_max = count * _UNANSWERED_SIZE_MAX // max(size, _CHUNK_SIZE)  # if all were like these
        await asyncio.sleep(0)  # a caller on this loop may never wait for anything else
        await self._changes.until(lambda: self._unanswered_count <= count_max)
        if self._failure is not None or self._sender.is_closing:
            await self.flush()

    async def flush(self) -> None:
        """Wait until everything that was added is durable. Raises: SendError."""
        self._hand_over()
        flush = _Flush(self.taken_count, self._unanswered_count)
        self._flushes.add(flush)
        try:
            await self._changes.until(lambda: not flush.unanswered_count)  # others may go on adding
        finally:
            self._flushes.discard(flush)
        if self._failure is not None:
            await self._changes.until(lambda: not self._unanswered_count)
            self._unfinished.discard(self)
            number, cause = self._failure  # perhaps an earlier message by now
            stored = _Stored(self.taken_count, frozenset(self._not_stored | self._unknown))
            self.error = SendError(number, cause, stored, frozenset(self._unknown))
            raise self.error from cause

    def abandon(self) -> None:
        """At the end of the buffer's block: if that was interrupted, closing the client does not wait for the rest."""
        if self._has_added or self._unanswered_count:
            self._unfinished.discard(self)
            self._unfinished = set()

    def withdraw(self) -> None:
        """At the end of `send_many`: if it was interrupted, what has not been sent yet is never sent."""
        self.error = None  # its traceback leads back here, and that cycle would keep the caller's frames
        self._added.clear()
        self._yielded = None
        if self._unanswered_count:
            self.is_withdrawn = True
            self._sender.drop_withdrawn()

    @property
    def _has_added(self) -> bool:
        """Whether there are messages that the sender does not have yet."""
        return bool(self._added or (self._yielded is not None and self._yielded.times_ms))

    def _tick(self, now_s: float) -> None:
        """Read the date for the messages of the next `_TICK_S`."""
        self._time_ms = self._now_ms()
        self._next_tick_s = now_s + _TICK_S

    def _announce(self) -> bool:
        """Make sure that the messages that were just added get sent, even if no more follow.

        Returns whether the caller must wait for `drain`. That looks at `is_closing` last. In this order, either closing
        finds the messages, or the caller finds that the client is closing.
        """
        self._unfinished.add(self)
        if not self._is_lingering:
            self._is_lingering = True
            try:
                self._call_soon(self._linger)
            except BaseException:  # the client is closed, which the next message must find out too
                self._is_lingering = False
                raise
        return self._chunk_left < 0 or self._sender.is_closing

    def _linger(self) -> None:
        asyncio.get_running_loop().call_later(_LINGER_S, self._stop_lingering)

    def _stop_lingering(self) -> None:
        self._is_lingering = False
        self._hand_over()

    def _hand_over(self) -> None:
        messages = self._added[:]
        del self._added[: len(messages)]  # another thread may have added more
        if self._yielded is not None:
            messages += self._yielded.take(self)

        start = self.taken_count
        self.taken_count = give_numbers(messages, start)

        if self._failure is not None:
            self._not_stored.update(numbers_in(messages))
        elif messages:
            self._unfinished.add(self)
            if not self._unanswered_count:
                self.waiting_since_s = asyncio.get_running_loop().time()
            self._unanswered_count += self.taken_count - start
            self._sender.submit(self._topic, messages)
        else:
            self._answered(())

    def stored(self, messages: Sequence[Outgoing], partition: int, first_offset: int, time_ms: int | None) -> None:
        """Count these messages as answered, which may complete a flush."""
        self._answered(messages)

    def failed(self, messages: Sequence[Outgoing], error: Exception) -> None:
        """Note the failure, and withdraw the later messages that have not been sent."""
        if isinstance(error, OutcomeUnknown):
            self._unknown.update(numbers_in(messages))
        else:
            self._not_stored.update(numbers_in(messages))

        unsent = []
        number = numbers_in(messages[:1])[0]
        if self._failure is None or number < self._failure[0]:
            self._failure = (number, error)
            self._chunk_left = -1
            unsent = self._sender.withdraw(self, after=number)
        self._not_stored.update(numbers_in(unsent))
        self._answered([*messages, *unsent])

    def _answered(self, messages: Sequence[Outgoing]) -> None:
        self._unanswered_count -= count_in(messages)
        for flush in self._flushes:
            flush.unanswered_count -= count_below(messages, flush.end)
        if not self._unanswered_count and self._failure is None:
            self._unfinished.discard(self)
            if self._has_added:  # looked at last, since another thread may be adding one
                self._unfinished.add(self)
        self._changes.notify()
