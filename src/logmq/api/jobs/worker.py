"""Takes the jobs of a group for one worker, and delivers their acknowledgements.

    broker --take--> held (locks.py renews these) --the program's outcome--> pending --one request at a time--> broker

Acknowledgements that arrive while a request is under way become the next request, and are repeated until the broker
has answered them.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from math import ceil
from operator import call
from secrets import randbits
from typing import Any, NamedTuple

from msgspec import Struct

from logmq.api.kafka.batches import RecordOrigin, records_of
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.api.kafka.retry import Retry, is_in_doubt, is_transient
from logmq.api.record import Record
from logmq.api.tasks import Changes, Tasks
from logmq.client.errors import TimedOut, refusal_of
from logmq.errors import JobFinished, LogMQError, UnknownTopic, UnreadableBatch
from logmq.limits import UNANSWERED_TAKES_MAX
from logmq.log_relay import logger
from logmq.records import batches
from logmq.wire.failures import EncodedError
from logmq.wire.job_messages import JobsRequest, JobsResponse
from logmq.wire.jobs import Ack, Outcome, Taken, TakeRequest

_log = logger("logmq.jobs")

_POLL_S = 10.0
"""The longest wait in one request, so that a broker that has gone silent is noticed."""
_POLL_MIN_S = 0.05
"""Only a group's coordinator lets a worker wait. One that keeps reaching other brokers asks no more often than this."""
_ACKS_MAX = 400
"""Acknowledgements in one request. With the longest reasons, they still fit the size limit of a request."""
_GOODBYE_S = 3.0
"""How long closing waits for the broker if no finished work is at stake. After that, the locks simply expire."""
_NEVER = float("inf")


class WorkPlan(NamedTuple):
    """Who takes jobs, and how."""

    group: str
    name: str
    lock_ms: int | None
    prefetch: int = 0
    topics: Sequence[str] = ()
    """The topics from which `stock` is filled."""


class Hold(Struct, eq=False):
    """One attempt at a job. The program's thread sets `ack` and `is_awaited`, and whoever sends `ack` the rest."""

    topic: str
    partition: int
    token: int
    lock_ms: int
    attempt: int
    attempts_max: int
    is_plain: bool
    record: Record[Any]
    ack: Ack | None = None
    is_awaited: bool = False
    """Whether the program waits for the answer to `ack`. Otherwise a refusal is logged."""
    given_up_because: str = ""
    """Why the worker has decided the outcome instead of the program, if it has."""
    is_submitted: bool = False
    is_in_doubt: bool = False
    """Whether the broker may have applied `ack` without the worker learning of it."""
    waited_s: float = 0.0
    """How much of the program's timeout a failed attempt on its own thread has used up."""
    is_answered: bool = False
    error: LogMQError | None = None
    """Why the broker refused `ack`, or refused to renew the lock."""

    def __str__(self) -> str:
        return f"job {self.partition}-{self.record.offset} of topic {self.topic}"

    def decide(self, outcome: Outcome, delay_ms: int | None = None, reason: str = "") -> Hold:
        """Set the outcome, unless the attempt has one."""
        if self.ack is None:
            self.ack = Ack(self.topic, self.partition, [self.record.offset], outcome, self.token, delay_ms, reason)
        return self

    def give_up(self, outcome: Outcome, delay_ms: int | None, reason: str, because: str) -> Hold:
        """As `decide`, for a job that the program is still working on."""
        if self.ack is None:
            self.given_up_because = because
        return self.decide(outcome, delay_ms, reason)


