"""What one worker knows about its jobs, and how each request changes that. It does no I/O.

    broker --take--> held (locks.py renews these) --the program's outcome--> also pending --acknowledge--> broker

An outcome stays pending, and its lock is renewed, until it is stored or finally refused. A result that the broker will
never accept is replaced by a failure of the attempt.

Whoever sends a request calls `begin`, and then `answered` or `failed`. That is the worker's event loop (worker.py, or a
stream), or the program's own thread or task (direct.py).
"""

import itertools
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from math import ceil, inf
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from logmq.api.jobs.attempt import CONCLUDED, RUNNING, SUBMITTED, WAITING, Attempt, note_locked
from logmq.api.jobs.batch_reports import BatchReports
from logmq.api.kafka.batches import RecordOrigin, records_of
from logmq.api.kafka.retry import is_in_doubt, is_transient
from logmq.api.record import Record
from logmq.client.errors import refusal_of
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidJobRequest, JobFinished, LogMQError, MessageTooLarge, UnreadableBatch
from logmq.limits import JOB_ATTEMPTS_MAX, JOB_DELAY_MAX_MS, JOBS_TAKEN_MAX, UNANSWERED_TAKES_MAX
from logmq.records import batches
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.failures import EncodedError
from logmq.wire.job_messages import END_OF_STREAM, JobsRequest, JobsResponse, TimeLimit
from logmq.wire.jobs import Batching, Outcome, Taken, TakeRequest, WorkerProfile

_log = logger("logmq.jobs")

ACKS_MAX = 400
"""Acknowledgements in one request. Together they are no larger than the largest result, so the request is accepted."""
_ACK_SIZE = 300
"""The size of an acknowledgement with the longest name of a topic, without its result and its reason."""
_SIZE_PER_JOB = 16
"""What each further job of a batch adds to that."""
_REQUEST_INTERVAL_MIN_S = 0.5

UNSTORABLE = (InvalidJobRequest, MessageTooLarge)
"""The refusals of an outcome that say nothing about its lock, and would be the same if it were sent again."""


class WorkPlan(NamedTuple):
    """Who takes jobs, and how."""

    group: str
    name: str
    lock_ms: int | None
    prefetch: int = 0
    topics: Sequence[str] = ()
    """The topics from which `buffer` is filled."""
    time_limit_s: float = inf
    """The time limit of each job. Locks are not renewed beyond it."""
    own_time_limit_s: Callable[[Attempt], float | None] | None = None
    """Set if some jobs have a shorter limit. It returns that of a job, or None for `time_limit_s`. For any thread."""
    lets_jobs_wait: bool = False
    """Whether jobs may wait for a slot. They then arrive in the state WAITING."""
    profile: WorkerProfile = WorkerProfile()
    auto_prefetch: bool = False
    """Whether `work` was called with `prefetch="auto"`."""
    batching: Mapping[str, Batching] = {}
    """For the topics whose handlers take lists."""

    def time_limit_of(self, attempt: Attempt) -> float:
        """The time limit of a job, in seconds. A waiting job has the longest limit, since any job may hold it up."""
        if self.own_time_limit_s is None or attempt.state is WAITING:
            return self.time_limit_s
        return self.own_time_limit_s(attempt) or self.time_limit_s


class Exchange(Struct, eq=False):
    """A request, and the jobs whose outcomes it carries."""

    request: JobsRequest
    attempts: Sequence[Attempt]
    is_direct: bool
    sent_s: float


