"""One attempt at a job, from its delivery until the broker has answered its outcome.

    WAITING --end_wait--> RUNNING --submit--> SUBMITTED --conclude--> CONCLUDED

It starts as RUNNING unless it was taken in advance. It may skip a state, but never goes back. Its outcome, `ack`, is
chosen once, by whoever is first: the program, with `decide`, or the worker, with `give_up`.

A batch is one attempt: its jobs share a lock, a slot and an outcome. If it fails, they go back to be split.

Several threads use an attempt without a lock. Each change is safe because the interpreter does not switch threads
between reading and setting an attribute.
"""

import asyncio
from collections.abc import Sequence
from enum import IntEnum
from math import inf
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from logmq.api.jobs.batch_reports import BatchReports
from logmq.api.jobs.shared_outboxes import shared_outboxes, shared_outboxes_of
from logmq.api.record import Record
from logmq.api.refusals import has_refusal
from logmq.errors import LogMQError
from logmq.limits import JOB_ATTEMPTS_MAX, JOB_RESULT_SIZE_MAX, JOB_UNSKIPPED_BACKOFF_MAX_MS
from logmq.records.job_headers import TreeMember
from logmq.runtime.clock import monotonic
from logmq.runtime.sources import RANDOM
from logmq.wire.failure_causes import summary_of
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX, identity_in
from logmq.wire.jobs import Ack, Outcome
from logmq.wire.retries import RESUMABLE_HINT, RetryPolicy, forgiven_by_progress, retry_after
from logmq.wire.trees import ALL_OUTBOXES, member_in

_LOCK_MIN_S = 1.0
"""A shorter lock counts as this long. Otherwise it could be over by the time that each confirmation arrives."""
_REPORTS_OF_CHILD = BatchReports()
INTERRUPTED_ONLY_ATTEMPT = "its worker was stopped during its only attempt, which may have done part of the work"


class State(IntEnum):
    """How far an attempt has come. Its lock is renewed until it is concluded."""

    WAITING = 0
    """It waits for a slot, so its time limit has not begun."""
    RUNNING = 1
    SUBMITTED = 2
    """Its outcome is sent in the background, and repeated if necessary."""
    CONCLUDED = 3
    """The broker has stored its outcome, or `error` says why not."""


WAITING, RUNNING, SUBMITTED, CONCLUDED = State


