"""The metrics of queues and their tasks, as text. Each queue is reported by the broker that coordinates it."""

from itertools import accumulate
from typing import get_args

from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.metrics.families import TASK_FAMILIES
from logmq.protocols.http.metrics.series import Lines, escape
from logmq.runtime.turns import Turns
from logmq.wire.job_records import RecordOutcome
from logmq.wire.jobs import JOB_BUCKETS_S, QueueReport, TaskCounters

_SLICE_COUNT = 50
"""Queues and tasks formatted at a time: about 1 ms."""

_JOBS = "logmq_queue_jobs"
_AGE = "logmq_queue_oldest_ready_age_seconds"
_WORKERS = "logmq_queue_workers"
_UNATTENDED = "logmq_queue_unattended_seconds"
_PROBLEMS = "logmq_queue_problems"
_PAUSED = "logmq_queue_paused"
_RATE_LIMIT = "logmq_queue_rate_limit"
_BY_PRIORITY = "logmq_queue_priority_jobs"
_DURATIONS = "logmq_queue_attempt_seconds"
_KEY_WAIT = "logmq_queue_oldest_key_wait_seconds"
_PUT_OFF = "logmq_queue_put_off_jobs"
_TASK_STALLED = "logmq_task_stalled_jobs"
_TASK_OUTCOMES = "logmq_task_outcomes_total"
_TASK_ACKNOWLEDGED = "logmq_task_acknowledged_jobs"
_TASK_FAILS = "logmq_task_mostly_fails"
_TASK_BROKEN = "logmq_task_broken"
_TASK_DURATIONS = "logmq_task_attempt_seconds"
_TASK_WAITS = "logmq_task_wait_seconds"
_COUNTERS = {
    "logmq_queue_jobs_taken_total": "taken",
    "logmq_queue_jobs_done_total": "done",
    "logmq_queue_retries_total": "retried",
    "logmq_queue_failed_batches_total": "failed_batches",
    "logmq_queue_locks_expired_total": "expired",
    "logmq_queue_dead_letters_total": "failed",
    "logmq_queue_jobs_cancelled_total": "cancelled",
    "logmq_queue_duplicates_total": "duplicates",
    "logmq_queue_jobs_lost_total": "lost",
}
"""With their fields in `QueueCounters`."""


async def queue_series(context: HttpContext, *, open_metrics: bool) -> str:
    """The metrics of the queues that this broker coordinates."""
    gauges = _JOBS, _AGE, _WORKERS, _UNATTENDED, _PROBLEMS, _PAUSED, _RATE_LIMIT, _BY_PRIORITY, _PUT_OFF
    reports = await context.broker.queues.reports_here() if len(context.broker.queue_registry) else []
    of_tasks = TASK_FAMILIES if any(report.tasks or report.stalled_tasks for report in reports) else ()
    lines = Lines(*gauges, _KEY_WAIT, *_COUNTERS, _DURATIONS, *of_tasks, open_metrics=open_metrics)

    now_ms = context.clock.now_ms()
    turns = Turns(_SLICE_COUNT)
    async for report in turns.over(reports):
        labels = f'consumergroup="{escape(report.group)}",topic="{report.topic}"'
        _add_queue(lines, labels, report, now_ms)
        failing = {one.task for one in report.failing_tasks}
        broken = {one.task for one in report.broken_tasks}
        for task, counters in report.tasks.items():
            await turns.next()
            task_labels = f'{labels},task="{escape(task)}"'
            _add_task(lines, task_labels, counters, mostly_fails=task in failing, is_broken=task in broken)
    return lines.text()


def _add_queue(lines: Lines, labels: str, report: QueueReport, now_ms: int) -> None:
    lines.of(_JOBS).extend(
        [f'{_JOBS}{{{labels},state="{state}"}} {count}\n' for state, count in report.counts().items()]
    )
    values = {
        _AGE: _age_s(report.oldest_ready_ms, now_ms),
        _KEY_WAIT: _age_s(report.oldest_key_wait_ms, now_ms),
        _WORKERS: len(report.workers),
        _UNATTENDED: report.unattended_ms / 1000,
        _PROBLEMS: len(report.problems),
        _PUT_OFF: report.put_off,
        _PAUSED: int(report.paused),
        **({} if report.rate_limit is None else {_RATE_LIMIT: report.rate_limit}),
        **{name: getattr(report.counters, field) for name, field in _COUNTERS.items()},
    }
    for name, value in values.items():
        lines.of(name).append(f"{name}{{{labels}}} {value}\n")
    for stalled in report.stalled_tasks:
        lines.of(_TASK_STALLED).append(f'{_TASK_STALLED}{{{labels},task="{escape(stalled.task)}"}} {stalled.jobs}\n')
    if report.priorities:
        high = sum([count for priority, count in report.priorities.items() if priority > 0])
        for level, count in (("high", high), ("low", sum(report.priorities.values()) - high)):
            lines.of(_BY_PRIORITY).append(f'{_BY_PRIORITY}{{{labels},priority="{level}"}} {count}\n')
    if any(report.counters.running_counts):  # the histogram would double the series of an unused queue
        _add_histogram(lines, _DURATIONS, labels, report.counters.running_counts, report.counters.running_s)


def _age_s(since_ms: int | None, now_ms: int) -> float:
    return 0 if since_ms is None else max(0, now_ms - since_ms) / 1000


def _add_task(lines: Lines, labels: str, counters: TaskCounters, *, mostly_fails: bool, is_broken: bool) -> None:
    """All outcomes are there from the start, since Prometheus sees no increase in the first value of a series."""
    for outcome in get_args(RecordOutcome):
        count = counters.outcomes.get(outcome, 0) - (counters.snooze_count if outcome == "retried" else 0)
        if outcome == "acknowledged":  # this count also falls, which that of a counter must not
            lines.of(_TASK_ACKNOWLEDGED).append(f"{_TASK_ACKNOWLEDGED}{{{labels}}} {count}\n")
        else:
            lines.of(_TASK_OUTCOMES).append(f'{_TASK_OUTCOMES}{{{labels},outcome="{outcome}"}} {count}\n')
    lines.of(_TASK_FAILS).append(f"{_TASK_FAILS}{{{labels}}} {mostly_fails:d}\n")
    lines.of(_TASK_BROKEN).append(f"{_TASK_BROKEN}{{{labels}}} {is_broken:d}\n")
    _add_histogram(lines, _TASK_DURATIONS, labels, counters.running_counts, counters.running_s)
    _add_histogram(lines, _TASK_WAITS, labels, counters.waiting_counts, counters.waiting_s)


def _add_histogram(lines: Lines, name: str, labels: str, counts: list[int], sum_s: float) -> None:
    series = lines.of(name)
    for bound, count in zip((*JOB_BUCKETS_S, "+Inf"), accumulate(counts), strict=True):
        series.append(f'{name}_bucket{{{labels},le="{bound}"}} {count}\n')
    series.append(f"{name}_count{{{labels}}} {sum(counts)}\n")
    series.append(f"{name}_sum{{{labels}}} {sum_s}\n")
