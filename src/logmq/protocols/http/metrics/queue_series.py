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
_PAUSED = "logmq_queue_paused"
_RATE_LIMIT = "logmq_queue_rate_limit"
_BY_PRIORITY = "logmq_queue_priority_jobs"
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
    gauges = _JOBS, _AGE, _WORKERS, _PROBLEMS, _PAUSED, _RATE_LIMIT, _BY_PRIORITY
    lines = Lines(*gauges, *_COUNTERS, _DURATIONS, open_metrics=open_metrics)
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
        _PAUSED: int(report.paused),
        **({} if report.rate_limit is None else {_RATE_LIMIT: report.rate_limit}),
        **{name: getattr(report.counters, field) for name, field in _COUNTERS.items()},
    }
    for name, value in values.items():
        lines.of(name).append(f"{name}{{{labels}}} {value}\n")
    if report.priorities:
        high = sum([count for priority, count in report.priorities.items() if priority > 0])
        for level, count in (("high", high), ("low", sum(report.priorities.values()) - high)):
            lines.of(_BY_PRIORITY).append(f'{_BY_PRIORITY}{{{labels},priority="{level}"}} {count}\n')
    if any(report.counters.running_counts):  # the histogram would double the series of an unused queue
        counts, durations = list(accumulate(report.counters.running_counts)), lines.of(_DURATIONS)
        for bound, count in zip((*JOB_BUCKETS_S, "+Inf"), counts, strict=True):
            durations.append(f'{_DURATIONS}_bucket{{{labels},le="{bound}"}} {count}\n')
        durations.append(f"{_DURATIONS}_count{{{labels}}} {counts[-1]}\n")
        durations.append(f"{_DURATIONS}_sum{{{labels}}} {report.counters.running_s}\n")
