"""The broker's side of StreamJobs: a worker's demand that stays. `wire/job_messages.py` describes the exchange.

Ordinary jobs reach `receive` from memory, without a task. One task takes all other jobs from the log, whenever a
queue wakes it. Rights are checked for each delivery. A heartbeat leads to a take only if a queue has asked for that, or
the user's rights or quotas have changed. So an idle worker costs the same with any number of queues.

A worker gets a job in place of a finished one only when that one's outcome is durable. On a single broker, the credit
waits for that. In a cluster it need not, since the job waits for its own lock, which is stored after the outcome or
in the same commit. For the same reason, a single broker can *reserve* jobs that wait for their locks anyway.

Only the credit for free slots waits at the queues. An offer to prefetch is good for one take, when its credit is.
"""

import asyncio
import struct
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from math import inf
from typing import Any

import msgspec
from msgspec.structs import replace

from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.serving.reservation import Reservation
from logmq.errors import LogMQError, NotAuthorized
from logmq.limits import JOBS_TAKEN_MAX, UNKNOWN_TASKS_NAMED_MAX
from logmq.protocols.jobs import give_back, require_work, returns_of, with_payer
from logmq.protocols.kafka.client_context import ClientContext
from logmq.protocols.kafka.framing import Frame, respond
from logmq.protocols.kafka.kept_locks import KeptLocks
from logmq.security.access import Operation, ResourceType
from logmq.wire.failures import failure_of
from logmq.wire.job_messages import DELIVERY, END_OF_STREAM, JobsRequest, JobsResponse
from logmq.wire.jobs import Prefetch, Taken, TakeRequest, credit_used

_HEAD = struct.Struct(">ii")
_encode = msgspec.msgpack.Encoder().encode

type Take = Callable[[TakeRequest], Awaitable[list[Taken]]]
type Failure = Callable[[LogMQError], JobsResponse]


class Update:
    """A worker's request on a stream, and its response once that is ready. It implements the protocol `Later`."""

    __slots__ = ("callback", "frame", "has_missed_turn", "request", "reservation", "response")

    def __init__(self, frame: Frame, request: JobsRequest) -> None:
        self.frame = frame
        self.request = request
        self.has_missed_turn = False
        self.reservation: Reservation | None = None
        self.response: JobsResponse | None = None
        self.callback: Callable[[Any], object] | None = None

    def done(self) -> bool:
        """Whether the response to this update is ready."""
        return self.response is not None

    def result(self) -> bytes:
        """The encoded response to this update, once it is ready."""
        return respond(self.frame, _encode(self.response))

    def add_done_callback(self, callback: Callable[[Any], object], /) -> None:
        """Call `callback` when the response is ready. An update keeps only one callback."""
        self.callback = callback


