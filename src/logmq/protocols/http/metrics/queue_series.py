"""The metrics of queues, as text. Each queue is reported by the broker that coordinates it."""

from __future__ import annotations

from itertools import accumulate

from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.metrics.series import Lines, escape
from logmq.turns import in_turns
from logmq.wire.jobs import JOB_BUCKETS_S, JobState, QueueReport

_SLICE_COUNT = 50
"""Queues formatted at a time: about 1 ms."""

_JOBS = "logmq_queue_jobs"
_AGE = "logmq_queue_oldest_ready_age_seconds"
_WORKERS = "logmq_queue_workers"
_PROBLEMS = "logmq_queue_problems"
_DURATIONS = "logmq_queue_attempt_seconds"
_COUNTERS = {
    "logmq_queue_jobs_taken_total": "taken",
    "logmq_queue_jobs_done_total": "done",
    "logmq_queue_retries_total": "retried",
    "logmq_queue_locks_expired_total": "expired",
    "logmq_queue_dead_letters_total": "dead",
    "logmq_queue_jobs_cancelled_total": "cancelled",
    "logmq_queue_duplicates_total": "duplicates",
    "logmq_queue_jobs_lost_total": "lost",
}
"""With their fields in `QueueCounters`."""


async def queue_series(context: HttpContext, *, open_metrics: bool) -> str:
    """The metrics of the queues that this broker coordinates."""
    lines = Lines(_JOBS, _AGE, _WORKERS, _PROBLEMS, *_COUNTERS, _DURATIONS, open_metrics=open_metrics)
    reports = await context.broker.queues.reports_here() if len(context.broker.queue_registry) else []
    now_ms = context.clock.now_ms()
    async for report in in_turns(reports, _SLICE_COUNT):
        _add_queue(lines, report, now_ms)
    return lines.text()


def _add_queue(lines: Lines, report: QueueReport, now_ms: int) -> None:
    labels = f'consumergroup="{escape(report.group)}",topic="{report.topic}"'
    lines.of(_JOBS).extend([f'{_JOBS}{{{labels},state="{state}"}} {getattr(report, state)}\n' for state in JobState])
    values = {
        _AGE: 0 if report.oldest_ready_ms is None else max(0, now_ms - report.oldest_ready_ms) / 1000,
        _WORKERS: len(report.workers),
        _PROBLEMS: len(report.problems),
        **{name: getattr(report.counters, field) for name, field in _COUNTERS.items()},
    }
    for name, value in values.items():
        lines.of(name).append(f"{name}{{{labels}}} {value}\n")
    if any(report.counters.running_counts):  # the histogram would double the series of an unused queue
        counts, durations = list(accumulate(report.counters.running_counts)), lines.of(_DURATIONS)
        for bound, count in zip((*JOB_BUCKETS_S, "+Inf"), counts, strict=True):
            durations.append(f'{_DURATIONS}_bucket{{{labels},le="{bound}"}} {count}\n')
        durations.append(f"{_DURATIONS}_count{{{labels}}} {counts[-1]}\n")
        durations.append(f"{_DURATIONS}_sum{{{labels}}} {report.counters.running_s}\n")
