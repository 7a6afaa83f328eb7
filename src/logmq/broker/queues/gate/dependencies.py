"""Which jobs wait for which parents, and when each parent has to be looked up again.

A parent is looked up when its first child arrives, and again when its queue says that it has ended. One that is in no
queue yet is looked up ever less often, until it is given up. One that may be in a damaged range is never given up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Hashable, Iterable, Iterator, Sequence
from heapq import heappop, heappush
from typing import Generic, Literal, NamedTuple, TypeVar

from logmq.broker.queues.lookup.parents import Parent, find_parents, state_of
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.clock import Clock
from logmq.config.quantities import show_duration
from logmq.limits import JOB_PARENT_WAIT_MS
from logmq.wire.jobs import JobId, JobState

C = TypeVar("C", bound=Hashable)

_STEP_COUNT = 500
_PAUSE_MIN_MS = 50
_PAUSE_MAX_MS = 5_000
"""Between these limits, the pause before a missing parent is looked up again is the time that it has been missing."""


class Verdict(NamedTuple):
    """How a parent has ended. Unless it is done, its children end in the same way, for this reason."""

    outcome: Literal["done", "failed", "cancelled", "expired"]
    reason: str = ""


class Dependencies(Generic[C]):
    """The parents that have not ended, with their children of type `C`. Not thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._children: dict[str, dict[C, int]] = {}
        """Each with the time since which it has been waiting."""
        self._places: dict[int, dict[JobId, list[str]]] = {}
        """By the number of their queue and their id, the parents that were found. Duplicates share a place."""
        self._unchecked: list[str] = []
        self._missing_since_ms: dict[str, int] = {}
        self._next_lookups: list[tuple[int, str]] = []
        """A heap of the missing parents."""
        self.damage: dict[str, str] = {}
        """For each parent that may be in an unreadable range, a description of that range."""

    def add(self, child: C, uuids: Iterable[str], since_ms: int) -> None:
        """Let a job wait for these parents. It has been waiting since this time."""
        has_waited = self._clock.now_ms() - since_ms >= JOB_PARENT_WAIT_MS
        for uuid in uuids:
            if uuid not in self._children:
                self._children[uuid] = {}
                self._unchecked.append(uuid)
                if has_waited:  # for other parents, so this one is given up unless the first lookup finds it
                    self._missing_since_ms[uuid] = since_ms
            self._children[uuid][child] = since_ms

    def remove(self, child: C, uuids: Iterable[str]) -> None:
        """Undo `add`. The parents are forgotten when they are next looked up."""
        for uuid in uuids:
            self._children.get(uuid, {}).pop(child, None)

    def is_missing(self, uuid: str) -> bool:
        """Whether a parent was in no queue when it was last looked up."""
        return uuid in self._missing_since_ms

    def note_ended(self, queue_number: int, index: int, offsets: Iterable[int]) -> None:
        """Have those of these jobs looked up that are parents."""
        if places := self._places.get(queue_number):
            for offset in offsets:
                self._unchecked += places.pop(JobId(index, offset), ())

    def due_ms(self) -> int:
        """When `check` next has work."""
        if self._unchecked:
            return 0
        return self._next_lookups[0][0] if self._next_lookups else NEVER

    def steps(self) -> Iterator[list[str]]:
        """The parents that have to be looked up by now, for `check`. Those of a step that fails stay due."""
        while self._next_lookups and self._next_lookups[0][0] <= self._clock.now_ms():
            self._unchecked.append(heappop(self._next_lookups)[1])
        for _ in range(0, len(self._unchecked), _STEP_COUNT):
            uuids = self._unchecked[:_STEP_COUNT]
            yield uuids
            del self._unchecked[: len(uuids)]

    async def check(self, queues: Sequence[ServedQueue], uuids: list[str]) -> list[tuple[C, str, Verdict]]:
        """Look parents up. Returns the children of those that have ended. Raises: as `find_parents`."""
        wanted = {uuid for uuid in uuids if self._children.get(uuid)}
        parents = await find_parents(queues, wanted)
        ended = []
        for uuid in dict.fromkeys(uuids):
            self.damage.pop(uuid, None)
            if uuid not in wanted:
                self._missing_since_ms.pop(uuid, None)
                self._children.pop(uuid, None)
            elif parents.is_in_doubt(uuid):
                self.damage[uuid] = str(parents.damage[0])
                self._plan_lookup(uuid)
            elif uuid not in parents.found:
                ended += [(child, uuid, _never_found(uuid)) for child in self._await_missing(uuid)]
            elif (verdict := self._await_end(uuid, parents.found[uuid])) is not None:
                ended += [(child, uuid, verdict) for child in self._children.pop(uuid)]
        return ended

    def _plan_lookup(self, uuid: str) -> int:
        """Plan the next lookup of a missing parent. Returns for how many milliseconds it has been missing."""
        now_ms = self._clock.now_ms()
        missing_ms = now_ms - self._missing_since_ms.setdefault(uuid, now_ms)
        heappush(self._next_lookups, (now_ms + min(max(missing_ms, _PAUSE_MIN_MS), _PAUSE_MAX_MS), uuid))
        return missing_ms

    def _await_missing(self, uuid: str) -> list[C]:
        """Plan the next lookup of a parent. Returns the children that give it up."""
        if self._plan_lookup(uuid) < JOB_PARENT_WAIT_MS:
            return []
        now_ms = self._clock.now_ms()
        children = self._children[uuid]
        overdue = [child for child, since_ms in children.items() if now_ms - since_ms >= JOB_PARENT_WAIT_MS]
        for child in overdue:
            del children[child]
        return overdue

    def _await_end(self, uuid: str, parent: Parent) -> Verdict | None:
        self._missing_since_ms.pop(uuid, None)
        if parent.has_ended:
            return _verdict_of(uuid, parent)
        if state_of(parent.served, parent.job.id) in {None, JobState.DEAD}:  # it has ended during the lookup
            self._unchecked.append(uuid)
        else:
            places = self._places.setdefault(parent.served.queue.state.number, {})
            places.setdefault(parent.job.id, []).append(uuid)
        return None