class WorkerState:
    """The jobs of a worker. The event loop and one direct caller may use it at the same time.

    It has no lock, because a signal handler may interrupt that caller and then wait for the event loop. Instead, each
    change of a collection is one atomic operation, and the methods in the last section are for the event loop only.
    """

    def __init__(self, plan: WorkPlan, first_take_id: int) -> None:
        self.plan = plan
        self.held: set[Attempt] = set()
        """The jobs whose locks have to be renewed, including those whose outcomes are pending."""
        self.buffer: deque[Attempt] = deque()
        """Held jobs that the program has not seen yet."""
        self.pending: list[Attempt] = []
        """The jobs whose outcomes the event loop has to send."""
        self.backpressure: LogMQError | None = None
        """Why the broker has last asked for an outcome to be sent again later."""
        self.lost_takes: list[range] = []
        """The ids of takes that may have locked jobs, but whose answers did not arrive."""
        self.lock_ms = inf
        """The shortest lock time so far."""
        self.is_stopped = False
        self.silence_max_s = inf
        """How long the broker keeps the locks after a take or a renewal, if the jobs' time limits do not end sooner."""
        self._keep_ms = keep_ms(plan.time_limit_s)
        self._take_ids = itertools.count(first_take_id)
        self._direct_take: TakeRequest | None = None
        self._unwanted: deque[Attempt] = deque()
        self._shorter_locks_ms: deque[int] = deque()
        self._batch_reports = BatchReports()
        self._batch_ceilings: dict[str, str] = {}
        """By topic, the last `Taken.batch_ceiling` that was logged."""

    def limit_silence(self, silence_max_s: float) -> None:
        """Set `silence_max_s`, for a program that enforces time limits by itself. For any thread."""
        self.silence_max_s = silence_max_s
        self._keep_ms = keep_ms(min(self.plan.time_limit_s, silence_max_s))

    @property
    def is_idle(self) -> bool:
        """Whether the worker is running, and no outcome waits to be sent."""
        return not (self.pending or self.is_stopped)

    @property
    def needs_settling(self) -> bool:
        """Whether an answer may have left work for `settle`."""
        return bool(self.is_stopped or self._unwanted or self._shorter_locks_ms)

    @property
    def request_interval_s(self) -> float:
        """How often a waiting worker has to ask, since the lock of its next job counts from its last request."""
        return max((self.plan.lock_ms or self.lock_ms) / 2000, _REQUEST_INTERVAL_MIN_S)

    def held_tokens(self) -> set[int]:
        """The tokens of the locks of all held jobs."""
        return {attempt.token for attempt in list(self.held)}

    # -- requests ----------------------------------------------------------------------------------------------------

    def next_outcomes(self, start: int = 0) -> list[Attempt]:
        """The attempts with pending outcomes from index `start` on, as many as fit into one request."""
        attempts = self.pending[start : start + ACKS_MAX]
        size = 0
        for number, attempt in enumerate(attempts):
            assert attempt.ack is not None
            content = attempt.ack.json or attempt.ack.reason.encode()
            size += _ACK_SIZE + _SIZE_PER_JOB * len(attempt.others) + len(content) + len(attempt.ack.result_problem)
            if number and size > attempt.result_size_max:
                return attempts[:number]
        return attempts

    def new_take(self, topics: Sequence[str], count: int, wait_s: float = 0) -> TakeRequest:
        """Build a request for up to `count` jobs. It also asks the broker to take back the jobs of lost takes."""
        lost = self.lost_takes[:UNANSWERED_TAKES_MAX]
        batching = dict(self.plan.batching)
        if batching and not wait_s:  # it must not conclude that the queue is empty while a batch is filling or paused
            batching = {topic: Batching(one.size) for topic, one in batching.items()}
        return TakeRequest(
            topics=dict.fromkeys(topics),
            worker=self.plan.name,
            count_max=count,
            wait_ms=ceil(wait_s * 1000),
            lock_ms=self.plan.lock_ms,
            id=next(self._take_ids),
            unanswered=[ids.start for ids in lost if len(ids) == 1],
            unanswered_ranges=[(ids.start, ids.stop) for ids in lost if len(ids) > 1],
            profile=self.plan.profile,
            batching=batching,
        )

    def begin(
        self, attempts: Sequence[Attempt], take: TakeRequest | None, *, is_direct: bool = False, limit: int = 0
    ) -> Exchange:
        """Build a request with the outcomes of `attempts`, and note that it is about to be sent."""
        acks = []
        is_urgent = limit == END_OF_STREAM
        for attempt in attempts:
            if attempt.waited_until_s is not None:  # the program's own thread sends it
                attempt.note_duration()
            assert attempt.ack is not None
            acks.append(attempt.ack)
            attempt.send_count += 1
            is_urgent |= attempt.awaited_since_s is not None
        if is_direct:
            self._direct_take = take
        request = JobsRequest(
            self.plan.group, acks, take, keeps_locks=True, keep_ms=self._keep_ms, limit=limit, is_urgent=is_urgent
        )
        return Exchange(request, attempts, is_direct, SYSTEM_CLOCK.monotonic())

    def time_limits(self, attempts: Sequence[Attempt]) -> list[TimeLimit]:
        """The limits that the broker has to be sent before these jobs start, since a job may freeze the worker."""
        if self.plan.own_time_limit_s is None:
            return []
        limits = []
        for attempt in attempts:
            limit_ms = keep_ms(min(self.plan.time_limit_of(attempt), self.silence_max_s))
            if limit_ms is not None and limit_ms != self._keep_ms:
                job = (attempt.topic, attempt.partition, attempt.token, attempt.record.offset)
                limits.append(TimeLimit(*job, limit_ms, is_batch=bool(attempt.others)))
        return limits

    def failed(self, exchange: Exchange, error: BaseException) -> None:
        """Note that a request has failed as a whole, or that its sender was interrupted."""
        may_have_arrived = is_in_doubt(error) or not isinstance(error, LogMQError)
        for attempt in exchange.attempts:
            if may_have_arrived:
                attempt.is_in_doubt = True
            else:
                attempt.send_count -= 1

        take = exchange.request.take
        if take is not None and may_have_arrived:
            self.lose_takes(range(take.id, take.id + (JOBS_TAKEN_MAX if exchange.request.limit else 1)))
        if exchange.is_direct:
            self._direct_take = None

    def lose_takes(self, ids: range) -> None:
        """Note that takes with these ids may have locked jobs that never arrived, so that the next take names them."""
        if len(self.lost_takes) < UNANSWERED_TAKES_MAX:
            self.lost_takes.append(ids)

    def answered(self, exchange: Exchange, response: JobsResponse) -> list[Attempt]:
        """Note the broker's answer. Returns the jobs in it, which are held from now on.

        Outcomes that are not concluded afterwards have to be sent again.
        """
        for attempt, refusal in zip(exchange.attempts, response.refusals, strict=True):
            # Closing the worker has sent this outcome again, which may be why it is refused. That answer decides.
            is_overtaken = exchange.is_direct and attempt.state >= SUBMITTED
            if refusal is None or _is_repeated_done(attempt, refusal):
                self.conclude(attempt, None)
            elif not is_overtaken:
                self.refused(attempt, refusal_of(refusal.kinds, refusal.sentence))

        take = exchange.request.take
        if take is None:
            return []
        for ids in take.unanswered_ids():
            if ids in self.lost_takes:  # concurrent takes name the same ones
                self.lost_takes.remove(ids)
        attempts = self.delivered(response.taken, exchange.sent_s)
        if exchange.is_direct:
            self._direct_take = None
        return attempts

    def delivered(self, locks: list[Taken], asked_s: float) -> list[Attempt]:
        """Turn the jobs that the broker has sent into attempts, and hold them, so that their locks are renewed.

        `asked_s` is a time before the broker locked the jobs, from which the locks are assumed to run.
        """
        attempts: list[Attempt] = []
        for taken in locks:
            attempts += self._unpack_batch(taken) if taken.is_batch else self._unpack(taken)
            if taken.lock_ms < self.lock_ms:
                self._shorter_locks_ms.append(taken.lock_ms)
        note_locked(attempts, asked_s)
        self.held.update(attempts)
        return attempts

    def refused(self, attempt: Attempt, error: LogMQError) -> None:
        """Note that the broker has not applied a job's outcome.

        After a transient error, the outcome is sent again. A result that cannot be stored is replaced by a failure of
        the attempt. Any other refusal is final.
        """
        assert attempt.ack is not None
        if is_transient(error):
            self.backpressure = error
            attempt.send_count -= 1
        elif isinstance(error, UNSTORABLE) and attempt.ack.json is not None:
            failure = attempt.ack_for(Outcome.RETRY, None, f"the result cannot be stored: {error}")
            attempt.ack = replace(failure, outboxes=attempt.ack.outboxes)  # a child process may have named them
            attempt.result_error = error
        else:
            self.conclude(attempt, error)

    def conclude(self, attempt: Attempt, error: LogMQError | None) -> None:
        """Note the final answer to a job's outcome, and stop renewing its lock. Log a refusal that nobody waits for."""
        assert attempt.ack is not None
        attempt.conclude(error)
        self.held.discard(attempt)
        if attempt.error is not None and attempt.awaited_since_s is None and attempt.ack.outcome is not Outcome.RETURN:
            _log.warning("cannot acknowledge %s: %s", attempt, attempt.error)

    def _unpack_batch(self, taken: Taken) -> list[Attempt]:
        """Turn the jobs of a batch into a single attempt, or reject the batch if a message cannot be decoded."""
        if taken.batch_ceiling and taken.batch_ceiling != self._batch_ceilings.get(taken.topic):
            self._batch_ceilings[taken.topic] = taken.batch_ceiling
            message = "group %s wants batches of %d from topic %s, but its setting %s; that limit counts single events"
            size = self.plan.batching[taken.topic].size
            _log.warning(message, self.plan.group, size, taken.topic, taken.batch_ceiling)
        if len(taken.offsets) == 1:
            return self._unpack(taken)
        origin = RecordOrigin(taken.topic, taken.partition, 0)
        records: list[Record[Any]] = []
        is_readable = True
        try:
            for position, header in batches.headers(taken.data):
                records += records_of(taken.data, position, header, origin)
        except UnreadableBatch:
            records = [Record(taken.topic, taken.partition, offset, None) for offset in taken.offsets]
            is_readable = False

        attempt = _attempt_of(taken, 1, records[0], self.plan)
        attempt.others = records[1:]
        attempt.batch_reports = self._batch_reports
        if is_readable:
            return [attempt]
        self._unwanted.append(attempt.decide(Outcome.REJECT))
        return []

    def _unpack(self, taken: Taken) -> list[Attempt]:
        """Make an attempt for each job of one lock.

        The jobs of a record batch that cannot be decoded are rejected instead, since no worker could run them.
        """
        attempts: list[Attempt] = []
        origin = RecordOrigin(taken.topic, taken.partition, 0)
        count = 0
        for position, header in batches.headers(taken.data):
            problem = ""
            try:
                records = records_of(taken.data, position, header, origin)
            except UnreadableBatch as error:
                offsets = taken.offsets[count : count + header.record_count]
                records = [Record(taken.topic, taken.partition, offset, None) for offset in offsets]
                problem = f"its record batch cannot be decoded: {error.__cause__}"
            for record in records:
                attempt = _attempt_of(taken, taken.attempts[count], record, self.plan)
                count += 1
                if taken.is_prefetched:
                    attempt.is_prefetched = True
                    attempt.after = taken.after.get(record.offset)
                if problem:
                    _log.error("rejected %s: %s", attempt, problem)
                    self._unwanted.append(attempt.decide(Outcome.REJECT, None, problem))
                else:
                    attempts.append(attempt)
        return attempts

    # -- the buffer --------------------------------------------------------------------------------------------------

    def add_to_buffer(self, attempts: list[Attempt]) -> None:
        """Keep delivered jobs until the program asks for them. If the worker has stopped, give them back instead."""
        if self.is_stopped:
            self._unwanted.extend([attempt.decide(Outcome.RETURN) for attempt in attempts])
        else:
            self.buffer.extend(attempts)

    def next_in_buffer(self) -> Attempt | None:
        """Remove and return the next job in `buffer` whose lock has not been lost.

        Returns None if there is no such job, or if the next job's lock is in doubt until its renewal.
        """
        try:
            while (attempt := self.buffer.popleft()).error is not None:
                self.held.discard(attempt)
        except IndexError:
            return None
        if not self.is_stopped and attempt.awaits_renewal(SYSTEM_CLOCK.monotonic()):
            self.buffer.appendleft(attempt)
            return None
        return attempt

    # -- for the event loop only -------------------------------------------------------------------------------------

    def submit(self, attempt: Attempt) -> None:
        """Make a job's outcome pending, unless that has been done."""
        if attempt.submit():
            self.pending.append(attempt)

    def end_round(self, count: int) -> None:
        """Remove the first `count` pending outcomes, which have just been sent.

        Those that have to be sent again move to the end, where they hold up no others.
        """
        unanswered = [attempt for attempt in self.pending[:count] if attempt.state is not CONCLUDED]
        self.pending += unanswered  # first, as a direct caller must not see the worker idle
        del self.pending[:count]

    def stop(self) -> None:
        """Accept no more jobs. A direct take counts as lost, since its thread may be the one that waits for the end."""
        self.is_stopped = True
        if (take := self._direct_take) is not None:
            self.lost_takes.append(range(take.id, take.id + 1))

    def settle(self) -> None:
        """Submit the jobs that the program will never see, and update `lock_ms`."""
        while self._unwanted:
            self.submit(self._unwanted.popleft())
        while self.is_stopped and (attempt := self.next_in_buffer()) is not None:
            self.submit(attempt.decide(Outcome.RETURN))
        while self._shorter_locks_ms:
            self.lock_ms = min(self.lock_ms, self._shorter_locks_ms.popleft())


