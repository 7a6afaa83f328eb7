"""Logs how each attempt at a task has ended: what ran and for how long, and what happens to its job next.

The lines are written on a thread of their own, so that a slow handler holds up neither jobs nor their locks.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import TYPE_CHECKING, NamedTuple

from logmq.api.jobs.bookmarks import CancelledAtBookmark
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.wire.jobs import Outcome
from logmq.wire.retries import RetryPolicy, retry_after

if TYPE_CHECKING:
    from logmq.api.job_reports import QueueSettings
    from logmq.api.jobs.attempt import Attempt
    from logmq.api.task_queue.clients import WorkerClient

_log = logger("logmq.worker")

_PAUSE_S = 0.1
_CLOSE_S = 5.0
_PENDING_MAX = 20_000
"""Lines that wait for a slow handler. Beyond that the oldest are dropped, and counted."""
_REASON_LENGTH_MAX = 200
_MILLISECOND = timedelta(milliseconds=1)


class _Attempt(NamedTuple):
    """All that a line needs. The hold itself would keep the job's message in memory."""

    job: str
    group: str
    topic: str
    outcome: Outcome
    delay_ms: int | None
    reason: str
    is_cancelled: bool
    is_last: bool
    is_split: bool
    fields: dict[str, object]
    """For handlers that write JSON."""
    number: int
    forgiven: int
    duration_s: float


class AttemptLog:
    """The log of one worker. `add` is for its event loop."""

    def __init__(self, client: WorkerClient) -> None:
        self._client = client
        self._pending: deque[_Attempt] = deque(maxlen=_PENDING_MAX)
        self._added_count = self._taken_count = 0
        self._settings: dict[str, QueueSettings] = {}
        """By group."""

    def add(self, attempt: Attempt, duration_s: float) -> None:
        """Note an attempt that has an outcome, unless the worker has only computed the keys of its job."""
        if (ack := attempt.ack) is None or ack.keys is not None or not _log.isEnabledFor(logging.INFO):
            return
        fields = attempt.log_fields()
        reason = ack.reason.partition("\n")[0][:_REASON_LENGTH_MAX]
        facts = (
            ack.outcome,
            ack.duration_ms,
            reason,
            attempt.is_cancelled or isinstance(attempt.stop_at_bookmark, CancelledAtBookmark),
            attempt.is_last,
            ack.splits_batch,
            fields,
            attempt.number,
            attempt.forgiven,
            duration_s,
        )
        self._pending.append(_Attempt(str(attempt), attempt.group, attempt.topic, *facts))
        self._added_count += 1

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Within this block, the attempts are logged."""
        has_ended = threading.Event()

        def write_until_the_end() -> None:
            while not has_ended.wait(_PAUSE_S):
                self._write_pending()
            self._write_pending()

        thread = threading.Thread(target=write_until_the_end, name="attempt-log", daemon=True)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join(_CLOSE_S)

    def _write_pending(self) -> None:
        """Write a log entry for each pending attempt, and a warning if some were dropped for lack of room."""
        if (dropped := self._added_count - self._taken_count - _PENDING_MAX) > 0:
            self._taken_count += dropped
            _log.warning("%d attempts were not logged, because the log could not keep up", dropped)

        while self._pending:
            attempt = self._pending.popleft()
            self._taken_count += 1
            outcome, message = self._describe(attempt)
            fields = {"outcome": outcome, "attempt": attempt.number, "duration_s": round(attempt.duration_s, 4)}
            _log.info("%s %s", attempt.job, message, extra=attempt.fields | fields)

    def _describe(self, attempt: _Attempt) -> tuple[str, str]:
        """The outcome as in a record, and the end of the sentence about the job."""
        duration = _shown(attempt.duration_s)
        reason = attempt.reason and f": {attempt.reason}"
        if attempt.is_cancelled:
            return "cancelled", f"was cancelled after {duration}"
        if attempt.outcome is Outcome.DONE:
            return "done", f"is done after {duration}"
        if attempt.is_split:
            return "released", f"failed after {duration}, and is split{reason}"
        if attempt.outcome is Outcome.RETURN and attempt.delay_ms:
            return "snoozed", f"is put off for {_shown(attempt.delay_ms / 1000)}{reason}"
        if attempt.outcome is Outcome.RETURN:
            return "released", f"was given back to its queue after {duration}"

        failed = f"failed after {duration} in attempt {attempt.number}"
        if attempt.outcome is Outcome.RETRY and not attempt.is_last:
            return "retried", f"{failed}, and is retried {self._retry_time(attempt)}{reason}"
        settings = self._queue_settings(attempt)
        is_kept = settings is None or settings.dead_letter_topic != "none"
        fate = "is a failed job now" if is_kept else "is dropped"
        return "failed", f"{failed}, and {fate}{reason}"

    def _retry_time(self, attempt: _Attempt) -> str:
        if attempt.delay_ms is not None:
            return f"in {_shown(attempt.delay_ms / 1000)}"
        if (settings := self._queue_settings(attempt)) is None:
            return "after the queue's back-off"
        policy = RetryPolicy(attempt.number + 1, settings.backoff // _MILLISECOND, settings.max_backoff // _MILLISECOND)
        longest = retry_after(attempt.number - attempt.forgiven, policy)
        assert longest is not None and longest.delay_ms is not None
        return f"within {_shown(longest.delay_ms / 1000)}"

    def _queue_settings(self, attempt: _Attempt) -> QueueSettings | None:
        """The group's settings as they were at the first failure; None if they cannot be read."""
        if attempt.group not in self._settings:
            with suppress(LogMQError):
                self._settings[attempt.group] = self._client.queue(attempt.group, attempt.topic).settings()
        return self._settings.get(attempt.group)


def _shown(seconds: float) -> str:
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    return f"{seconds:.1f} s" if seconds < 600 else f"{seconds / 60:.0f} min"
