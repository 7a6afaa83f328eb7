"""Sends messages: combines those of a partition into batches, and retries without storing any twice.

Each partition has a queue and at most one batch in flight. What arrives meanwhile, from any thread or task, becomes the
next batch, and the batches for one broker share a request. A batch that is sent again keeps its producer id and
sequence number, by which the broker recognises it (KIP-98).

Calls with different deadlines share these queues. So attempts go on for as long as a queue has messages, and a timer
removes each message when its own time is up: when the timeout has passed both since its call began and since its queue
or the bytes ahead of it last moved. The messages of an interrupted call are removed in the same way.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

from logmq.api.arguments.values import Outgoing
from logmq.api.kafka.batches import ClientProducer, compress_batch
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import KafkaLink
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, ProduceResult, produce_request, produce_results
from logmq.api.kafka.requests import INIT_PRODUCER_ID, Code, check, refusal
from logmq.api.kafka.retry import ATTEMPT_MIN_S, Retry, full_attempt_s, is_in_doubt, is_transient
from logmq.api.sending.lanes import NOBODY, OWNER, Lane, SendListener, emptied, removed, report_failed, report_stored
from logmq.api.sending.placing import Placer
from logmq.api.sending.routing import Route
from logmq.client.address import Address
from logmq.client.errors import ClientClosed, ConnectionLost, OutcomeUnknown
from logmq.errors import LogMQError, UnknownPartition
from logmq.limits import KIB, MIB
from logmq.records.batches import Compression
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import PROXY_BYTES_PER_S
from logmq.wire.fencing import TokenRevoked
from logmq.wire.kafka_reader import MalformedMessage
from logmq.wire.refusal_causes import RefusalCause

_BATCH_SIZE_MAX = 768 * KIB
"""With what the batch adds to each record, this stays below the default `max.message.bytes`."""
_INLINE_SIZE_MAX = 64 * KIB
"""Batches with more bytes than this are compressed in later turns of the event loop."""
_REQUEST_SIZE_MAX = 8 * MIB
_DEFAULT_REQUEST_LIMIT = 100 * MIB
_TIMER_MIN_S = 0.02
"""Deadlines are checked no more often than this, since a check looks at every waiting message."""
_CAUSED_BY_A_MESSAGE = frozenset({Code.MESSAGE_TOO_LARGE, Code.INVALID_RECORD, Code.INVALID_TIMESTAMP})
_STALL_S = 0.1
"""A timer that is later than this shows that the event loop was blocked."""


class RequestTooLarge(OutcomeUnknown):
    """The connection was lost during a request that exceeds the broker's limit, as far as the client knows it."""