class JobStream(Demand):
    """The broker's end of one worker's stream: sends jobs within the credit, and applies outcomes. Not thread-safe."""

    def __init__(
        self, start: JobsRequest, context: ClientContext, locks: KeptLocks, take: Take, failure: Failure
    ) -> None:
        """Set up a stream from the worker's first request, `start`.

        `take` takes jobs with the client's rights. `failure` counts an error, and makes its response.
        """
        assert start.take is not None
        super().__init__(start.take)
        self.group = start.group
        self._wanted = replace(start.take, unanswered=[], unanswered_ranges=[])
        """The request for all takes after the first."""
        self._limit_locks = locks.limit
        self._kept_locks = locks if start.keeps_locks else None
        self._keep_ms = start.keep_ms
        self._context = context
        self._take = take
        self._failure = failure
        self._loop = asyncio.get_running_loop()
        self._is_credit_delayed = context.broker.alone
        self._sent_count = 0
        self._offer: JobsRequest | None = None
        """The request whose `prefetch` the next take uses."""
        self._is_prefetching = False
        """Whether the latest take has used an offer."""
        self._tries_to_reserve = False
        """Whether the latest jobs have come from a take or a reservation. Jobs from memory need no commit."""
        self._unanswered: deque[Update] = deque()
        self._heard_s = self._loop.time()
        self._follow_up_s = start.follow_up_ms / 1000 or inf
        self._follow_up_due_s = inf
        """When the worker has to confirm the deliveries since its last request."""
        self._timer: asyncio.TimerHandle | None = None
        self._task: asyncio.Task[None] | None = None
        self._has_ended = False
        self._checked_terms = self._terms()

    async def start(self) -> list[Taken]:
        """Take the jobs that are ready, for the first response, and go on in the background. Raises: as `take`."""
        try:
            # A busy worker gets no jobs, but its rights are checked, and its queues are opened.
            # The same goes for one whose jobs would wait for memory, and hold up its next requests meanwhile.
            may_take_none = self.request.profile.slots is not None
            if not self.credit:
                taken = await self._take(replace(self.request, wait_ms=0))
            elif may_take_none and self._context.broker.transit.answers.is_full:
                taken = await self._take(replace(self.request, count_max=0, wait_ms=0))
            else:
                taken = await self._take_ready()
        except BaseException:
            self.end()
            raise
        self._count_sent(taken)
        if not self._has_ended:
            self._task = self._loop.create_task(self._serve())
            self._check_heartbeat()
        return taken

    def end(self) -> None:
        """Deliver no more jobs. Acknowledgements are still accepted."""
        self._has_ended = True
        super().end()
        for pending in (self._task, self._timer):
            if pending is not None:
                pending.cancel()

    # -- deliveries --------------------------------------------------------------------------------------------------

    def may_receive(self, topic: str, index: int) -> bool:
        """Whether a queue may send jobs to the worker straight from memory, without a take.

        That needs a responsive worker, room in the connection and in the broker's memory, and a user who has the rights
        and no fetch quota.
        """
        session = self._context.session
        if session.rates.fetch is not None or not self._context.outlet.is_ready() or self._is_unresponsive():
            return False
        if self._context.broker.transit.answers.is_full:
            return False
        if session.access.limited:
            try:
                require_work(session.access, self.group, self.request.topics)
            except NotAuthorized:
                return False
        return True

    def _is_unresponsive(self) -> bool:
        """Whether the worker seems frozen, or runs a job that holds the GIL. Further jobs should go to others."""
        return self._loop.time() > self._follow_up_due_s

    def receive(self, taken: Taken) -> None:
        """Send the worker the jobs that a queue has locked for it, and reduce its credit."""
        self._tries_to_reserve = False
        self._deliver([taken])

    def _deliver(self, taken: list[Taken]) -> None:
        """Send jobs to the worker, and count them against its credit."""
        self._push(JobsResponse(taken=taken))  # first, so that the worker need not wait for the rest
        self._count_sent(taken)

    def _push(self, response: JobsResponse) -> None:
        """Write a delivery to the worker. A delivery answers no request, so it has a fixed correlation id."""
        body = _encode(response)
        self._context.outlet.write(_HEAD.pack(len(body) + 4, DELIVERY) + body)

    def _count_sent(self, taken: list[Taken]) -> None:
        """Take sent jobs off the worker's credit, and let other workers go first.

        If the worker has asked for that, the broker also keeps the jobs' locks from expiring (kept_locks.py).
        """
        count = credit_used(taken)
        self._sent_count += count
        self.request_id += 1
        if count:
            self.take_last_turn()
        if count and self._follow_up_due_s == inf:
            self._follow_up_due_s = self._loop.time() + self._follow_up_s
        self.set_credit(self.credit - count if self.credit > count else 0)
        if self._kept_locks is not None:
            self._kept_locks.taken(self.group, taken, self._keep_ms, self._context, self._hold_jobs_back)

    def _hold_jobs_back(self) -> None:
        """Send the worker no jobs until its next request, because it has let a lock expire.

        Further jobs would only lose attempts there.
        """
        self._follow_up_due_s = -inf

    async def _serve(self) -> None:
        """The stream's task: each time a queue wakes the stream, take jobs and send them. An error ends the stream."""
        context = self._context
        try:
            while True:
                self.request = with_payer(self._wanted, context.session)
                if self._offer is None:
                    await context.broker.queues.workers.wait_for_jobs(self.group, self)
                # Credit that arrives during a take would miss its commit.
                await context.broker.queues.workers.wait_to_take()
                await context.outlet.wait_until_ready()
                if taken := await self._take_ready():
                    self._deliver(taken)
                del taken  # or each idle worker would keep its last messages in memory
        except LogMQError as error:
            self._give_up(self._failure(error))
        except Exception:
            self._give_up(JobsResponse())
            raise

    async def _take_ready(self) -> list[Taken]:
        """Take the ready jobs that the worker has credit for or has offered to prefetch, and return them.

        If the worker has lowered its credit or disconnected during the take, the jobs are given back. Raises: as
        `take`.
        """
        context = self._context
        if (bucket := context.session.rates.fetch) is not None:
            await bucket.paid()
        if self._is_unresponsive():
            self.set_credit(0)  # its next request restores it
            self._offer = None
        prefetch = self._use_offer()
        self._is_prefetching = prefetch is not None
        if not (self.credit or prefetch):
            return []
        request = replace(
            self.request,
            count_max=self.credit,
            id=self.request_id,
            wait_ms=0,
            prefetch=prefetch,
            is_streamed=self.is_registered,
        )
        taken = await self._take(request)
        self._tries_to_reserve |= bool(taken)
        if credit_used([one for one in taken if not one.is_prefetched]) <= self.credit and context.outlet.is_open():
            return taken
        await give_back(context.broker, self.group, returns_of(taken))  # the worker has changed its mind meanwhile
        return []

    def _use_offer(self) -> Prefetch | None:
        """Use up the worker's offer to prefetch, and return what a take may still prefetch under it, if anything.

        The jobs that were sent since the offer, and those that the credit will bring, are deducted.
        """
        offer, self._offer = self._offer, None
        if offer is None or offer.prefetch is None:
            return None
        count = offer.prefetch.count - max(0, self._sent_count + self.credit - offer.prefetch_from)
        if count <= 0:
            return None
        return replace(offer.prefetch, count=count, first_id=self._wanted.id, last_id=self.request_id)

    def _accept_offer(self, request: JobsRequest) -> None:
        """Keep a request's offer to prefetch and wake the stream for a take, if the worker's queues allow prefetching.

        Call this before the credit rises, so that one take serves both the credit and the offer.
        """
        if self._context.broker.queues.workers.may_prefetch(self.group, self.request.topics):
            self._offer = request
            self.wake()

    def _check_heartbeat(self) -> None:
        """End the stream if the worker has been silent for too long, and otherwise schedule the next check.

        A frozen worker must not be given the jobs of the next hours. The time in which the broker did not read the
        connection, for lack of memory, does not count as silence.
        """
        now_s = self._loop.time()
        silent_since_s = max(self._heard_s, min(self._context.outlet.unheard_until_s, now_s))
        left_s = silent_since_s + self._wanted.wait_ms / 1000 - now_s
        if left_s > 0:
            self._timer = self._loop.call_later(left_s, self._check_heartbeat)
        else:
            self._give_up(JobsResponse())

    def _give_up(self, response: JobsResponse) -> None:
        """End the stream, and tell the worker with this response if the connection is still open."""
        if self._context.outlet.is_open():
            self._push(response)
        self.end()

    # -- the worker's requests ---------------------------------------------------------------------------------------

    def update(self, frame: Frame, request: JobsRequest) -> Update:
        """Handle a worker's request on the stream: apply its acknowledgements, time limits and new limit.

        The limit is the total number of jobs that the broker may send on this stream. A lower limit applies at once. On
        a single broker, a higher one applies only when the acknowledgements are durable. The returned `Update` gets its
        response once they are.
        """
        self._heard_s = self._loop.time()
        self._follow_up_due_s = inf
        context = self._context
        if request.time_limits:
            self._limit_locks(self.group, request.time_limits, context, self._hold_jobs_back)
        if request.problem != self._wanted.profile.problem:
            self._wanted = replace(self._wanted, profile=replace(self._wanted.profile, problem=request.problem))
            self.request = replace(self.request, profile=self._wanted.profile)

        credit = request.limit - self._sent_count
        update = Update(frame, request)
        update.has_missed_turn = credit <= 0 < self.credit and self._is_about_to_deliver()

        if request.prefetch is not None and not self._is_credit_delayed:
            self._accept_offer(request)
        if request.limit == END_OF_STREAM:
            self.end()
        elif credit == self.credit:
            if not (request.acks or request.time_limits):
                self._on_heartbeat()
        elif credit < self.credit or not self._is_credit_delayed:
            self._set_limit(request.limit)

        self._unanswered.append(update)
        if not request.acks and (request.time_limits or len(self._unanswered) == 1):
            self._answer(update, [])
            return update
        try:
            if (access := context.session.access).limited:
                require_work(access, self.group, {ack.topic for ack in request.acks})
            context.broker.queues.workers.acknowledge_here(
                self.group,
                request.acks,
                self.request.topics,
                partial(self._answer, update),
                is_urgent=request.is_urgent,
                reserve=partial(self._reserve, update) if self._tries_to_reserve else bool,
            )
        except LogMQError as error:
            self._answer(update, error)
        return update

    def _reserve(self, update: Update) -> bool:
        """Lock the jobs that an update's limit allows, so that they are sent with its answer. Returns whether any are.

        The stream must have no other way to get jobs until then, because the locks carry the id of its next delivery.
        """
        is_only_way = self.is_waiting and not self.credit and len(self._unanswered) == 1
        count = min(update.request.limit - self._sent_count, JOBS_TAKEN_MAX)
        if is_only_way and count > 0 and not self._has_ended:
            update.reservation = self._context.broker.queues.workers.reserve(self.group, self, count)
        return update.reservation is not None

    def _end_reservation(self, reservation: Reservation) -> None:
        """Send the reserved jobs, which are now stored as locked, unless they are no longer wanted or too late."""
        limit = min([update.request.limit for update in self._unanswered])
        is_unwanted = self._has_ended or limit - self._sent_count < reservation.count
        if is_unwanted or not self._context.outlet.is_open() or reservation.is_too_late():
            reservation.give_back()
        else:
            self._deliver(reservation.deliver())

    def _is_about_to_deliver(self) -> bool:
        """Whether a queue has woken the stream because it has jobs for this worker.

        An offer to prefetch does not count, since an offer wakes the stream even if no job can start.
        """
        return not self.is_waiting and self._offer is None and not self._is_prefetching

    def _on_heartbeat(self) -> None:
        """Wake the stream for a take if a queue has asked for one, or if what a take depends on has changed."""
        if self.is_take_due or self._terms() != self._checked_terms:
            self.is_take_due = False
            if self.credit:  # otherwise no take follows
                self._checked_terms = self._terms()
            self.wake()

    def _terms(self) -> object:
        """The user's rights and produce quota, as a value that can be compared to notice when they change."""
        session = self._context.session
        return session.access, session.access.version, session.rates.produce

    def _answer(self, update: Update, outcome: list[LogMQError | None] | LogMQError) -> None:
        """Answer an update, once its acknowledgements are stored or have failed.

        The worker's new credit may be used at once. Those jobs and the response then share one write.
        """
        with self._context.outlet:
            self._note_answer(update, outcome)
            if update.callback is not None:
                update.callback(update)

    def _note_answer(self, update: Update, outcome: list[LogMQError | None] | LogMQError) -> None:
        """Set the response to an update, and apply the worker's new limit.

        `outcome` has the error of each acknowledgement, or None for a success. If it is a single error, the request has
        failed as a whole, and the stream ends.
        """
        if isinstance(outcome, LogMQError):
            update.response = self._failure(outcome)
            self.end()
            if update.reservation is not None:
                update.reservation.give_back()
        else:
            refusals: list[Any] = outcome
            if any(outcome):
                refusals = [None if one is None else failure_of(one) for one in outcome]
            update.response = JobsResponse(refusals=refusals, has_missed_turn=update.has_missed_turn)
            if self.unknown_tasks:
                update.response.unknown_tasks = self._pop_unknown_tasks()
            if self._kept_locks is not None:
                self._kept_locks.acknowledged(self.group, update.request.acks, outcome, self._context)
            if update.reservation is not None:
                self._end_reservation(update.reservation)
            self._raise_limit()

    def _pop_unknown_tasks(self) -> tuple[tuple[str, str], ...]:
        """The topics and tasks that the queues have noted since the last response, if the user may still read them."""
        noted, self.unknown_tasks = self.unknown_tasks, {}
        access = self._context.session.access
        readable = [topic for topic in noted if access.may(Operation.READ, ResourceType.TOPIC, topic)]
        return tuple([(topic, task) for topic in readable for task in noted[topic]][:UNKNOWN_TASKS_NAMED_MAX])

    def _raise_limit(self) -> None:
        """Remove the answered requests from the front of the line, and apply their delayed limit and offers.

        On a single broker, the limit of the last such request now counts, unless a later request has a lower one. In a
        cluster, limits and offers were applied when they arrived.
        """
        unanswered = self._unanswered
        limit = None
        while unanswered and unanswered[0].response is not None:
            request = unanswered.popleft().request
            limit = request.limit
            if request.prefetch is not None and self._is_credit_delayed:
                self._accept_offer(request)
        if limit is not None and self._is_credit_delayed:
            for update in unanswered:
                limit = min(limit, update.request.limit)
            self._set_limit(limit)

    def _set_limit(self, limit: int) -> None:
        """Set the worker's credit to what remains of `limit`, which counts all jobs since the start of the stream."""
        if not self._has_ended:
            self.set_credit(max(0, min(limit - self._sent_count, JOBS_TAKEN_MAX)))
