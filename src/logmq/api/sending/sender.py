"""Sends messages: combines those of a partition into batches, and retries without storing any twice.

Each partition has a queue and at most one batch in flight. What arrives meanwhile, from any thread or task, becomes the
next batch, and the batches for one broker share a request. A batch that is sent again keeps its producer id and
sequence number, by which the broker recognises it (KIP-98).

Calls with different deadlines share these queues. So attempts go on for as long as a queue has messages, and a timer
removes each message when its own time is up: when the timeout has passed both since its call began and since its queue
or the bytes ahead of it last moved. The messages of an interrupted call are removed in the same way.
"""

import asyncio
import struct
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

from logmq.api.arguments.values import Outgoing
from logmq.api.kafka.batches import ClientProducer, compress_batch
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import REQUEST_HEAD_SIZE, KafkaLink
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, ProduceResult, produce_request, produce_results
from logmq.api.kafka.requests import INIT_PRODUCER_ID, Code, check, refusal
from logmq.api.kafka.retry import ATTEMPT_MIN_S, Retry, full_attempt_s, is_in_doubt, is_transient
from logmq.api.sending.partition_queue import (
    NOBODY,
    OWNER,
    PartitionQueue,
    SendListener,
    emptied,
    removed,
    report_failed,
    report_stored,
)
from logmq.api.sending.placing import Placer
from logmq.api.sending.routing import Route
from logmq.api.sending.runs import take_after
from logmq.client.address import Address
from logmq.client.errors import ClientClosed, OutcomeUnknown
from logmq.errors import LogMQError, MessageTooLarge, UnknownPartition
from logmq.limits import KIB, MIB
from logmq.records.batches import Compression
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import PROXY_BYTES_PER_S
from logmq.wire.fencing import TokenRevoked
from logmq.wire.kafka_reader import MalformedMessage
from logmq.wire.refusal_causes import RefusalCause

_BATCH_SIZE_MAX = 768 * KIB
"""Batches are filled up to this size, to stay below the default `max.message.bytes`. A larger message goes alone."""
_INLINE_SIZE_MAX = 64 * KIB
"""Batches with more bytes than this are compressed in later turns of the event loop."""
_REQUEST_SIZE_MAX = 8 * MIB
REQUEST_LIMIT_RULE = "the broker takes requests of at most {} (kafka_request_size_max_bytes)"
_TIMER_MIN_S = 0.02
"""Deadlines are checked no more often than this, since a check looks at every waiting message."""
_CAUSED_BY_A_MESSAGE = frozenset({Code.MESSAGE_TOO_LARGE, Code.INVALID_RECORD, Code.INVALID_TIMESTAMP})
_STALL_S = 0.1
"""A timer that is later than this shows that the event loop was blocked."""


class _Request:
    """A Produce request that is under way, and the `Receiver` of its response."""

    __slots__ = ("_link", "_sender", "queues", "sent")

    def __init__(self, sender: Sender, link: KafkaLink, queues: list[PartitionQueue]) -> None:
        self._sender = sender
        self._link = link
        self.queues = queues
        self.sent: dict[tuple[str, int], PartitionQueue] = {}

    def done(self) -> bool:
        """Whether the response is no longer wanted, because the sender is closed."""
        return self._sender._is_closed

    def set_result(self, response: bytes) -> None:
        """Decode the broker's response, and pass the result for each partition to the sender."""
        try:
            results = self._results_in(response)
        except KeyError, MalformedMessage, struct.error:
            self.set_exception(self._link.wrong_protocol())
        else:
            self._sender._answered(self.queues, results)

    def _results_in(self, response: bytes) -> dict[PartitionQueue, ProduceResult]:
        """Decode a Produce response into the result for each queue whose batch was sent."""
        if len(self.sent) == 1:
            (queue,) = self.sent.values()
            if (stored := queue.prepared.stored(response)) is not None:
                offset, time_ms = stored
                is_plain = time_ms is None
                return {queue: ProduceResult(queue.route.topic, queue.partition, 0, "", offset, time_ms, is_plain)}
        return {self.sent[one.topic, one.partition]: one for one in produce_results(response)}

    def set_exception(self, error: Exception) -> None:
        """End the attempt with an error of the connection. The broker may or may not have stored the batches."""
        for queue in self.sent.values():
            _retry_of(queue).in_doubt = True
            if queue.wait is not None:
                self._sender._note_progress(_retry_of(queue), queue.wait.moved_s)
        self._sender._attempted(self.queues, dict.fromkeys(self.queues, error))