class _Request:
    """A Produce request that is under way, and the `Receiver` of its response."""

    __slots__ = ("_link", "_sender", "lanes", "sent")

    def __init__(self, sender: Sender, link: KafkaLink, lanes: list[Lane]) -> None:
        self._sender = sender
        self._link = link
        self.lanes = lanes
        self.sent: dict[tuple[str, int], Lane] = {}

    def done(self) -> bool:
        return self._sender._is_closed

    def set_result(self, response: bytes) -> None:
        try:
            results = {self.sent[one.topic, one.partition]: one for one in produce_results(response)}
        except (KeyError, MalformedMessage):
            self.set_exception(self._link.wrong_protocol())
        else:
            self._sender._answered(self.lanes, results)

    def set_exception(self, error: Exception) -> None:
        for lane in self.sent.values():
            _retry_of(lane).in_doubt = True
            if lane.wait is not None:
                self._sender._note_progress(_retry_of(lane), lane.wait.moved_s)
        self._sender._attempted(self.lanes, dict.fromkeys(self.lanes, error))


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
        self._lanes: dict[tuple[str, int], Lane] = {}
        self._timer: asyncio.Handle | None = None
        self._busy: set[Lane] = set()
        self._placer = Placer(
            cluster, routes, held_by, self._busy, self._enqueue, self._flush_soon, self._expire, self._start
        )
        self._ready: list[Lane] = []
        """The next `_flush` sends the batches of these lanes."""
        self._is_flush_due = False
        self._attempt_s = full_attempt_s(cluster.timeout_s)
        self.request_limit = _DEFAULT_REQUEST_LIMIT
        """The broker closes the connection at a larger request, without an answer."""
        self.is_closing = False
        """Whether the client has begun to close, and so does not wait for messages that are buffered from now on."""
        self._is_closed = False
        self._getting_id = asyncio.Lock()
        self.producer: ClientProducer | None = None
        """The producer id, which is requested when it is needed. A transaction sets its own."""
        self.fencing_tokens: dict[int, bytes] | None = None
        """The token of each partition, if the sender is for one topic and may be fenced off (fencing.py)."""

    def submit(self, topic: str, messages: list[Outgoing]) -> None:
        """Queue messages. Ordering: those of one partition are stored in the order in which they were submitted."""
        if self._is_closed:
            report_failed(messages, ClientClosed())
            return
        if self._timer is None:
            self._set_timer(self._cluster.timeout_s)
        self._placer.add(topic, messages)

    async def warm_up(self, topic: str) -> None:
        """Ask at once for all that a topic's first message needs, without creating it. A send reports any failure."""
        route = self._routes.setdefault(topic, Route(self._cluster, topic))
        requests = route.refresh(self._attempt_s, create=False), self._new_producer(self._attempt_s)
        await asyncio.gather(*requests, return_exceptions=True)

    def withdraw(self, owner: SendListener, after: int) -> list[Outgoing]:
        """Remove and return an owner's messages that were never sent, of those with a number above `after`."""
        withdrawn: list[Outgoing] = []
        for queue in [*self._placer.unplaced.values(), *[lane.queue for lane in self._lanes.values()]]:
            withdrawn += removed(queue, lambda one: one.owner is owner and one.number > after)
        return withdrawn

    def drop_withdrawn(self) -> None:
        """Remove the unsent messages of all owners that have set `is_withdrawn` in this turn of the loop."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = self._loop.call_soon(self._expire)

    async def close(self) -> None:
        """Fail what is still under way."""
        self._is_closed = True
        self._ready.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        await self._tasks.cancel()
        for lane in list(self._lanes.values()):
            report_failed(lane.take(), OutcomeUnknown("the client was closed before the broker answered"))
            report_failed(emptied(lane.queue), ClientClosed())
        while self._placer.unplaced:
            report_failed(self._placer.unplaced.popitem()[1], ClientClosed())

    def _start(self, work: Coroutine[Any, Any, None], resume: Callable[[], None]) -> None:
        """Run `work`. `asyncio.run` cancels all tasks before the client is closed; then `resume` takes over."""

        def ended(task: asyncio.Task[None]) -> None:
            if task.cancelled() and not self._is_closed:
                resume()

        self._tasks.start(work).add_done_callback(ended)

    # -- deadlines -----------------------------------------------------------------------------------------------------

    def _set_timer(self, delay_s: float) -> None:
        delay_s = max(_TIMER_MIN_S, delay_s)
        self._timer = self._loop.call_later(delay_s, self._on_timer, self._loop.time() + delay_s)

    def _on_timer(self, due_s: float) -> None:
        """If the program has kept the loop from running, the messages first get the time for one attempt."""
        if self._loop.time() > due_s + _STALL_S:
            self._timer = self._loop.call_later(ATTEMPT_MIN_S, self._expire)
        else:
            self._expire()

    def _expire(self) -> None:
        """Fail the messages whose time is up, and set the timer for the next."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        waiting = [(self._placer.unplaced[topic], retry) for topic, retry in self._placer.lookups.items()]
        busy = [(lane, lane.retry) for lane in self._lanes.values() if lane.retry is not None]
        if (link := self._cluster.current_link()) is not None:
            for _, retry in waiting:  # their lookups may wait behind an upload
                self._note_progress(retry, link.moved_s)
        for lane, retry in busy:
            if lane.wait is not None:
                self._note_progress(retry, lane.wait.moved_s)
            self._expire_batch(lane, retry)

        # Queues come second, since the messages of an expired batch may have gone back to them.
        waiting += [(lane.queue, retry) for lane, retry in busy]
        for queue, retry in waiting:
            self._expire_queue(queue, retry)

        waiting += [(lane.batch, retry) for lane, retry in busy]
        deadlines = [one for messages, retry in waiting for one in _deadlines(messages, retry).values() if one > -inf]
        if busy or self._placer.unplaced:
            left_s = min(deadlines, default=inf) - self._loop.time()
            self._set_timer(min(left_s, self._cluster.timeout_s))

    def _note_progress(self, retry: Retry, moved_s: float) -> None:
        age_s = monotonic() - moved_s  # the loop may have another clock
        retry.moved_s = max(retry.moved_s, self._loop.time() - age_s)

    def _expire_queue(self, queue: list[Outgoing], retry: Retry) -> None:
        if late := self._late_owners(queue, retry):
            report_failed(removed(queue, lambda one: one.owner in late), retry.timed_out(in_doubt=False))

    def _expire_batch(self, lane: Lane, retry: Retry) -> None:
        """A batch that the broker may have stored cannot change. It is repeated as long as anybody waits for it."""
        if not (late := self._late_owners(lane.batch, retry)):
            return
        if lane.sent_s is None and not retry.in_doubt:
            lane.queue[:0] = lane.take()
        elif lane.sent_s is None or self._loop.time() >= lane.sent_s + ATTEMPT_MIN_S:
            overdue = [one for one in lane.batch if one.owner in late]
            report_failed(overdue, retry.timed_out(in_doubt=True))
            for one in overdue:
                one.owner = one.heir or NOBODY
            if lane.sent_s is None and all(one.owner is NOBODY for one in lane.batch):
                self._retire(lane)
                lane.take()
                retry.in_doubt = False

    def _late_owners(self, messages: list[Outgoing], retry: Retry) -> set[SendListener]:
        now_s = self._loop.time()
        return {owner for owner, deadline_s in _deadlines(messages, retry).items() if deadline_s <= now_s}

    # -- to the partitions' queues -------------------------------------------------------------------------------------

    def _enqueue(self, route: Route, partition: int, messages: list[Outgoing]) -> None:
        key = (route.topic, partition)
        lane = self._lanes.get(key) or self._lanes.setdefault(key, Lane(route, partition))
        lane.queue += messages
        lane.layout_version = route.layout_version
        if lane not in self._busy:
            self._schedule(lane)

    def _schedule(self, *lanes: Lane) -> None:
        """Send each lane's next batch after this turn of the loop, in which more messages may arrive."""
        for lane in lanes:
            if not (lane.queue or lane.batch):
                lane.retry = None
                lane.layout_version = 0
                if lane.numbering.user is self:
                    lane.numbering.release()
                self._busy.discard(lane)
                continue
            lane.retry = lane.retry or self._cluster.retry(f"send to {lane}")
            self._busy.add(lane)
            self._ready.append(lane)
            self._flush_soon()

    def _flush_soon(self) -> None:
        if not self._is_flush_due:
            self._is_flush_due = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        if not self._is_closed:
            self._placer.place_new()
        self._is_flush_due = False

        by_leader: dict[Address | None, list[Lane]] = {}
        for lane in emptied(self._ready):
            if self._claim(lane):
                by_leader.setdefault(lane.route.leader(lane.partition), []).append(lane)

        for leader, lanes in by_leader.items():
            if self.producer is not None and (link := self._cluster.links.open(leader)) is not None:
                self._post(link, self.producer, lanes)
            else:
                self._start(self._connect_and_post(lanes), partial(self._schedule, *lanes))

    def _claim(self, lane: Lane) -> bool:
        """Take a lane's numbering for the next batch, and return whether that may be sent now."""
        return lane.numbering.claim(self) is self

    # -- to the brokers ------------------------------------------------------------------------------------------------

    async def _connect_and_post(self, lanes: list[Lane]) -> None:
        route = lanes[0].route
        partition = lanes[0].partition
        try:
            link = await self._cluster.links.to(route.layout.leader(route.topic, partition), self._attempt_s)
            producer = self.producer or await self._new_producer(self._attempt_s)
        except Exception as error:
            self._attempted(lanes, dict.fromkeys(lanes, error))
        else:
            self._post(link, producer, lanes)

    def _post(self, link: KafkaLink, producer: ClientProducer, lanes: list[Lane]) -> None:
        """Begin an attempt for lanes with the same leader."""
        size_max = min(_BATCH_SIZE_MAX, _REQUEST_SIZE_MAX // len(lanes))
        transactional = bool(self._transactional_id)
        request = _Request(self, link, lanes)
        now_s = self._loop.time()
        batches: dict[str, list[tuple[int, bytes, int]]] = {}
        with_chosen_times: set[str] = set()
        versions: dict[tuple[str, int], int] = {}
        is_follow_up = False
        try:
            if self.codec and not self._compress(producer, lanes, size_max):
                return
            for lane in lanes:
                if lane.queue or lane.batch:
                    batch = lane.seal(producer, size_max, transactional=transactional)
                    lane.sent_s = now_s
                    batches.setdefault(lane.route.topic, []).append((lane.partition, batch, lane.original_size))
                    request.sent[lane.route.topic, lane.partition] = lane
                    is_follow_up |= lane.holds_up_job
                    if lane.layout_version:
                        versions[lane.route.topic, lane.partition] = lane.layout_version
                    if lane.may_lose_times:
                        with_chosen_times.add(lane.route.topic)
            body = produce_request(
                batches,
                self._attempt_s,
                self._transactional_id,
                with_chosen_times,
                self.fencing_tokens,
                is_follow_up=is_follow_up,
                layout_versions=versions,
            )
            partition = next(iter(request.sent), None)
            wait = link.post(PRODUCE_KEY, PRODUCE_VERSION, body, self._attempt_s, partition, request)
        except Exception as error:
            self._attempted(lanes, dict.fromkeys(lanes, error))
            return

        for lane in lanes:
            lane.wait = wait
            if lane.retry is not None and lane.retry.in_doubt:  # a proxy may have been passing the last attempt on
                wait.timeout_s = self._attempt_s + wait.size // PROXY_BYTES_PER_S

    def _compress(self, producer: ClientProducer, lanes: list[Lane], size_max: int) -> bool:
        """Seal and compress the lanes' batches. If that takes a while, return False, and schedule them afterwards."""
        batches = {}
        for lane in lanes:
            if lane.queue or lane.batch:
                batch = lane.seal(producer, size_max, transactional=bool(self._transactional_id))
                if not lane.is_compressed:
                    batches[lane] = batch

        if sum(map(len, batches.values())) > _INLINE_SIZE_MAX:
            self._start(self._compress_later(lanes, batches), partial(self._schedule, *lanes))
            return False
        for lane, batch in batches.items():
            lane.set_compressed(batch, compress_batch(batch, self.codec))
        return True

    async def _compress_later(self, lanes: list[Lane], batches: dict[Lane, bytes]) -> None:
        try:
            for lane, batch in batches.items():
                # This first wakes a blocking caller, which makes its next messages while the codec releases the GIL.
                await asyncio.sleep(0)
                lane.set_compressed(batch, compress_batch(batch, self.codec))
        except Exception as error:
            self._attempted(lanes, dict.fromkeys(lanes, error))
        else:
            self._schedule(*lanes)

    def _answered(self, lanes: list[Lane], results: dict[Lane, ProduceResult]) -> None:
        errors = {lane: error for lane, result in results.items() if (error := self._settle(lane, result)) is not None}
        self._attempted(lanes, errors)

    def _attempted(self, lanes: list[Lane], errors: dict[Lane, Exception]) -> None:
        """End an attempt, and schedule what is left."""
        for lane in lanes:
            lane.sent_s = lane.wait = None
        if not errors:
            self._schedule(*lanes)
            return
        pauses = {lane: self._pause_after(lane, error) for lane, error in errors.items()}
        retrying = [lane for lane, pause_s in pauses.items() if pause_s is not None]
        self._schedule(*[lane for lane in lanes if pauses.get(lane) is None])
        if retrying:
            pause_s = min([pauses[lane] or 0 for lane in retrying])
            self._start(self._refresh(retrying, pause_s), partial(self._schedule, *retrying))
            self._expire()

    async def _new_producer(self, timeout_s: float) -> ClientProducer:
        async with self._getting_id:
            if self.producer is None:
                _, answer = await self._cluster.ask_any(INIT_PRODUCER_ID, {"timeout_ms": 0}, timeout_s)
                check(answer.code, "the producer")
                self.producer = ClientProducer(answer.producer_id, answer.epoch)
            return self.producer

    def _settle(self, lane: Lane, answer: ProduceResult) -> Exception | None:
        """Act on the broker's answer for a batch; returns an error that concerns the whole lane."""
        if not answer.code:
            report_stored(lane, answer)
            return None
        if answer.cause == RefusalCause.KEYS_MOVED:
            self._placer.place_again(lane)
            return None
        error = refusal(answer.code, f"partition {lane}", answer.reason, answer.cause)
        retry = _retry_of(lane)
        if answer.code == Code.FENCED_INSTANCE_ID:
            retry.in_doubt = False  # the broker would have recognised the batch, had an earlier attempt been stored
            return TokenRevoked(str(lane))
        if answer.code in _CAUSED_BY_A_MESSAGE:
            batch = lane.take()
            if len(batch) > 1:
                lane.queue[:0] = batch
                lane.count_max = len(batch) // 2
                return None
            if retry.in_doubt:  # an earlier attempt may have been stored before the topic's settings changed
                self._fail_in_doubt(lane, emptied(batch), error)
            lane.retry = None
            report_failed(batch, error)
            return None
        if answer.code == Code.OUT_OF_ORDER_SEQUENCE and not retry.in_doubt and not self._transactional_id:
            self._retire(lane)  # the broker has lost earlier batches, as after a restore from a backup
            lane.queue[:0] = lane.take()
            return None
        retry.in_doubt |= is_in_doubt(error)
        return error

    def _pause_after(self, lane: Lane, error: Exception) -> float | None:
        """How long to wait before the lane's next attempt; None if its messages have failed permanently."""
        retry = _retry_of(lane)
        if isinstance(error, ConnectionLost) and lane.exceeds(self.request_limit):
            self._retire(lane)
            lane.retry = None
            size = len(lane.batch[0].body)
            reason = f"a message of {size} bytes probably exceeds the broker's kafka_request_size_max_bytes"
            report_failed(lane.take(), RequestTooLarge(f"{error}; {reason}"))
        elif isinstance(error, LogMQError) and is_transient(error):
            return retry.failed(error)
        else:
            self._give_up(lane, error)
        return None

    def _give_up(self, lane: Lane, error: Exception) -> None:
        """Fail all messages of a lane with `error`."""
        retry = _retry_of(lane)
        batch = lane.take()
        unsent = emptied(lane.queue)
        lane.retry = None
        if retry.in_doubt:
            self._fail_in_doubt(lane, emptied(batch), error)
        report_failed(batch + unsent, error)

    def _fail_in_doubt(self, lane: Lane, batch: list[Outgoing], error: Exception) -> None:
        """Fail messages that an earlier attempt may have stored."""
        self._retire(lane)
        report_failed(batch, OutcomeUnknown(f"cannot tell whether {lane} has stored the message: {error}"))

    def _retire(self, lane: Lane) -> None:
        """Give up the lane's sequence numbers. Once its next batch is stored, the broker refuses all earlier ones."""
        if not self._transactional_id:
            lane.numbering.bump_epoch()
            if lane.numbering.producer is None:
                self.producer = None

    async def _refresh(self, lanes: list[Lane], pause_s: float) -> None:
        """After a pause, look for new leaders and try again."""
        await asyncio.sleep(pause_s)
        for route in {lane.route for lane in lanes}:
            with suppress(LogMQError):  # the attempt fails in the same way
                await route.refresh_leaders(self._attempt_s)
        for lane in lanes:
            is_gone = lane.partition >= lane.route.partition_count  # the topic was restored, or created again
            if is_gone and _retry_of(lane).in_doubt:
                self._give_up(lane, UnknownPartition(lane.route.topic, lane.partition, lane.route.partition_count))
            elif is_gone:
                self._placer.place_again(lane)
            self._schedule(lane)


def _retry_of(lane: Lane) -> Retry:
    assert lane.retry is not None
    return lane.retry


def _deadlines(messages: list[Outgoing], retry: Retry) -> dict[SendListener, float]:
    """When the time is up for each owner of these messages."""
    began_s = max(retry.began_s, retry.moved_s)
    timeout_s = retry.timeout_s
    return {
        owner: -inf if owner.is_withdrawn else max(began_s, owner.waiting_since_s) + timeout_s
        for owner in set(map(OWNER, messages))
    }
