"""Keeps a retry from the members of cancelled trees.

The tree would cancel a retried member again, but only after an idle worker may have started that member.
"""

from collections.abc import Callable
from itertools import chain

from logmq.broker.queues.state.state import QueueState
from logmq.errors import InvalidJobRequest
from logmq.wire.jobs import JobId


class CancelledMembers:
    """The members of cancelled trees that one retry meets. The methods take ascending offsets of one partition."""

    def __init__(self, is_cancelled: Callable[[str], bool]) -> None:
        """`is_cancelled` takes the root of a tree."""
        self.skipped_count = 0
        self._is_cancelled = is_cancelled

    def skip(self, state: QueueState, index: int, offsets: list[int]) -> list[int]:
        """Count the members of cancelled trees among these jobs as skipped, and return the other jobs."""
        roots = self._roots(state, index, offsets)
        self.skipped_count += len(roots)
        return [offset for offset in offsets if offset not in roots] if roots else offsets

    def refuse(self, state: QueueState, index: int, offsets: list[int]) -> None:
        """Raise InvalidJobRequest if one of these jobs is a member of a cancelled tree."""
        for offset, root in self._roots(state, index, offsets).items():
            job = f"job {JobId(index, offset)} of topic {state.topic}"
            raise InvalidJobRequest(f"the tree {root} was cancelled, so its member, {job}, cannot be retried")

    def _roots(self, state: QueueState, index: int, offsets: list[int]) -> dict[int, str]:
        """For each of these jobs that is a member of a cancelled tree, the root of that tree."""
        if not state.trees.has_parts:
            return {}
        jobs = state.partitions[index]
        members = chain(jobs.members.get_many(offsets).entries(), jobs.dead_members.get_many(offsets).entries())
        roots = {offset: state.trees.by_number[number].root for offset, number, _ in members}
        cancelled = set(filter(self._is_cancelled, set(roots.values())))
        return {offset: root for offset, root in roots.items() if root in cancelled}
