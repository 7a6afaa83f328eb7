"""The worker's side of StreamJobs, which `wire/job_messages.py` describes.

It tells the broker how many jobs the worker has room for, and puts those that arrive into the buffer. While it runs, it
also sends the worker's outcomes. Those that arrive while a request is under way share the next one, unless the program
waits for one of them, or the broker wants them early.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from secrets import randbits
from typing import Protocol

from msgspec.structs import replace

from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import UNSTORABLE, Exchange
from logmq.api.kafka.job_links import RESPONSE_DECODER, encoded
from logmq.api.kafka.link import KafkaLink, decoded
from logmq.api.worker.machine import QUICK_JOB_S
from logmq.api.worker.sources.absence import Absence
from logmq.api.worker.sources.contract import SourceListener
from logmq.api.worker.sources.unknown_tasks import UnknownTaskWarnings
from logmq.client.errors import ClientError, ConnectionLost, refusal_of
from logmq.errors import LogMQError
from logmq.limits import JOBS_TAKEN_MAX
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import POLL_S
from logmq.wire.job_messages import END_OF_STREAM, STREAM_JOBS, JobsRequest, JobsResponse
from logmq.wire.jobs import Ack, credit_used
from logmq.wire.protocol import PROTOCOL

HEARTBEAT_S = POLL_S
"""How often a request is sent in any case. Either side gives the stream up if the other one falls silent."""
_LATE_HEARTBEAT_S = 8.0
"""For how much longer the broker waits for one."""
_FOLLOW_UP_S = 0.05
"""How long after a delivery a request is sent in any case. The broker allows twice that before it holds jobs back."""
_SHARING_S = 0.01
"""How long outcomes wait to share a request, if the broker wants them early or jobs are prefetched."""
_DELIVERY_LAG_S = 0.05
"""In a cluster, and with an offer to prefetch, the next jobs are sent a moment after the answer to an outcome."""
_UNANSWERED_MAX = 100
"""With so many requests under way, they wait in any case."""


class StreamOwner(Protocol):
    """The source, as its stream sees it."""

    worker: JobWorker
    listener: SourceListener
    credit: int
    unknown_tasks: UnknownTaskWarnings

    @property
    def topics(self) -> Sequence[str]:
        """The topics from which the worker takes jobs now."""


class _Receiver:
    """Takes the place of a future on a link, and passes each response or loss of the connection to a callback."""

    __slots__ = ("set_exception", "set_result")

    def __init__(self, on_data: Callable[[bytes], None], on_loss: Callable[[ClientError], None]) -> None:
        self.set_result = on_data
        self.set_exception = on_loss

    def done(self) -> bool:
        """Always False, since a receiver takes any number of responses."""
        return False


class JobStream:
    """The worker's end of a stream of jobs, on a connection that the stream has to itself. Not thread-safe."""

    def __init__(
        self,
        source: StreamOwner,
        link: KafkaLink,
        on_start: Callable[[], None],
        timeout_s: float,
    ) -> None:
        """Prepare a stream on `link`, which `run` starts.

        `on_start` is called when the broker has accepted the stream. `timeout_s` is the limit for each answer.
        """
        self._source = source
        self._state = source.worker.state
        self._link = link
        self._on_start = on_start
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()
        self._answers = _Receiver(self._on_answer, self._on_loss)
        self._unanswered: deque[Exchange] = deque()
        self._absence = Absence(self._unanswered)
        self._asked_s = monotonic()
        """When the last request that has its answer was sent. Whatever follows that answer was locked later."""
        self._sent_count = 0
        """How many of the state's pending outcomes those requests have."""
        self._limit = 0
        self._received_count = 0
        self._may_prefetch = self._state.plan.auto_prefetch
        self._prefetch_limit = 0
        """The highest limit for prefetched jobs so far."""
        self._timed: tuple[Exchange, float] | None = None
        """The request that measures the round trip, and when it was sent."""
        self._next_id = randbits(62) + 1
        self.has_started = False
        self._is_update_due = False
        self._owes_follow_up = False
        """Whether jobs have arrived since the last request."""
        self._follow_up_timer: asyncio.TimerHandle | None = None
        self._sends_early = False
        self._sharing_timer: asyncio.TimerHandle | None = None
        self._gathering_timer: asyncio.TimerHandle | None = None
        self._last: JobsResponse | None = None
        """Why it ends, once it does. It sends nothing more then."""
        self._ended: asyncio.Future[JobsResponse | LogMQError] = self._loop.create_future()

    @property
    def expects_jobs(self) -> bool:
        """Whether the broker may still send jobs."""
        return self._limit > self._received_count or bool(self._unanswered)

    @property
    def delivery_lag_s(self) -> float:
        """How long after the broker's answer to an outcome the job that takes its place may still arrive."""
        return _DELIVERY_LAG_S if self._sends_early or self._prefetch_limit else 0

    async def run(self, stop: asyncio.Future[None]) -> JobsResponse:
        """Start the stream, and receive jobs and send heartbeats until `stop` is done or the broker ends the stream.

        Returns the response that says why the stream has ended. Raises: LogMQError.
        """
        self._limit = self._source.credit
        take = self._state.new_take(self._source.topics, self._limit, HEARTBEAT_S + _LATE_HEARTBEAT_S)
        self._link.deliveries = _Receiver(self._on_delivery, self._on_loss)
        stop.add_done_callback(self.stop)
        try:
            start = self._state.begin([], replace(take, id=self._next_id), limit=self._limit)
            start.request = replace(start.request, follow_up_ms=round(2000 * _FOLLOW_UP_S))
            self._send(start)
            while not (await asyncio.wait([self._ended], timeout=min(HEARTBEAT_S, self._state.request_interval_s)))[0]:
                self._update(is_needed=True)
        except BaseException:
            self._link.close()
            raise
        finally:
            stop.remove_done_callback(self.stop)
            self._link.deliveries = None
            self._absence.close()
            for timer in (self._follow_up_timer, self._sharing_timer, self._gathering_timer):
                if timer is not None:
                    timer.cancel()
        if isinstance(outcome := self._ended.result(), LogMQError):
            raise outcome
        return outcome

    # -- sending -----------------------------------------------------------------------------------------------------

    def update_soon(self) -> None:
        """Schedule a request with the new outcomes and the credit, if either has changed.

        The request is normally sent at the end of this turn of the event loop. Outcomes for which nobody waits may be
        held back to share a request, for example while an earlier request is unanswered. That of a last attempt is
        never held back, since a crash would fail its job.
        """
        if self._is_update_due:
            return
        pending = self._state.pending
        if len(pending) == self._sent_count:
            if self._wanted_limit() == self._limit:
                return
        elif (self._unanswered or (self._prefetch_limit and self._can_save_request())) and (
            pending[-1].awaited_since_s is None and self._wanted_limit() >= self._limit and not pending[-1].is_last
        ):
            if (self._sends_early or self._prefetch_limit) and self._sharing_timer is None:
                self._sharing_timer = self._loop.call_later(_SHARING_S, self._stop_sharing)
            return  # they are sent together, after the last answer or by the timer
        self._is_update_due = True
        self._loop.call_soon(self._update_or_gather)

    def _can_save_request(self) -> bool:
        """Whether the latest outcome can wait for others. If a crash loses it, that costs its job no attempt."""
        pending = self._state.pending
        return bool(pending) and pending[-1].is_prefetched and self._source.listener.is_well_stocked()

    def _update_or_gather(self) -> None:
        """Send an update now, or a moment later if another outcome is about to join it.

        This runs after the turn, so that it knows of the jobs that have arrived together with an answer.
        """
        if len(self._state.pending) > self._sent_count and self._source.listener.expects_outcome():
            self._is_update_due = False
            self._gathering_timer = self._gathering_timer or self._loop.call_later(QUICK_JOB_S, self._update)
        else:
            self._update()

    def _wanted_limit(self) -> int:
        """The total number of jobs that the broker may send on this stream: those received so far, plus the credit."""
        if self._prefetch_limit and not self._source.credit:
            return min(self._limit, self._received_count)  # prefetched jobs exceed it, which is worth no request
        return self._received_count + self._source.credit

    def _stop_sharing(self) -> None:
        """Send the outcomes that have waited `_SHARING_S` for others, unless too many requests are unanswered."""
        self._sharing_timer = None
        if len(self._unanswered) < _UNANSWERED_MAX:
            self._update()

    def stop(self, _: object = None) -> None:
        """Send the last request, which ends the stream, with the outcomes that have not been sent yet."""
        self._update(is_last=True)
        self._last = self._last or JobsResponse()

    def _update(self, *, is_needed: bool = False, is_last: bool = False) -> None:
        """Send the new outcomes and the wanted limit, in as many requests as they need.

        Nothing is sent if nothing has changed, unless `is_needed`. With `is_last`, the request ends the stream.
        """
        self._is_update_due = False
        if self._gathering_timer is not None:
            self._gathering_timer.cancel()
            self._gathering_timer = None
        if self._prefetch_limit and self._sharing_timer is not None:
            self._sharing_timer.cancel()
            self._sharing_timer = None
        if self._last is not None or not (self.has_started or is_last):
            return
        pending = self._state.pending
        limit = END_OF_STREAM if is_last else self._wanted_limit()
        is_due = is_needed or limit != self._limit or len(pending) > self._sent_count
        while is_due and self._last is None:
            attempts = self._state.next_outcomes(self._sent_count)
            self._sent_count += len(attempts)
            is_due = len(pending) > self._sent_count
            self._limit = min(limit, self._limit) if is_due else limit  # more jobs may come only after the last outcome
            exchange = self._state.begin(attempts, None, limit=self._limit)
            if self._may_prefetch and not (is_due or is_last):
                self._add_offer(exchange)
            if is_needed and (problem := self._source.listener.problem()):
                exchange.request = replace(exchange.request, problem=problem)
            self._send(exchange)

    def _add_offer(self, exchange: Exchange) -> None:
        """Add the worker's offer to prefetch to a request, if there is one.

        If the request has outcomes and no other is being timed, it also measures the round trip.
        """
        if exchange.attempts and self._timed is None:
            self._timed = exchange, self._loop.time()
        if (offer := self._source.listener.prefetch_offer(self._state.plan.group)) is not None:
            start = self._received_count + self._source.credit
            exchange.request = replace(exchange.request, prefetch=offer, prefetch_from=start)
            self._prefetch_limit = max(self._prefetch_limit, start + offer.count)

    def send_time_limits(self, attempts: list[Attempt]) -> None:
        """Tell the broker at once if any of these jobs, which are about to start, have limits of their own."""
        if self.has_started and not self._ended.done() and (time_limits := self._state.time_limits(attempts)):
            exchange = self._state.begin([], None, limit=self._limit)
            exchange.request = replace(exchange.request, time_limits=time_limits)
            self._send(exchange)

    async def renew(self, acks: list[Ack]) -> JobsResponse | None:
        """Renew locks on the stream's connection. Returns None if that fails as a whole."""
        if not self.has_started or self._last is not None:
            return None
        request = JobsRequest(self._state.plan.group, acks, None, keeps_locks=True, limit=self._limit)
        try:
            response = self._decoded(
                await self._link.exchange(STREAM_JOBS, PROTOCOL, encoded(request), self._timeout_s)
            )
        except ClientError:
            return None
        if response is not None and response.error is not None:  # the broker has ended the stream
            self._end(response)
            self._advance()
            return None
        return response

    def _send_follow_up(self) -> None:
        """Send an update after a delivery, if none has been sent since, to show the broker that the worker responds.

        Quick jobs need none, since their outcomes have been sent by now.
        """
        self._follow_up_timer = None
        if self._owes_follow_up:
            self._update(is_needed=True)

    def _send(self, exchange: Exchange) -> None:
        """Send one request on the stream, and keep it until the broker answers."""
        self._owes_follow_up = False
        self._absence.check()
        self._unanswered.append(exchange)
        try:
            self._link.post(STREAM_JOBS, PROTOCOL, encoded(exchange.request), self._timeout_s, None, self._answers)
        except ClientError as error:
            self._on_loss(error)

    # -- receiving ---------------------------------------------------------------------------------------------------

    def _on_answer(self, data: bytes) -> None:
        """Process the broker's answer to the oldest unanswered request: conclude its outcomes, or end the stream."""
        if (response := self._decoded(data)) is None:
            return
        exchange = self._unanswered.popleft()
        self._asked_s = exchange.sent_s
        self._absence.note_answer()
        if self._timed is not None and self._timed[0] is exchange:
            self._source.listener.on_round_trip(self._loop.time() - self._timed[1])
            self._timed = None
        state = self._state
        if response.error is not None:
            error = refusal_of(response.error.kinds, response.error.sentence)
            state.failed(exchange, error)
            is_due_to_outcome = exchange.attempts and isinstance(
                error, UNSTORABLE
            )  # the worker then finds out to which
            self._end(JobsResponse() if is_due_to_outcome else response)
        elif not self.has_started:
            self._start(exchange, response)
        else:
            state.answered(exchange, response)
            if any(response.refusals) and not all(attempt.state is CONCLUDED for attempt in exchange.attempts):
                self.stop()  # the worker sends these outcomes again, and takes no jobs meanwhile
            if self._last is None:  # otherwise refused outcomes may come before these
                del state.pending[: len(exchange.attempts)]
                self._sent_count -= len(exchange.attempts)
            if response.has_missed_turn:
                self._source.listener.on_missed_turn(state.plan.group)
            if response.unknown_tasks:
                self._source.unknown_tasks.warn(response.unknown_tasks)
        self._advance()

    def _start(self, exchange: Exchange, response: JobsResponse) -> None:
        """Handle the answer to the first request: accept its jobs, or end the stream if it names another broker."""
        if response.coordinator is not None:
            self._end(response)
            return
        self.has_started = True
        self._sends_early = response.wants_outcomes_early
        self._on_start()
        self._count_received(response)
        self._accept(self._state.answered(exchange, response))

    def _on_delivery(self, data: bytes) -> None:
        """Accept the jobs that the broker has pushed. A delivery without jobs ends the stream."""
        if (response := self._decoded(data)) is None:
            return
        if response.taken:
            self._count_received(response)
            self._accept(self._state.delivered(response.taken, self._asked_s))
        else:
            self._end(response)
        self._advance()

    def _accept(self, attempts: list[Attempt]) -> None:
        """Put delivered jobs into the buffer for the driver, after telling the broker their time limits."""
        if self._prefetch_limit and (age_s := self._absence.delivery_age_s()):
            for attempt in attempts:
                attempt.arrived_s = monotonic() - age_s
        self.send_time_limits(attempts)
        self._state.add_to_buffer(attempts)

    def _count_received(self, response: JobsResponse) -> None:
        """Count the jobs of a delivery against the limit.

        If credit remains, plan a follow-up that shows the worker is alive.
        """
        self._next_id += 1
        self._received_count += credit_used(response.taken)
        if response.taken and self._received_count < self._limit:
            self._owes_follow_up = True
            self._follow_up_timer = self._follow_up_timer or self._loop.call_later(_FOLLOW_UP_S, self._send_follow_up)

    def _decoded(self, data: bytes) -> JobsResponse | None:
        """Decode a response. Returns None if the stream has ended, or ends because the data are not a response."""
        try:
            return None if self._ended.done() else decoded(RESPONSE_DECODER, data, self._link.address)
        except LogMQError as error:
            self._on_loss(error)
            return None

    def _advance(self) -> None:
        """Do what follows from a response: finish an ended stream, let the worker act, and send any new outcomes."""
        if self._last is not None and not (self._unanswered or self._ended.done()):
            self._finish(self._last)
        self._source.worker.advance()
        if len(self._state.pending) > self._sent_count:
            self.update_soon()

    # -- the end -----------------------------------------------------------------------------------------------------

    def _end(self, response: JobsResponse) -> None:
        """Note that the stream ends for the reason in `response`.

        The broker sends no more jobs, but still answers the requests that are under way.
        """
        self._last = self._last or response
        self._limit = END_OF_STREAM

    def _on_loss(self, error: LogMQError) -> None:
        """End the stream with an error of its connection, and mark all unanswered requests as failed.

        If jobs may have been on their way, the worker's next take asks the broker to make those ready again.
        """
        if self._ended.done():
            return
        may_have_started = self.has_started or isinstance(error, ConnectionLost)
        if may_have_started and (self.expects_jobs or self._prefetch_limit > self._received_count):
            self._state.lose_takes(range(self._next_id, self._next_id + JOBS_TAKEN_MAX))
        while self._unanswered:
            self._state.failed(self._unanswered.popleft(), error)
        self._end(JobsResponse())
        self._finish(error)

    def _finish(self, outcome: JobsResponse | LogMQError) -> None:
        """Make `run` return or raise `outcome`. The `JobWorker` then sends the outcomes that are still pending."""
        pending = self._state.pending
        pending[:] = [attempt for attempt in pending if attempt.state is not CONCLUDED]
        self._ended.set_result(outcome)
