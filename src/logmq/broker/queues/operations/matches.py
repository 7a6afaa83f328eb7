"""The jobs that a search has found for a retry or a cancellation, and the order in which they are changed.

A *child* here is a match that may wait for a parent, or that may have failed because its parent has.
"""

import asyncio
from array import array
from collections.abc import Container, Hashable, Iterable, Iterator
from heapq import merge
from itertools import chain, groupby, islice
from operator import attrgetter
from typing import NamedTuple

from logmq.wire.http.tasks import FoundJob
from logmq.wire.jobs import JobId

_KEPT_S = 120.0
_KEPT_COUNT_MAX = 1_000_000
"""For how long the matches of a dry run are kept, and how many. Each takes 24 bytes."""


class _Match(NamedTuple):
    """A job that was found. Matches compare by their times, and of two with the same time, a child is the newer."""

    time_ms: int
    is_child: bool
    topic: str
    id: JobId


class _MatchList:
    """Jobs of one queue, each as three numbers: its time, partition and offset. They are added the newest first."""

    def __init__(self, topic: str, *, are_children: bool) -> None:
        self.topic = topic
        self._are_children = are_children
        self._numbers = array("q")

    def __len__(self) -> int:
        return len(self._numbers) // 3

    def add(self, job: FoundJob) -> None:
        self._numbers.extend([job.time_ms or 0, *JobId.parse(job.id)])

    def __iter__(self) -> Iterator[_Match]:
        """The oldest first."""
        return map(self._at, reversed(range(0, len(self._numbers), 3)))

    def __reversed__(self) -> Iterator[_Match]:
        """The newest first."""
        return map(self._at, range(0, len(self._numbers), 3))

    def _at(self, position: int) -> _Match:
        """The job whose three numbers begin at this position."""
        time_ms, index, offset = self._numbers[position : position + 3]
        return _Match(time_ms, self._are_children, self.topic, JobId(index, offset))


class Matches:
    """All jobs that one request has found."""

    def __init__(self) -> None:
        self.have_dependencies = False
        """Whether any of them may wait for another: as a child, for an exclusive key, or in key order."""
        self._children: list[_MatchList] = []
        self._others: list[_MatchList] = []
        """Both have one list for each search, in the order of `begin_search`."""

    def __len__(self) -> int:
        return sum(map(len, self._children + self._others))

    def begin_search(self, topic: str) -> None:
        """Let the next calls of `add` be the pages of one search in the queue for a topic."""
        self._children.append(_MatchList(topic, are_children=True))
        self._others.append(_MatchList(topic, are_children=False))

    def add(self, jobs: Iterable[FoundJob], child_ids: Container[str]) -> None:
        """Add a page of jobs, the newest first, to the search that has begun last. `child_ids` names the children."""
        for job in jobs:
            lists = self._children if job.id in child_ids else self._others
            lists[-1].add(job)

    def steps(self, count_max: int) -> Iterator[tuple[str, list[JobId]]]:
        """Yield a topic and up to `count_max` of its jobs at a time, in the order in which they have to be changed."""
        if self.have_dependencies:
            return _newest_first(self._children + self._others, count_max)
        return _oldest_first(self._children, self._others, count_max)


class LastMatches:
    """Keeps the matches of the last dry run for a moment, so that its change need not search again. Not thread-safe."""

    def __init__(self) -> None:
        self._kept: dict[Hashable, Matches] = {}
        """At most one item."""
        self._timer: asyncio.TimerHandle | None = None
        """Drops the kept matches after `_KEPT_S`."""

    def keep(self, request: Hashable, matches: Matches) -> None:
        """Replace the kept matches, unless these are too many. `request` stands for all that they depend on."""
        if len(matches) <= _KEPT_COUNT_MAX:
            if self._timer is not None:
                self._timer.cancel()
            self._kept = {request: matches}
            self._timer = asyncio.get_running_loop().call_later(_KEPT_S, self._kept.clear)

    def pop(self, request: Hashable) -> Matches | None:
        """The matches for a request, if they are still kept. They are used only once."""
        return self._kept.pop(request, None)


def _oldest_first(
    children: list[_MatchList], others: list[_MatchList], count_max: int
) -> Iterator[tuple[str, list[JobId]]]:
    """The steps for jobs that do not wait for each other.

    Children come last, by their age across all queues. A retried child would otherwise fail again with its parent.
    """
    children_by_age = merge(*children, key=attrgetter("time_ms"))
    for topic, jobs in groupby(chain(*others, children_by_age), attrgetter("topic")):
        while ids := [job.id for job in islice(jobs, count_max)]:
            yield topic, ids


def _newest_first(matches: list[_MatchList], count_max: int) -> Iterator[tuple[str, list[JobId]]]:
    """The steps for jobs that may wait for each other. In this order, cancelling a job starts no other match.

    The newest jobs come first. Each step costs a commit, so the jobs of each queue are collected into large steps. A
    step ends early only if it has a child and a job of another queue follows, since that job may be the parent.
    """
    pending: dict[str, list[JobId]] = {}
    topic_with_child = None  # its pending jobs have to be changed before the next job of another queue
    for job in merge(*map(reversed, matches), reverse=True):
        if topic_with_child is not None and topic_with_child != job.topic:
            if topic_with_child in pending:  # otherwise its jobs have just been yielded as a full step
                yield topic_with_child, pending.pop(topic_with_child)
            topic_with_child = None

        pending.setdefault(job.topic, []).append(job.id)
        if job.is_child:
            topic_with_child = job.topic
        if len(pending[job.topic]) == count_max:
            yield job.topic, pending.pop(job.topic)
    yield from pending.items()
