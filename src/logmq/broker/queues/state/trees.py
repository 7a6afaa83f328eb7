"""The counts of the trees that have members in one queue.

A count changes with the row that moves the member, so the counts fit the jobs after any prefix of the state log:

    read --> unfinished --> done, cancelled, expired, or discarded
               ^    |
               |    v
               failed --> cancelled

A *tree* is a root job and all the jobs that it has started, which are its *members*. It is named by the uuid of its
root. A tree is *open* until it is found to have ended. A root is *lone* while its part has nothing but that one
unfinished job. Such a part is kept packed (lone_roots.py), and all others as `TreePart` objects.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from copy import copy
from heapq import merge
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.queues.state.changes import MessagesRead, TreesExpired, TreesSet
from logmq.broker.queues.state.job_list import NEVER, Columns
from logmq.broker.queues.state.lone_roots import LoneRoots
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.tree_ids import IdsByRoot, TreeIds
from logmq.broker.queues.state.values import TreePart
from logmq.wire.jobs import JobId

_NO_OUTBOXES = frozenset[str]()
"""Shared by the parts, since even an empty set takes more memory than the rest of a part."""
_number = attrgetter("number")


class Tally(NamedTuple):
    """How many of some jobs are members of each tree, by the number of its part."""

    unfinished: Counter[int]
    failed: Counter[int]

    @classmethod
    def of(cls, jobs: PartitionState, offsets: list[int]) -> Tally:
        """Count the members among the jobs at these offsets. Failed and buried members both count as failed."""
        offsets = sorted(offsets)
        # `members` has the jobs that are not buried, and `dead_members` the buried ones. Their values are the numbers
        # of their parts.
        tally = cls(Counter(jobs.members.get_many(offsets).values), Counter())
        if jobs.dead_members.count:
            tally.failed.update(jobs.dead_members.get_many(offsets).values)
        if not jobs.failed:
            return tally
        return tally._with_failed(jobs, [offset for offset in offsets if offset in jobs.failed])

    @classmethod
    def of_range(cls, jobs: PartitionState, end: int = NEVER) -> Tally:
        """Count the members among a partition's jobs before the offset `end`, and by default among all of them."""
        not_buried = Counter(jobs.members.between(0, end).values)
        buried = Counter(jobs.dead_members.between(0, end).values)
        tally = cls(not_buried, buried)
        return tally._with_failed(jobs, [offset for offset in jobs.failed if offset < end])

    def _with_failed(self, jobs: PartitionState, offsets: Iterable[int]) -> Tally:
        """A copy of this tally in which the jobs at these offsets count as failed instead of unfinished.

        A failed job stays in `members` until its dead letter is stored, so it is first counted as unfinished.
        """
        failed = Counter(jobs.members.get_many(sorted(offsets)).values)
        return Tally(self.unfinished - failed, self.failed + failed)

    def without(self, other: Tally) -> Tally:
        """The members that this tally has and the other lacks."""
        return Tally(self.unfinished - other.unfinished, self.failed - other.failed)


class _PartsByNumber(dict[int, TreePart]):
    """The parts that are kept as objects. Indexing it with the number of a lone root makes that root's part."""

    __slots__ = ("_lone_roots",)

    def __init__(self, lone_roots: LoneRoots) -> None:
        self._lone_roots = lone_roots

    def __missing__(self, number: int) -> TreePart:
        part = self._lone_roots.part_with(number)
        if part is None:
            raise KeyError(number)
        return part