class JobWorker:
    """Takes and acknowledges the jobs of one worker. Not thread-safe, except where a member says otherwise."""

    def __init__(
        self,
        cluster: ClusterClient,
        links: JobLinks,
        plan: WorkPlan,
        on_end: Callable[[JobWorker], None],
        keep_locks: Callable[[JobWorker, float], None],
        is_ctrl_c: Callable[[], bool],
    ) -> None:
        """`on_end` is called once the worker has stopped and holds nothing. `keep_locks` is `LockKeeper.keep`."""
        self.plan = plan
        self.is_ctrl_c = is_ctrl_c
        """Whether Ctrl-C is the reason why tasks are cancelled."""
        self.held: set[Hold] = set()
        """The jobs whose locks have to be renewed. Any thread may copy the set."""
        self.stock: deque[Hold] = deque()
        """Held jobs that the program has not seen yet. Any thread may take them from the left."""
        self.capacity: Callable[[], int] | None = None
        """If set, it says how many jobs a request with outcomes takes into `stock`, instead of `plan.prefetch`."""
        self.on_change: Callable[[], None] | None = None
        """Called when the broker has answered, and when the worker stops."""
        self.is_stopped = False
        self._cluster = cluster
        self.links = links
        self._on_end = on_end
        self._keep_locks = keep_locks
        self._loop = asyncio.get_running_loop()
        self._tasks = Tasks()
        self._changes = Changes()
        self._lock_s = _NEVER
        self._known_topics: set[str] = set()
        self._loss_count = links.loss_count
        """That of the links when the topics were last known to exist."""
        self._has_connected = self._has_ended = self._is_interrupted = self._is_prefetching = False
        self._polls: set[asyncio.Future[None]] = set()
        """For each pending take, the future that ends it."""
        self.unanswered: list[int] = []
        """The ids of requests that may have locked jobs, but whose answers did not arrive."""
        self.direct_take_id = 0
        """The id of a take that a caller's thread has under way (direct.py), or 0."""
        self._take_ids = itertools.count(randbits(62) + 1)
        self._pending: list[Hold] = []
        self._sending: asyncio.Task[None] | None = None
        self._acknowledging = cluster.retry(f"acknowledge jobs of group {plan.group}")

    @property
    def is_idle(self) -> bool:
        """Whether it is running, and no outcome waits to be sent. For any thread."""
        return not (self._pending or self.is_stopped)

    @property
    def has_pending(self) -> bool:
        """Whether the broker has yet to answer an outcome."""
        return bool(self._pending)

    @property
    def may_take(self) -> bool:
        """Whether the stock is used up, and no earlier take is under way or unanswered. For any thread."""
        return not (self.stock or self._polls or self.unanswered or self._is_interrupted)

    # -- taking ------------------------------------------------------------------------------------------------------

    async def take(self, topics: Sequence[str], count: int, wait_s: float | None) -> list[Hold]:
        """Up to `count` jobs; none after `wait_s`, `interrupt` or `stop`. If it is cancelled, no job is kept.

        Raises: TimedOut, unless it waits without a limit and has reached the broker before; final errors.
        """
        if self.is_stopped or self._is_interrupted:
            self._is_interrupted = False
            return []
        stop: asyncio.Future[None] = self._loop.create_future()
        self._polls.add(stop)
        poll = self._tasks.start(self._poll(topics, count, wait_s, stop))
        try:
            holds: list[Hold] = await asyncio.shield(poll)
        except BaseException:
            _resolve(stop)
            poll.add_done_callback(lambda _: self._end_poll(stop, _result_or_nothing(poll)))
            raise
        self._end_poll(stop, holds if self.is_stopped else [])
        return [] if self.is_stopped else holds

    async def refill(self, wait_s: float | None) -> bool:
        """Wait until there are jobs in `stock`; False if there are none. Raises: as `take`."""
        await self._changes.until(lambda: not self._is_prefetching or self.is_stopped)
        if not self.stock:
            self.stock.extend(await self.take(self.plan.topics, self.plan.prefetch or 1, wait_s))
        return bool(self.stock)

    def interrupt(self) -> None:
        """End the pending takes. If there are none, the next one returns at once."""
        waiting = [stop for stop in self._polls if not stop.done()]
        self._is_interrupted = not waiting
        for stop in waiting:
            stop.set_result(None)

    def _end_poll(self, stop: asyncio.Future[None], unwanted: list[Hold]) -> None:
        self._polls.discard(stop)
        for hold in unwanted:
            self.submit(hold.decide(Outcome.RETURN))
        self._changed()

    async def _poll(
        self, topics: Sequence[str], count: int, wait_s: float | None, stop: asyncio.Future[None]
    ) -> list[Hold]:
        deadline_s = _NEVER if wait_s is None else self._loop.time() + wait_s
        retry = self._cluster.retry(f"take jobs from {', '.join(topics)}")
        has_polled = False
        while not stop.done():
            began_s = self._loop.time()
            poll_s = max(0.0, min(deadline_s - began_s, _POLL_S))
            attempt_s = retry.attempt_s if wait_s is None and self._has_connected else retry.attempt_in_time_s
            try:
                taken = await self._take_once(self.take_request(topics, count, poll_s), attempt_s + poll_s, stop)
            except LogMQError as error:
                pause_s = _pause_s(retry, error, is_endless=wait_s is None and self._has_connected)
                await asyncio.wait([stop], timeout=pause_s)
                continue
            if (holds := self.hold(taken)) or (not taken and self._loop.time() >= deadline_s):
                return holds
            if has_polled and not taken and self._loop.time() < began_s + _POLL_MIN_S:
                await asyncio.wait([stop], timeout=_POLL_MIN_S)
            has_polled = True
            retry.restart()
        return []

    def take_request(self, topics: Sequence[str], count: int, wait_s: float) -> TakeRequest:
        """A new request for jobs. For any thread."""
        return TakeRequest(
            topics=dict.fromkeys(topics),
            worker=self.plan.name,
            count_max=count,
            wait_ms=ceil(wait_s * 1000),
            lock_ms=self.plan.lock_ms,
            id=next(self._take_ids),
            unanswered=self.unanswered[:UNANSWERED_TAKES_MAX],
        )

    async def _ask(
        self, acks: list[Ack], take: TakeRequest | None, timeout_s: float, stop: asyncio.Future[None] | None
    ) -> JobsResponse:
        """Make one attempt. If its answer is lost, the next take has the broker return the jobs that were in it."""
        request = JobsRequest(self.plan.group, acks, take, keeps_locks=True)
        if not self.held:  # or the broker may keep locks for these connections
            self.links.close_stale()
        try:
            response = await self.links.ask(request, timeout_s, stop)
        except BaseException as error:
            if take is not None and may_have_arrived(error) and len(self.unanswered) < UNANSWERED_TAKES_MAX:
                self.unanswered.append(take.id)
            raise
        if take is not None and take.unanswered:
            self.unanswered[:] = [id for id in self.unanswered if id not in take.unanswered]
        return response

    async def _take_once(self, request: TakeRequest, timeout_s: float, stop: asyncio.Future[None]) -> list[Taken]:
        for topic in request.topics:
            if topic not in self._known_topics:  # a worker may start before the first job is sent
                await self._cluster.layout(topic, timeout_s - request.wait_ms / 1000, create=True)
                self._known_topics.add(topic)
        self._has_connected = True
        try:
            response = await self._ask([], request, timeout_s, stop)
        except UnknownTopic:
            self._known_topics.clear()
            if self._loss_count == self.links.loss_count:
                raise  # it was deleted
            response = JobsResponse()  # the broker may have lost it, so the next request creates it again
        self._loss_count = self.links.loss_count
        return response.taken

    def hold(self, taken: list[Taken], on_loop: Callable[[Callable[[], None]], object] = call) -> list[Hold]:
        """Renew the locks of these jobs from now on. For any thread that passes the function that reaches the loop."""
        holds: list[Hold] = []
        for one in taken:
            holds += self._unpack(one, on_loop)
            if one.lock_ms / 1000 < self._lock_s:
                on_loop(partial(self._renew_within, one.lock_ms / 1000))
        self.held.update(holds)
        return holds

    def _renew_within(self, lock_s: float) -> None:
        if lock_s < self._lock_s and not self._has_ended:
            self._lock_s = lock_s
            self._keep_locks(self, lock_s)

    def _unpack(self, taken: Taken, on_loop: Callable[[Callable[[], None]], object]) -> list[Hold]:
        """The jobs of one lock. Those of a batch that cannot be decoded are rejected: no worker could run them."""
        holds: list[Hold] = []
        source, count = RecordOrigin(taken.topic, taken.partition, 0), 0
        for position, header in batches.headers(taken.data):
            problem = ""
            try:
                records = records_of(taken.data, position, header, source)
            except UnreadableBatch as error:
                offsets = taken.offsets[count : count + header.record_count]
                records = [Record(taken.topic, taken.partition, offset, None) for offset in offsets]
                problem = f"its record batch cannot be decoded: {error.__cause__}"
            for record in records:
                hold = _hold_of(taken, taken.attempts[count], record)
                count += 1
                if problem:
                    _log.error("rejected %s: %s", hold, problem)
                    on_loop(partial(self.submit, hold.decide(Outcome.REJECT, None, problem)))
                else:
                    holds.append(hold)
        return holds

    # -- acknowledging -----------------------------------------------------------------------------------------------

    def submit(self, hold: Hold) -> None:
        """Send the outcome of a job in the background, unless that has been done."""
        if not hold.is_submitted:
            hold.is_submitted = True
            self.held.discard(hold)
            self._pending.append(hold)
            self._send_soon()

    async def confirm(self, hold: Hold) -> None:
        """Wait for the answer to a job that was submitted. Raises: its refusal; TimedOut, while sending goes on."""
        try:
            if not await self._wait(lambda: hold.is_answered, self._cluster.timeout_s - hold.waited_s):
                raise self._timed_out(hold)
        finally:
            hold.is_awaited, hold.waited_s = False, 0.0
        if hold.error is not None:
            raise hold.error

    async def flush(self) -> None:
        """Wait for the answers to everything that was submitted. Raises: TimedOut."""
        if self._pending:
            last = self._pending[-1]
            if not await self._wait(lambda: last.is_answered, self._cluster.timeout_s):
                raise self._timed_out(last)

    def _timed_out(self, hold: Hold, waited_s: float | None = None) -> TimedOut:
        action = f"acknowledge {hold}"
        retry = self._cluster.retry(action) if waited_s is None else Retry(action, waited_s)
        retry.error = self._acknowledging.error or TimedOut("the broker does not answer")
        retry.in_doubt = hold.is_in_doubt or self._acknowledging.error is None
        return retry.timed_out()

    async def _wait(self, is_so: Callable[[], object], timeout_s: float) -> bool:
        deadline_s = self._loop.time() + timeout_s
        while not is_so() and (left_s := deadline_s - self._loop.time()) > 0:
            self._send_soon()  # `asyncio.run` cancels all tasks before the client is closed
            await self._changes.wait(left_s)
        return bool(is_so())

    def _send_soon(self) -> None:
        if self._pending and (self._sending is None or self._sending.done()):
            self._acknowledging.restart()
            self._sending = self._tasks.start(self._send_all())
            self._sending.add_done_callback(lambda _: self._changes.notify())

    async def _send_all(self) -> None:
        while batch := self._pending[:_ACKS_MAX]:
            try:
                errors = await self._send(batch)
            except LogMQError as error:
                if is_transient(error):
                    self._changes.notify()
                    await asyncio.sleep(_pause_s(self._acknowledging, error, is_endless=True))
                    continue
                errors = [error] * len(batch)
                self._let_locks_expire()
            del self._pending[: len(batch)]
            for hold, refusal in zip(batch, errors, strict=True):
                answer(hold, refusal)
            self._acknowledging.restart()
            self._changed()

    def _let_locks_expire(self) -> None:
        """Make the broker stop keeping the locks of jobs that were given up. Those of held jobs are renewed at once."""
        self.links.close()
        if self._lock_s != _NEVER:
            self._keep_locks(self, self._lock_s)

    async def _send(self, batch: list[Hold]) -> list[LogMQError | None]:
        """One attempt. If the worker has room for more jobs, the request also takes the next ones."""
        acks, count = [hold.ack for hold in batch if hold.ack is not None], self._prefetch_count()
        self._is_prefetching = count > 0
        take = self.take_request(self.plan.topics, count, 0) if self._is_prefetching else None
        try:
            response = await self._ask(acks, take, self._acknowledging.attempt_s, None)
        except BaseException as error:
            for hold in batch:
                hold.is_in_doubt |= may_have_arrived(error)
            raise
        finally:
            self._is_prefetching = False
        self.stock.extend(self.hold(response.taken))
        if self.is_stopped:
            self._return_stock()
        return list(map(error_of, batch, response.refusals))

    def _prefetch_count(self) -> int:
        if self.stock or self.is_stopped or self._acknowledging.error is not None:
            return 0
        if self.capacity is not None:
            return self.capacity()
        return 0 if self._polls else self.plan.prefetch

    # -- the end -----------------------------------------------------------------------------------------------------

    def stop_soon(self) -> None:
        """Take no more jobs, and give back those that the program has not seen. It can still acknowledge the others."""
        was_stopped, self.is_stopped = self.is_stopped, True
        self.interrupt()
        if not was_stopped:
            if take_id := self.direct_take_id:
                self.unanswered.append(take_id)
            self.return_unanswered()
        self._return_stock()
        self._changed()

    def return_unanswered(self) -> None:
        """Make one attempt to give back the jobs whose answers have not arrived. Only a take can name them."""

        async def take() -> list[Hold]:
            return self.hold((await self._ask([], request, _GOODBYE_S, None)).taken)

        if self.unanswered and self.plan.topics and not self._has_ended:
            request, stop = self.take_request(self.plan.topics, 1, 0), self._loop.create_future()
            self._polls.add(stop)
            self._tasks.start(take()).add_done_callback(lambda poll: self._end_poll(stop, _result_or_nothing(poll)))

    async def stop(self, *, is_hurried: bool = False) -> None:
        """Call `stop_soon`, and wait until the broker has answered. Logs a warning if it does not."""
        self.stop_soon()
        has_work = any(hold.ack is not None and hold.ack.outcome is not Outcome.RETURN for hold in self._pending)
        timeout_s = self._cluster.timeout_s if has_work and not is_hurried else min(self._cluster.timeout_s, _GOODBYE_S)
        if not await self._wait(lambda: not self._pending and not self._polls, timeout_s) and self._pending:
            error = self._timed_out(self._pending[0], timeout_s)
            _log.warning("%s; jobs whose acknowledgements are lost run again", error)

    def close_soon(self) -> None:
        """Stop, and give up all jobs. An attempt counts if the program got the job from `stock`, except at Ctrl-C."""
        self.stop_soon()
        outcome = Outcome.RETRY if self.plan.topics and not self.is_ctrl_c() else Outcome.RETURN
        reason = f"worker {self.plan.name} was closed before it finished the job"
        for hold in list(self.held):
            self.submit(hold.give_up(outcome, 0, reason, "its worker was closed"))

    async def close(self, *, is_hurried: bool = False) -> None:
        """Call `close_soon`, and wait as `stop` does. Whatever has not been sent by then is dropped."""
        self.close_soon()
        await self.stop(is_hurried=is_hurried)
        await self._tasks.cancel()
        if self._pending or self._polls:
            self.links.close()  # so that the locks expire
        for hold in self._pending:
            hold.error, hold.is_answered = self._timed_out(hold), True
        self._pending.clear()
        self._polls.clear()
        self._changed()

    def _return_stock(self) -> None:
        while (hold := self.next_in_stock()) is not None:
            self.submit(hold.decide(Outcome.RETURN))

    def next_in_stock(self) -> Hold | None:
        """Remove the next job whose lock has not been lost from `stock`. For any thread."""
        try:
            while (hold := self.stock.popleft()).error is not None:
                self.held.discard(hold)
        except IndexError:
            return None
        return hold

    def _changed(self) -> None:
        self._changes.notify()
        if self.on_change is not None:
            self.on_change()
        if self.is_stopped and not (self.held or self._pending or self._polls) and not self._has_ended:
            self._has_ended = True
            self.capacity = self.on_change = None  # they refer to the client, which must be free to close itself
            self._on_end(self)
            if self._lock_s != _NEVER:
                self._keep_locks(self, 0)


