"""What the running jobs of one broker have last reported. It is not stored, and shares a limited amount of memory.

When that is used up, the queue that has the most loses its older half. Workers repeat their reports, so nothing has
to be refused, and a queue with little progress is not affected by one with much.
"""

from collections.abc import Callable
from itertools import islice
from operator import attrgetter

from logmq.limits import JOB_PROGRESS_TOTAL_SIZE_MAX
from logmq.wire.jobs import JobId

_OVERHEAD = 300
"""The memory for one report, besides its JSON."""


class ProgressBudget:
    """The memory that all queues of a broker use for progress. Not thread-safe."""

    def __init__(self) -> None:
        self.size = 0
        """The bytes that all of them use."""
        self.users: dict[QueueProgress, None] = {}
        """The queues that keep any progress."""

    def enforce(self) -> None:
        """Drop reports until the rest fit."""
        while self.size > JOB_PROGRESS_TOTAL_SIZE_MAX:
            max(self.users, key=attrgetter("size")).drop_older_half()


class QueueProgress:
    """The progress of one queue's jobs. Not thread-safe."""

    def __init__(self, budget: ProgressBudget) -> None:
        self.size = 0
        """The bytes that this queue uses of the budget."""
        self._budget = budget
        self._reports: dict[JobId, tuple[int, bytes]] = {}
        """Each with the token of its lock, oldest first."""

    def get(self, id: JobId, token: int) -> bytes | None:
        """What the attempt with this token has last reported; None if nothing, or only another attempt has."""
        reporting_token, progress = self._reports.get(id, (0, None))
        return progress if reporting_token == token else None

    def set(self, id: JobId, token: int, progress: bytes) -> None:
        """Replace the progress of a job."""
        if id in self._reports:
            self._drop([id])
        self._reports[id] = token, progress
        self._grow(len(progress) + _OVERHEAD)
        self._budget.enforce()

    def keep_only(self, is_running: Callable[[JobId, int], bool]) -> None:
        """Drop the reports of attempts that have ended. `is_running` gets a job and a token."""
        self._drop([id for id, (token, _) in self._reports.items() if not is_running(id, token)])

    def drop_older_half(self) -> None:
        """Drop the reports that have not been repeated for the longest time, and at least one."""
        self._drop(list(islice(self._reports, (len(self._reports) + 1) // 2)))

    def clear(self) -> None:
        """Drop all reports."""
        self._drop(list(self._reports))

    def _drop(self, ids: list[JobId]) -> None:
        """Forget the reported progress of these jobs, and release its memory."""
        for id in ids:
            _, progress = self._reports.pop(id)
            self._grow(-len(progress) - _OVERHEAD)

    def _grow(self, size: int) -> None:
        """Add `size` bytes, which may be negative, to the memory of this queue and of the broker."""
        self.size += size
        self._budget.size += size
        if self.size:
            self._budget.users[self] = None
        else:
            del self._budget.users[self]
