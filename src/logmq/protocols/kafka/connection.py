"""A Kafka client's connection: the layer between its transport and the handlers.

    chunk --> requests, one by one --> handlers --> responses, in the order of the requests

Produce requests overlap: they go to the broker back to back and are answered as they are committed. So do conditional
appends, and the requests of a stream of jobs. Any other request waits until all requests before it are answered, and
blocks those after it until it is answered itself. While a request waits, the transport is not read. So one chunk, one
request and the queue bound what is kept for a client. The account for data in transit bounds what all clients
together have sent of large requests.

A user that has exceeded its quota is answered at once, with the time that it has to wait. Its next Produce or Fetch is
blocked for that time, on whichever connection it arrives (KIP-13, KIP-219).
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from math import inf
from types import CoroutineType
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from logmq.config import Config
from logmq.diagnostics.callbacks import call_each
from logmq.diagnostics.log_relay import logger
from logmq.limits import (
    KAFKA_RECEIVE_SILENCE_MAX_S,
    KAFKA_RECEIVE_TIME_MAX_S,
    KIB,
    LOGIN_REQUEST_SIZE_MAX,
    LOGIN_TIME_MAX_S,
    READ_SIZE,
    TRANSIT_SMALL_SIZE,
)
from logmq.protocols.connection import ClientConnection, Overdue
from logmq.protocols.kafka.api import (
    FETCH,
    JOIN_GROUP,
    OFFSET_COMMIT,
    PRODUCE,
    SASL_AUTHENTICATE,
    SASL_HANDSHAKE,
    SHARE_ACKNOWLEDGE,
    SHARE_FETCH,
    SYNC_GROUP,
)
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import requests_of
from logmq.protocols.kafka.dispatch import Answer, Later, LongPoll, Response, answer
from logmq.protocols.kafka.framing import BadFrame, BufferPool, Frame, Frames
from logmq.protocols.kafka.messages import MalformedKafkaRequest
from logmq.runtime.clock import Clock
from logmq.runtime.transit import Share, Transit, Upload, decoded_size
from logmq.security.buckets import Bucket
from logmq.security.freshness import Freshness
from logmq.wire.conditions import APPEND_IF
from logmq.wire.job_messages import ACKNOWLEDGE_JOBS, STREAM_JOBS, TAKE_JOBS
from logmq.wire.key_messages import WATCH_KEYS

_log = logger(__name__)

_LOGINS = frozenset({SASL_HANDSHAKE, SASL_AUTHENTICATE})
_LONG_POLLS = frozenset({FETCH, SHARE_FETCH, TAKE_JOBS, WATCH_KEYS})
_FETCHES = frozenset({FETCH, SHARE_FETCH, WATCH_KEYS})
_ENDED_BY_NEXT_REQUEST = frozenset({TAKE_JOBS, WATCH_KEYS})
_ENDED_BY_DRAIN = _LONG_POLLS | {JOIN_GROUP, SYNC_GROUP}
"""These wait for other clients and leave nothing half done, so a broker that stops cancels them."""
_WITH_RESULTS = frozenset({ACKNOWLEDGE_JOBS, STREAM_JOBS})
_OUTCOMES = _WITH_RESULTS | {SHARE_ACKNOWLEDGE, SHARE_FETCH, OFFSET_COMMIT}
"""These carry outcomes and renewals, and can be large enough to need memory of their own."""

TURN_REQUEST_COUNT = 64
"""Requests processed before other clients get their turn: a chunk can hold ten thousand."""

STREAM_REQUESTS_MAX = 256
"""Requests of a stream of jobs that wait for the disk together. Each answer looks at those that are left."""

CONDITIONAL_REQUESTS_MAX = 8
"""Requests with conditional appends that are in progress together. All their appends may be judged in one turn."""

_SCRATCH = memoryview(bytearray(READ_SIZE))
"""All connections receive into this buffer, in turn on the loop's thread. Large requests get separate buffers."""

