"""Finds buried and revived jobs by their uuids, which may be left only in their dead letters.

The letters are read once, when a lookup first needs them, or beforehand if there are many. Nothing is stored.

A letter is *lost* if it is missing from its topic although nobody has deleted it. A lost letter may come back.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress

from logmq.broker.queues.core.key_lines import KeyLines, Row
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.letter_lookup import LetterLookup, all_letter_lists, letter_lists
from logmq.broker.queues.state.changes import Buried
from logmq.broker.queues.state.job_list import NEVER, Columns, JobList
from logmq.errors import LogMQError
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobId

_LETTERS_PER_TURN = 100
_PAUSE_S = 0.025
"""Between two steps while no lookup waits. Otherwise each turn of another request would wait for one such step."""
_ROW_WIDTH = 4
_UNREAD_COUNT_MAX = 5_000
"""So many letters delay a lookup by some tenths of a second."""


class _Index:
    """The uuids of the jobs whose letters have been read, and which letters are still unread."""

    def __init__(self, version: int) -> None:
        self.version = version
        """The version of the queue for which its offsets hold."""
        self.rows = KeyLines(_ROW_WIDTH)
        """The two halves of a uuid, a partition and an offset. The rows of finished jobs stay."""
        self.row_count = 0
        self.lost_count = 0
        """How many of the queue's letters were lost when the index was last used."""
        self.cursors = defaultdict[int, int](int)
        """By partition, the offset of the job from which on no letter has been read."""
        self.latecomers = defaultdict[int, JobList](JobList)
        """By partition, the jobs that were buried since the index was begun, until their letters are read."""
        self.has_all_earlier = False
        """Whether only the letters of the latecomers are unread."""

    @property
    def latecomer_count(self) -> int:
        """How many jobs were buried since the index was begun, and are not in it yet."""
        return sum([jobs.count for jobs in self.latecomers.values()])


class BuriedUuids:
    """The uuids of one queue's jobs with dead letters, at 32 bytes each. Not thread-safe."""

    def __init__(self, queue: Queue, letters: LetterLookup) -> None:
        self._queue = queue
        self._state = queue.state
        self._letters = letters
        self._index: _Index | None = None
        """None until it is needed, and after it has been dropped as outdated."""
        self._reading = asyncio.Lock()
        """Held while letters are read into the index."""
        self._lookup_count = 0
        """How many lookups wait for the index to be complete."""
        self._indexing = queue.background_work("indexing failed jobs", self._catch_up)
        queue.owner.after(Buried, self._note_buried)

    async def find(self, uuids: Collection[str]) -> dict[str, JobId]:
        """The given jobs that have dead letters. Raises: Unavailable."""
        self._lookup_count += 1
        try:
            async with self._reading:
                index = await self._complete_index()
        finally:
            self._lookup_count -= 1

        found = {}
        for uuid in uuids:
            if (id := self._job_with(uuid, index)) is not None:
                found[uuid] = id
        return found

    def tidy(self) -> None:
        """Index what would otherwise delay the next lookup. To be called every second or so."""
        self._drop_if_outdated()
        # Until the index has been completed once, all letters count as unread.
        unread_count, _ = self._letter_counts()
        if self._index is not None and self._index.has_all_earlier:
            unread_count = self._index.latecomer_count
        if unread_count > _UNREAD_COUNT_MAX and self._queue.settings.keeps_records:
            self._indexing.start()

    async def _catch_up(self) -> None:
        """Complete the index in the background."""
        with suppress(LogMQError):  # the next round tries again
            async with self._reading:
                await self._complete_index()

    def _drop_if_outdated(self) -> None:
        """Drop the index if most of its jobs are finished, lost letters may be back, or the queue has a new version."""
        if (index := self._index) is None:
            return
        count, lost_count = self._letter_counts()
        indexed_count = index.row_count + index.latecomer_count
        may_have_letters_back = lost_count < index.lost_count
        if indexed_count > 2 * count or may_have_letters_back or index.version != self._state.version:
            self._index = None

    def _letter_counts(self) -> tuple[int, int]:
        """The number of all letters, and of those that are lost."""
        lists = all_letter_lists(self._state)
        count = sum([jobs.count for _, jobs in lists])
        lost_count = sum([jobs.count for destination, jobs in lists if destination.is_lost])
        return count, lost_count

    def _note_buried(self, change: Buried) -> None:
        """Note newly buried jobs, so that their letters are read later."""
        if self._index is not None and not change.is_revived:
            self._index.latecomers[change.partition].update(Columns.unpack(change.jobs))

    def _job_with(self, uuid: str, index: _Index) -> JobId | None:
        """The job with this uuid that still has a dead letter, if any. Finished jobs may have rows with it too."""
        halves = _halves(uuid)
        start = halves  # sorts before all rows with this uuid
        while (row := index.rows.first_from(start)) is not None:
            high, low, partition, offset = row
            if (high, low) != halves:
                break
            lists = letter_lists(self._state.partitions[partition])
            if any(jobs.get(offset) for _, jobs in lists):
                return JobId(partition, offset)
            start = (high, low, partition, offset + 1)
        return None

    async def _complete_index(self) -> _Index:
        """Read all letters that the index lacks, and return it. If this is interrupted, the next call goes on."""
        self._drop_if_outdated()
        if self._index is None:
            self._index = _Index(self._state.version)
        index = self._index

        for partition in list(self._state.partitions):
            while offsets := self._next_jobs(partition, index.cursors[partition]):
                await self._add(index, partition, offsets)
                index.cursors[partition] = offsets[-1] + 1
            # From now on, this partition's new letters are found only as latecomers.
            index.cursors[partition] = NEVER

            latecomers = index.latecomers[partition]
            while offsets := latecomers.offsets_in(0, NEVER, _LETTERS_PER_TURN):
                await self._add(index, partition, offsets)
                latecomers.remove(offsets)
        index.has_all_earlier = True
        _, index.lost_count = self._letter_counts()
        return index

    def _next_jobs(self, partition: int, start: int) -> list[int]:
        """The first jobs of a partition from the offset `start` on that have dead letters."""
        lists = letter_lists(self._state.partitions[partition])
        offsets = [offset for _, jobs in lists for offset in jobs.offsets_in(start, NEVER, _LETTERS_PER_TURN)]
        return sorted(offsets)[:_LETTERS_PER_TURN]

    async def _add(self, index: _Index, partition: int, offsets: list[int]) -> None:
        """Read the letters of these jobs of a partition, and add their uuids to the index."""
        lists = letter_lists(self._state.partitions[partition])
        # The entries are copied first, since jobs may move between the lists during a read.
        wanted = [(destination, jobs.get_many(offsets)) for destination, jobs in lists]
        for destination, jobs in wanted:
            letter_offsets = dict(zip(jobs.offsets, jobs.values, strict=True))
            letters = await self._letters.read(partition, destination, letter_offsets)
            for offset, letter in letters.items():
                if (uuid := identity_of(letter).uuid) is not None:
                    # `add` says whether the row is new.
                    index.row_count += index.rows.add((*_halves(uuid), partition, offset))
        # Work in the background pauses between its steps, unless a lookup is waiting for it.
        await asyncio.sleep(0 if self._lookup_count else _PAUSE_S)


def _halves(uuid: str) -> Row:
    """The upper and the lower 64 bits of a uuid."""
    return divmod(int(uuid.replace("-", ""), 16), 1 << 64)