async def last_obstacle(queues: Sequence[ServedQueue], uuids: list[str], *, even_if_failed: bool) -> int:
    """The index of the last parent that keeps a job from running, or 0 if none does. Raises: as `find_parents`."""
    for end in range(len(uuids), 0, -_STEP_COUNT):
        start = max(0, end - _STEP_COUNT)
        parents = await find_parents(queues, uuids[start:end])
        for index in reversed(range(start, end)):
            parent = parents.found.get(uuids[index])
            if parent is None or not parent.has_ended:
                return index
            if not even_if_failed and _verdict_of(uuids[index], parent).outcome != "done":
                return index
        await asyncio.sleep(0)
    return 0


def _never_found(uuid: str) -> Verdict:
    causes = "it was never enqueued, is still in an outbox, or its record has expired"
    return Verdict("failed", f"its parent {uuid} was not found within {show_duration(JOB_PARENT_WAIT_MS)}: {causes}")


def _verdict_of(uuid: str, parent: Parent) -> Verdict:
    job = parent.job
    name = f"its parent {uuid}" + (f" of task {parent.task}" if parent.task else "")
    outcome = job.ended and job.ended.outcome
    if job.state is JobState.DEAD or outcome == "failed":
        return Verdict("failed", f"{name} has failed")
    if job.is_cancelled:
        return Verdict("cancelled", f"{name} was cancelled")
    if outcome == "expired":
        return Verdict("expired", f"{name} has expired")
    if outcome in {"done", "acknowledged"}:
        return Verdict("done")
    causes = "its queue was purged, or keeps no records (queue.job.records)"
    return Verdict("failed", f"{name} has ended, but no record says how: {causes}")
