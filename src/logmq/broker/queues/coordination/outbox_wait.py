"""Waits for the rows that were in a group's outboxes when its queues were loaded.

Such a row may be a child of a job that ended before the broker stopped. The parent's record may have expired since, so
the group releases no results until its relays have caught up.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from logmq.broker.queues.core.context import QueueContext
from logmq.config.quantities import show_duration
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError
from logmq.limits import OUTBOX_REPORT_INTERVAL_S, OUTBOX_WAIT_MAX_MS, UNRELEASED_TIME_MAX_MS

_log = logger(__name__)


async def wait_for_outboxes(context: QueueContext, group: str, loaded_s: float) -> bool:
    """Wait until the rows from before `loaded_s`, a time of `context.lock_clock`, have been relayed or refused.

    The wait ends `OUTBOX_WAIT_MAX_MS` after that time at the latest. Returns whether the group may have an outbox.
    """
    problems = context.logs.store.metrics.problems
    subject = f"outboxes of {group}"
    try:
        while (waited_ms := round(1000 * (context.lock_clock.monotonic() - loaded_s))) < OUTBOX_WAIT_MAX_MS:
            with suppress(LogMQError):
                ages_ms = await context.outbox_ages(group)
                if all(age_ms is not None and age_ms <= waited_ms for age_ms in ages_ms):
                    return bool(ages_ms)
            if waited_ms >= UNRELEASED_TIME_MAX_MS:
                problems.report(ProblemKind.RETENTION, _problem(group), subject)
            await asyncio.sleep(OUTBOX_REPORT_INTERVAL_S)
    finally:
        problems.clear(ProblemKind.RETENTION, subject)

    _log.warning("results expire again, although an outbox has not caught up since the start", extra={"group": group})
    return True


def _problem(group: str) -> str:
    return (
        f"group {group} keeps its expired results for up to {show_duration(OUTBOX_WAIT_MAX_MS)}, since jobs that need"
        " them may have been waiting in an outbox since before the start; start a worker, or see `logmq task outboxes`"
    )
