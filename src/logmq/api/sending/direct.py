"""The first attempt at a blocking `send`, on the caller's own thread (kafka/direct_link.py).

The caller borrows the partition's producer id and sequence number, and sends its one batch in flight. Other messages
wait behind that as usual. If the attempt fails, is interrupted or keeps them waiting, the event loop takes it over.
"""

import asyncio
import struct
import time
from contextlib import suppress
from functools import partial
from threading import get_ident

from logmq.api.arguments.conditions import receipt_of
from logmq.api.kafka.batches import compress_batch, encode_batch
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.direct_link import DirectLink, DirectLinks
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, ProduceResult, produce_results
from logmq.api.record import Receipt
from logmq.api.sending.calls import AwaitedSend, DirectAttempt
from logmq.api.sending.numbering import Numbering
from logmq.api.sending.partition_queue import PartitionQueue
from logmq.api.sending.routing import Route
from logmq.api.sending.sender import Sender
from logmq.client.errors import CannotConnect, ConnectionLost
from logmq.records.batches import Compression
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.wire.kafka_reader import MalformedMessage

_TAKE_OVER_S = 0.25
"""How long messages wait for a direct attempt, whose thread may be stuck in a signal handler, before it is repeated."""
_POLL_S = 0.005
_REQUEST_OVERHEAD_SIZE = 512
"""More than a request adds to the key, value and headers of one message, with the longest name of a topic."""
_HANDOVER_MAX_S = 1.0


