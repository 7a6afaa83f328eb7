"""The root of a tree waits while its group has as many open trees as it may.

A root does not wait if it is in key order, or if a job that runs after its tree is in key order or in an open tree.
The members of all open trees could be behind such a job, so that there would never be room.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable

from logmq.broker.queues.gate.jobs import Job, Source
from logmq.broker.queues.trees.trees import Trees


class Roots:
    """The roots at the gate of one group. Their trees have not begun, and do not count yet. Not thread-safe."""

    def __init__(self, trees: Trees, waiting_for: Callable[[str], Iterable[Job]]) -> None:
        """`waiting_for` returns the jobs that run after the root with a uuid."""
        self._trees = trees
        self._waiting_for = waiting_for
        self._with_parents: set[tuple[Source, int]] = set()
        self._in_line = OrderedDict[tuple[Source, int], Job]()
        self._places: dict[str | None, tuple[Source, int]] = {}
        """The keys of `_in_line`, by the uuid of the root."""
        self._urgent: set[tuple[Source, int]] = set()
        """The roots that need no room. They are first in line."""

    def note_child(self, job: Job) -> None:
        """Note that a job waits for its parents."""
        if job.is_root:
            self._with_parents.add((job.source, job.offset))

    def note_awaited(self, root: str | None, job: Job) -> None:
        """Note that a job cannot end before a tree has."""
        may_block_members = _is_in_key_order(job) or (job.tree not in {None, root} and not job.is_root)
        if may_block_members and (place := self._places.get(root)) is not None:
            self._in_line.move_to_end(place, last=False)
            self._urgent.add(place)

    def admit(self, jobs: list[Job], count_max: int) -> list[Job]:
        """Put the roots among `jobs` in line. Returns the other jobs, and the first roots for which there is room."""
        for job in jobs:
            if job.is_root and not _is_in_key_order(job) and job.source.still_open([job.offset]):
                self._join(job)
            elif job.is_root:
                self._with_parents.discard((job.source, job.offset))
        if not self._in_line:
            return jobs

        admitted = [self._leave(next(iter(self._in_line))) for _ in range(min(self.admissible_count, count_max))]
        return [*admitted, *[job for job in jobs if not job.is_root or _is_in_key_order(job)]]

    def _join(self, job: Job) -> None:
        place = self._places[job.tree] = job.source, job.offset
        self._with_parents.discard(place)
        self._in_line[place] = job
        for waiting in self._waiting_for(job.tree or ""):
            self.note_awaited(job.tree, waiting)

    def _leave(self, place: tuple[Source, int]) -> Job:
        job = self._in_line.pop(place)
        self._places.pop(job.tree, None)
        self._urgent.discard(place)
        return job

    @property
    def admissible_count(self) -> int:
        """How many of the roots in line may begin."""
        room = self._trees.room_for_roots() + len(self._in_line) + len(self._with_parents)
        return min(len(self._in_line), max(len(self._urgent), room))

    def is_in_line(self, source: Source, offset: int) -> bool:
        """Whether a job is a root that waits for room."""
        return (source, offset) in self._in_line

    def remove(self, source: Source, offsets: list[int]) -> None:
        """Forget jobs that are about to end."""
        for offset in offsets if self._in_line or self._with_parents else ():
            self._with_parents.discard((source, offset))
            if (source, offset) in self._in_line:
                self._leave((source, offset))


def _is_in_key_order(job: Job) -> bool:
    return job.has_message_key and job.source.queue.settings.is_ordered