_BEGINNING = _SCRATCH[: 4 * KIB]
"""For what is probably the beginning of a large request, so that little of it has to be copied."""

_PIECE = _SCRATCH[:TRANSIT_SMALL_SIZE]
"""For a large request that overtakes others, and so has no memory for a buffer of its whole size."""

_UPLOAD_CHECK_S = 1.0
"""How often the deadlines are checked while a large request has memory."""

_QUOTA_WAIT_MAX_S = 30.0
"""The longest time before a wait for a quota is worked out again, as the quota may have changed."""

_READY = (bytes, list)
"""The types of `Response`: `isinstance` takes several times as long for a union."""


class _Pending(Struct, frozen=True):
    """A request that is being answered."""

    frame: Frame
    size: int
    began: float
    response: Later | Response | None


class KafkaConnection(ClientConnection, asyncio.BufferedProtocol):
    """Reads a client's requests in order, and answers them in order."""

    __slots__ = (
        "_backpressure",
        "_buffers",
        "_closing",
        "_context",
        "_frames",
        "_handler",
        "_has_arrived",
        "_in_flight",
        "_in_flight_size",
        "_is_shut_down",
        "_make_context",
        "_queue_size_max",
        "_quota_timer",
        "_request_size_max",
        "_requests",
        "_results",
        "_task",
        "_transit",
        "_turn_began_at",
        "_upload",
    )  # fmt: skip

    _context: KafkaContext
    """Set by `connection_made`."""

    def __init__(
        self,
        make_context: Callable[[asyncio.Transport], KafkaContext],
        config: Config,
        *,
        loop: asyncio.AbstractEventLoop,
        clock: Clock,
        transit: Transit,
        buffers: BufferPool,
        on_lost: Callable[[KafkaConnection], None],
    ) -> None:
        super().__init__(config, loop, clock.monotonic, on_lost, transit)
        self._make_context = make_context
        self._queue_size_max = config.connection_queue_size_bytes
        self._request_size_max = config.kafka_request_size_max_bytes
        self._frames = Frames(self._request_size_max, buffers)
        self._buffers = buffers
        self._transit = transit
        self._upload = Upload(transit.uploads, self._on_admitted)
        """The memory of a large request, until the request is passed to the broker."""
        self._has_arrived = False
        """Whether that request is complete."""
        self._turn_began_at = inf
        """When that request got its turn."""
        self._results = Share(transit.uploads)
        """For large outcomes of jobs, until they are answered. Large requests of producers wait for these."""
        self._requests: deque[Frame] = deque()
        self._in_flight: deque[_Pending] = deque()
        """Requests that are being answered, in order; `_in_flight_size` is their size in bytes."""
        self._in_flight_size = 0
        self._task: asyncio.Future[Any] | LongPoll | None = None
        """Blocks the requests: one that takes longer, or a pause for other clients."""
        self._handler: Coroutine[Any, Any, Response | None] | None = None
        """What that task runs, if it answers a request."""
        self._backpressure: asyncio.Future[None] | None = None
        """Blocks the requests: the broker's append queue is full."""
        self._quota_timer: asyncio.TimerHandle | None = None
        """Blocks the requests: the client's user has exceeded its quota."""
        self._closing = False
        self._is_shut_down = False

    @property
    def job_workers(self) -> set[str]:
        """The names of the Python API's workers that have used this connection.

        `logmq.testing` counts them as alive.
        """
        return self._context.job_workers

    # -- called by the transport -------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start to serve the client."""
        super().connection_made(transport)
        self._context = self._make_context(self.transport)
        self._context.outlet.open(self._send, self._may_push)
        if not self._context.session.admitted:
            self._frames.size_max = min(self._request_size_max, LOGIN_REQUEST_SIZE_MAX)

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer into which the transport receives the next bytes.

        If memory is reserved for a large request, its bytes go straight into the request's own buffer. All other bytes
        go into a buffer that the connections share.
        """
        if self._frames.is_large and not self._closing:
            return self._frames.rest() if self._upload.size else _PIECE
        may_have_to_wait = self._transit.uploads.is_full and self._frames.is_empty
        return _BEGINNING if self._frames.expects_large or may_have_to_wait else _SCRATCH

    def buffer_updated(self, nbytes: int) -> None:
        """Process the bytes that were received into the buffer."""
        if self._frames.is_large and self._upload.size:
            self._receive(self._frames.received, nbytes)
        else:
            self.data_received(_SCRATCH[:nbytes].tobytes())

    def data_received(self, data: bytes) -> None:
        """Split bytes from the client into requests, and process those requests.

        This is also called from outside, with the bytes that arrived before the client's protocol was detected.
        """
        is_waiting_for_one = not (self._requests or self._closing or self._upload.expected_size)
        if not (is_waiting_for_one and self._begin_at_once(data)):
            self._receive(self._frames.feed, data)

    def _begin_at_once(self, chunk: bytes) -> bool:
        """If a chunk is exactly one request and nothing blocks that request, begin to answer it without queueing it.

        Returns False if the chunk has to take the general path through `_receive`.
        """
        self._heard_at = self._now()
        repeats = self._context.repeats
        if repeats.append is not None and self._frames.is_empty and len(chunk) <= self._request_size_max:
            if self._is_blocked(PRODUCE):
                return False
            if (answered := repeats.answer(chunk)) is not None:
                self._begin(*answered)
                return True

        frame = self._frames.whole(chunk)
        if frame is None or self._is_blocked(frame.key):
            return False
        self._process(frame)
        if self._is_stuck:
            self.pause_reading()
        return True

    def _receive[T](self, add: Callable[[T], list[Frame]], received: T) -> None:
        """Pass received bytes to the framing through `add`, and queue and process the requests that are now complete.

        Invalid bytes end the connection.
        """
        if self._closing:
            return
        self._heard_at = self._now()
        try:
            whole = add(received)
        except BadFrame as error:
            self._finish(error)
            return
        if whole:
            if whole[0].key in _WITH_RESULTS and len(whole[0].data) == self._upload.expected_size:
                self._end_upload()  # or other outcomes would wait until this one is stored
            elif self._upload.expected_size:
                self._has_arrived = True
            self._requests += whole
        if self._frames.failure is not None:
            self._finish(self._frames.failure)
        else:
            self._process_requests()

    def pause_writing(self) -> None:
        """Hold back further requests and deliveries, because the client reads more slowly than the broker writes."""
        super().pause_writing()
        self._context.outlet.is_blocked = True

    def resume_writing(self) -> None:
        """Continue with deliveries and waiting requests, because the transport accepts data again."""
        super().resume_writing()
        self._context.outlet.unblock()
        self._process_requests()

    def connection_lost(self, exc: Exception | None) -> None:
        """Drop the waiting requests, cancel a long poll, and call the `on_close` callbacks.

        Changes that are in progress are finished. Buffers are released here, because the garbage collector may take
        long to find the connection.
        """
        super().connection_lost(exc)
        self._frames = Frames(self._request_size_max)
        self._closing = True
        self._requests.clear()
        self._end_upload()
        self._results.release()
        self._cancel_blocking(_LONG_POLLS)
        self._in_flight.clear()
        self._context.broker.groups.expected.close(self._context)
        call_each(list(self._context.on_close.values()), self._is_shut_down)
        if self._quota_timer is not None:
            self._quota_timer.cancel()

    # -- requests ----------------------------------------------------------------------------------------------------

    def _process_requests(self) -> None:
        """Process the waiting requests in order, until none is left or the next request is blocked.

        After `TURN_REQUEST_COUNT` requests, other clients get a turn. The transport is read only while no request is
        waiting.
        """
        for _ in range(TURN_REQUEST_COUNT):
            if not self._requests or self._is_blocked(self._requests[0].key):
                break
            self._process(self._requests.popleft())
        else:
            self._block_on(asyncio.ensure_future(asyncio.sleep(0)))
        if self._requests and self._task is not None:  # in the next turn, when the handler has started and can answer
            self._loop.call_soon(self._end_long_poll, self._task)
        if self._closing:
            self._close_if_done()
        elif self._requests or self._is_stuck or not self._may_receive():  # read only while no request is waiting
            self.pause_reading()
        elif self._is_paused:
            self.resume_reading()

    def _process(self, frame: Frame) -> None:
        """Pass one request to its handler, and begin its response. A malformed request is refused."""
        try:
            self._begin(frame, answer(frame, self._context))
        except (BadFrame, MalformedKafkaRequest) as error:
            self._refuse(error)
        except Exception as error:
            self._fail(frame, error)

    def _end_long_poll(self, task: object) -> None:
        """Cancel a waiting take of jobs or watch of keys, because the client has sent another request."""
        if task is self._task:  # otherwise it has ended by itself, and the next request must not be cancelled
            self._cancel_blocking(_ENDED_BY_NEXT_REQUEST)

    def _is_blocked(self, key: int) -> bool:
        """Whether a request for the API `key` has to wait, as for earlier requests, a quota or backpressure.

        If the cause is a quota, backpressure or outdated access rules, this also arranges for `_process_requests` to be
        called after the wait.
        """
        if self._task is not None or self._backpressure is not None or self._is_stuck or self._is_gone:
            return True
        freshness = self._context.security.freshness
        if self._quota_timer is not None or (freshness is not None and self._has_stale_rules(freshness)):
            return True
        if key == STREAM_JOBS:
            return len(self._in_flight) >= STREAM_REQUESTS_MAX or self._in_flight_size >= self._queue_size_max
        if key == APPEND_IF:
            if len(self._in_flight) >= CONDITIONAL_REQUESTS_MAX:
                return True
        elif key != PRODUCE:
            if self._in_flight:
                return True
            return key in _FETCHES and self._is_over_quota(self._context.session.rates.fetch)
        bucket = self._context.session.rates.produce
        if self._in_flight_size >= self._queue_size_max or (bucket is not None and self._is_over_quota(bucket)):
            return True
        self._backpressure = self._context.broker.records.backpressure()
        if self._backpressure is not None:
            self._backpressure.add_done_callback(self._end_backpressure)
        return self._backpressure is not None

    def _has_stale_rules(self, freshness: Freshness) -> bool:
        """Whether users and rules are too old to act on. If so, `_process_requests` is called after the wait."""
        is_stale = self._must_wait_for_rules(freshness)
        if is_stale:
            self._block_on(self._loop.create_task(self._wait_for_rules(freshness)))
        return is_stale

    def _is_over_quota(self, bucket: Bucket | None) -> bool:
        """Whether the client's user has to wait. If so, `_process_requests` is called after the wait."""
        delay_s = 0.0 if bucket is None else bucket.delay()
        if delay_s > 0:
            self._quota_timer = self._loop.call_later(min(delay_s, _QUOTA_WAIT_MAX_S), self._end_quota_wait)
        return delay_s > 0

    def _end_quota_wait(self) -> None:
        """Continue with the waiting requests, because the wait for the user's quota is over."""
        self._quota_timer = None
        self._process_requests()

    def _end_backpressure(self, _: object) -> None:
        """Continue with the waiting requests, because the broker's append queue has room again."""
        self._backpressure = None
        self._process_requests()

    def _block_on(self, task: asyncio.Future[Any]) -> None:
        """Let the requests wait until the task is done."""
        self._task = task
        task.add_done_callback(self._unblock)

    def _unblock(self, task: asyncio.Future[Any]) -> None:
        """Clean up after the task that has blocked the requests, and continue with responses and requests."""
        if not task.cancelled():
            task.exception()  # mark it as retrieved: nobody else does once the connection is gone
        if self._handler is not None:
            self._handler.close()  # its task may have been cancelled before it began
        self._continue()

    async def _run_handler(self) -> None:
        """Await the current handler, write its response, and continue with the next requests.

        The response is written in the handler's last step instead of in a callback. If one message wakes a hundred
        polls, the first response then need not wait for all the other handlers.
        """
        assert self._handler is not None and isinstance(self._task, asyncio.Future)
        response = await self._handler
        self._task.remove_done_callback(self._unblock)
        if self._in_flight:  # a failure drops them all
            self._in_flight[-1] = replace(self._in_flight[-1], response=response)
        self._continue()

    def _continue(self, _: object = None) -> None:
        """Go on after the task that the connection has waited for: write responses, and process more requests."""
        self._task = None
        self._handler = None
        self._write_answers()
        if self._requests or self._is_paused or self._closing or self._frames.pending_size or self._has_arrived:
            self._process_requests()

    def _begin(self, frame: Frame, response: Answer) -> None:
        """Write a request's response if it is ready and next in order; otherwise keep it until then."""
        if isinstance(response, CoroutineType):
            self._handler = response
            task = self._loop.create_task(self._run_handler())
            self._enqueue(frame, task)
            self._block_on(task)
        elif response is None or isinstance(response, _READY):
            if self._in_flight:
                self._enqueue(frame, response)
            else:
                self._write(frame, self._heard_at, response)
        elif isinstance(response, LongPoll):
            self._enqueue(frame, response)
            self._task = response
            response.add_done_callback(self._continue)
        else:
            later: Later = response  # type: ignore[assignment]  # all coroutines are of CoroutineType
            self._enqueue(frame, later)
            if later.done():
                self._write_answers()
            else:
                later.add_done_callback(self._answered)

    def _enqueue(self, frame: Frame, response: Later | Response | None) -> None:
        """Keep a request in line until its response is ready and all earlier responses have been written."""
        size = len(frame.data)
        self._in_flight_size += size
        if size > TRANSIT_SMALL_SIZE and frame.key in _WITH_RESULTS:
            self._results.hold(decoded_size(self._in_flight_size))
            frame = replace(frame, data=b"")  # the response needs only its header
        self._in_flight.append(_Pending(frame, size, self._heard_at, response))

    def _answered(self, _: object) -> None:
        """Write the responses that are now ready, and go on with any requests that had to wait."""
        self._write_answers()
        if self._requests or self._is_paused or self._closing:
            self._process_requests()

    def _write_answers(self) -> None:
        """Write the responses that are ready, up to the first one that is not."""
        while self._in_flight:
            pending = self._in_flight[0]
            frame = pending.frame
            response = pending.response
            if response is not None and not isinstance(response, _READY):
                if not response.done():
                    return
                try:
                    response = response.result()
                except (asyncio.CancelledError, Exception) as error:
                    self._drop_answers(frame, error)
                    return

            self._in_flight.popleft()
            self._in_flight_size -= pending.size
            if self._results.size:
                self._results.hold(decoded_size(self._in_flight_size))
            self._write(frame, pending.began, response)
            if frame.key == PRODUCE and type(frame.data) is bytearray:
                self._buffers.give(frame.data)

    def _drop_answers(self, frame: Frame, error: BaseException) -> None:
        """End the connection because a request has failed, which would leave a gap among the responses."""
        self._in_flight.clear()
        self._in_flight_size = 0
        self._results.release()
        if isinstance(error, asyncio.CancelledError | BadFrame | MalformedKafkaRequest):
            self._refuse(error)
        else:
            self._fail(frame, error)

    def _write(self, frame: Frame, began: float, response: Response | None) -> None:
        """Write one response, and count its request in the metrics.

        Some responses are held to share a write with others.
        """
        if response is not None and self._is_open():
            outlet = self._context.outlet
            # A cluster's commit answers many requests of a producer, which then share one write.
            is_followed = frame.key == PRODUCE and self._in_flight and not self._context.broker.alone
            may_be_held = (frame.key == STREAM_JOBS or is_followed) and not isinstance(response, list)
            if outlet.held and not may_be_held:
                outlet.flush()
            if isinstance(response, list):
                self.write_pieces(response)
            elif may_be_held:
                outlet.write_soon(response)
            elif len(response) > TRANSIT_SMALL_SIZE:
                self.write_pieces([response])
            else:
                self.transport.write(response)
            if frame.key in _LOGINS:
                self._check_login()
        requests_of(frame.key, self._context).answered(self._now() - began)  # last, so that the client does not wait

    def _send(self, data: bytes) -> None:
        """Write bytes to the client, unless the connection is closing."""
        if self.transport.is_closing():
            return
        if len(data) > TRANSIT_SMALL_SIZE:
            self.write_pieces([data])
        else:
            self.transport.write(data)

    def _check_login(self) -> None:
        """After each answer of a login: close the connection if the login failed, lift its limits if it succeeded."""
        if self._context.sasl.failed:
            self.shutdown()
        elif self._context.session.admitted:
            self._frames.size_max = self._request_size_max

    # -- flow --------------------------------------------------------------------------------------------------------

    def _may_push(self) -> bool:
        """Whether the connection can still take deliveries, which the client has not asked for one by one."""
        return not (self._closing or self.transport.is_closing())

    def _on_admitted(self) -> None:
        """Continue to receive a large request, because the memory for which it has waited is now available."""
        self._heard_at = self._now()  # the wait for memory was not the client's silence
        self._context.outlet.unheard_until_s = self._loop.time()
        self._process_requests()

    def _may_receive(self) -> bool:
        """Whether there is memory for the client's next bytes. For a large request, this asks for that memory.

        If the result is False, `_process_requests` is called when the wait is over.
        """
        frames = self._frames
        if not (frames.is_large or self._upload.expected_size):
            return True
        if self._task is not None:  # the running request may be large, and keeps its memory
            return not frames.is_large
        if self._has_arrived:
            self._end_upload()

        upload = self._upload
        if not upload.expected_size:
            upload.line = self._transit.outcomes if frames.pending_key in _OUTCOMES else self._transit.uploads
        is_admitted = upload.admits(frames.received_size, frames.pending_size)
        if upload.size:
            self._turn_began_at = min(self._turn_began_at, self._heard_at)

        outlet = self._context.outlet
        outlet.unheard_until_s = min(outlet.unheard_until_s, self._loop.time()) if is_admitted else inf
        return is_admitted

    def _end_upload(self) -> None:
        """Release the memory that was reserved for receiving a large request."""
        self._has_arrived = False
        self._turn_began_at = inf
        self._upload.release()

    # -- the end -----------------------------------------------------------------------------------------------------

    def _answer_the_rest(self) -> bool:
        """Answer the remaining requests and then close, because the client has closed its side.

        A long poll that is waiting is cancelled. Always returns True.
        """
        self._closing = True
        self._cancel_blocking(_LONG_POLLS)
        self._process_requests()
        return True

    def _is_parked(self) -> bool:
        """Whether the connection's requests wait for other clients, for a quota, or for the client to read."""
        return self._is_blocked_by(_ENDED_BY_DRAIN) or self._quota_timer is not None or self._is_stuck

    def _finish(self, error: BadFrame) -> None:
        """End the connection because invalid bytes follow the requests, once these are answered."""
        _log.info("closed a connection", extra={"reason": str(error), "protocol": "kafka"})
        self._closing = True
        self._cancel_blocking(_ENDED_BY_DRAIN)
        self._process_requests()

    def _refuse(self, error: BaseException) -> None:
        """End the connection because of a request, once those before it are answered."""
        if not self._closing:
            _log.info("closed a connection", extra={"reason": str(error), "protocol": "kafka"})
        self.shutdown()

    def _fail(self, frame: Frame, error: BaseException) -> None:
        """Log an unexpected error of a request, and close the connection once the earlier requests are answered."""
        details = {"api": frame.key, "version": frame.version, "client": frame.client_id}
        _log.error("a request failed in an unexpected way", exc_info=error, extra=details)
        self.shutdown()

    def shutdown(self) -> None:
        """Accept no more requests, and close the connection once those in progress are answered."""
        self._is_shut_down |= not self._closing
        self._closing = True
        self._requests.clear()
        self._cancel_blocking(_ENDED_BY_DRAIN)
        self._close_if_done()

    def _close_if_done(self) -> None:
        """If the connection is closing and no request is left, write the held responses and close the transport."""
        if self._closing and not self._is_busy() and self._is_open():
            self._context.outlet.flush()
            self._close()

    def _cancel_blocking(self, keys: frozenset[int]) -> None:
        """Cancel the request that blocks the others if it is for one of these APIs."""
        if self._task is not None and self._is_blocked_by(keys):
            self._task.cancel()

    def _is_blocked_by(self, keys: frozenset[int]) -> bool:
        """Whether the request that blocks the other requests is for one of the APIs in `keys`."""
        return self._task is not None and bool(self._in_flight) and self._in_flight[-1].frame.key in keys

    # -- deadlines ---------------------------------------------------------------------------------------------------

    def _check_deadlines(self) -> None:
        """Check the usual deadlines. Also evict a client whose overdue large request holds memory that others need."""
        super()._check_deadlines()
        if not self._upload.expected_size:
            return
        if self._upload.is_in_the_way and self._is_upload_overdue():
            self._evict()
        elif self._check_interval_s > _UPLOAD_CHECK_S:
            self._set_timer(_UPLOAD_CHECK_S, self._check_deadlines)

    def _is_upload_overdue(self) -> bool:
        """Whether a large request has stalled or takes too long, or has arrived and only waits, as a long poll does."""
        now = self._now()
        silence_s = now - self._heard_at
        if self._has_arrived:
            return self._is_parked() and silence_s >= _UPLOAD_CHECK_S
        return silence_s >= KAFKA_RECEIVE_SILENCE_MAX_S or now - self._turn_began_at >= KAFKA_RECEIVE_TIME_MAX_S

    def _evict(self) -> None:
        """Close the connection, since other clients need the memory of its request."""
        fault = "was large and kept waiting" if self._has_arrived else "arrived too slowly"
        reason = f"its request {fault} while other clients waited for receive memory (kafka_receive_queue_size_bytes)"
        self._refuse(BadFrame(reason))
        if self._has_arrived:
            self._end_upload()

    def _is_busy(self) -> bool:
        """Whether any request is waiting or being answered."""
        return bool(self._in_flight or self._task is not None or self._requests)

    def _is_admitted(self) -> bool:
        """Whether the client has logged in, or does not need to."""
        return self._context.session.admitted

    def _dismiss(self, overdue: Overdue) -> None:
        """End the connection because the client has not logged in in time, or has been idle for too long.

        An idle connection stays open while the broker keeps the locks of a worker's jobs for it.
        """
        if overdue is Overdue.LOGIN:
            self._refuse(BadFrame(f"the client did not log in within {LOGIN_TIME_MAX_S:g} seconds"))
        elif not self._context.kept_locks:
            self._refuse(BadFrame(f"idle timeout: no request for {self._idle_timeout_s:g} seconds"))

    def _check_reader(self) -> None:
        """Check that the client reads its responses, and disconnect a client that does not.

        A worker whose locks the broker keeps gets more time, since its job may keep the worker from reading.
        """
        if self._context.kept_locks and self._is_open() and self.transport.get_write_buffer_size():
            self._read_due = self._now() + self._slow_reader_timeout_s
        else:
            super()._check_reader()
