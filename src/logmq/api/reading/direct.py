"""The first attempt at a blocking `get`, on the caller's own thread (kafka/direct_link.py). Others use HTTP."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

from msgspec.msgpack import Decoder, Encoder

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.direct_link import DirectLink, DirectLinks
from logmq.api.kafka.link import decoded
from logmq.api.kafka.retry import ATTEMPT_MIN_S, full_attempt_s
from logmq.api.record import Record
from logmq.errors import LogMQError
from logmq.records.records import BatchRecord
from logmq.wire.key_messages import LOOK_UP_KEY, KeyRequest, KeyResponse
from logmq.wire.protocol import PROTOCOL

_ENCODER = Encoder()
KEY_DECODER = Decoder(KeyResponse)
_NO_TIME = -1
_LOOKUPS_BEFORE_CONNECTING = 8


class NeedsHttp(Exception):
    """A lookup on the caller's thread was not possible, has failed, or was declined."""


class DirectReader:
    """Makes the requests of wire/key_messages.py at any broker to which the client is connected. Thread-safe."""

    def __init__(self, cluster: ClusterClient, links: DirectLinks) -> None:
        self._cluster = cluster
        self._links = links
        self._timeout_s = full_attempt_s(cluster.timeout_s)

    def _attempt[T](self, call: Callable[[DirectLink], T]) -> T | None:
        """Run `call` on this thread. None if the event loop has to make the call."""
        return self._links.attempt(self._cluster.links.any_open(), call)

    def _ask[T](self, api: int, request: object, decoder: Decoder[T], link: DirectLink, limit_s: float = inf) -> T:
        """Send a request and decode its response. After `limit_s`, only the direct link is given up."""
        body = _ENCODER.encode(request)
        response = link.exchange(api, PROTOCOL, body, self._timeout_s, fall_back_after_s=limit_s)
        return decoded(decoder, response, link.address)


class DirectLookup(DirectReader):
    """Looks up one key at a time on the caller's thread. Thread-safe."""

    _unconnected_count = 0
    """The lookups without a connection since this request was last answered."""

    def get(self, topic: str, key: bytes) -> Record[Any] | None:
        """The newest message of a key, as `Admin.get` returns it. Raises: NeedsHttp."""
        response = self._attempt(partial(self._ask, LOOK_UP_KEY, KeyRequest(topic, key), KEY_DECODER))
        if response is None or response.is_declined:
            raise NeedsHttp
        self._unconnected_count = 0
        return message_of(topic, response.partition, response.record)

    def should_connect(self) -> bool:
        """Whether to `connect` after a lookup over HTTP. That gets ever rarer, since a port may be HTTP only."""
        if self._cluster.links.any_open() is not None:
            return False
        self._unconnected_count += 1
        return self._unconnected_count >= _LOOKUPS_BEFORE_CONNECTING and self._unconnected_count.bit_count() == 1

    async def connect(self) -> None:
        """Try to open a connection, for a client that does nothing but lookups. For the event loop."""
        with suppress(LogMQError), self._cluster.any_broker() as address:
            link = await self._cluster.links.to(address, ATTEMPT_MIN_S)
            link.keep_alive(self._timeout_s)  # it is used once this is answered, which an HTTP proxy never does


def message_of(topic: str, partition: int, found: BatchRecord | None) -> Record[Any] | None:
    """A key's record, with bytes as its value; None if there is none or it is a tombstone."""
    if found is None or found.value is None:
        return None
    return record_from(topic, partition, found)


def record_from(topic: str, partition: int, found: BatchRecord) -> Record[Any]:
    """A record that came in one of LogMQ's own requests, with bytes as its value."""
    time_ms = None if found.timestamp_ms == _NO_TIME else found.timestamp_ms
    return Record(topic, partition, found.offset, found.value, found.key, found.headers, time_ms, found.offset + 1)
