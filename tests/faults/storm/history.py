"""What has happened to the jobs of a storm, and which repeats and used attempts its faults excuse."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple


class Run(NamedTuple):
    """One call of a task. A job is known by its `number`."""

    number: int
    attempt: int
    worker: str
    pid: int
    is_held: bool
    """Whether it waits until its worker's gate opens."""


def fails_at_first(number: int) -> bool:
    return number % 20 == 7


@dataclass
class History:
    expected: dict[int, int] = field(default_factory=dict)
    results: dict[int, tuple[int, Run]] = field(default_factory=dict)
    """What the broker has stored for each job: its value, and the run that has returned it."""
    runs: list[Run] = field(default_factory=list)
    lost_attempts: set[tuple[int, int]] = field(default_factory=set)
    """The job and the attempt of each lock that a killed or suspended worker has lost."""
    spared_attempts: Counter[tuple[int, int, str]] = field(default_factory=Counter)
    """Those of workers with `--prefetch auto`, with the worker. If it was prefetched, the attempt is made again."""
    releases_max: Counter[str] = field(default_factory=Counter)
    """The workers that were stopped with a short grace period, in that order, and how many jobs each runs at once."""

    def violations(self) -> Iterator[str]:
        by_job = defaultdict(list)
        for run in self.runs:
            by_job[run.number].append(run)
        for number in self.expected:
            for problem in self._problems(number, by_job[number]):
                yield f"job {number} {problem}: {by_job[number]}"

        repeated = self.repeated_runs()
        for worker in Counter(run.worker for run in repeated) - self.releases_max:
            yield f"runs were repeated without a fault: {[run for run in repeated if run.worker == worker]}"

    def _problems(self, number: int, runs: list[Run]) -> Iterator[str]:
        value, last = self.results[number]
        if value != self.expected[number] or last not in runs:
            yield f"has the wrong result {value}, from {last}"
        if any(run.attempt > last.attempt for run in runs):
            yield f"has a later attempt than that of its result, {last.attempt}"

        for attempt in range(1, last.attempt):
            has_raised = attempt == 1 and fails_at_first(number) and any(run.attempt == 1 for run in runs)
            if not has_raised and (number, attempt) not in self.lost_attempts:
                yield f"has used attempt {attempt} without a fault"

    def repeated_runs(self) -> list[Run]:
        """All runs of each attempt but the one that has counted, and those that were spared."""
        by_attempt = defaultdict(list)
        spared = self.spared_attempts.copy()
        for run in self.runs:
            if spared[run.number, run.attempt, run.worker]:
                spared[run.number, run.attempt, run.worker] -= 1
            else:
                by_attempt[run.number, run.attempt].append(run)

        # The order in the file does not tell: a thread may note its run after its job was released. But workers stop
        # one after another, so the run that has counted is that of the worker that has lasted longest.
        stops = {worker: place for place, worker in enumerate(self.releases_max)}
        repeated = []
        for runs in by_attempt.values():
            runs.sort(key=lambda run: stops.get(run.worker, len(stops)))
            repeated += runs[:-1]
        return repeated
