"""Warns of jobs that wait because no running worker has their task. The broker says so in its responses."""

from collections.abc import Iterable

from logmq.diagnostics.log_relay import logger
from logmq.limits import UNKNOWN_TASKS_NAMED_MAX
from logmq.runtime.clock import monotonic
from logmq.wire.http.tasks import queue_name

_log = logger("logmq.jobs")

_REMINDER_S = 600.0


class UnknownTaskWarnings:
    """Names each task at most once in ten minutes, and only a few tasks in that time. Not thread-safe."""

    def __init__(self, group: str) -> None:
        self._group = group
        self._warned_s: dict[str, float] = {}

    def warn(self, unknown: Iterable[tuple[str, str]]) -> None:
        """Log those of these pairs of a topic and a task that have not been logged lately."""
        now_s = monotonic()
        self._warned_s = {task: at_s for task, at_s in self._warned_s.items() if now_s - at_s < _REMINDER_S}
        for topic, task in unknown:
            if task not in self._warned_s and len(self._warned_s) < UNKNOWN_TASKS_NAMED_MAX:
                self._warned_s[task] = now_s
                _log.warning(
                    "jobs wait in queue %s, since no running worker has the task %r; if the task is new, restart"
                    " this worker, and check that it imports the task's module",
                    queue_name(self._group, topic),
                    task,
                )
