"""Lets readers that catch up from the disk give way to commits (decision 3).

A sync waits behind the reads that the disk already has. So after a slow commit, such reads run one at a time, and their
number grows again while no commit is slow. `ReadLimit` decides that, and `CatchUpReads` makes the reads wait.
"""

import asyncio
import math
from bisect import bisect_right
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from logmq.diagnostics.metrics import StorageMetrics
from logmq.limits import KIB, WORK_THREADS

CATCH_UP_SIZE_MIN = 64 * KIB
"""Smaller reads never give way. They cost the disk little, and somebody waits for each, as for a single job."""
STEP_S = 0.1
"""For each such period without a slow commit, one more read may run."""
TURN_MAX_S = 0.25
"""A read that takes longer no longer counts, so one that hangs does not stop the others."""
_SLOW_FACTOR = 2
_SLOW_MARGIN_S = 0.0005
"""A commit is slow if it takes longer than the usual time multiplied by the factor, plus the margin."""
_WEIGHT = 0.02
"""Weight of one commit in the usual time."""


class ReadLimit:
    """How many reads may run at a time, judged by how long commits take."""

    def __init__(self) -> None:
        self._usual_s = 0.0
        """How long commits take beside at most one read, which is the best that giving way can achieve."""
        self._slow_at_s = -math.inf
        self._contended_at_s = -math.inf

    def observe(self, now_s: float, *, commit_count: int, mean_s: float, read_count: int) -> None:
        """Take note of commits that have ended while so many reads were running."""
        slow_s = _SLOW_FACTOR * self._usual_s + _SLOW_MARGIN_S
        if read_count:
            self._contended_at_s = now_s
            if mean_s > slow_s:
                self._slow_at_s = now_s

        if read_count <= 1:
            weight = 1 - (1 - _WEIGHT) ** commit_count
            change_s = weight * (mean_s - self._usual_s)
            self._usual_s += min(change_s, commit_count * _WEIGHT * slow_s)  # one stall must not count for much

    def is_contended(self, now_s: float) -> bool:
        """Whether a commit has recently run beside a read, however quickly."""
        return now_s - self._contended_at_s < STEP_S

    def allows_another(self, now_s: float, read_count: int) -> bool:
        """Whether a read may start beside so many. Once all threads may read, there is no limit."""
        step_count = (now_s - self._slow_at_s) / STEP_S
        return step_count >= min(read_count, WORK_THREADS)


class CatchUpReads:
    """Starts reads in the order of their arrival, as `ReadLimit` allows. Not thread-safe."""

    def __init__(self, metrics: StorageMetrics) -> None:
        self._metrics = metrics
        self._loop = asyncio.get_running_loop()
        self._limit = ReadLimit()
        self._starts_s: list[float] = []
        """When each of the running reads began, oldest first."""
        self._first_in_line = asyncio.Lock()
        self._read_ended = asyncio.Event()
        self._seen_commit_count = 0
        self._seen_commits_s = 0.0

    def is_contended(self) -> bool:
        """Whether reads compete with commits, so that another read must take a turn and stay off the event loop."""
        return self._would_wait() or self._limit.is_contended(self._loop.time())

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Wait until another read may run, which the caller does within this block."""
        arrived_s = self._loop.time()
        gives_way = self._would_wait()
        async with self._first_in_line:
            while not self._has_room():
                self._read_ended.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(STEP_S):
                        await self._read_ended.wait()

        start_s = self._loop.time()
        if gives_way:
            self._metrics.catch_up_wait_seconds += start_s - arrived_s

        self._starts_s.append(start_s)
        try:
            yield
        finally:
            self._observe_commits()  # while this read still counts
            self._starts_s.remove(start_s)
            self._read_ended.set()

    def _would_wait(self) -> bool:
        return self._first_in_line.locked() or not self._has_room()

    def _has_room(self) -> bool:
        self._observe_commits()
        return self._limit.allows_another(self._loop.time(), self._read_count())

    def _read_count(self) -> int:
        overdue_s = self._loop.time() - TURN_MAX_S
        return len(self._starts_s) - bisect_right(self._starts_s, overdue_s)

    def _observe_commits(self) -> None:
        """Tell the limit about the commits since the last call. Taking them from the metrics costs a commit nothing."""
        commits = self._metrics.commit_seconds
        count = commits.count - self._seen_commit_count
        if not count:
            return

        took_s = commits.sum - self._seen_commits_s
        self._seen_commit_count += count
        self._seen_commits_s += took_s
        self._limit.observe(self._loop.time(), commit_count=count, mean_s=took_s / count, read_count=self._read_count())
