"""What one worker knows about its jobs, and how each request changes that. It does no I/O and reads no clock.

    broker --take--> held (locks.py renews these) --the program's outcome--> also pending --acknowledge--> broker

An outcome stays pending, and its lock is renewed, until it is stored or finally refused. A result that the broker will
never accept is replaced by a failure of the attempt.

Whoever sends a request calls `begin`, and then `answered` or `failed`. That is the worker's event loop (worker.py and
stream.py), or the program's own thread or task (direct.py).
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable, Sequence
from math import ceil, inf
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from logmq.api.kafka.batches import RecordOrigin, records_of
from logmq.api.kafka.retry import is_in_doubt, is_transient
from logmq.api.record import Record
from logmq.client.errors import refusal_of
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidJobRequest, JobFinished, LogMQError, MessageTooLarge, UnreadableBatch
from logmq.limits import JOB_DELAY_MAX_MS, JOB_RESULT_SIZE_MAX, JOBS_TAKEN_MAX, UNANSWERED_TAKES_MAX
from logmq.records import batches
from logmq.runtime.sources import RANDOM
from logmq.wire.failures import EncodedError
from logmq.wire.job_messages import END_OF_STREAM, JobsRequest, JobsResponse, TimeLimit
from logmq.wire.job_records import identity_in
from logmq.wire.jobs import Ack, Outcome, Taken, TakeRequest, WorkerProfile
from logmq.wire.retries import RetryPolicy, retry_after

_log = logger("logmq.jobs")

ACKS_MAX = 400
"""Acknowledgements in one request. Together they are no larger than the largest result, so the request is accepted."""
_ACK_SIZE = 300
"""The size of an acknowledgement with the longest name of a topic, without its result and its reason."""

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
    """That of each job. Locks are not renewed beyond it."""
    own_time_limit_s: Callable[[Hold], float | None] | None = None
    """Set if some jobs have a shorter limit. It returns that of a job, or None for `time_limit_s`. For any thread."""
    lets_jobs_wait: bool = False
    """Whether jobs may wait for a slot. They are `is_waiting` until `JobWorker.note_started` is called."""
    profile: WorkerProfile = WorkerProfile()

    def time_limit_of(self, hold: Hold) -> float:
        """The time limit of one job, in seconds. One that waits has the longest, since any job may hold it up."""
        if self.own_time_limit_s is None or hold.is_waiting:
            return self.time_limit_s
        return self.own_time_limit_s(hold) or self.time_limit_s


class Hold(Struct, eq=False):
    """One attempt at a job. The program's thread sets `ack` and `is_awaited`, and `WorkerState` notes its fate."""

    topic: str
    partition: int
    token: int
    lock_ms: int
    attempt: int
    attempts_max: int
    is_plain: bool
    record: Record[Any]
    is_suspect: bool = False
    """Whether the job may be what has killed its earlier workers."""
    result_size_max: int = 0
    """See `Taken.result_size_max`."""
    is_waiting: bool = False
    """Whether the job waits for a slot, so that its time limit has not begun."""
    result: bytes | None = None
    progress: bytes | None = None
    """These two are JSON that the program has set."""
    is_cancelled: bool = False
    deadline_s: float | None = None
    """The monotonic time from which its lock is no longer renewed; None until its time limit starts."""
    ack: Ack | None = None
    is_awaited: bool = False
    """Whether the program waits for the answer to `ack`. Otherwise a refusal is logged."""
    given_up_because: str = ""
    """Why the worker has decided the outcome instead of the program, if it has."""
    is_submitted: bool = False
    send_count: int = 0
    """How many requests with `ack` may have reached the broker, including those under way."""
    is_in_doubt: bool = False
    """Whether the broker may have applied `ack` without the worker learning of it."""
    waited_s: float = 0.0
    """How much of the program's timeout a failed attempt on its own thread has used up."""
    is_answered: bool = False
    error: LogMQError | None = None
    """Why the broker refused `ack` or the result, or refused to renew the lock."""
    result_error: LogMQError | None = None
    """Why `ack` is a failure in place of the result that the program has set."""
    policy: RetryPolicy | None = None
    """That of the job's task. Without one, a failure is left to the broker, which knows only the group's."""
    locked_until_s: float = inf
    """The monotonic time until which the broker has confirmed its lock. See `locks.py`."""
    is_failure_claimed: bool = False
    group: str = ""
    handler: str = ""
    """The name of the declared handler that runs it, if it is an event."""
    stopwatch: Callable[[], int] | None = None
    """For a job that has waited for a slot, returns the milliseconds since its start."""

    def __str__(self) -> str:
        if self.handler:
            return f"handler {self.handler} (event {self.partition}-{self.record.offset} of topic {self.topic})"
        if fields := self.log_fields():
            return f"task {fields['task']} (job {fields['job']})"
        return f"job {self.partition}-{self.record.offset} of topic {self.topic}"

    def log_fields(self) -> dict[str, object]:
        """The names of a task or a handler, and of its job, for logs in JSON; empty for other jobs."""
        if self.handler:
            job = f"{self.partition}-{self.record.offset}"
            return {"task": self.handler, "job": job, "topic": self.topic, "group": self.group}
        task, uuid = identity_in(self.record.value) if ".queue." in self.topic else (None, None)
        return {} if task is None else {"task": task, "job": uuid or f"{self.partition}-{self.record.offset}"}

    def follow(self, policy: RetryPolicy) -> None:
        """Let a task's policy decide what follows if this attempt fails."""
        self.policy = policy
        own_max = max(policy.attempts_max, self.attempt)  # a job whose workers have died may be past its own limit
        self.attempts_max = min(self.attempts_max, own_max)

    def decide(self, outcome: Outcome, delay_ms: int | None = None, reason: str = "") -> Hold:
        """Set the outcome, unless the attempt has one."""
        if self.ack is None:
            self.claim_outcome(self.ack_for(outcome, delay_ms, reason))
        return self

    def claim_outcome(self, ack: Ack) -> bool:
        """Set the outcome, and return True, unless another thread was first. It needs no lock, as `claim_failure`."""
        self.ack = self.ack or ack
        return self.ack is ack

    def ack_for(self, outcome: Outcome, delay_ms: int | None = None, reason: str = "") -> Ack:
        """What tells the broker of an outcome. The policy may give a retry its delay, or turn it into a rejection."""
        if outcome is Outcome.RETRY and (policy := self.policy) is not None:
            retry = retry_after(self.attempt, policy, delay_ms, RANDOM.random())
            if retry is None:
                outcome = Outcome.REJECT
                delay_ms = None
                reason = reason or "retry() was called, but no attempts are left"
            else:
                delay_ms = retry.delay_ms

        result = self.result if outcome is Outcome.DONE else None
        offsets = [self.record.offset]
        return Ack(self.topic, self.partition, offsets, outcome, self.token, delay_ms, reason, None, result)

    def give_up(self, outcome: Outcome, delay_ms: int | None, reason: str, because: str) -> Hold:
        """Set the outcome of a job that the program is still working on, unless it has one, and note why."""
        ack = self.ack_for(outcome, delay_ms, reason)
        if self.ack is None:
            self.given_up_because = because  # first, so that whoever finds this outcome also finds why
            if not self.claim_outcome(ack):
                self.given_up_because = ""
        return self

    def note_duration(self) -> None:
        """Stop the `stopwatch`, and add its time to the outcome."""
        stopwatch, self.stopwatch = self.stopwatch, None
        if stopwatch is not None and self.ack is not None:
            self.ack = replace(self.ack, ran_ms=[stopwatch()])

    def claim_failure(self) -> bool:
        """True only for the first caller. Both the attempt and its worker may be about to tell the middleware.

        It needs no lock, since the interpreter does not switch threads between reading and setting an attribute.
        """
        was_claimed, self.is_failure_claimed = self.is_failure_claimed, True
        return not was_claimed


