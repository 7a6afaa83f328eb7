"""The first attempt at a blocking `send`, on the caller's own thread (kafka/direct_link.py).

It borrows the partition's producer id and sequence number from the event loop's sender, so the broker keeps the
messages of both in order. Unless the attempt succeeds, the sender takes it over.
"""

from __future__ import annotations

import struct
import time
from threading import get_ident

from logmq.api.kafka.batches import compress_batch, encode_batch
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.direct_link import DirectLink, DirectLinks
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, PreparedProduce, produce_results
from logmq.api.kafka.retry import full_attempt_s
from logmq.api.record import Receipt
from logmq.api.sending.calls import DirectAttempt
from logmq.api.sending.numbering import Numbering
from logmq.api.sending.routing import Route
from logmq.api.sending.sender import Sender
from logmq.client.errors import CannotConnect, ConnectionLost
from logmq.runtime.clock import monotonic
from logmq.wire.kafka_reader import MalformedMessage

_POLL_S = 0.005
_HANDOVER_MAX_S = 1.0


class DirectSender:
    """Sends one message at a time. Create it on the event loop; then it is thread-safe."""

    def __init__(self, cluster: ClusterClient, sender: Sender) -> None:
        self._cluster = cluster
        self._sender = sender
        self._timeout_s = full_attempt_s(cluster.timeout_s)
        self._prepared: dict[tuple[str, int], PreparedProduce] = {}
        self._current: DirectAttempt | None = None
        """The attempt that is under way here, or on its way to the event loop."""
        self.links = DirectLinks(cluster.watchdog)

    def send(self, route: Route, attempt: DirectAttempt) -> Receipt | None:
        """Make the attempt, unless the message has to wait for something. If it fails, its `failure` is set."""
        attempt.thread = get_ident()
        if (current := self._current) is not None and current.thread == attempt.thread:
            current.is_suspended = True
        if attempt.message.key is not None:  # first, since a version that is too old is only refused
            attempt.layout_version = route.layout_version
        if not self._sender.is_idle or (partition := route.partition_of(attempt.message)) is None:
            return None
        if (link := self.links.acquire(self._cluster.links.open(route.leader(partition)))) is None:
            return None
        try:
            attempt.began_s = monotonic()
            if (numbering := self._sender.lend(attempt, partition)) is None:
                return None
            self._current = attempt
            route.turn += 1
            if (offset := self._produce(link, attempt, partition, numbering)) is None:
                self.links.rest()
                return None
            numbering.advance(1)
            self._sender.give_back(attempt, numbering)
            self._current = None
            return Receipt(partition, offset)
        finally:
            self.links.release()

    def forget(self, attempt: DirectAttempt) -> None:
        """Note that an attempt has reached the event loop."""
        if self._current is attempt:
            self._current = None

    def wait_for_other_thread(self) -> None:
        """Block until another thread's send has its answer, or has reached the event loop. Call it before closing."""
        attempt = self._current
        if attempt is None or attempt.thread == get_ident():
            return
        deadline_s = monotonic() + self._timeout_s + _HANDOVER_MAX_S
        while attempt is self._current and monotonic() < deadline_s:
            time.sleep(_POLL_S)

    def _produce(self, link: DirectLink, attempt: DirectAttempt, partition: int, numbering: Numbering) -> int | None:
        """The offset of the message; None after a failure."""
        assert numbering.producer is not None
        message = attempt.message
        key = (attempt.topic, partition)
        if (prepared := self._prepared.get(key)) is None:
            prepared = self._prepared[key] = PreparedProduce(attempt.topic, partition, self._timeout_s)
        sequence = numbering.sequence
        batch = encode_batch([message.body], [message.timestamp_ms], numbering.producer, sequence, transactional=False)
        original_size = len(batch)
        if self._sender.codec:
            batch = compress_batch(batch, self._sender.codec)
        request = prepared.request(batch, original_size, attempt.layout_version, is_follow_up=message.is_follow_up)

        try:
            link.connected(self._timeout_s)
            attempt.sequence = sequence
            response = link.exchange(PRODUCE_KEY, PRODUCE_VERSION, request, self._timeout_s, key)
        except (CannotConnect, ConnectionLost) as error:
            attempt.failure = error
            return None

        try:
            if (offset := prepared.stored_offset(response)) is not None:
                return offset
            attempt.failure = produce_results(response)[0]
        except (MalformedMessage, struct.error):
            attempt.failure = link.malformed()
        return None
