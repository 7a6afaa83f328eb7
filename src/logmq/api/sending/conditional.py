"""Sends messages with a condition, and repeats them until the broker has said whether they are stored.

A conflict uses up no sequence number, so such sends cannot share one producer's sequence as others do. Instead each
borrows a producer id, and uses its next epoch. The broker recognizes a repetition by these two.

They have connections of their own, since the broker may take a while to judge them.
"""

import asyncio

from logmq.api.arguments.conditions import DatedReceipt
from logmq.api.arguments.values import Single
from logmq.api.kafka.append_if import AppendRequests, size_of
from logmq.api.kafka.batches import ClientProducer, encode_batch
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import Links
from logmq.api.kafka.requests import INIT_PRODUCER_ID, check
from logmq.api.kafka.retry import Retry, full_attempt_s, is_in_doubt, is_transient
from logmq.api.record import Receipt
from logmq.api.sending.routing import Route
from logmq.api.sending.sender import REQUEST_LIMIT_RULE
from logmq.client.errors import ClientClosed, OutcomeUnknown, ServerError, TimedOut, refusal_of
from logmq.errors import Conflict, LogMQError, MessageTooLarge
from logmq.limits import CONDITIONAL_APPENDS_MAX
from logmq.runtime.background import Tasks
from logmq.wire.conditions import (
    AppendOutcome,
    Condition,
    ConditionalAppend,
    EndsAt,
    LastIs,
    Stored,
)
from logmq.wire.failures import error_of
from logmq.wire.protocol import PLAIN_REQUEST_SIZE_MAX

_CONCURRENCY_MAX = 8 * CONDITIONAL_APPENDS_MAX
"""As many as a broker carries out for one connection. Each needs a producer id, which partitions remember for a day."""
_EPOCH_MAX = 0x7FFE


class ConditionalSender:
    """The conditional sends of a session. Not thread-safe."""

    def __init__(self, cluster: ClusterClient, opening: Tasks) -> None:
        """Sends wait for the feeds that are `opening`."""
        self._cluster = cluster
        self._opening = opening
        self._loop = asyncio.get_running_loop()
        self._links = Links(cluster.watchdog, disconnect_after_s=full_attempt_s(cluster.timeout_s))
        self._routes: dict[str, tuple[Route, asyncio.Lock]] = {}
        self._slots = asyncio.Semaphore(_CONCURRENCY_MAX)
        self._idle_producers: list[ClientProducer] = []
        self._requests = AppendRequests()
        self._running: set[asyncio.Future[None]] = set()
        self._is_closed = False

    async def send(self, topic: str, messages: list[Single], condition: Condition) -> Receipt:
        """Store messages, at least one, if the condition holds. Returns the place of the last one.

        Raises: Conflict, TimedOut, OutcomeUnknown, ServerError.
        """
        ended = self._loop.create_future()
        self._running.add(ended)
        try:
            await self._opening.wait()
            retry = self._cluster.retry(f"send to {topic}")
            async with self._slots:
                stored = await self._send(topic, messages, condition, retry)
        finally:
            self._running.discard(ended)
            ended.set_result(None)

        receipt = DatedReceipt(stored.partition, stored.offsets[-1])
        receipt.timestamp_ms = stored.timestamp_ms
        receipt._seen = stored.seen_after(condition)
        return receipt

    async def close(self, *, flush: bool) -> None:
        """Close the connections; with `flush`, after the sends in progress."""
        if flush and self._running:
            await asyncio.wait(self._running)
        self._is_closed = True
        self._links.close()
        await self._requests.wait()

    async def _send(self, topic: str, messages: list[Single], condition: Condition, retry: Retry) -> Stored:
        producer = self._idle_producers.pop() if self._idle_producers else await retry.run(self._new_producer)
        if topic not in self._routes:
            self._routes[topic] = Route(self._cluster, topic, is_guess=True), asyncio.Lock()
        route, refreshing = self._routes[topic]

        async def attempt(timeout_s: float) -> Stored:
            if self._is_closed:
                raise ClientClosed
            try:
                if not route.can_place(messages):
                    async with refreshing:
                        if not route.can_place(messages):
                            await route.refresh(timeout_s)
                return await self._attempt(route, messages, condition, producer, retry)
            except LogMQError as error:
                if is_transient(error):
                    route.expire()
                raise

        try:
            return await retry.run(attempt)
        except LogMQError as error:
            if isinstance(error, TimedOut) or not retry.in_doubt:
                raise
            if await self._is_certain(error, route, condition, retry):
                raise
            raise OutcomeUnknown(
                f"the answer was lost, so the message may be stored; a retry failed: {error}"
            ) from error
        finally:
            if producer.epoch < _EPOCH_MAX:
                self._idle_producers.append(ClientProducer(producer.id, producer.epoch + 1))

    async def _is_certain(self, error: LogMQError, route: Route, condition: Condition, retry: Retry) -> bool:
        """Whether the error of a repetition proves that no earlier attempt was stored.

        A plain topic does not store who sent a message, so after a crash it may conflict with the sender's own.
        """
        if not isinstance(error, Conflict):
            return False
        if isinstance(condition, EndsAt) and route.may_be_plain:
            await retry.run(route.refresh_format)
            return not route.may_be_plain
        return True

    async def _new_producer(self, timeout_s: float) -> ClientProducer:
        _, answer = await self._cluster.ask_any(INIT_PRODUCER_ID, {"timeout_ms": 0}, timeout_s)
        check(answer.code, "the producer")
        return ClientProducer(answer.producer_id, answer.epoch)

    async def _attempt(
        self, route: Route, messages: list[Single], condition: Condition, producer: ClientProducer, retry: Retry
    ) -> Stored:
        # The broker chooses the partition. A wrong guess only costs a forwarding within the cluster.
        guess = min(route.place(messages))
        if isinstance(condition, LastIs):
            guess = condition.partition
        leader = route.layout.leader(route.topic, guess if guess < route.partition_count else 0)

        times_ms = [message.timestamp_ms for message in messages]
        batch = encode_batch([message.body for message in messages], times_ms, producer, 0, transactional=False)
        has_chosen_times = any(message.has_chosen_time for message in messages)
        append = ConditionalAppend(route.topic, messages[0].partition, condition, batch, has_chosen_times)
        self._check_size(size_of(append))

        link = await self._links.to(leader, retry.attempt_in_time_s)
        try:
            return _stored(await self._requests.submit(link, append, retry.attempt_in_time_s))
        except LogMQError as error:
            retry.in_doubt |= is_in_doubt(error)
            raise

    def _check_size(self, size: int) -> None:
        """Refuse a request at which the broker would close the connection. Raises: MessageTooLarge."""
        limit, rule = min(
            (self._cluster.request_limit, REQUEST_LIMIT_RULE),
            (PLAIN_REQUEST_SIZE_MAX, "messages with a condition can have at most {} together"),
        )
        if size > limit:
            raise ServerError("MESSAGE_TOO_LARGE", str(MessageTooLarge(size, limit, rule)))


def _stored(outcome: AppendOutcome) -> Stored:
    """The place at which a conditional append was stored. Raises: Conflict or ServerError, if it was refused."""
    if outcome.stored is not None:
        return outcome.stored
    assert outcome.error is not None
    error = error_of(outcome.error)
    raise error if isinstance(error, Conflict) else refusal_of(outcome.error.kinds, outcome.error.sentence)