def keep_ms(left_s: float) -> int | None:
    """How long the broker is to keep the lock of a job that has so much time left; None for no limit."""
    if left_s * 1000 > JOB_DELAY_MAX_MS:
        return None
    return ceil(left_s * 1000)


def _attempt_of(taken: Taken, number: int, record: Record[Any], plan: WorkPlan) -> Attempt:
    """The attempt for one delivered job: its message `record`, under the lock `taken`, with the attempt's `number`."""
    return Attempt(
        taken.topic,
        taken.partition,
        taken.token,
        taken.lock_ms,
        number,
        JOB_ATTEMPTS_MAX if taken.keeps_keyed and record.raw_key is not None else taken.attempts_max,
        taken.is_plain,
        record,
        taken.is_suspect,
        taken.result_size_max,
        plan.group,
        WAITING if plan.lets_jobs_wait else RUNNING,
        is_ordered=taken.is_ordered,
        bookmark=taken.bookmarks.get(record.offset) if taken.bookmarks else None,
        forgiven=taken.forgiven.get(record.offset, 0) if taken.forgiven else 0,
        has_crashed=taken.crashed is not None and record.offset in taken.crashed,
        upgraded_ms=taken.upgraded_ms,
    )


def _is_repeated_done(attempt: Attempt, refusal: EncodedError) -> bool:
    """Whether the broker has refused a repeated DONE only because the first one had arrived, which is a success."""
    was_repeated = attempt.send_count > 1 and attempt.ack is not None and attempt.ack.outcome is Outcome.DONE
    return was_repeated and refusal.kinds[0] == JobFinished.__name__
