"""What the queues of a group store about each tree, seen as a whole.

Each queue stores its own *part* of a tree (state/trees.py). `root` is the uuid of the tree's root job.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from msgspec.structs import replace

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.changes import TreesSet
from logmq.broker.queues.state.values import PartitionEnd, TreePart
from logmq.wire.trees import TreeCounts, TreeOutcome

_PARTS_PER_ROW = 500


class Ledger:
    """The parts of a group's trees. Not thread-safe."""

    def __init__(self) -> None:
        self.queues: dict[Queue, dict[int, int]] = {}
        """The queues that may have parts. Each has, by partition, the offset before which roots predate its load."""

    def add(self, queue: Queue) -> None:
        """Enter a queue that was loaded with parts, or is about to get its first."""
        load_ends = {}
        if queue.state.trees.has_parts:  # it was loaded with them, so what it has read predates the load
            load_ends = {index: jobs.cursor for index, jobs in queue.state.partitions.items()}
        self.queues[queue] = {**load_ends, **queue.unread_ends}  # messages that were unread then predate it too

    def parts_of(self, root: str) -> dict[Queue, TreePart]:
        """The parts of a tree by their queues; empty if the tree is unknown."""
        return {queue: part for queue in self.queues if (part := queue.state.trees.part_of(root)) is not None}

    def is_active(self, root: str) -> bool:
        """Whether a queue has an unfinished member of a tree."""
        return any(part.unfinished for part in self.parts_of(root).values())

    @property
    def has_members(self) -> bool:
        """Whether a queue has a member of any tree among its waiting, running or just failed jobs."""
        return any(jobs.members.count for queue in self.queues for jobs in queue.state.occupied.values())

    def has_root(self, root: str) -> bool:
        """Whether a queue has read the job with this uuid as the root of a tree."""
        return any(part.has_root for part in self.parts_of(root).values())

    def lacks_root(self, root: str) -> bool:
        """Whether an ended tree would be done, although no queue has read its root. Such a tree counts as unknown."""
        return not self.has_root(root) and self.outcome_of(root) == "done"

    def is_cancelled(self, root: str) -> bool:
        """Whether a tree has been cancelled. Any one of its parts may store that."""
        return any(part.is_cancelled for part in self.parts_of(root).values())

    def may_lack_members(self, root: str) -> bool:
        """Whether members of a tree may have been lost on their way from an outbox, or sent to a deleted queue."""
        return any(part.may_lack_members for part in self.parts_of(root).values())

    def is_older_than_loss(self, root: str) -> bool:
        """Whether a member of a tree was stored before the broker may have last lost data."""
        return any(_is_older_than_loss(queue, part) for queue, part in self.parts_of(root).items())

    def is_older_than_load(self, root: str) -> bool:
        """Whether a tree's root was stored before its queue was loaded, so that a crash may have undone its runs."""
        for queue, part in self.parts_of(root).items():
            first = part.first_member
            if part.has_root and first is not None and first.offset < self.queues[queue].get(first.partition, 0):
                return True
        return False

    def ended_ms(self, root: str) -> int | None:
        """When a tree was last found to have ended; None if its members have changed since, or it is unknown."""
        times_ms = [part.ended_ms for part in self.parts_of(root).values()]
        if None in times_ms:  # a tree has ended only if all its parts say so
            return None
        return max(filter(None, times_ms), default=None)

    def outcome_of(self, root: str) -> TreeOutcome:
        """How a tree has ended, given that it has."""
        if self.is_cancelled(root):
            return "cancelled"
        if self.may_lack_members(root):
            return "failed"
        parts = self.parts_of(root).values()
        # `discarded` counts the members that have failed in a queue without dead letters.
        if any(part.failed or part.discarded or part.cancelled or part.expired for part in parts):
            return "failed"
        return "done"

    def counts_of(self, root: str, unread_count: int) -> TreeCounts:
        """A tree's members by state. Only the running jobs of its queues are looked at; all else is counters."""
        parts = self.parts_of(root)
        running = sum([_running_count(queue, part) for queue, part in parts.items() if part.unfinished])
        return TreeCounts(
            pending=sum([part.unfinished for part in parts.values()]) - running + unread_count,
            running=running,
            done=sum([part.done for part in parts.values()]),
            # Discarded members have failed in a queue without dead letters.
            failed=sum([part.failed + part.discarded for part in parts.values()]),
            cancelled=sum([part.cancelled for part in parts.values()]),
            expired=sum([part.expired for part in parts.values()]),
        )

    # -- changing ------------------------------------------------------------------------------------------------------

    def change(self, queue: Queue, root: str, **fields: Any) -> None:
        """Store other values in a queue's part of a tree, which is created if necessary."""
        _store(queue, [replace(_part_in(queue, root), **fields)])

    def end(self, roots: Iterable[str], now_ms: int) -> None:
        """Store that these trees have ended. Their outboxes have been checked, so the parts no longer name them."""
        by_queue: dict[Queue, list[TreePart]] = {}
        for root in roots:
            for queue, part in self.parts_of(root).items():
                by_queue.setdefault(queue, []).append(replace(part, ended_ms=now_ms, outboxes=frozenset()))
        for queue, parts in by_queue.items():
            _store(queue, parts)

    def mark_incomplete(self, root: str) -> None:
        """Store that a tree may lack members, which makes it fail. The tree must have a part, and any part will do."""
        queue = next(iter(self.parts_of(root)))
        self.change(queue, root, may_lack_members=True)

    def add_cancelled(self, queue: Queue, counts: Mapping[str, int]) -> None:
        """Count members as cancelled that a queue will never read. `counts` has their numbers by root."""
        parts = [(_part_in(queue, root), count) for root, count in counts.items()]
        _store(queue, [replace(part, cancelled=part.cancelled + count, ended_ms=None) for part, count in parts])

    def take_over(self, queue: Queue, *, deleted: Queue, unread: Counter[str], ends: list[PartitionEnd]) -> list[str]:
        """Add the parts of a deleted queue to those of `queue`, and return the roots of their trees.

        The deleted queue's unfinished, failed and unread members count as cancelled. `unread` has the numbers of the
        unread ones by root, and `ends` says up to where its partitions have been counted.
        """
        read_roots = [part.root for part in deleted.state.trees.parts_now()]
        roots = list(dict.fromkeys([*read_roots, *unread]))
        parts = [_joined(_part_in(queue, root), _part_in(deleted, root), unread[root], ends) for root in roots]
        _store(queue, parts)
        return roots