class Attempt(Struct, eq=False):
    """One attempt at a job: what the broker has delivered, how far the run has got, and its outcome.

    The first attempt at a job has the `number` 1. The module's docstring draws the states.
    """

    # What the broker has delivered; see `Taken`.
    topic: str
    partition: int
    token: int
    lock_ms: int
    number: int
    attempts_max: int
    is_plain: bool
    record: Record[Any]
    is_suspect: bool = False
    result_size_max: int = JOB_RESULT_SIZE_MAX
    group: str = ""

    # The run.
    state: State = RUNNING
    policy: RetryPolicy | None = None
    """The retry policy of the job's task. Without one, the broker applies the group's."""
    handler: str = ""
    """The name of the declared handler that runs it, if it is an event."""
    waited_until_s: float | None = None
    """When it got a slot, if it had to wait. The broker cannot know that, so its outcome says how long it has run."""
    result: bytes | None = None
    progress: bytes | None = None
    """The progress that the program has set, as JSON."""
    is_cancelled: bool = False

    others: Sequence[Record[Any]] = ()
    """In a batch, the messages after `record`."""
    batch_reports: BatchReports = _REPORTS_OF_CHILD
    """Limits how often the worker logs failed batches. A child process has its own."""
    is_cut_short: bool = False
    """Whether its handler may have returned early because of `is_cancelled`. A batch is then not done."""

    # For a worker with `prefetch="auto"`; see `Taken`.
    is_prefetched: bool = False
    after: int | None = None
    arrived_s: float = inf
    """From when it may have lain unread, if the worker was suspended."""

    is_ordered: bool = False
    forgiven: int = 0
    """How many attempts come on top of `attempts_max`, because the job has advanced since."""
    has_crashed: bool = False
    """Whether an earlier attempt has lost its worker."""
    upgraded_ms: int = 0
    """Messages with earlier timestamps were stored by a release whose workers computed no keys."""
    is_resumable: bool = False
    """Whether its task or handler has that option."""
    is_hopeless: bool = False
    """Whether it has met an error that another attempt would meet too."""
    last_save: Ack | None = None
    """The latest one of this run that the broker has confirmed."""
    saving_tasks: set[asyncio.Task[Any]] | None = None
    """The tasks that are in a save, or that one has stopped."""
    warnings: tuple[str, ...] = ()
    """The warnings that were logged about this run's bookmarks."""
    bookmark: bytes | None = None
    """The JSON that this run or an earlier one has saved last."""
    is_interrupted: bool = False
    """Whether the job had started, and is given back because its worker is stopping."""
    stop_at_bookmark: BaseException | None = None
    """What a save has raised to end the run. If the program swallows it and returns, the job is still unfinished."""
    passed_on: TreeMember | None = None
    """What `membership` has returned."""
    outboxes: tuple[str, ...] = ()
    """Those to which the run has added members of its tree."""

    # The lock; see locks.py. The times are monotonic.
    locked_until_s: float = inf
    """Until when it lasts for certain. That counts from a request, since the answer may have taken any time."""
    renewed_until_s: float | None = None
    """From when it is no longer renewed. With None, the next renewal starts to count the time limit."""
    error: LogMQError | None = None
    """Why the broker has refused to renew it, or has refused the outcome or the result."""

    # The outcome. Only worker_state.py changes the last three.
    ack: Ack | None = None
    given_up_because: str = ""
    """Why the worker has decided the outcome instead of the program, if it has."""
    keeps_key: bool = False
    """Whether the worker holds the outcome back, so that the job keeps its key while its code is still running."""
    awaited_since_s: float | None = None
    """Set while the program waits for the answer. Otherwise a refusal is logged."""
    is_failure_claimed: bool = False
    send_count: int = 0
    """How many requests with `ack` may have reached the broker, including those under way."""
    is_in_doubt: bool = False
    """Whether the broker may have applied `ack` without the worker learning of it."""
    result_problem: str = ""
    """What JSON has changed about the return value that `result` stands for."""
    result_error: LogMQError | None = None
    """Why `ack` is a failure in place of the result that the program has set."""

    def __str__(self) -> str:
        if self.others:
            ids = f"{self.partition}-{self.record.offset} to {self.partition}-{self.others[-1].offset}"
            batch = f"a batch of {1 + len(self.others)}, {ids} of topic {self.topic}"
            return f"handler {self.handler} ({batch})" if self.handler else batch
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

    @property
    def records(self) -> list[Record[Any]]:
        """The attempt's messages in the order of their offsets: one, or several for a batch."""
        return [self.record, *self.others]

    @property
    def offsets(self) -> list[int]:
        """The offsets of the attempt's records."""
        return [record.offset for record in self.records]

    @property
    def is_last(self) -> bool:
        """Whether the job fails for good if this attempt fails."""
        return not self.others and (self.is_hopeless or self.number - self.forgiven >= self.attempts_max)

    @property
    def is_spent(self) -> bool:
        """Whether the last attempt that its task allows has lost its worker, so that the job must not run again."""
        return self.has_crashed and self.policy is not None and self.number - self.forgiven > self.policy.attempts_max

    @property
    def runs_once(self) -> bool:
        """Whether the job's task has a single attempt, so that a run which its worker interrupts is not repeated."""
        return self.policy is not None and self.policy.attempts_max == 1 and not self.others

    @property
    def never_fails(self) -> bool:
        """Whether the job has no limit on its attempts, as for a handler with `never_skip`."""
        return bool(self.handler) and self.attempts_max == JOB_ATTEMPTS_MAX

    @property
    def should_be_resumable(self) -> bool:
        """Whether this is the last attempt of a job that saves bookmarks, but lacks the option `resumable`."""
        has_advanced = self.bookmark is not None and self.policy is not None
        return has_advanced and self.is_last and not (self.is_resumable or self.is_hopeless)

    @property
    def has_succeeded(self) -> bool:
        """Whether the job's outcome is DONE, and the broker has not refused that so far."""
        return self.ack is not None and self.ack.outcome is Outcome.DONE and self.error is None

    @property
    def is_unwanted(self) -> bool:
        """Whether the job was cancelled or given up, so that the end of its handler no longer matters."""
        return self.is_cancelled or bool(self.given_up_because)

    # -- the lock ----------------------------------------------------------------------------------------------------

    def renew_until(self, deadline_s: float | None) -> None:
        """Let the job's lock be renewed until the monotonic time `deadline_s`.

        With None, the job's time limit counts anew from the next renewal.
        """
        self.renewed_until_s = deadline_s

    def lose_lock(self, refusal: LogMQError) -> None:
        """Note that the broker has refused to renew the lock."""
        self.error = refusal

    def may_start(self, now_s: float) -> bool:
        """Whether this job may still start. False if it was cancelled, or if another worker may have it by now."""
        return self.error is None and now_s <= self.locked_until_s and not self.is_cancelled

    def awaits_renewal(self, now_s: float) -> bool:
        """Whether the job's lock may have expired, so that only the next renewal can tell if the job may start."""
        return now_s > self.locked_until_s and self.error is None and not self.is_cancelled

    # -- the states --------------------------------------------------------------------------------------------------

    def end_wait(self, now_s: float) -> None:
        """Note that a waiting job has got a slot, so that its time limit counts from now."""
        self.state = RUNNING
        self.waited_until_s = now_s
        self.renewed_until_s = None

    def submit(self) -> bool:
        """Mark the outcome as due to be sent in the background. Returns False if it was marked before."""
        if self.state >= SUBMITTED:
            return False
        self.state = SUBMITTED
        self.renewed_until_s = None  # the job has ended, and its outcome may take longer than its time limit
        if self.waited_until_s is not None:
            self.note_duration()
        if self.handler and (ack := self.ack) is not None and ack.outcome is Outcome.REJECT:
            self.ack = replace(ack, is_out_of_attempts=self.number - self.forgiven >= self.attempts_max)
        return True

    def conclude(self, error: LogMQError | None) -> None:
        """Note the final answer to the outcome."""
        self.error = error or self.result_error
        self.state = CONCLUDED  # after the error, since another thread may be watching

    # -- bookmarks ---------------------------------------------------------------------------------------------------

    def ack_for_save(self, json: bytes, sequence: int) -> Ack:
        """Build the acknowledgement that saves `json` as the job's bookmark."""
        ack = replace(self.ack_for(Outcome.SAVE), json=json, sequence=sequence)
        task = str(self.log_fields().get("task", "")) if self.last_save is None else self.last_save.task
        return replace(ack, is_resumable=self.is_resumable, task=task[:TASK_NAME_LENGTH_MAX])

    def note_saved(self, ack: Ack) -> bool:
        """Note that the broker has confirmed a bookmark. Returns whether that has changed the job's bookmark."""
        if (last := self.last_save) is not None and last.sequence > ack.sequence:
            return False
        is_progress = ack.json != self.bookmark
        self.last_save = ack
        self.bookmark = ack.json
        if is_progress and ack.is_resumable:
            self.forgiven = forgiven_by_progress(self.number)
            if self.policy is not None:
                self.follow(self.policy)  # it is no longer past its limit
        return is_progress

    def note_raised(self, error: BaseException) -> None:
        """Note an error that the job's code has raised.

        If LogMQ has refused a bookmark, an argument or a header, this becomes the job's last attempt.
        """
        if has_refusal(error) and not self.never_fails:
            self.is_hopeless = True

    def note_time_limit(self) -> None:
        """Note that the job has exceeded its time limit. This becomes its last attempt if its policy says so."""
        if self.policy is not None and not self.policy.retries_time_limit and not self.never_fails:
            self.is_hopeless = True

    # -- trees -------------------------------------------------------------------------------------------------------

    def membership(self) -> TreeMember | None:
        """What the jobs that this run enqueues are members of; None if its job is in no tree, or for a batch."""
        if self.passed_on is None and not self.others and (own := member_in(self.record.raw_headers)) is not None:
            self.passed_on = TreeMember(own.root, identity_in(self.record.value, self.record.raw_headers).uuid)
        return self.passed_on

    def note_outbox(self, name: str) -> None:
        """Note that the run is about to add members of its tree to an outbox, which its outcome has to say."""
        if name not in self.outboxes:
            self.outboxes += (name,)

    def note_unknown_writes(self) -> None:
        """Note that the run will not report its end, so that it may have added members to any outbox."""
        if member_in(self.record.raw_headers) is not None:
            self.note_outbox(ALL_OUTBOXES)

    # -- the outcome -------------------------------------------------------------------------------------------------

    def set_awaited(self, is_awaited: bool) -> None:
        """Note whether the program waits for the answer. Its timeout counts from now."""
        self.awaited_since_s = monotonic() if is_awaited else None

    def follow(self, policy: RetryPolicy, handler: str = "") -> None:
        """Let a task's policy decide what follows if this attempt fails."""
        self.policy = policy
        self.handler = handler or self.handler
        own_max = max(policy.attempts_max, self.number - self.forgiven)  # the limit may have been lowered
        self.attempts_max = min(self.attempts_max, own_max)

    def interrupted(self) -> Attempt:
        """Note that the job has started, and that its worker is stopping. This matters if its outcome is RETURN."""
        self.is_interrupted = True
        return self

    def note_stop(self, stop: BaseException) -> None:
        """Keep the exception with which a save has ended this run, in case the program swallows it."""
        self.stop_at_bookmark = stop

    def decide(self, outcome: Outcome, delay_ms: int | None = None, reason: str = "") -> Attempt:
        """Set the outcome, unless the attempt has one."""
        if self.ack is None:
            self.claim_outcome(self.ack_for(outcome, delay_ms, reason))
        return self

    def claim_outcome(self, ack: Ack) -> bool:
        """Set the outcome, and return True, unless another thread was first."""
        self.ack = self.ack or ack
        return self.ack is ack

    def ack_for(self, outcome: Outcome, delay_ms: int | None = None, reason: str = "") -> Ack:
        """The acknowledgement that tells the broker of an outcome.

        The policy may give a retry its delay, and may turn a retry or an interruption into a rejection.
        """
        offsets = self.offsets if self.others else [self.record.offset]
        if self.others and outcome in {Outcome.RETRY, Outcome.REJECT}:
            reason = reason or "the handler has failed its batch"  # without a reason, a delay would mean a snooze
            delay_ms = 0 if outcome is Outcome.REJECT else delay_ms or None  # see `Ack.is_rejected_batch`
            ack = Ack(self.topic, self.partition, offsets, Outcome.RETURN, self.token, delay_ms, reason)
            return replace(ack, splits_batch=True)
        if self.is_cut_short and self.others and outcome is Outcome.DONE:
            outcome = Outcome.RETURN
        if self.is_interrupted and outcome is Outcome.RETURN and delay_ms is None and self._fails_if_interrupted():
            outcome = Outcome.REJECT
            reason = INTERRUPTED_ONLY_ATTEMPT

        if outcome is Outcome.RETRY and (policy := self.policy) is not None:
            retry = retry_after(self.number - self.forgiven, policy, delay_ms, RANDOM.random())
            if retry is None or self.is_hopeless:
                outcome = Outcome.REJECT
                delay_ms = None
                reason = reason or "retry() was called, but no attempts are left"
            else:
                delay_ms = retry.delay_ms
            if self.should_be_resumable:
                summary = summary_of(reason)
                reason = f"{summary}\n{RESUMABLE_HINT}{reason.removeprefix(summary)}"

        result = self.result if outcome is Outcome.DONE else None
        ack = Ack(self.topic, self.partition, offsets, outcome, self.token, delay_ms, reason, None, result)
        if result is not None and self.result_problem:
            ack = replace(ack, result_problem=self.result_problem)
        if outcome is Outcome.RETRY and self._has_long_backoff():
            ack = replace(ack, has_long_backoff=True)
        if self.last_save is not None and outcome in {Outcome.SAVE, Outcome.DONE}:
            ack = replace(ack, builds_on=self.last_save.sequence)
        if (self.outboxes or shared_outboxes) and outcome is not Outcome.SAVE:
            ack = replace(ack, outboxes=tuple(sorted(shared_outboxes_of(self.record).union(self.outboxes))))
        return replace(ack, is_interrupted=True) if self.is_interrupted else ack

    def _has_long_backoff(self) -> bool:
        """Whether the job's own back-off is longer than a queue otherwise lets a job wait that it never skips."""
        return self.policy is not None and (self.policy.backoff_ms or 0) > JOB_UNSKIPPED_BACKOFF_MAX_MS

    def _fails_if_interrupted(self) -> bool:
        """Whether another run could repeat an effect of a job that has only one attempt."""
        return self.runs_once and self.stop_at_bookmark is None

    def reject_spent(self) -> str:
        """Give a job that `is_spent` its outcome, for which this attempt does not count. Returns the reason."""
        reason = "its worker was lost during its last attempt, which may have done part of the work"
        self.claim_outcome(replace(self.ack_for(Outcome.REJECT, None, reason), is_unstarted=True))
        return reason

    def give_up(self, outcome: Outcome, delay_ms: int | None, reason: str, because: str) -> Attempt:
        """Set the outcome of a job that the program is still working on, unless it has one, and note why."""
        self.note_unknown_writes()
        ack = self.ack_for(outcome, delay_ms, reason)
        if self.ack is None:
            self.given_up_because = because  # first, so that whoever finds this outcome also finds why
            if not self.claim_outcome(ack):
                self.given_up_because = ""
        return self

    def note_duration(self) -> None:
        """Add to the outcome how long the job has run since it got its slot. Later calls change nothing."""
        started_s, self.waited_until_s = self.waited_until_s, None
        if started_s is not None and self.ack is not None:
            self.ack = replace(self.ack, ran_ms=[round((monotonic() - started_s) * 1000)] * len(self.ack.offsets))

    def claim_failure(self) -> bool:
        """Claim the task of telling the middleware about the job's failure. Returns True only for the first caller.

        Both the job's own thread and its worker may be about to report the same failure.
        """
        was_claimed, self.is_failure_claimed = self.is_failure_claimed, True
        return not was_claimed


def note_locked(attempts: list[Attempt], asked_s: float) -> None:
    """Note that the broker has taken or renewed the locks of these jobs, at some time after `asked_s`."""
    for attempt in attempts:
        attempt.locked_until_s = asked_s + max(attempt.lock_ms / 1000, _LOCK_MIN_S)