class QueueTrees:
    """A queue's part of each tree, and the deduplication ids of its members."""

    __slots__ = ("_highest_number", "by_number", "by_root", "dedup_ids", "lone_roots", "news")

    def __init__(self) -> None:
        self.lone_roots = LoneRoots()
        """The parts that have only an unfinished root. Any change turns such a part into an object."""
        self.by_root: dict[str, TreePart] = {}
        """All other parts. `part_of` finds both kinds."""
        self.by_number = _PartsByNumber(self.lone_roots)
        """The parts in `by_root`, by number. Indexing also finds a lone root's part, but `in` does not."""
        self.dedup_ids = TreeIds()
        self.news: dict[str, bool] = {}
        """The roots of the trees whose members have changed, until trees/trees.py has seen them. The value says
        whether failed members were retried. This is not stored."""
        self._highest_number = 0
        """Among the parts that exist. Rows do not say which number a new part has got, so every release must give it
        the number after this one."""

    @property
    def has_parts(self) -> bool:
        """Whether the queue has a part of any tree."""
        return self._highest_number > 0

    def part_of(self, root: str) -> TreePart | None:
        """The queue's part of a tree, if it has one. The caller must not change it."""
        return self.by_root.get(root) or self.lone_roots.part_of(root)

    def root_of(self, jobs: PartitionState, offset: int) -> str | None:
        """The root of the tree of which an unfinished job is a member, if any."""
        number = jobs.members.number_of(offset)
        return None if number is None else self.by_number[number].root

    def parts_now(self) -> Iterator[TreePart]:
        """Capture all parts for a snapshot, and return an iterator over them.

        Only the parts of open trees are copied. `_part_to_change` never changes the part of an ended tree in place.
        Ordering: by number, since release 0.15 takes the last part that it has loaded for the highest.
        """
        parts = [copy(part) if part.ended_ms is None else part for part in self.by_number.values()]
        parts.sort(key=_number)
        return merge(parts, self.lone_roots.parts_now(), key=_number)

    def apply(self, change: TreesSet | TreesExpired) -> None:
        """Apply a change that concerns only trees."""
        if isinstance(change, TreesSet):
            for part in change.parts:
                self._set_part(part)
        else:
            self._expire(change)

    def _set_part(self, part: TreePart) -> None:
        """Add or replace a part with a copy of this one. A new part has the number 0, and gets the next number."""
        number = part.number or self._highest_number + 1
        self._highest_number = max(self._highest_number, number)
        part = replace(part, number=number, outboxes=part.outboxes or _NO_OUTBOXES)
        # A part that is an object stays one. Any other is kept packed if its root is lone.
        if number in self.by_number or not self.lone_roots.add_if_lone(part):
            self._keep_as_object(part)

    def _keep_as_object(self, part: TreePart) -> None:
        """Put a part into `by_root` and `by_number`, in place of the part with its number, even if that is lone."""
        if part.number not in self.by_number:
            self.lone_roots.remove(part.number)
        self.by_root[part.root] = part
        self.by_number[part.number] = part

    def _expire(self, change: TreesExpired) -> None:
        """Forget the deduplication ids of some trees, and the parts of some."""
        for root in (*change.ids_of, *change.parts_of):
            self.dedup_ids.forget(root)

        numbers = [self.by_root.pop(root).number for root in change.parts_of]  # an ended tree has no lone root
        for number in numbers:
            del self.by_number[number]
        # The next new part is numbered after the highest that is left.
        if self._highest_number in numbers:
            self._highest_number = max(max(self.by_number, default=0), self.lone_roots.highest_number())

    def add_ids(self, ids: IdsByRoot) -> None:
        """Remember deduplication ids with their first jobs, by root."""
        for root, jobs in ids.items():
            self.dedup_ids.add(root, jobs)

    def add_members(self, jobs: PartitionState, change: MessagesRead) -> None:
        """Add the members that a queue has just read to their trees' counts, and note the part of each in `members`."""
        roots = set(change.roots)  # the trees whose root jobs are among the new members
        entries = []
        for root, offsets in change.new_members.items():
            self.news.setdefault(root, False)  # marks the tree as changed; True would mean that members were retried
            if not offsets:  # its new messages were all duplicates
                continue
            first = JobId(change.partition, offsets[0])
            number = self._count_read(root, first, count=len(offsets), has_root=root in roots)
            entries += [(offset, number, 0) for offset in offsets]  # the attempts are unused
        jobs.members.add(Columns.of(sorted(entries)))

    def _count_read(self, root: str, first: JobId, *, count: int, has_root: bool) -> int:
        """Count so many new members of a tree as unfinished, and return the number of the queue's part of that tree.

        `first` is the first of those members, and `has_root` says whether the tree's root is among them.
        """
        known = self.part_of(root)
        if known is None:
            self._set_part(TreePart(root, unfinished=count, has_root=has_root, first_member=first))
            return self._highest_number  # which the new part has just got

        part = self._part_to_change(known.number)
        part.unfinished += count
        part.has_root |= has_root
        part.first_member = part.first_member or first
        return part.number

    def count_finished(self, tally: Tally, outcome: str) -> None:
        """Count members that leave their queue with this outcome.

        Members that had failed before count as cancelled, whatever the outcome.
        """
        for number, count in tally.unfinished.items():
            part = self._part_to_change(number)
            part.unfinished -= count
            match outcome:
                case "done":
                    part.done += count
                case "failed":  # without a dead letter, so they cannot be retried
                    part.discarded += count
                case "expired":
                    part.expired += count
                case "duplicate":  # merged into another job, so they no longer count at all
                    pass
                case _:
                    part.cancelled += count
        for number, count in tally.failed.items():
            part = self._part_to_change(number)
            part.failed -= count
            part.cancelled += count

    def uncount(self, tally: Tally) -> None:
        """Stop counting members whose messages will be read again."""
        for number, count in tally.unfinished.items():
            self._part_to_change(number).unfinished -= count
        for number, count in tally.failed.items():
            self._part_to_change(number).failed -= count

    def count_failed(self, tally: Tally) -> None:
        """Count unfinished members as failed."""
        for number, count in tally.unfinished.items():
            part = self._part_to_change(number)
            part.unfinished -= count
            part.failed += count

    def count_retried(self, tally: Tally) -> None:
        """Count failed members as unfinished again, and note the retry in `news`."""
        for number, count in tally.failed.items():
            part = self._part_to_change(number)
            part.failed -= count
            part.unfinished += count
            self.news[part.root] = True  # True means that members were retried

    def _part_to_change(self, number: int) -> TreePart:
        """Return the part with this number for a change of its counts, and mark its tree as changed in `news`.

        If the tree had ended, it is open again.
        """
        part = self.by_number[number]
        if number not in self.by_number:  # its root has been lone
            self._keep_as_object(part)
        elif part.ended_ms is not None:  # a snapshot may still have this object, so it is replaced by a copy
            part = replace(part, ended_ms=None)
            self._keep_as_object(part)
        self.news.setdefault(part.root, False)
        return part
