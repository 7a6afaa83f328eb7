"""How the jobs of each task have ended, and how long they have waited and run, since the queue was loaded."""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable

from msgspec import Struct

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.limits import BROKER_TASK_NAMES_MAX, QUEUE_TASK_NAMES_MAX
from logmq.wire.job_records import is_snooze
from logmq.wire.jobs import JOB_BUCKETS_S, OTHER_TASKS, TaskCounters

_SLOT_MS = 10_000
_RECENT_SLOT_COUNT = 30
"""Rates are those of the last five minutes."""
_MINUTE_MS = 60_000
_FAILURES = frozenset({"retried", "failed"})
_ATTEMPTS = _FAILURES | {"done", "acknowledged"}


class _Slot(Struct, gc=False):
    """The attempts that have ended within `_SLOT_MS`."""

    number: int
    attempts: int = 0
    failures: int = 0


class TaskCounts:
    """The counters of one queue since it was loaded. Not thread-safe."""

    def __init__(self, context: QueueContext) -> None:
        self._by_task: dict[str, TaskCounters] = {}
        self._slots: dict[str, deque[_Slot]] = {}
        self._clock = context.clock
        self._loaded_ms = context.clock.now_ms()
        self._name_counts = context.task_name_counts

    def close(self) -> None:
        """Leave its share of the broker's names to other queues."""
        self._name_counts.pop(self, None)

    def count(self, ends: Iterable[StoredEnd]) -> None:
        """Count attempts and jobs that have ended. Those that are not calls of tasks are left out."""
        slot_number = self._clock.now_ms() // _SLOT_MS
        for end in ends:
            if (record := end.record) is None or record.task is None:
                continue
            name = self.name_of(record.task)
            counters = self._by_task[name]
            counters.outcomes[record.outcome] = counters.outcomes.get(record.outcome, 0) + 1
            is_reported = end.is_reported
            has_snoozed = is_snooze(record)
            counters.snooze_count += has_snoozed
            if is_reported:  # its acknowledgement may have been counted before a restart
                counters.outcomes["acknowledged"] = max(0, counters.outcomes.get("acknowledged", 0) - 1)
            if record.started_ms is not None:
                running_s = max(0, record.finished_ms - record.started_ms) / 1000
                counters.running_counts[bisect_left(JOB_BUCKETS_S, running_s)] += 1
                counters.running_s += running_s
                counters.running_max_s = max(counters.running_max_s, running_s)
            if record.outcome in _ATTEMPTS:
                slots = self._slots[name]
                if not slots or slots[-1].number != slot_number:
                    slots.append(_Slot(slot_number))
                slots[-1].attempts += not is_reported  # as it has been acknowledged before
                slots[-1].failures += record.outcome in _FAILURES and not has_snoozed
            if end.waited_ms is not None:
                waiting_s = end.waited_ms / 1000
                counters.waiting_counts[bisect_left(JOB_BUCKETS_S, waiting_s)] += 1
                counters.waiting_s += waiting_s
                counters.waiting_max_s = max(counters.waiting_max_s, waiting_s)

    def name_of(self, task: str) -> str:
        """The name under which a task is counted. Producers choose them, so those beyond a limit share one."""
        if task in self._by_task:
            return task
        is_full = OTHER_TASKS in self._by_task or len(self._by_task) >= QUEUE_TASK_NAMES_MAX
        name = OTHER_TASKS if is_full or sum(self._name_counts.values()) >= BROKER_TASK_NAMES_MAX else task
        if name not in self._by_task:
            bucket_count = len(JOB_BUCKETS_S) + 1
            self._by_task[name] = TaskCounters({}, [0] * bucket_count, 0.0, [0] * bucket_count, 0.0)
            self._slots[name] = deque(maxlen=_RECENT_SLOT_COUNT)
            self._name_counts[self] = len(self._by_task)
        return name

    def report(self) -> dict[str, TaskCounters]:
        """Copies of the counters, with the recent rates."""
        now_ms = self._clock.now_ms()
        last = now_ms // _SLOT_MS
        first = last + 1 - _RECENT_SLOT_COUNT
        minutes = max(_SLOT_MS, now_ms - max(self._loaded_ms, first * _SLOT_MS)) / _MINUTE_MS

        report = {}
        for name, counters in self._by_task.items():
            recent = [slot for slot in self._slots[name] if first <= slot.number <= last]
            failure_count = sum([slot.failures for slot in recent])
            # A long run may be reported as failed when its acknowledgement is no longer recent.
            attempt_count = max(failure_count, sum([slot.attempts for slot in recent]))
            report[name] = TaskCounters(
                outcomes=dict(counters.outcomes),
                running_counts=list(counters.running_counts),
                running_s=counters.running_s,
                waiting_counts=list(counters.waiting_counts),
                waiting_s=counters.waiting_s,
                per_minute=attempt_count / minutes,
                failures_per_minute=failure_count / minutes,
                running_max_s=counters.running_max_s,
                waiting_max_s=counters.waiting_max_s,
                snooze_count=counters.snooze_count,
            )
        return report