def _part_in(queue: Queue, root: str) -> TreePart:
    """A queue's part of a tree, or an empty part that the queue does not have yet."""
    return queue.state.trees.part_of(root) or TreePart(root)


def _is_older_than_loss(queue: Queue, part: TreePart) -> bool:
    """Whether the first member of this part of a tree was stored before the broker may have last lost data."""
    logs = queue.context.logs
    first = part.first_member
    topic = logs.topics.by_name.get(queue.state.topic)
    if first is None or topic is None:
        return False
    epoch = logs.epochs.epoch_of(first.offset + 1, topic, first.partition)  # when the log had grown past that member
    return logs.epochs.is_before_loss(epoch)


def _store(queue: Queue, parts: list[TreePart]) -> None:
    """Store parts of trees in a queue's state, in rows of a limited size."""
    for start in range(0, len(parts), _PARTS_PER_ROW):
        queue.apply(TreesSet(queue.state.number, parts[start : start + _PARTS_PER_ROW]))


def _joined(own: TreePart, deleted: TreePart, unread_count: int, ends: list[PartitionEnd]) -> TreePart:
    """The sum of a queue's own part of a tree and the part in a deleted queue. See `Ledger.take_over`."""
    lost_count = deleted.unfinished + deleted.failed + unread_count
    # The tree keeps its end unless members are lost here, or the own part is open. A part with the number 0 is new.
    is_unchanged = not lost_count and (own.ended_ms is not None or not own.number)
    return replace(
        own,
        done=own.done + deleted.done,
        discarded=own.discarded + deleted.discarded,
        cancelled=own.cancelled + deleted.cancelled + lost_count,
        expired=own.expired + deleted.expired,
        has_root=own.has_root or deleted.has_root,
        is_cancelled=own.is_cancelled or deleted.is_cancelled,
        outboxes=own.outboxes | deleted.outboxes,
        may_lack_members=own.may_lack_members or deleted.may_lack_members,
        inherited_ends=(*own.inherited_ends, *deleted.inherited_ends, *ends),
        ended_ms=deleted.ended_ms if is_unchanged else None,
    )


def _running_count(queue: Queue, part: TreePart) -> int:
    """How many of the jobs that workers hold in a queue belong to this part of a tree."""
    count = 0
    for jobs in queue.state.partitions.values():
        running_members = jobs.members.get_many(sorted(jobs.running))
        count += running_members.values.count(part.number)
    return count
