"""The first attempt at a blocking `send`, on the caller's own thread (kafka/direct_link.py).

It is an idempotent producer of its own, so it shares no sequence numbers with the event loop. If the attempt fails, the
loop repeats the same batch with the same producer id, and the next attempt here gets a new id.
"""

from __future__ import annotations

import struct
import time
from threading import get_ident

from logmq.api.arguments.values import Outgoing
from logmq.api.kafka.batches import ClientProducer, encode_batch
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.direct_link import DirectLink, DirectLinks
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, PreparedProduce, produce_results
from logmq.api.kafka.requests import INIT_PRODUCER_ID
from logmq.api.kafka.retry import full_attempt_s
from logmq.api.record import Receipt
from logmq.api.sending.routing import Route
from logmq.api.sending.sender import SEQUENCE_MASK, FailedAttempt
from logmq.client.errors import CannotConnect, ConnectionLost
from logmq.clock import monotonic

_POLL_S = 0.005
_HANDOVER_MAX_S = 1.0


class DirectSender:
    """Sends one message at a time. Create it on the event loop; then it is thread-safe."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._timeout_s = full_attempt_s(cluster.timeout_s)
        self._producer: ClientProducer | None = None
        """None during an attempt, so that an interruption retires it as a failure does."""
        self._sequences: dict[tuple[str, int], int] = {}
        self._prepared: dict[tuple[str, int], PreparedProduce] = {}
        self.call: tuple[int, Outgoing] | None = None
        """The thread and the message of a send that is under way here, or on its way to the event loop."""
        self.links = DirectLinks(cluster.watchdog)

    def send(self, route: Route, message: Outgoing) -> Receipt | FailedAttempt | None:
        """Make one attempt, unless the message has to wait for something; then return None."""
        partition = route.partition_of(message)
        if partition is None or (link := self.links.acquire(self._cluster.links.open(route.leader(partition)))) is None:
            return None
        try:
            self.call = get_ident(), message
            route.turn += 1
            outcome = self._attempt(link, route, partition, message)
            if type(outcome) is FailedAttempt:
                self.links.rest()
            else:
                self.call = None
            return outcome
        except BaseException:
            self.call = None
            raise
        finally:
            self.links.release()

    def wait_for_other_thread(self) -> None:
        """Block until another thread's send has its answer, or has reached the event loop. Call it before closing."""
        call, deadline_s = self.call, monotonic() + self._timeout_s + _HANDOVER_MAX_S
        while call is not None and call is self.call and call[0] != get_ident() and monotonic() < deadline_s:
            time.sleep(_POLL_S)

    def _attempt(self, link: DirectLink, route: Route, partition: int, message: Outgoing) -> Receipt | FailedAttempt:
        began_s, key = monotonic(), (route.topic, partition)
        producer, self._producer = self._producer, None
        try:
            producer = producer or self._new_producer(link)
        except (CannotConnect, ConnectionLost) as error:
            return FailedAttempt(route, partition, began_s, error)
        sequence = self._sequences.get(key, 0)
        batch = encode_batch([message.body], [message.timestamp_ms], producer, sequence, transactional=False)
        if (prepared := self._prepared.get(key)) is None:
            prepared = self._prepared[key] = PreparedProduce(route.topic, partition, self._timeout_s)
        try:
            response = link.exchange(PRODUCE_KEY, PRODUCE_VERSION, prepared.request(batch), self._timeout_s, key)
            if (offset := prepared.stored_offset(response)) is None:
                return FailedAttempt(route, partition, began_s, produce_results(response)[0], producer, sequence)
        except (CannotConnect, ConnectionLost) as error:
            return FailedAttempt(route, partition, began_s, error, producer, sequence)
        except (IndexError, struct.error):
            return FailedAttempt(route, partition, began_s, link.malformed(), producer, sequence)
        self._sequences[key] = (sequence + 1) & SEQUENCE_MASK
        self._producer = producer
        return Receipt(partition, offset)

    def _new_producer(self, link: DirectLink) -> ClientProducer:
        answer = link.ask(INIT_PRODUCER_ID, {"timeout_ms": 0}, self._timeout_s)
        if answer.code:  # the event loop asks again, and reports the reason
            raise ConnectionLost(f"the broker refused a producer id with Kafka error {answer.code}")
        self._sequences.clear()
        return ClientProducer(answer.producer_id, answer.epoch)