class Exchange(Struct, eq=False):
    """A request, and the jobs whose outcomes it carries."""

    request: JobsRequest
    holds: Sequence[Hold]
    is_direct: bool


class WorkerState:
    """The state machine of a worker. The event loop and one direct caller may use it at the same time.

    It has no lock, because a signal handler may interrupt that caller and then wait for the event loop. Instead, each
    change of a collection is one atomic operation, and the methods in the last section are for the event loop only.
    """

    def __init__(self, plan: WorkPlan, first_take_id: int) -> None:
        self.plan = plan
        self.held: set[Hold] = set()
        """The jobs whose locks have to be renewed, including those whose outcomes are pending."""
        self.buffer: deque[Hold] = deque()
        """Held jobs that the program has not seen yet."""
        self.pending: list[Hold] = []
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
        self._unwanted: deque[Hold] = deque()
        self._shorter_locks_ms: deque[int] = deque()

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

    def held_tokens(self) -> set[int]:
        """The tokens of the locks of all held jobs."""
        return {hold.token for hold in list(self.held)}

    # -- requests ----------------------------------------------------------------------------------------------------

    def next_outcomes(self, start: int = 0) -> list[Hold]:
        """As many of the pending outcomes from `start` on as fit into a request."""
        holds = self.pending[start : start + ACKS_MAX]
        size = 0
        for number, hold in enumerate(holds):
            assert hold.ack is not None
            size += _ACK_SIZE + len(hold.ack.json or hold.ack.reason.encode())
            if number and size > (hold.result_size_max or JOB_RESULT_SIZE_MAX):
                return holds[:number]
        return holds

    def new_take(self, topics: Sequence[str], count: int, wait_s: float = 0) -> TakeRequest:
        """A request for jobs. It also makes the broker return the jobs of lost takes."""
        lost = self.lost_takes[:UNANSWERED_TAKES_MAX]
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
        )

    def begin(
        self, holds: Sequence[Hold], take: TakeRequest | None, *, is_direct: bool = False, limit: int = 0
    ) -> Exchange:
        """Build a request with the outcomes of `holds`, and note that it is about to be sent."""
        acks = []
        is_urgent = limit == END_OF_STREAM
        for hold in holds:
            if hold.stopwatch is not None:  # the program's own thread sends it
                hold.note_duration()
            assert hold.ack is not None
            acks.append(hold.ack)
            hold.send_count += 1
            is_urgent |= hold.is_awaited
        if is_direct:
            self._direct_take = take
        request = JobsRequest(
            self.plan.group, acks, take, keeps_locks=True, keep_ms=self._keep_ms, limit=limit, is_urgent=is_urgent
        )
        return Exchange(request, holds, is_direct)

    def time_limits(self, holds: Sequence[Hold]) -> list[TimeLimit]:
        """The limits that the broker has to be sent before these jobs start, since a job may freeze the worker."""
        if self.plan.own_time_limit_s is None:
            return []
        limits = []
        for hold in holds:
            limit_ms = keep_ms(min(self.plan.time_limit_of(hold), self.silence_max_s))
            if limit_ms is not None and limit_ms != self._keep_ms:
                limits.append(TimeLimit(hold.topic, hold.partition, hold.token, hold.record.offset, limit_ms))
        return limits

    def failed(self, exchange: Exchange, error: BaseException) -> None:
        """Note that a request has failed as a whole, or that its sender was interrupted."""
        may_have_arrived = is_in_doubt(error) or not isinstance(error, LogMQError)
        for hold in exchange.holds:
            if may_have_arrived:
                hold.is_in_doubt = True
            else:
                hold.send_count -= 1

        take = exchange.request.take
        if take is not None and may_have_arrived:
            self.lose_takes(range(take.id, take.id + (JOBS_TAKEN_MAX if exchange.request.limit else 1)))
        if exchange.is_direct:
            self._direct_take = None

    def lose_takes(self, ids: range) -> None:
        """Note that the takes with these ids may have locked jobs."""
        if len(self.lost_takes) < UNANSWERED_TAKES_MAX:
            self.lost_takes.append(ids)

    def answered(self, exchange: Exchange, response: JobsResponse) -> list[Hold]:
        """Note the broker's answer. Returns the jobs in it, which are held from now on.

        Outcomes that are not `is_answered` afterwards have to be sent again.
        """
        for hold, refusal in zip(exchange.holds, response.refusals, strict=True):
            # Closing the worker has sent this outcome again, which may be why it is refused. That answer decides.
            is_overtaken = exchange.is_direct and hold.is_submitted
            if refusal is None or _is_repeated_done(hold, refusal):
                self.conclude(hold, None)
            elif not is_overtaken:
                self.refused(hold, refusal_of(refusal.kinds, refusal.sentence))

        take = exchange.request.take
        if take is None:
            return []
        for ids in take.unanswered_ids():
            if ids in self.lost_takes:  # concurrent takes name the same ones
                self.lost_takes.remove(ids)
        holds = self.delivered(response.taken)
        if exchange.is_direct:
            self._direct_take = None
        return holds

    def delivered(self, locks: list[Taken]) -> list[Hold]:
        """The jobs that the broker has sent, which are held from now on."""
        holds: list[Hold] = []
        for taken in locks:
            holds += self._unpack(taken)
            if taken.lock_ms < self.lock_ms:
                self._shorter_locks_ms.append(taken.lock_ms)
        self.held.update(holds)
        return holds

    def refused(self, hold: Hold, error: LogMQError) -> None:
        """Note that the broker has not applied an outcome. That is final unless the job may still have its lock."""
        assert hold.ack is not None
        if is_transient(error):
            self.backpressure = error
            hold.send_count -= 1
        elif isinstance(error, UNSTORABLE) and hold.ack.json is not None:
            hold.ack = hold.ack_for(Outcome.RETRY, None, f"the result cannot be stored: {error}")
            hold.result_error = error
        else:
            self.conclude(hold, error)

    def conclude(self, hold: Hold, error: LogMQError | None) -> None:
        """Note the final answer to a job's outcome."""
        assert hold.ack is not None
        error = error or hold.result_error
        hold.error = error
        hold.is_answered = True  # after the error, since another thread may be watching
        self.held.discard(hold)
        hold.is_submitted = True
        if error is not None and not hold.is_awaited and hold.ack.outcome is not Outcome.RETURN:
            _log.warning("cannot acknowledge %s: %s", hold, error)

    def _unpack(self, taken: Taken) -> list[Hold]:
        """The jobs of one lock. Those of a batch that cannot be decoded are rejected: no worker could run them."""
        holds: list[Hold] = []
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
                hold = _hold_of(taken, taken.attempts[count], record, self.plan)
                count += 1
                if problem:
                    _log.error("rejected %s: %s", hold, problem)
                    self._unwanted.append(hold.decide(Outcome.REJECT, None, problem))
                else:
                    holds.append(hold)
        return holds

    # -- the buffer --------------------------------------------------------------------------------------------------

    def add_to_buffer(self, holds: list[Hold]) -> None:
        """Keep jobs for the program, unless the worker has stopped: that may have given them back already."""
        if self.is_stopped:
            self._unwanted.extend([hold.decide(Outcome.RETURN) for hold in holds])
        else:
            self.buffer.extend(holds)

    def next_in_buffer(self) -> Hold | None:
        """Remove the next job whose lock has not been lost from `buffer`."""
        try:
            while (hold := self.buffer.popleft()).error is not None:
                self.held.discard(hold)
        except IndexError:
            return None
        return hold

    # -- for the event loop only -------------------------------------------------------------------------------------

    def submit(self, hold: Hold) -> None:
        """Make a job's outcome pending, unless that has been done."""
        if not hold.is_submitted:
            hold.is_submitted = True
            hold.deadline_s = None  # the job has ended, and its outcome may take longer than its time limit
            if hold.stopwatch is not None:
                hold.note_duration()
            self.pending.append(hold)

    def end_round(self, count: int) -> None:
        """Remove the first pending outcomes. Those to be sent again go to the end, where they hold up no others."""
        unanswered = [hold for hold in self.pending[:count] if not hold.is_answered]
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
        while self.is_stopped and (hold := self.next_in_buffer()) is not None:
            self.submit(hold.decide(Outcome.RETURN))
        while self._shorter_locks_ms:
            self.lock_ms = min(self.lock_ms, self._shorter_locks_ms.popleft())


def keep_ms(left_s: float) -> int | None:
    """How long the broker is to keep the lock of a job that has so much time left; None for no limit."""
    if left_s * 1000 > JOB_DELAY_MAX_MS:
        return None
    return ceil(left_s * 1000)


def _hold_of(taken: Taken, attempt: int, record: Record[Any], plan: WorkPlan) -> Hold:
    return Hold(
        taken.topic,
        taken.partition,
        taken.token,
        taken.lock_ms,
        attempt,
        taken.attempts_max,
        taken.is_plain,
        record,
        taken.is_suspect,
        taken.result_size_max,
        plan.lets_jobs_wait,
        group=plan.group,
    )


def _is_repeated_done(hold: Hold, refusal: EncodedError) -> bool:
    """The broker refuses a repeated DONE if the first one arrived, which is a success."""
    was_repeated = hold.send_count > 1 and hold.ack is not None and hold.ack.outcome is Outcome.DONE
    return was_repeated and refusal.kinds[0] == JobFinished.__name__
