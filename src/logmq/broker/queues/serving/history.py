"""How many attempts of a queue were done and how many failed, for each minute of the last day. It is not stored."""

from array import array
from bisect import bisect_right

from logmq.limits import QUEUE_HISTORY_COUNT, QUEUE_HISTORY_INTERVAL_MS
from logmq.wire.jobs import QueueCounters, QueueHistory


class History:
    """Takes samples of a queue's counters. Only minutes in which an attempt ended take memory, 12 bytes each."""

    def __init__(self, now_ms: int) -> None:
        self._first = now_ms // QUEUE_HISTORY_INTERVAL_MS
        self._intervals, self._done, self._failed = array("I"), array("I"), array("I")
        self._done_total = self._failed_total = 0

    def sample(self, counters: QueueCounters, now_ms: int) -> None:
        """Add what has happened since the last sample to the current interval."""
        done = counters.done - self._done_total
        failed = counters.retried + counters.failed - self._failed_total
        if not done and not failed:
            return
        self._done_total += done
        self._failed_total += failed
        interval = now_ms // QUEUE_HISTORY_INTERVAL_MS
        if not self._intervals or interval > self._intervals[-1]:  # it is less if the clock was set back
            old_count = bisect_right(self._intervals, interval - QUEUE_HISTORY_COUNT)
            for column, value in ((self._intervals, interval), (self._done, 0), (self._failed, 0)):
                del column[:old_count]
                column.append(value)
        self._done[-1] += done
        self._failed[-1] += failed

    def report(self, now_ms: int) -> QueueHistory:
        """All intervals since the queue was loaded, up to the current one."""
        last = now_ms // QUEUE_HISTORY_INTERVAL_MS
        first = min(last, max(self._first, last + 1 - QUEUE_HISTORY_COUNT))
        done = [0] * (last + 1 - first)
        failed = [0] * (last + 1 - first)
        for interval, done_count, failed_count in zip(self._intervals, self._done, self._failed, strict=True):
            if interval >= first:
                done[min(interval, last) - first] += done_count
                failed[min(interval, last) - first] += failed_count
        return QueueHistory(first * QUEUE_HISTORY_INTERVAL_MS, done, failed)
