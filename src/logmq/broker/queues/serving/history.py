"""How many attempts of a queue were done and how many failed, for each minute of the last day. It is not stored."""

from array import array
from bisect import bisect_right

from logmq.limits import QUEUE_HISTORY_COUNT, QUEUE_HISTORY_INTERVAL_MS
from logmq.wire.jobs import QueueCounters, QueueHistory


class History:
    """Counts the attempts in each *interval*, which is a minute. Only intervals with attempts take memory."""

    def __init__(self, now_ms: int) -> None:
        self._first = now_ms // QUEUE_HISTORY_INTERVAL_MS
        """The interval in which the queue was loaded. Intervals are numbered from 1970 on."""

        self._intervals = array("I")
        """The ascending numbers of the intervals in which attempts have ended. The next two arrays have the counts."""
        self._done = array("I")
        self._failed = array("I")

        self._done_total = 0
        self._failed_total = 0
        """These two are what the queue's counters showed at the last sample."""

    def sample(self, counters: QueueCounters, now_ms: int) -> None:
        """Add what has happened since the last sample to the current interval."""
        done = counters.done - self._done_total
        failed = counters.retried + counters.failed - self._failed_total
        if not done and not failed:
            return
        self._done_total += done
        self._failed_total += failed

        interval = now_ms // QUEUE_HISTORY_INTERVAL_MS
        # If the clock was set back, the attempts are added to the latest interval.
        if not self._intervals or interval > self._intervals[-1]:
            self._begin(interval)
        self._done[-1] += done
        self._failed[-1] += failed

    def _begin(self, interval: int) -> None:
        """Add an interval without attempts, and drop the intervals that are too old to be reported."""
        old_count = bisect_right(self._intervals, interval - QUEUE_HISTORY_COUNT)
        for column in (self._intervals, self._done, self._failed):
            del column[:old_count]

        self._intervals.append(interval)
        self._done.append(0)
        self._failed.append(0)

    def report(self, now_ms: int) -> QueueHistory:
        """All intervals since the queue was loaded, up to the current one."""
        last_interval = now_ms // QUEUE_HISTORY_INTERVAL_MS
        first_interval = min(last_interval, max(self._first, last_interval + 1 - QUEUE_HISTORY_COUNT))
        done = [0] * (last_interval + 1 - first_interval)
        failed = [0] * (last_interval + 1 - first_interval)
        for interval, done_count, failed_count in zip(self._intervals, self._done, self._failed, strict=True):
            if interval >= first_interval:
                position = min(interval, last_interval) - first_interval  # the clock may have been set back
                done[position] += done_count
                failed[position] += failed_count
        return QueueHistory(first_interval * QUEUE_HISTORY_INTERVAL_MS, done, failed)
