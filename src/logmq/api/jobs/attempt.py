"""One attempt at a job."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from logmq.api.record import Record
from logmq.errors import LogMQError
from logmq.runtime.sources import RANDOM
from logmq.wire.job_records import identity_in
from logmq.wire.jobs import Ack, Outcome
from logmq.wire.retries import RetryPolicy, retry_after


class Attempt(Struct, eq=False):
    """One attempt at a job. The program's thread sets `ack` and `is_awaited`, and `WorkerState` notes its fate."""

    topic: str
    partition: int
    token: int
    lock_ms: int
    number: int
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
        own_max = max(policy.attempts_max, self.number)  # a job whose workers have died may be past its own limit
        self.attempts_max = min(self.attempts_max, own_max)

    def decide(self, outcome: Outcome, delay_ms: int | None = None, reason: str = "") -> Attempt:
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
            retry = retry_after(self.number, policy, delay_ms, RANDOM.random())
            if retry is None:
                outcome = Outcome.REJECT
                delay_ms = None
                reason = reason or "retry() was called, but no attempts are left"
            else:
                delay_ms = retry.delay_ms

        result = self.result if outcome is Outcome.DONE else None
        offsets = [self.record.offset]
        return Ack(self.topic, self.partition, offsets, outcome, self.token, delay_ms, reason, None, result)

    def give_up(self, outcome: Outcome, delay_ms: int | None, reason: str, because: str) -> Attempt:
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
