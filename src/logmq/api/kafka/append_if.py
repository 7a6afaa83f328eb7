"""Gathers conditional appends into AppendIf requests (`wire/conditions.py`), so that they share commits."""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from logmq.api.kafka.link import KafkaLink, decoded
from logmq.errors import LogMQError
from logmq.limits import CONDITIONAL_APPENDS_MAX, MIB
from logmq.runtime.background import Tasks
from logmq.wire.conditions import APPEND_IF, AppendIfRequest, AppendIfResponse, AppendOutcome, ConditionalAppend, EndsAt
from logmq.wire.protocol import PROTOCOL

_IN_FLIGHT_MAX = 2
"""With so many requests in flight on a connection, appends wait for an answer unless they fill another request."""
_REQUEST_SIZE = MIB // 2
"""Appends share a request up to this size."""
_OVERHEAD_SIZE = 1_000
"""What a request adds to a batch and its key, at most."""

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(AppendIfResponse)


class _Attempt(NamedTuple):
    append: ConditionalAppend
    timeout_s: float
    outcome: asyncio.Future[AppendOutcome]


@dataclass(slots=True)
class _Queue:
    """The appends for one connection."""

    waiting: deque[_Attempt] = field(default_factory=deque)
    in_flight_count: int = 0

    def take(self) -> list[_Attempt]:
        """The appends for the next request, without those that were cancelled."""
        group: list[_Attempt] = []
        size = 0
        while self.waiting and len(group) < CONDITIONAL_APPENDS_MAX:
            size += size_of(self.waiting[0].append)
            if group and size > _REQUEST_SIZE:
                break
            if not (attempt := self.waiting.popleft()).outcome.cancelled():
                group.append(attempt)
        return group


class AppendRequests:
    """The requests of one session. Not thread-safe."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._queues: dict[KafkaLink, _Queue] = {}
        self._is_flush_due = False
        self._exchanges = Tasks()

    def submit(self, link: KafkaLink, append: ConditionalAppend, timeout_s: float) -> asyncio.Future[AppendOutcome]:
        """Send an append soon, unless the future is cancelled by then. It may raise ConnectionLost or ServerError."""
        attempt = _Attempt(append, timeout_s, self._loop.create_future())
        if link not in self._queues:
            self._queues[link] = _Queue()
        self._queues[link].waiting.append(attempt)
        self._flush_soon()
        return attempt.outcome

    async def wait(self) -> None:
        """Wait for the requests in flight."""
        await self._exchanges.wait()

    def _flush_soon(self) -> None:
        if not self._is_flush_due:
            self._is_flush_due = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._is_flush_due = False
        for link, queue in list(self._queues.items()):
            while queue.waiting:
                if queue.in_flight_count >= _IN_FLIGHT_MAX and len(queue.waiting) < CONDITIONAL_APPENDS_MAX:
                    break
                if group := queue.take():
                    queue.in_flight_count += 1
                    self._exchanges.start(self._exchange(link, queue, group))
            if not queue.in_flight_count:
                del self._queues[link]

    async def _exchange(self, link: KafkaLink, queue: _Queue, group: Sequence[_Attempt]) -> None:
        """Send one request, and give each of its appends the outcome."""
        body = _ENCODER.encode(AppendIfRequest([one.append for one in group]))
        try:
            response = await link.exchange(APPEND_IF, PROTOCOL, body, min([one.timeout_s for one in group]))
            for one, outcome in zip(group, decoded(_DECODER, response, link.address).outcomes, strict=True):
                if not one.outcome.done():
                    one.outcome.set_result(outcome)
        except LogMQError as error:
            for one in group:
                if not one.outcome.done():
                    one.outcome.set_exception(error)
        finally:
            queue.in_flight_count -= 1
            self._flush_soon()  # after the callers, who may have further appends


def size_of(append: ConditionalAppend) -> int:
    """An upper bound on the size of a request with only this append."""
    key = b"" if isinstance(append.condition, EndsAt) else append.condition.key
    return len(append.batch) + len(key) + _OVERHEAD_SIZE
