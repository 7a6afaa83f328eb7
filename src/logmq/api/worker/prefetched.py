"""The jobs that a worker has taken, and that wait for a slot."""

from __future__ import annotations

from collections import deque
from itertools import islice

from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.limits import JOB_RESULTS_UNCONFIRMED_SIZE, JOBS_PREFETCHED_SIZE


class PrefetchedJobs:
    """They wait in the order of their arrival. Not thread-safe."""

    def __init__(self, count_max: int) -> None:
        self.attempts: deque[Attempt] = deque()
        """Only the methods here change it."""
        self._count_max = count_max
        self._size = 0

    @property
    def wanted_count(self) -> int:
        """How many jobs the worker should have besides the running ones. It asks for none while they are large."""
        return self._count_max if self._size < JOBS_PREFETCHED_SIZE else 0

    def add(self, attempt: Attempt) -> None:
        """Put a job at the end of the line."""
        self.attempts.append(attempt)
        self._size += size_of(attempt)

    def pop(self) -> Attempt:
        """Remove the job that has waited longest."""
        attempt = self.attempts.popleft()
        self._size -= size_of(attempt)
        return attempt

    @property
    def surplus(self) -> list[Attempt]:
        """The jobs beyond those that the worker may take in advance."""
        return list(islice(self.attempts, self._count_max, None))

    def discard(self, attempt: Attempt) -> bool:
        """Remove a job. Returns whether it was waiting."""
        try:
            self.attempts.remove(attempt)
        except ValueError:
            return False
        self._size -= size_of(attempt)
        return True


class UnconfirmedResults:
    """Keeps prefetched jobs from producing results faster than the broker stores them. Not thread-safe."""

    def __init__(self) -> None:
        self._results: deque[tuple[Attempt, int]] = deque()
        """Each job with the size of its result, in the order in which they are sent."""
        self._size = 0

    def add(self, attempt: Attempt) -> None:
        """Count the result of a job that has ended, if it has one."""
        if attempt.result is not None:
            self._forget_confirmed()
            self._results.append((attempt, len(attempt.result)))
            self._size += len(attempt.result)

    def are_too_large(self) -> bool:
        """Whether further jobs have to wait for the broker's answers."""
        self._forget_confirmed()
        return self._size >= JOB_RESULTS_UNCONFIRMED_SIZE

    def _forget_confirmed(self) -> None:
        while self._results and self._results[0][0].state is CONCLUDED:
            self._size -= self._results.popleft()[1]


def size_of(attempt: Attempt) -> int:
    """The size of a job's key and value."""
    record = attempt.record
    return len(record.value or b"") + len(record.raw_key or b"")