class Sender:
    """Queues, batches and retries the messages of one producer. Not thread-safe.

    Messages wait for the tasks in `held_by` that run when they are submitted.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        routes: dict[str, Route],
        held_by: Tasks,
        codec: Compression,
        transactional_id: str | None = None,
    ) -> None:
        self._cluster = cluster
        self._routes = routes
        self._transactional_id = transactional_id
        self.codec = codec
        self._loop = asyncio.get_running_loop()
        self._tasks = Tasks()
        self._queues: dict[tuple[str, int], PartitionQueue] = {}
        self._timer: asyncio.Handle | None = None
        self._busy: set[PartitionQueue] = set()
        self._placer = Placer(
            cluster, routes, held_by, self._busy, self._enqueue, self._flush_soon, self._expire, self._start
        )
        self._ready: list[PartitionQueue] = []
        """The next `_flush` sends the batches of these queues."""
        self._is_flush_due = False
        self._attempt_s = full_attempt_s(cluster.timeout_s)
        self.is_closing = False
        """Whether the client has begun to close, and so does not wait for messages that are buffered from now on."""
        self._is_closed = False
        self._getting_id = asyncio.Lock()
        self.producer: ClientProducer | None = None
        """The producer id, which is requested when it is needed. A transaction sets its own."""
        self.fencing_tokens: dict[int, bytes] | None = None
        """The token of each partition, if the sender is for one topic and may be fenced off (fencing.py)."""

    def submit(self, topic: str, messages: list[Outgoing]) -> None:
        """Queue messages for sending. The owner of each message is told when it is stored or has failed.

        Ordering: the messages of one partition are stored in the order in which they were submitted.
        """
        if self._is_closed:
            report_failed(messages, ClientClosed())
            return
        if self._timer is None:
            self._set_timer(self._cluster.timeout_s)
        self._placer.add(topic, messages)

    async def warm_up(self, topic: str) -> None:
        """Request a topic's layout and a producer id in advance, so that the first message need not wait for them.

        This does not create the topic, and ignores failures, which a later send reports.
        """
        route = self._routes.setdefault(topic, Route(self._cluster, topic))
        requests = route.refresh(self._attempt_s, create=False), self._new_producer(self._attempt_s)
        await asyncio.gather(*requests, return_exceptions=True)

    def withdraw(self, owner: SendListener, after: int) -> list[Outgoing]:
        """Remove and return an owner's messages that were never sent, of those with a number above `after`."""
        withdrawn: list[Outgoing] = []
        for unsent in [*self._placer.unplaced.values(), *[queue.unsent for queue in self._queues.values()]]:
            withdrawn += take_after(unsent, owner, after)
        return withdrawn

    def drop_withdrawn(self) -> None:
        """Remove the unsent messages of all owners that have set `is_withdrawn` in this turn of the loop."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = self._loop.call_soon(self._expire)

    async def close(self) -> None:
        """Stop sending, and fail all messages: those in flight with OutcomeUnknown, the others with ClientClosed."""
        self._is_closed = True
        self._ready.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        await self._tasks.cancel()
        for queue in list(self._queues.values()):
            report_failed(queue.take(), OutcomeUnknown("the client was closed before the broker answered"))
            report_failed(emptied(queue.unsent), ClientClosed())
        while self._placer.unplaced:
            report_failed(self._placer.unplaced.popitem()[1], ClientClosed())

    def _start(self, work: Coroutine[Any, Any, None], resume: Callable[[], None]) -> None:
        """Run `work` in a background task, and call `resume` if that task is cancelled while the sender is open.

        That happens when `asyncio.run` ends, since it cancels all tasks before the client is closed.
        """

        def ended(task: asyncio.Task[None]) -> None:
            """Call `resume` if something other than `close` has cancelled the task."""
            if task.cancelled() and not self._is_closed:
                resume()

        self._tasks.start(work).add_done_callback(ended)

    # -- deadlines -----------------------------------------------------------------------------------------------------

    def _set_timer(self, delay_s: float) -> None:
        """Check the messages' deadlines in `delay_s` seconds, but not sooner than in `_TIMER_MIN_S`."""
        delay_s = max(_TIMER_MIN_S, delay_s)
        self._timer = self._loop.call_later(delay_s, self._on_timer, self._loop.time() + delay_s)

    def _on_timer(self, due_s: float) -> None:
        """Expire late messages. If the program has blocked the loop, they first get the time for one attempt."""
        if self._loop.time() > due_s + _STALL_S:
            self._timer = self._loop.call_later(ATTEMPT_MIN_S, self._expire)
        else:
            self._expire()

    def _expire(self) -> None:
        """Fail the messages whose time is up, and set the timer for the next deadline."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        waiting = [(self._placer.unplaced[topic], retry) for topic, retry in self._placer.lookups.items()]
        busy = [(queue, queue.retry) for queue in self._queues.values() if queue.retry is not None]
        if (link := self._cluster.current_link()) is not None:
            for _, retry in waiting:  # their lookups may wait behind an upload
                self._note_progress(retry, link.moved_s)
        for queue, retry in busy:
            if queue.wait is not None:
                self._note_progress(retry, queue.wait.moved_s)
            self._expire_batch(queue, retry)

        # Unsent messages come second, since those of an expired batch may have joined them.
        waiting += [(queue.unsent, retry) for queue, retry in busy]
        for unsent, retry in waiting:
            self._expire_unsent(unsent, retry)

        waiting += [(queue.batch, retry) for queue, retry in busy]
        deadlines = [one for messages, retry in waiting for one in _deadlines(messages, retry).values() if one > -inf]
        if busy or self._placer.unplaced:
            left_s = min(deadlines, default=inf) - self._loop.time()
            self._set_timer(min(left_s, self._cluster.timeout_s))

    def _note_progress(self, retry: Retry, moved_s: float) -> None:
        """Note that bytes last moved on the connection at `moved_s`, so that timeouts count from then."""
        age_s = monotonic() - moved_s  # the loop may have another clock
        retry.moved_s = max(retry.moved_s, self._loop.time() - age_s)

    def _expire_unsent(self, unsent: list[Outgoing], retry: Retry) -> None:
        """Remove the unsent messages whose time is up, and fail them with TimedOut."""
        if late := self._late_owners(unsent, retry):
            report_failed(removed(unsent, lambda one: one.owner in late), retry.timed_out(in_doubt=False))

    def _expire_batch(self, queue: PartitionQueue, retry: Retry) -> None:
        """Deal with the messages in a queue's batch whose time is up.

        If the broker cannot have stored the batch, its messages become unsent again, and expire as such. Otherwise the
        late messages fail with an unknown outcome, but the batch cannot change, and is repeated for as long as any
        caller waits for it.
        """
        if not (late := self._late_owners(queue.batch, retry)):
            return
        if queue.sent_s is None and not retry.in_doubt:
            queue.unsent[:0] = queue.take()
        elif queue.sent_s is None or self._loop.time() >= queue.sent_s + ATTEMPT_MIN_S:
            overdue = [one for one in queue.batch if one.owner in late]
            report_failed(overdue, retry.timed_out(in_doubt=True))
            for one in overdue:
                one.owner = one.heir or NOBODY
            if queue.sent_s is None and all(one.owner is NOBODY for one in queue.batch):
                self._retire(queue)
                queue.take()
                retry.in_doubt = False

    def _late_owners(self, messages: list[Outgoing], retry: Retry) -> set[SendListener]:
        """The calls that own some of these messages, and whose deadlines have passed."""
        now_s = self._loop.time()
        return {owner for owner, deadline_s in _deadlines(messages, retry).items() if deadline_s <= now_s}

    # -- to the partitions' queues -------------------------------------------------------------------------------------

    def _enqueue(self, route: Route, partition: int, messages: list[Outgoing]) -> None:
        """Add messages to the queue of their partition, and schedule that queue unless it is already busy."""
        key = (route.topic, partition)
        if (queue := self._queues.get(key)) is None:
            queue = self._queues[key] = PartitionQueue(route, partition, self._attempt_s)
        queue.unsent += messages
        queue.layout_version = route.layout_version
        if queue not in self._busy:
            self._schedule(queue)

    def _schedule(self, *queues: PartitionQueue) -> None:
        """Send each queue's next batch after this turn of the loop, in which more messages may arrive."""
        for queue in queues:
            if not (queue.unsent or queue.batch):
                queue.retry = None
                queue.layout_version = 0
                if queue.numbering.user is self:
                    queue.numbering.release()
                self._busy.discard(queue)
                continue
            queue.retry = queue.retry or self._cluster.retry(f"send to {queue}")
            self._busy.add(queue)
            self._ready.append(queue)
            self._flush_soon()

    def _flush_soon(self) -> None:
        """Schedule one call of `_flush` for the next turn of the event loop."""
        if not self._is_flush_due:
            self._is_flush_due = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        """Assign new messages to partitions, and send the next batch of each ready queue, in one request per leader."""
        if not self._is_closed:
            self._placer.place_new()
        self._is_flush_due = False

        by_leader: dict[Address | None, list[PartitionQueue]] = {}
        for queue in self._ready:
            if self._claim(queue):
                by_leader.setdefault(queue.route.leader(queue.partition), []).append(queue)
        self._ready.clear()

        for leader, queues in by_leader.items():
            if self.producer is not None and (link := self._cluster.links.open(leader)) is not None:
                self._post(link, self.producer, queues)
            else:
                self._start(self._connect_and_post(queues), partial(self._schedule, *queues))

    def _claim(self, queue: PartitionQueue) -> bool:
        """Take a queue's numbering for the next batch, and return whether that may be sent now."""
        return queue.numbering.claim(self) is self

    # -- to the brokers ------------------------------------------------------------------------------------------------

    async def _connect_and_post(self, queues: list[PartitionQueue]) -> None:
        """Connect to the leader of these queues and get a producer id if necessary, and then send their batches."""
        route = queues[0].route
        partition = queues[0].partition
        try:
            link = await self._cluster.links.to(route.layout.leader(route.topic, partition), self._attempt_s)
            producer = self.producer or await self._new_producer(self._attempt_s)
        except Exception as error:
            self._attempted(queues, dict.fromkeys(queues, error))
        else:
            self._post(link, producer, queues)

    def _post(self, link: KafkaLink, producer: ClientProducer, queues: list[PartitionQueue]) -> None:
        """Send the next batch of each of these queues, which have the same leader, in one Produce request."""
        size_max = min(_BATCH_SIZE_MAX, _REQUEST_SIZE_MAX // len(queues))
        transactional = bool(self._transactional_id)
        request = _Request(self, link, queues)
        now_s = self._loop.time()
        batches = {}
        try:
            if self.codec and not self._compress(producer, queues, size_max):
                return
            for queue in queues:
                if queue.unsent or queue.batch:
                    batches[queue] = queue.seal(producer, size_max, transactional=transactional)
                    queue.sent_s = now_s
                    request.sent[queue.route.topic, queue.partition] = queue
            body = self._encode_request(batches)
            if (size := REQUEST_HEAD_SIZE + len(body)) > self._cluster.request_limit:
                self._post_less(link, producer, queues, size)
                return
            partition = next(iter(request.sent), None)
            wait = link.post(PRODUCE_KEY, PRODUCE_VERSION, body, self._attempt_s, partition, request)
        except Exception as error:
            self._attempted(queues, dict.fromkeys(queues, error))
            return

        for queue in queues:
            queue.wait = wait
            if queue.retry is not None and queue.retry.in_doubt:  # a proxy may have been passing the last attempt on
                wait.timeout_s = self._attempt_s + wait.size // PROXY_BYTES_PER_S

    def _post_less(self, link: KafkaLink, producer: ClientProducer, queues: list[PartitionQueue], size: int) -> None:
        """Deal with sealed batches whose request has a size at which the broker would close the connection.

        They are divided among several requests. A batch that is too large by itself is treated as refused.
        """
        for queue in queues:
            queue.sent_s = None
        if middle := len(queues) // 2:
            self._post(link, producer, queues[:middle])
            self._post(link, producer, queues[middle:])
            return

        (queue,) = queues
        reason = str(MessageTooLarge(size, self._cluster.request_limit, REQUEST_LIMIT_RULE))
        result = ProduceResult(queue.route.topic, queue.partition, Code.MESSAGE_TOO_LARGE, reason, -1, None, False)
        self._answered(queues, {queue: result})

    def _encode_request(self, batches: dict[PartitionQueue, bytes]) -> bytes:
        """The Produce request for these sealed batches. Most have a single batch, and are prepared in advance."""
        if len(batches) == 1 and not self._transactional_id and self.fencing_tokens is None:
            ((queue, batch),) = batches.items()
            if not queue.may_lose_times:
                return queue.prepared.request(
                    batch, queue.original_size, queue.layout_version, is_follow_up=queue.holds_up_job
                )

        by_topic: dict[str, list[tuple[int, bytes, int]]] = {}
        for queue, batch in batches.items():
            by_topic.setdefault(queue.route.topic, []).append((queue.partition, batch, queue.original_size))
        return produce_request(
            by_topic,
            self._attempt_s,
            self._transactional_id,
            [(queue.route.topic, queue.partition) for queue in batches if queue.may_lose_times],
            self.fencing_tokens,
            is_follow_up=any(queue.holds_up_job for queue in batches),
            layout_versions={(queue.route.topic, queue.partition): queue.layout_version for queue in batches},
        )

    def _compress(self, producer: ClientProducer, queues: list[PartitionQueue], size_max: int) -> bool:
        """Seal and compress the next batches of these queues, and return True.

        If the batches are large, this returns False instead, compresses them in the background, and then schedules the
        queues again.
        """
        batches = {}
        for queue in queues:
            if queue.unsent or queue.batch:
                batch = queue.seal(producer, size_max, transactional=bool(self._transactional_id))
                if not queue.is_compressed:
                    batches[queue] = batch

        if sum(map(len, batches.values())) > _INLINE_SIZE_MAX:
            self._start(self._compress_later(queues, batches), partial(self._schedule, *queues))
            return False
        for queue, batch in batches.items():
            queue.set_compressed(batch, compress_batch(batch, self.codec))
        return True

    async def _compress_later(self, queues: list[PartitionQueue], batches: dict[PartitionQueue, bytes]) -> None:
        """Compress large batches, one in each turn of the event loop, and then schedule their queues again."""
        try:
            for queue, batch in batches.items():
                # This first wakes a blocking caller, which makes its next messages while the codec releases the GIL.
                await asyncio.sleep(0)
                queue.set_compressed(batch, compress_batch(batch, self.codec))
        except Exception as error:
            self._attempted(queues, dict.fromkeys(queues, error))
        else:
            self._schedule(*queues)

    def _answered(self, queues: list[PartitionQueue], results: dict[PartitionQueue, ProduceResult]) -> None:
        """Act on the broker's result for each batch of a request, and end that attempt."""
        errors = {one: error for one, result in results.items() if (error := self._settle(one, result)) is not None}
        self._attempted(queues, errors)

    def _attempted(self, queues: list[PartitionQueue], errors: dict[PartitionQueue, Exception]) -> None:
        """End an attempt for these queues, and schedule their next batches.

        A queue with a transient error is retried after a pause. With any other error, its messages fail.
        """
        for queue in queues:
            queue.sent_s = queue.wait = None
        if not errors:
            self._schedule(*queues)
            return
        pauses = {queue: self._pause_after(queue, error) for queue, error in errors.items()}
        retrying = [queue for queue, pause_s in pauses.items() if pause_s is not None]
        self._schedule(*[queue for queue in queues if pauses.get(queue) is None])
        if retrying:
            pause_s = min([pauses[queue] or 0 for queue in retrying])
            self._start(self._refresh(retrying, pause_s), partial(self._schedule, *retrying))
            self._expire()

    async def _new_producer(self, timeout_s: float) -> ClientProducer:
        """Return the sender's producer id, and request one from a broker if it has none yet."""
        async with self._getting_id:
            if self.producer is None:
                _, answer = await self._cluster.ask_any(INIT_PRODUCER_ID, {"timeout_ms": 0}, timeout_s)
                check(answer.code, "the producer")
                self.producer = ClientProducer(answer.producer_id, answer.epoch)
            return self.producer

    def _settle(self, queue: PartitionQueue, answer: ProduceResult) -> Exception | None:
        """Act on the broker's answer for a batch: report its messages as stored, send them again, or fail them.

        If a single message may have caused a refusal, the batch is halved to find that message. Returns an error that
        concerns the whole queue, or None.
        """
        if not answer.code:
            report_stored(queue, answer)
            return None
        if answer.cause == RefusalCause.KEYS_MOVED:
            self._placer.place_again(queue)
            return None
        error = refusal(answer.code, f"partition {queue}", answer.reason, answer.cause)
        retry = _retry_of(queue)
        if answer.code == Code.FENCED_INSTANCE_ID:
            retry.in_doubt = False  # the broker would have recognised the batch, had an earlier attempt been stored
            return TokenRevoked(str(queue))
        if answer.code in _CAUSED_BY_A_MESSAGE:
            count = queue.batch_count
            batch = queue.take()
            if count > 1:
                queue.unsent[:0] = batch
                queue.count_max = count // 2
                return None
            if retry.in_doubt:  # an earlier attempt may have been stored before the topic's settings changed
                self._fail_in_doubt(queue, emptied(batch), error)
            queue.retry = None
            report_failed(batch, error)
            return None
        if answer.code == Code.OUT_OF_ORDER_SEQUENCE and not retry.in_doubt and not self._transactional_id:
            self._retire(queue)  # the broker has lost earlier batches, as after a restore from a backup
            queue.unsent[:0] = queue.take()
            return None
        retry.in_doubt |= is_in_doubt(error)
        return error

    def _pause_after(self, queue: PartitionQueue, error: Exception) -> float | None:
        """Handle a failed attempt, and return how long to wait before the queue's next one.

        If the error is final, this fails the messages and returns None.
        """
        if isinstance(error, LogMQError) and is_transient(error):
            return _retry_of(queue).failed(error)
        self._give_up(queue, error)
        return None

    def _give_up(self, queue: PartitionQueue, error: Exception) -> None:
        """Fail all messages of a queue with `error`."""
        retry = _retry_of(queue)
        batch = queue.take()
        unsent = emptied(queue.unsent)
        queue.retry = None
        if retry.in_doubt:
            self._fail_in_doubt(queue, emptied(batch), error)
        report_failed(batch + unsent, error)

    def _fail_in_doubt(self, queue: PartitionQueue, batch: list[Outgoing], error: Exception) -> None:
        """Fail messages that an earlier attempt may have stored."""
        self._retire(queue)
        report_failed(batch, OutcomeUnknown(f"cannot tell whether {queue} has stored the message: {error}"))

    def _retire(self, queue: PartitionQueue) -> None:
        """Start a new sequence for a queue. Once its next batch is stored, the broker refuses all earlier batches.

        A transaction keeps its sequence.
        """
        if not self._transactional_id:
            queue.numbering.bump_epoch()
            if queue.numbering.producer is None:
                self.producer = None

    async def _refresh(self, queues: list[PartitionQueue], pause_s: float) -> None:
        """After a pause, look up the partitions' leaders again, and schedule these queues for another attempt."""
        await asyncio.sleep(pause_s)
        for route in {queue.route for queue in queues}:
            with suppress(LogMQError):  # the attempt fails in the same way
                await route.refresh_leaders(self._attempt_s)
        for queue in queues:
            is_gone = queue.partition >= queue.route.partition_count  # the topic was restored, or created again
            if is_gone and _retry_of(queue).in_doubt:
                self._give_up(queue, UnknownPartition(queue.route.topic, queue.partition, queue.route.partition_count))
            elif is_gone:
                self._placer.place_again(queue)
            self._schedule(queue)


def _retry_of(queue: PartitionQueue) -> Retry:
    """The timeouts and failures so far for a partition's queue, which must have messages under way."""
    assert queue.retry is not None
    return queue.retry


def _deadlines(messages: list[Outgoing], retry: Retry) -> dict[SendListener, float]:
    """The deadline for each call that owns some of these messages; minus infinity for a call that was withdrawn."""
    began_s = max(retry.began_s, retry.moved_s)
    timeout_s = retry.timeout_s
    return {
        owner: -inf if owner.is_withdrawn else max(began_s, owner.waiting_since_s) + timeout_s
        for owner in set(map(OWNER, messages))
    }
