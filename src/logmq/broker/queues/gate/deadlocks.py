"""Ends the deadlocks between parents and key order.

A child holds up the later jobs with its message key, but may itself be waiting for one of them:

    child --runs after--> parent --was merged into--> original --has the same key, and is behind--> child

A merge cannot foresee every such cycle: the child may be retried later, or key order be turned on. So cycles are looked
for where they are, and the child *steps aside*: it leaves the chain of its key until the job that it needs has ended.
Like the chains, this is not stored. A child that runs after a tree needs every member of that tree.

A job has *moved on* if it has ended, or waits for no parents any more. `Turns.over` iterates like a plain loop, but
gives other clients their turns, so the jobs may change during a search.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator

from logmq.broker.queues.gate.dependencies import Dependencies
from logmq.broker.queues.gate.jobs import Source
from logmq.broker.queues.gate.tree_cycles import break_tree_cycles
from logmq.runtime.clock import Clock
from logmq.runtime.turns import Turns

_Job = tuple[Source, int]
"""A job's source and offset."""
type _Followers = dict[_Job, list[_Job]]
"""For each child that is the first of its key, the parents that it holds up."""

_STEPS_PER_TURN = 500
_FOLLOWERS_MAX = 10_000
"""So many of the jobs behind a child are searched for members of trees."""
_PAUSE_MIN_S = 0.5
_PAUSE_FACTOR = 50
"""After a search in vain, the pause is so many times as long as the search, since a group can have a large graph."""


