"""Waits for the rows that are stuck in a group's outboxes, because the broker was off or no relay runs.

Such a row may be a child of a job whose record has expired meanwhile. So the group releases no results until its relays
have caught up.

An *outbox* is a table in an application's database, whose rows are jobs. A *relay* sends those rows to the broker.
"""

import asyncio
from contextlib import suppress

from logmq.broker.queues.core.context import QueueContext
from logmq.config.quantities import show_duration
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError
from logmq.limits import (
    OUTBOX_REPORT_INTERVAL_S,
    OUTBOX_WAIT_MAX_MS,
    UNATTENDED_TIME_MAX_MS,
    UNRELEASED_TIME_MAX_MS,
)

_log = logger(__name__)

_PAUSE_MIN_S = 0.1
"""A relay that runs usually reports just after the start."""


async def wait_until_relayed(context: QueueContext, group: str, since_s: float) -> bool:
    """Wait until a group's outboxes have only new rows, and none from before `since_s`, a time of the lock clock.

    The wait ends `OUTBOX_WAIT_MAX_MS` after that time at the latest. Returns whether the group may have an outbox.
    """
    problems = context.logs.store.metrics.problems
    subject = f"outboxes of {group}"
    try:
        while True:
            waited_ms = round(1000 * (context.lock_clock.monotonic() - since_s))
            with suppress(LogMQError):  # if the ages cannot be learned, the wait goes on
                ages_ms = await context.outbox_ages(group)
                # A row that is younger than this wait was added after `since_s`.
                if _are_younger(ages_ms, min(waited_ms, UNATTENDED_TIME_MAX_MS)):
                    return bool(ages_ms)  # there is one age for each outbox

            if waited_ms >= OUTBOX_WAIT_MAX_MS:
                _log.warning("results expire again, although an outbox has not caught up", extra={"group": group})
                return True
            if waited_ms >= UNRELEASED_TIME_MAX_MS:
                problems.report(ProblemKind.RETENTION, _problem(group), subject)
            # The pauses grow with the wait, up to the interval at which relays report.
            await asyncio.sleep(min(_PAUSE_MIN_S + waited_ms / 1000, OUTBOX_REPORT_INTERVAL_S))
    finally:
        problems.clear(ProblemKind.RETENTION, subject)


async def wait_until_stuck(context: QueueContext, group: str) -> None:
    """Wait until a group's relays have been keeping up, and one of them no longer does."""
    was_keeping_up = False
    while True:
        with suppress(LogMQError):
            is_keeping_up = _are_younger(await context.outbox_ages(group), UNATTENDED_TIME_MAX_MS)
            if was_keeping_up and not is_keeping_up:
                return
            was_keeping_up = is_keeping_up
        await asyncio.sleep(UNATTENDED_TIME_MAX_MS / 1000)


def _are_younger(ages_ms: list[int | None], limit_ms: int) -> bool:
    """Whether the rows of all these outboxes are known to be at most so old."""
    return all(age_ms is not None and age_ms <= limit_ms for age_ms in ages_ms)


def _problem(group: str) -> str:
    return (
        f"group {group} keeps its expired results for up to {show_duration(OUTBOX_WAIT_MAX_MS)}, since jobs that need"
        " them may be waiting in an outbox; start a worker, or see"
        f" `logmq task workers --outboxes --application {group}`"
    )