def _hold_of(taken: Taken, attempt: int, record: Record[Any]) -> Hold:
    return Hold(
        taken.topic, taken.partition, taken.token, taken.lock_ms, attempt, taken.attempts_max, taken.is_plain, record
    )


def _resolve(stop: asyncio.Future[None]) -> None:
    if not stop.done():
        stop.set_result(None)


def _result_or_nothing(poll: asyncio.Task[list[Hold]]) -> list[Hold]:
    return [] if poll.cancelled() or poll.exception() is not None else poll.result()


def may_have_arrived(error: BaseException) -> bool:
    """Whether the broker may have carried out a request that failed or was cancelled like this."""
    return is_in_doubt(error) or not isinstance(error, LogMQError)


def _pause_s(retry: Retry, error: LogMQError, *, is_endless: bool) -> float:
    """Note a failed attempt, and return the time until the next. Raises: `error` if it is final, TimedOut."""
    if not is_transient(error):
        raise error
    if retry.error is None or (is_endless and retry.left_s <= 0):
        retry.restart()
    pause_s = retry.failed(error)
    if retry.left_s <= 0 and not is_endless:
        raise retry.timed_out()
    return pause_s


def error_of(hold: Hold, refusal: EncodedError | None) -> LogMQError | None:
    """The error for the broker's answer. It refuses a repeated DONE if the first one arrived, which is a success."""
    if refusal is None:
        return None
    is_repeated_done = hold.is_in_doubt and hold.ack is not None and hold.ack.outcome is Outcome.DONE
    if is_repeated_done and refusal.kinds[0] == JobFinished.__name__:
        return None
    return refusal_of(refusal.kinds, refusal.sentence)


def answer(hold: Hold, error: LogMQError | None) -> None:
    """Note the broker's answer."""
    assert hold.ack is not None
    hold.error, hold.is_answered = error, True
    if error is not None and not hold.is_awaited and hold.ack.outcome is not Outcome.RETURN:
        _log.warning("cannot acknowledge %s: %s", hold, error)
