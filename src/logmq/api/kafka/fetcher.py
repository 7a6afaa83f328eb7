"""Fetches the same partitions again and again, in a fetch session (KIP-227) if the broker grants one.

In a session, a request names only the partitions whose offsets have moved, and a response has only those with news.
After any failure, the next request names all partitions. `protocols/kafka/fetch_sessions.py` is the broker's side.
"""

from collections.abc import Callable, Collection, Sequence

from msgspec import Struct

from logmq.api.kafka.cluster import Layout
from logmq.api.kafka.fetch import (
    FETCH_KEY,
    FETCH_VERSION,
    NO_SESSION,
    SESSIONLESS_EPOCH,
    FetchResult,
    fetch_request,
    fetch_response,
)
from logmq.api.kafka.link import KafkaLink, Links
from logmq.api.kafka.requests import Code, check
from logmq.wire.kafka_reader import MalformedMessage

_EPOCH_MAX = 2**31 - 1
_LOST_SESSION = frozenset({Code.FETCH_SESSION_ID_NOT_FOUND, Code.INVALID_FETCH_SESSION_EPOCH})


class _Next(Struct, frozen=True):
    """The next request of a session, and the connection, topic id and leader epoch for which it is valid."""

    scope: tuple[KafkaLink, bytes, int]
    session_id: int
    session_epoch: int
    partitions: Collection[int]


class Fetcher:
    """Fetches some partitions of a topic that have the same leader, one request at a time. Not thread-safe."""

    def __init__(
        self,
        links: Links,
        topic: str,
        partitions: Sequence[int],
        offset_of: Callable[[int], int],
        size_max: int,
        *,
        committed_only: bool = True,
        wants_session: bool,
    ) -> None:
        """With a session, it needs the `links` to itself, and an offset may only move after records or an error."""
        self._links = links
        self._topic = topic
        self._partitions = partitions
        self._known = frozenset(partitions)
        self._offset_of = offset_of
        self._size_max = size_max
        self._committed_only = committed_only
        self._first_epoch = 0 if wants_session else SESSIONLESS_EPOCH
        self._next: _Next | None = None
        self._turn = 0

    async def fetch(self, layout: Layout, wait_s: float, timeout_s: float) -> dict[int, FetchResult]:
        """Make one attempt. A partition without a result has no records for now, and its bounds are as they were."""
        leader = layout.leader(self._topic, self._partitions[0])
        link = self._links.open(leader) or await self._links.to(leader, timeout_s + wait_s)
        scope = link, layout.id, layout.epoch
        sent, self._next = self._next, None
        if sent is None or sent.scope != scope:
            sent = _Next(scope, NO_SESSION, self._first_epoch, rotated(self._partitions, self._turn))
            self._turn += 1

        request = fetch_request(
            layout.id,
            layout.epoch,
            [(index, self._offset_of(index)) for index in sent.partitions],
            int(wait_s * 1000),
            self._size_max,
            committed_only=self._committed_only,
            session_id=sent.session_id,
            session_epoch=sent.session_epoch,
        )
        data = await link.exchange(FETCH_KEY, FETCH_VERSION, request, timeout_s + wait_s, wait_s)
        try:
            response = fetch_response(data)
        except MalformedMessage:
            raise link.wrong_protocol() from None

        is_full = sent.session_id == NO_SESSION
        if response.code in _LOST_SESSION and not is_full:
            return await self.fetch(layout, wait_s, timeout_s)
        if response.code:
            check(response.code, f"topic {self._topic!r}")
        results = response.results
        if not self._known.issuperset(results) or (is_full and len(results) < len(self._known)):
            raise link.wrong_protocol()

        if response.session_id != NO_SESSION and not any(result.code for result in results.values()):
            moving = [index for index, result in results.items() if result.records]
            self._next = _Next(scope, response.session_id, sent.session_epoch % _EPOCH_MAX + 1, moving)
        return results


def rotated(partitions: Sequence[int], turn: int) -> list[int]:
    """The partitions in an order in which each comes first in its turn, since that one may fill the whole response."""
    first = turn % len(partitions)
    return [*partitions[first:], *partitions[:first]]