class Deadlocks:
    """Finds and breaks the deadlocks among the jobs of one group. Not thread-safe."""

    def __init__(self, dependencies: Dependencies, clock: Clock) -> None:
        self._dependencies = dependencies
        self._children = dependencies.children
        """The jobs that wait for parents, by source and offset."""
        self._watch = dependencies.watch
        """Knows the unfinished parents for which children wait."""
        self._clock = clock

        self._turns = Turns(_STEPS_PER_TURN)
        self._next_search_s = 0.0
        """When the pause after the last search ends."""
        self._aside: dict[_Job, list[int]] = {}
        """By job, the children that return to their chains when that job ends or has passed its parents, as offsets."""
        self._moved_on: set[_Job] | None = None
        """During a search, the jobs that have moved on since it began."""

    def close(self) -> None:
        """Put all children back into their chains."""
        for source, offset in list(self._aside):
            self.note_moved_on(source, [offset])

    def note_moved_on(self, source: Source, offsets: list[int]) -> None:
        """Note that jobs are about to end, or wait for no parents any more.

        Children that have stepped aside for these jobs, or are among them, return to the chains of their keys.
        """
        if self._moved_on is not None:
            self._moved_on.update([(source, offset) for offset in offsets])
        if not self._aside:
            return
        for offset in offsets:
            children = self._aside.pop((source, offset), None)
            if children:
                source.queue.chains.rejoin(source.partition, sorted(children))
                source.queue.wake()

    @property
    def is_search_due(self) -> bool:
        """Whether children may be in a cycle, and the pause after the last search is over."""
        may_have_cycles = self._may_have_tree_cycles or bool(self._ordered_sources())
        return may_have_cycles and self._clock.monotonic() >= self._next_search_s

    @property
    def _may_have_tree_cycles(self) -> bool:
        """Whether some children wait for trees, and some children are members of trees."""
        return bool(self._dependencies.tree_children and self._dependencies.member_count)

    def _ordered_sources(self) -> list[Source]:
        """Return the partitions that keep key order and have jobs that wait for parents."""
        return [source for source, children in self._children.items() if children and source.queue.chains.orders]

    async def resolve(self) -> bool:
        """Find the children that hold up a job which they need, and let those children step aside.

        This first fails the members that wait for their own tree. Returns whether any child has stepped aside.
        """
        began_s = self._clock.monotonic()
        moved_on = set[_Job]()
        self._moved_on = moved_on
        has_resolved = False
        try:
            if self._may_have_tree_cycles:
                await break_tree_cycles(self._dependencies, self._turns)
            followers = await self._followers()
            deadlocked = await self._deadlocked(followers)
            candidates = [first for first in followers if first in deadlocked]
            for first in sorted(candidates, key=_has_never_failed):
                has_resolved |= await self._step_aside(first, followers, moved_on)
        finally:
            self._moved_on = None

        now_s = self._clock.monotonic()
        pause_s = _PAUSE_MIN_S
        if not has_resolved:
            pause_s = max(pause_s, _PAUSE_FACTOR * (now_s - began_s))
        self._next_search_s = now_s + pause_s
        return has_resolved

    async def _followers(self) -> _Followers:
        """Map each child that is first in the chain of its key to the watched parents and the members behind it."""
        followers: _Followers = defaultdict(list)
        # The parents for which some child waits, and which are behind a child in key order.
        for source in self._ordered_sources():
            async for offset in self._turns.over(self._watch.offsets_in(source)):
                first = source.queue.chains.first_before(source.partition, offset)
                if first is not None and first in self._children[source]:
                    followers[source, first].append((source, offset))

        # The members of trees that are behind a child which waits for a tree.
        async for children in self._turns.over(list(self._dependencies.tree_children.values())):
            for child in children:
                job = (child.job.source, child.job.offset)
                members = _members_behind(*job)
                if members:
                    followers[job] = list(dict.fromkeys([*followers[job], *members]))  # without repeats
        return followers

    def _waiting_for(self, job: _Job, followers: _Followers) -> Iterator[_Job]:
        """Yield the jobs that wait directly for `job`.

        These are the parents and members behind it in key order, its children, and the jobs that run after its tree.
        The jobs may change while the caller iterates.
        """
        yield from followers.get(job, ())
        for uuid in list(self._watch.uuids_at(*job)):  # its own uuid, and those of the duplicates merged into it
            for child in list(self._watch.children_of(uuid)):
                yield child.job.source, child.job.offset
        tree_children = self._dependencies.tree_children  # by root, the children that wait for a tree
        if tree_children:
            source, offset = job
            root = source.queue.state.trees.root_of(source.jobs, offset)  # None unless it is a member of a tree
            yield from [(child.job.source, child.job.offset) for child in tree_children.get(root or "", ())]

    async def _count_obstacles(self, jobs: list[_Job], followers: _Followers, counts: Counter[_Job]) -> None:
        """Add `jobs` to `counts`, and also all jobs that wait for them directly or indirectly.

        The count of a job is the number of jobs in `counts` for which it waits directly.
        """
        pending = [job for job in jobs if job not in counts]
        counts.update(dict.fromkeys(pending, 0))
        async for job in self._turns.over(pending):  # it grows during the loop
            async for waiting in self._turns.over(self._waiting_for(job, followers)):
                if waiting not in counts:
                    pending.append(waiting)
                counts[waiting] += 1

    async def _deadlocked(self, followers: _Followers) -> Counter[_Job]:
        """Return the jobs that are in a cycle, or wait for a job in a cycle, as the keys of a counter.

        As in a topological sort, jobs that wait for no other job are removed until none is left to remove.
        """
        counts = Counter[_Job]()
        await self._count_obstacles(list(followers), followers, counts)
        free = [job for job in followers if not counts[job]]
        async for job in self._turns.over(free):  # it grows during the loop
            del counts[job]
            async for waiting in self._turns.over(self._waiting_for(job, followers)):
                counts[waiting] -= 1
                if not counts[waiting]:
                    free.append(waiting)
        return counts

    async def _step_aside(self, first: _Job, followers: _Followers, moved_on: set[_Job]) -> bool:
        """If the first job of a chain waits for a later job of that chain, take the first job out of the chain.

        The next jobs of the chain are taken out too, for as long as they also wait for that later job. Returns whether
        any job was taken out. `moved_on` has the jobs that have ended or passed their parents during this search.
        """
        source, _ = first
        queue, index = source
        # Find the last of the jobs behind `first` for which `first` waits, directly or not.
        waiting = Counter[_Job]()  # its keys are `needed`, the jobs tried before it, and all that wait for those
        for needed in sorted(followers.pop(first), reverse=True):
            await self._count_obstacles([needed], followers, waiting)
            if first in waiting:
                break
        else:  # `first` waits for none of them
            return False

        has_resolved = False
        _, needed_offset = needed
        while (offset := queue.chains.first_before(index, needed_offset)) is not None:
            is_blocking = (source, offset) in waiting and offset in self._children[source]
            if not is_blocking:
                break
            if not waiting.keys().isdisjoint(moved_on):  # the cycle may have ended by itself
                break

            queue.chains.leave(index, [offset])
            queue.wake()
            for job in (needed, (source, offset)):  # the child returns when either has moved on
                self._aside.setdefault(job, []).append(offset)
            has_resolved = True
            await self._turns.next()
        return has_resolved


def _members_behind(source: Source, offset: int) -> list[_Job]:
    """The members of trees that are behind a job in key order, if that job is the first of its key."""
    queue, index = source
    has_chains = index in (queue.chains.orders or ())
    if not has_chains or queue.chains.first_before(index, offset) is not None:
        return []
    behind = list(queue.chains.next_in_chain(index, offset, _FOLLOWERS_MAX))
    return [(source, member) for member in source.jobs.members.get_many(behind).offsets]


def _has_never_failed(job: _Job) -> bool:
    """Whether a job was not sent back from the dead letters. This is the sort key for stepping aside.

    A job that was sent back has already lost its position in the order once, so that job steps aside first.
    """
    source, offset = job
    return not any(jobs.get(offset) for jobs in source.jobs.revived.values())
