"""How a task waits for a worker with other code, if it is unknown here or its arguments do not fit.

The worker refuses the job, and the broker then parks it and others like it (wire/job_refusals.py).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from logmq.api.jobs.reasons import reason_text
from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import monotonic
from logmq.wire.job_refusals import Refusal, shape_of
from logmq.wire.job_state import waiting_for_code
from logmq.wire.jobs import Outcome

if TYPE_CHECKING:
    from logmq.api.jobs.handles import HeldJob

_log = logger("logmq.jobs")

_DELAY_MIN_S = 1
DELAY_MAX_S = 60
_REMEMBERED_MAX = 100_000


def next_delay_s(job: HeldJob[Any], reason: str, waited_s: float, wait_max_s: float) -> float | None:
    """The growing delay for which such a job is snoozed; None if it has to fail. The first one is logged."""
    if not 0 <= waited_s < wait_max_s:
        return None
    if not waited_s:
        _log.warning("%s waits up to %g s for a worker with other code: %s", job._attempt, wait_max_s, reason)
    return _delay_s(waited_s)


def _delay_s(waited_s: float) -> float:
    return min(max(_DELAY_MIN_S, waited_s // 2), DELAY_MAX_S)


def leave_event(job: HeldJob[Any], reason: str, waited_s: float) -> None:
    """Snooze an event whose handler this process lacks. It never fails for that, since its key's next event would run.

    The broker cannot park events, so there is no `Refusal`.
    """
    if not waited_s:
        _log.warning("%s waits for a worker with other code: %s", job._attempt, reason)
    refuse(job, reason, _delay_s(waited_s), instance=0, covers_shape=False)


def refuse(job: HeldJob[Any], reason: str, delay_s: float, instance: int, *, covers_shape: bool) -> None:
    """Snooze a job with a `Refusal` of the worker `instance`. If that is 0, the job is only snoozed."""
    attempt = job._attempt
    ack = attempt.ack_for(Outcome.RETURN, round(1000 * delay_s), reason_text(waiting_for_code(reason)))
    if instance:
        refusal = Refusal(instance, shape_of(attempt.record.value), covers_shape)
        ack = replace(ack, json=msgspec.json.encode(refusal))
    if attempt.claim_outcome(ack):
        job._handle.submit(attempt)


class Waits:
    """Since when this process has been putting jobs off. If it forgets one, that only waits longer. Thread-safe."""

    def __init__(self) -> None:
        self._since_s: dict[tuple[str, str], float] = {}

    def waited_s(self, topic: str, job_id: str) -> float:
        """The seconds since the first call for this job; 0 in that call."""
        now_s = monotonic()
        if len(self._since_s) >= _REMEMBERED_MAX:
            self._since_s.clear()
        return now_s - self._since_s.setdefault((topic, job_id), now_s)

    def forget(self, topic: str, job_id: str) -> None:
        """Let a job wait anew, if an operator retries it."""
        self._since_s.pop((topic, job_id), None)