class DirectSender(Sender):
    """A sender that lends idle partitions to blocking callers. `send` and `wait_for_other_thread` are thread-safe."""

    def __init__(self, cluster: ClusterClient, routes: dict[str, Route], held_by: Tasks, codec: Compression) -> None:
        super().__init__(cluster, routes, held_by, codec)
        self._held_by = held_by
        self._blocked: dict[PartitionQueue, asyncio.Handle] = {}
        """The busy queues that wait for a direct attempt, each with the timer that ends the wait."""
        self._current: DirectAttempt | None = None
        """The attempt that is under way here, or on its way to the event loop."""
        self.links = DirectLinks(cluster.watchdog)

    def send(self, attempt: DirectAttempt) -> Receipt | None:
        """Try to send a message on the caller's thread, and return its receipt once it is stored.

        Returns None if the event loop has to send the message instead: it has to wait for something, or the attempt has
        failed. In the second case, the attempt's `failure` is set.
        """
        if (route := self._routes.get(attempt.topic)) is None or self._held_by:
            return None
        attempt.thread = get_ident()
        if (current := self._current) is not None and current.thread == attempt.thread:
            current.is_suspended = True
        if attempt.message.key is not None:  # first, since a version that is too old is only refused
            attempt.layout_version = route.layout_version
        if self._placer.unplaced or self._busy or (partition := route.partition_of(attempt.message)) is None:
            return None
        if len(attempt.message.body) + _REQUEST_OVERHEAD_SIZE > self._cluster.request_limit:
            return None
        twin = self._cluster.links.open(route.leader(partition))
        return self.links.attempt(twin, partial(self._send_on, attempt, partition))

    def _send_on(self, attempt: DirectAttempt, partition: int, link: DirectLink) -> Receipt | None:
        """Send one message on a direct link, with the partition's next sequence number, and return its receipt.

        Returns None if the partition is in use or has no producer yet, or if the attempt has failed.
        """
        attempt.began_s = monotonic()
        queue = self._queues.get((attempt.topic, partition))
        if queue is None or queue in self._busy:
            return None
        numbering = queue.numbering
        attempt.partition = partition
        if numbering.claim(attempt) is not attempt:
            return None
        if numbering.producer is None:
            self._give_back(queue, numbering)
            return None

        self._current = attempt
        queue.route.turn += 1
        if (receipt := self._produce(link, attempt, partition, numbering)) is None:
            self.links.rest()
            return None
        numbering.advance(1)
        self._give_back(queue, numbering)
        self._current = None
        return receipt

    def _give_back(self, queue: PartitionQueue, numbering: Numbering) -> None:
        """Release the numbering that an attempt has claimed, and let the messages behind it go on."""
        numbering.release()
        if queue in self._busy:
            with suppress(RuntimeError):  # the client has been closed
                self._loop.call_soon_threadsafe(self._unblock, queue)

    def wait_for_other_thread(self) -> None:
        """Block until another thread's send has its answer, or has reached the event loop. Call it before closing."""
        attempt = self._current
        if attempt is None or attempt.thread == get_ident():
            return
        deadline_s = monotonic() + self._attempt_s + _HANDOVER_MAX_S
        while attempt is self._current and monotonic() < deadline_s:
            time.sleep(_POLL_S)

    def _produce(
        self, link: DirectLink, attempt: DirectAttempt, partition: int, numbering: Numbering
    ) -> Receipt | None:
        """Send the message and return its receipt. After a failure, note that in the attempt and return None."""
        assert numbering.producer is not None
        message = attempt.message
        key = (attempt.topic, partition)
        prepared = self._queues[key].prepared
        sequence = numbering.sequence
        batch = encode_batch([message.body], [message.timestamp_ms], numbering.producer, sequence, transactional=False)
        original_size = len(batch)
        if self.codec:
            batch = compress_batch(batch, self.codec)
        request = prepared.request(batch, original_size, attempt.layout_version, is_follow_up=message.is_follow_up)

        try:
            link.connected(self._attempt_s)
            attempt.sequence = sequence
            response = link.exchange(PRODUCE_KEY, PRODUCE_VERSION, request, self._attempt_s, key)
            if (stored := prepared.stored(response)) is not None:
                return receipt_of(message, partition, *stored)
            attempt.failure = produce_results(response)[0]
        except (CannotConnect, ConnectionLost) as error:
            attempt.failure = error
        except MalformedMessage, struct.error:
            attempt.failure = link.malformed()
        return None

    # -- on the event loop ---------------------------------------------------------------------------------------------

    async def close(self) -> None:
        """Fail what is still under way, including the messages that wait for a direct attempt."""
        while self._blocked:
            self._blocked.popitem()[1].cancel()
        await super().close()

    def forget(self, attempt: DirectAttempt) -> None:
        """Note that an attempt has reached the event loop."""
        if self._current is attempt:
            self._current = None

    def take_over(self, attempt: DirectAttempt) -> None:
        """Continue a caller's direct attempt on the event loop, with the same sequence number and deadline.

        The outcome goes to `attempt.awaited`. If the attempt no longer holds its partition's numbering, this only lets
        the waiting messages go on.
        """
        queue = self._queue_of(attempt)
        lent = queue.numbering
        if lent.user is not attempt or lent.producer is None or self._is_closed:
            self._unblock(queue)
            return
        if queue in self._blocked:
            self._blocked.pop(queue).cancel()
        elif queue in self._ready:
            self._ready.remove(queue)
        self._busy.add(queue)

        # The attempt's thread may still be running. It sets `attempt.sequence` before it advances the numbering, so
        # they are read in the opposite order. And it keeps the old numbering, where it can do no harm.
        numbering = Numbering(lent.producer, lent.sequence)
        if attempt.sequence is not None:
            numbering.sequence = attempt.sequence
        numbering.claim(self)
        queue.numbering = numbering

        retry = queue.retry = self._cluster.retry(f"send to {queue}")
        retry.began_s -= monotonic() - attempt.began_s
        retry.in_doubt = attempt.is_in_doubt
        awaited = attempt.awaited = attempt.message.owner = AwaitedSend(loop=self._loop)
        awaited.waiting_since_s = retry.began_s
        queue.layout_version = attempt.layout_version or queue.layout_version
        queue.unsent.insert(0, attempt.message)
        queue.seal(lent.producer, size_max=0, transactional=False)  # the same batch, with just this message

        if (failure := attempt.failure) is None:
            self._schedule(queue)
        elif isinstance(failure, ProduceResult):
            self._answered([queue], {queue: failure})
        else:
            self._attempted([queue], {queue: failure})
        self._loop.call_soon(self._expire)  # which sets the timer

    def abandon(self, attempt: DirectAttempt) -> None:
        """End an attempt whose caller was interrupted.

        If it was in flight, it is repeated once on the shared connection. That puts it ahead of later transactions too,
        which have other producer ids.
        """
        self.forget(attempt)
        queue = self._queue_of(attempt)
        if attempt.sequence is None and queue.numbering.user is attempt:  # it was never sent
            queue.numbering.release()
        self.take_over(attempt)
        if attempt.awaited is not None:
            attempt.awaited.is_withdrawn = True
            self.drop_withdrawn()

    def _queue_of(self, attempt: DirectAttempt) -> PartitionQueue:
        """The queue of unsent messages for the partition to which an attempt was sent."""
        assert attempt.partition is not None
        return self._queues[attempt.topic, attempt.partition]

    def _claim(self, queue: PartitionQueue) -> bool:
        """Claim a partition's numbering for the event loop, and return whether that has succeeded.

        If a direct attempt has the numbering, the partition waits a while for that attempt, and then takes it over.
        """
        if isinstance(user := queue.numbering.claim(self), DirectAttempt):
            wait_s = 0 if user.is_suspended else min(_TAKE_OVER_S, self._cluster.timeout_s / 4)
            self._blocked[queue] = self._loop.call_later(wait_s, self.take_over, user)
        return user is self

    def _unblock(self, queue: PartitionQueue) -> None:
        """Schedule the messages of a partition that were waiting for a direct attempt, if there are any."""
        if (timer := self._blocked.pop(queue, None)) is not None:
            timer.cancel()
            self._schedule(queue)
