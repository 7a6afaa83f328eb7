"""The first condition: a job waits until its parents have ended, or ends as one of them has.

If a parent is the root of a tree, and the job is no member of that tree, the whole tree takes the parent's place.

A *child* is a job with parents. It *watches* those that have not ended, and gets a *verdict* when one of them ends. A
parent is *missing* while it is in no queue. At its *deadline*, a child gives up its missing parents.
"""

import asyncio
from array import array
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import filterfalse
from typing import Any

from msgspec import Struct

from logmq.broker.queues.gate import parent_watch
from logmq.broker.queues.gate.jobs import Job, Source
from logmq.broker.queues.gate.parent_watch import ParentWatch
from logmq.broker.queues.gate.verdicts import Verdict, verdict_on_cycle, verdict_on_found, verdict_on_tree
from logmq.broker.queues.lookup.parents import Parent, find_parents
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER, Columns, DueList
from logmq.broker.queues.state.values import JobEnd
from logmq.broker.queues.trees.trees import Trees
from logmq.errors import LogMQError
from logmq.limits import JOB_PARENTS_MAX, JOB_PARENTS_WATCHED_MAX
from logmq.runtime.clock import Clock
from logmq.wire.jobs import JobState

_PARENTS_PER_TURN = 2_000
_VERDICTS_PER_TURN = 250
_DEADLINE_RECHECK_MS = 60_000
"""After its deadline, a child is checked this often. It may still be waiting, as when the date was set back."""


class Child(Struct, eq=False):
    """A job that waits for its parents."""

    job: Job
    even_if_failed: bool
    """Whether it runs however its parents end. Otherwise it ends like the first parent that is not done."""
    since_ms: int
    """When it began to wait."""
    parent_count: int
    """How many different parents it has, including those that have ended."""
    parents: set[str] = set()
    """The parents that it watches, which have not ended."""
    unwatched_count: int = 0
    """So many of its first parents have yet to be looked at, since there was no room to watch them."""
    failed_parents: dict[Source, array[int]] = {}
    """With `even_if_failed`, the offsets of the parents that it no longer watches because they have failed."""
    ended_trees: dict[str, int | None] = {}
    """By root, when the trees have ended that it no longer watches. A late or retried member opens a tree again."""
    has_confirmed_trees: bool = False
    """Whether those trees were checked again after its other parents had ended."""
    is_removed: bool = False
    """Set once its job has stopped waiting, so that verdicts and steps that are still under way pass it over."""

    def note_passed(self, verdict: Verdict) -> None:
        """Note that a parent no longer holds the child back. A failed parent is remembered, as it may be retried."""
        if verdict.failed_job is not None:
            source, offset = verdict.failed_job
            self.failed_parents.setdefault(source, array("q")).append(offset)

    def are_failures_current(self) -> bool:
        """Whether all of `failed_parents` are still failed, so that none has been retried."""
        return all(
            source.jobs.state_of(offset) is JobState.FAILED
            for source, offsets in self.failed_parents.items()
            for offset in offsets
        )


class Dependencies:
    """The jobs of a group that wait for their parents. Not thread-safe."""

    def __init__(
        self,
        queues: Callable[[], list[ServedQueue]],
        trees: Trees,
        examine: Callable[[Job], None],
        on_due: Callable[[], None],
        clock: Clock,
    ) -> None:
        """`queues` returns the queues in which parents can be. `examine` has the message of a job read again.

        `on_due` is called when there is work that no change of a queue has caused.
        """
        self.watch = ParentWatch[Child](self._note_stand_in, on_due, trees.outbox_checks, clock)
        """Learns how single parents end. Its `verdicts` also takes those on trees and cycles, for `apply_verdicts`."""
        self.tree_children: dict[str, dict[Child, None]] = {}
        """By root, the children that wait for the end of a tree."""
        self.member_count = 0
        """How many of the children are members of trees."""
        self.may_have_new_cycles = False
        """Whether a child has begun to wait for a job or a tree since tree_cycles.py last began a search."""
        self.children: dict[Source, dict[int, Child]] = {}
        """The jobs that wait for parents, by source and offset."""
        self.passed: list[Child] = []
        """For the caller to `release`: those whose parents have all ended."""

        self._queues = queues
        self._trees = trees
        self._examine = examine
        self._clock = clock
        self._deadlines: dict[Source, DueList] = {}
        """When each child gives up its missing parents."""
        self._watched_count = 0
        """The sum of the sizes of all children's `parents`."""

    def close(self) -> None:
        """Let go of the children and their parents, some in each turn of the loop."""
        self.watch.close()
        _empty_in_turns([*self.children.values(), self.tree_children, *self.watch.maps()])

    async def add(self, job: Job, uuids: list[str], *, even_if_failed: bool) -> None:
        """Let a job wait for the parents with these uuids.

        If watching all of them would exceed `JOB_PARENTS_WATCHED_MAX`, only the last parent that holds the job back is
        watched, since the others will usually end before that parent. When that parent has ended, the job is added
        again for the parents before it.
        """
        child = Child(job, even_if_failed, since_ms=self._clock.now_ms(), parent_count=len(set(uuids)))
        known = self.children.get(job.source, {}).get(job.offset)
        if known is not None:
            if known.parents or not known.unwatched_count:  # it is still watching, or has no parents left to watch
                return
            # Its watched parent has ended, so it goes on with the earlier parents, and keeps what it has learned.
            child.since_ms = known.since_ms
            child.failed_parents = known.failed_parents
            child.ended_trees = known.ended_trees
            uuids = uuids[: known.unwatched_count]
        elif job.tree is not None:
            self.member_count += 1
        self.children.setdefault(job.source, {})[job.offset] = child

        watchable_count = max(1, JOB_PARENTS_WATCHED_MAX - self._watched_count)
        if len(uuids) > watchable_count:
            child.unwatched_count = len(uuids) - 1  # watch the last parent if the search fails
            with suppress(LogMQError):  # the lookup of the watched parent reports the error
                child.unwatched_count = await self._last_obstacle(child, uuids)
            uuids = [uuids[child.unwatched_count]]
        await self._watch(child, uuids)

    async def _watch(self, child: Child, uuids: list[str]) -> None:
        """Register a child for these parents, and set the deadline at which the child gives up missing parents."""
        for start in range(0, len(uuids), _PARENTS_PER_TURN):
            if start:
                await asyncio.sleep(0)
            if child.is_removed:
                return

            step = dict.fromkeys(uuids[start : start + _PARENTS_PER_TURN])  # without repeats
            new_parents = [uuid for uuid in step if uuid not in child.parents]
            child.parents.update(new_parents)
            self._watched_count += len(new_parents)

            roots = []
            if self._trees.is_in_use:
                roots = [uuid for uuid in new_parents if self._means_tree(child, uuid)]
            for root in roots:
                self._watch_tree(child, root)
            single_jobs = filterfalse(set(roots).__contains__, new_parents)
            deadline_ms = self.watch.add(child, single_jobs, child.since_ms)
            self.may_have_new_cycles = True

        deadlines = self._deadlines.setdefault(child.job.source, DueList())
        # All steps return the same deadline. The 0 is the entry's attempts, which are unused.
        deadlines.update(Columns([child.job.offset], [deadline_ms], [0]))

    def _means_tree(self, child: Child, uuid: str) -> bool:
        """Whether a parent is known to be the root of a tree other than the child's own, and so stands for it."""
        return uuid != child.job.tree and self._trees.ledger.has_root(uuid)

    def _is_purged_root(self, child: Child, uuid: str, verdict: Verdict) -> bool:
        """Whether a parent stands for a tree although no queue has read it as a root, since it was purged unread.

        Such a root leaves no record, and only counts as a cancelled member of its tree. So that tree cannot be done.
        """
        if uuid == child.job.tree or not (verdict.is_unknown or verdict.is_of_tree):
            return False
        return any(part.cancelled for part in self._trees.ledger.parts_of(uuid).values())

    def _watch_tree(self, child: Child, root: str) -> None:
        """Let a child wait for the end of a tree, and have the tree checked.

        Even a tree that seems to have ended is checked again, since a late member may have opened it since.
        """
        self.tree_children.setdefault(root, {})[child] = None
        self.may_have_new_cycles = True
        self._trees.endings.confirm(root)

    def note_trees_ended(self, roots: list[str]) -> None:
        """Queue a verdict for the children that wait for these trees."""
        for root in filter(self.tree_children.__contains__, roots):
            verdict = verdict_on_tree(root, self._trees.ledger.outcome_of(root))
            self.watch.verdicts += [(child, root, verdict) for child in self.tree_children.pop(root)]

    def remove(self, source: Source, offsets: Iterable[int]) -> None:
        """Stop watching parents for the jobs at these offsets. Jobs that wait for no parents are ignored."""
        children = self.children.get(source)
        if not children:
            return

        for offset in offsets:
            child = children.pop(offset, None)
            if child is None:
                continue
            child.is_removed = True
            self._watched_count -= len(child.parents)
            if child.job.tree is not None:
                self.member_count -= 1

            self.watch.remove(child, child.parents)
            if self.tree_children:
                for root in self.tree_children.keys() & child.parents:
                    self._unwatch_tree(child, root)
            if source in self._deadlines:
                self._deadlines[source].remove([offset])

    def _unwatch_tree(self, child: Child, root: str) -> None:
        """Stop a child from waiting for a tree."""
        self.tree_children[root].pop(child, None)
        if not self.tree_children[root]:
            del self.tree_children[root]

    def release(self, child: Child) -> bool:
        """Remove a child that was in `passed`, and return whether its job may go on.

        If a failed parent has been retried or a tree has changed since its verdict, the child stays, and all its
        parents are looked up again.
        Ordering: the caller must clear the job before it next awaits, or a retry could come in between.
        """
        if child.is_removed:
            return False

        has_same_trees = all(self._trees.endings.ended_ms(root) == ms for root, ms in child.ended_trees.items())
        if not (has_same_trees and child.are_failures_current()):
            child.failed_parents = {}
            child.ended_trees = {}
            child.unwatched_count = JOB_PARENTS_MAX  # so that `add` starts again with all its parents
            self._examine(child.job)
            return False

        self.remove(child.job.source, [child.job.offset])
        return True

    def first_child(self, source: Source) -> int:
        """The offset of the first job of a partition that waits for its parents; NEVER if there is none."""
        return min(self.children.get(source, ()), default=NEVER)

    def waits_for(self, source: Source, offset: int) -> str | None:
        """Describe in words the parents for which a job waits. Returns None if the job watches no parent."""
        child = self.children.get(source, {}).get(offset)
        if child is None or not child.parents:
            return None

        example = next(iter(child.parents))
        remark = self._remark_on(child, example)
        if child.parent_count == 1:
            return f"its parent {example}{remark}"
        count = "at least 1" if child.unwatched_count else len(child.parents)
        return f"{count} of its {child.parent_count} parents, such as {example}{remark}"

    def _remark_on(self, child: Child, uuid: str) -> str:
        """In words that follow a parent's name, why a child still waits for it. Empty for an unfinished job."""
        if uuid in self.watch.damage:
            return f", which cannot be looked up: {self.watch.damage[uuid]}"
        if child in self.tree_children.get(uuid, ()):
            obstacle = self._trees.endings.obstacle(uuid)
            return ", whose tree has not ended" if obstacle is None else f", whose tree waits for {obstacle}"
        if uuid in self.watch.missing:
            return self.watch.absence_of(uuid)
        return ""

    # -- in the background ---------------------------------------------------------------------------------------------

    def due_ms(self) -> int:
        """Return the time at which there is next a lookup, a verdict, a deadline or a passed child to deal with."""
        if self.passed:
            return 0  # at once
        return min(self.watch.due_ms(), *[deadlines.wake_ms() for deadlines in self._deadlines.values()], NEVER)

    async def check_deadlines(self) -> None:
        """For each child whose deadline has passed, look for cycles, and have its missing parents looked up again."""
        for source, deadlines in list(self._deadlines.items()):
            while deadlines.wake_ms() <= (now_ms := self._clock.now_ms()):
                for offset in deadlines.pop_due(now_ms).offsets:
                    if (child := self.children[source].get(offset)) is None:
                        continue
                    self._break_cycles(child)
                    # Only a child with missing parents needs another deadline.
                    if self.watch.look_again(child.parents):
                        deadlines.update(Columns([offset], [now_ms + _DEADLINE_RECHECK_MS], [0]))
                        await asyncio.sleep(0)
                await asyncio.sleep(0)

    def _note_stand_in(self, source: Source, offset: int, uuid: str) -> None:
        """Note that the job at `offset` does the work of the parent `uuid`, which may close a cycle.

        If that job is itself a child, has another uuid, and is past its deadline, it gets a new deadline.
        `check_deadlines` then looks for cycles again.
        """
        self.may_have_new_cycles = True
        child = self.children.get(source, {}).get(offset)
        deadlines = self._deadlines.get(source)
        if child is None or deadlines is None:
            return
        if child.job.uuid != uuid and not deadlines.get(offset):
            deadlines.put(offset, self._clock.now_ms() + _DEADLINE_RECHECK_MS, 0)

    def _break_cycles(self, child: Child) -> None:
        """Give a child the verdict "failed" on each parent that can only end after the child itself.

        This happens if an ancestor has the same deduplication id as the child, but was read later. The ancestor is then
        skipped in favour of the child, so that the child waits for itself.
        """
        watch = self.watch
        job = child.job
        if all(uuid == job.uuid for uuid in watch.uuids_at(job.source, job.offset)):  # no other call was merged into it
            return

        # Walk through all jobs that wait for the child. One that does the work of the child's parent closes a cycle.
        descendants = [child]  # grows during the loop
        seen = {child}
        for one in descendants:
            for uuid in watch.uuids_at(one.job.source, one.job.offset):
                if uuid in child.parents:
                    watch.verdicts.append((child, uuid, verdict_on_cycle(uuid)))
                new = [other for other in watch.children_of(uuid) if other not in seen]
                descendants += new
                seen.update(new)

    async def apply_verdicts(self) -> None:
        """Apply all pending verdicts to their children.

        A child that ends as a result may be a parent too, so a failure passes down a whole chain of jobs.
        """
        count = 0
        while self.watch.verdicts:
            child, uuid, verdict = self.watch.verdicts.popleft()
            self._apply(child, uuid, verdict)
            count += 1
            if count % _VERDICTS_PER_TURN == 0:
                await asyncio.sleep(0)

    def _apply(self, child: Child, uuid: str, verdict: Verdict) -> None:
        """Apply the verdict on one parent to a child.

        If the parent is not done, the child ends in the same way, unless it has `even_if_failed`. Otherwise the child
        waits for its other parents, or is added to `passed` if none is left.
        """
        if child.is_removed or uuid not in child.parents:  # it has stopped waiting since the verdict was queued
            return
        if self._means_tree(child, uuid) or self._is_purged_root(child, uuid, verdict):
            if not verdict.is_of_tree or self._trees.endings.ended_ms(uuid) is None:  # the tree may still be open
                self._watch_tree(child, uuid)
                return
            verdict = self._verdict_on_tree(child, uuid)
        elif verdict.is_of_root and uuid != child.job.tree:  # the parent was a root, but its tree is forgotten
            verdict = verdict_on_tree(uuid, outcome=None)  # which counts as failed

        child.parents.remove(uuid)
        self._watched_count -= 1
        if verdict.outcome != "done" and not child.even_if_failed:
            self._end(child, uuid, verdict)
            return

        child.note_passed(verdict)
        if child.unwatched_count:
            self._examine(child.job)  # its message has the other parents
        elif not child.parents:
            self._pass(child, uuid)

    def _verdict_on_tree(self, child: Child, root: str) -> Verdict:
        """Return the verdict on a tree that has ended, and let a child remember which end that was."""
        child.ended_trees[root] = self._trees.endings.ended_ms(root)
        ledger = self._trees.ledger
        return verdict_on_tree(root, ledger.outcome_of(root), may_lack_members=ledger.may_lack_members(root))

    def _end(self, child: Child, uuid: str, verdict: Verdict) -> None:
        """End a child with the outcome of one of its parents.

        If that parent is a tree, a failed child is marked, so that it is retried together with the tree.
        """
        queue, index = child.job.source
        queue.outcomes.end_unstarted(JobEnd(index, [child.job.offset], verdict.outcome, error=verdict.reason))
        if (ended_ms := child.ended_trees.get(uuid)) is not None:
            self._trees.note_last_step(queue, child.job.id, uuid, ended_ms)

    def _pass(self, child: Child, last_uuid: str) -> None:
        """Add a child to `passed`, now that its last parent, `last_uuid`, has ended.

        Trees that ended earlier may have been opened again meanwhile. So the child first waits once more for those.
        """
        roots = [root for root in child.ended_trees if root != last_uuid and self._means_tree(child, root)]
        if child.has_confirmed_trees or not roots:
            self.passed.append(child)
            return

        child.has_confirmed_trees = True
        child.parents.update(roots)
        self._watched_count += len(roots)
        for root in roots:
            self._watch_tree(child, root)

    async def _last_obstacle(self, child: Child, uuids: list[str]) -> int:
        """Return the index in `uuids` of the last parent that keeps a child from running, or 0 if no parent does.

        The child notes the parents that do not hold it back as passed. Raises: Unavailable, UnknownTopic.
        """
        for end in range(len(uuids), 0, -parent_watch.STEP_COUNT):
            start = max(0, end - parent_watch.STEP_COUNT)
            parents = await find_parents(self._queues(), uuids[start:end])
            for index in reversed(range(start, end)):
                verdict = self._known_verdict(child, uuids[index], parents.found.get(uuids[index]))
                if verdict is None or (verdict.outcome != "done" and not child.even_if_failed):
                    return index
                child.note_passed(verdict)
            await asyncio.sleep(0)
        return 0

    def _known_verdict(self, child: Child, uuid: str, parent: Parent | None) -> Verdict | None:
        """The verdict on a parent that has just been looked up; None if the child has to watch that parent."""
        if self._means_tree(child, uuid):
            has_tree_ended = self._trees.endings.ended_ms(uuid) is not None
            return self._verdict_on_tree(child, uuid) if has_tree_ended else None
        if parent is None or not parent.has_ended:
            return None
        verdict = verdict_on_found(uuid, parent)
        is_of_other_tree = verdict.is_of_root and uuid != child.job.tree
        return None if is_of_other_tree else verdict  # its tree is forgotten, which `_apply` deals with


def _empty_in_turns(maps: list[dict[Any, Any]]) -> None:
    """Empty these dictionaries over several turns of the event loop, so that freeing them does not stall the broker."""
    remaining = [one for one in maps if one]
    if not remaining:
        return

    first = remaining[0]
    for _ in range(min(len(first), _PARENTS_PER_TURN)):
        first.popitem()
    asyncio.get_running_loop().call_soon(_empty_in_turns, remaining)
