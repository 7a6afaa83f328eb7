"""The last conditions: a job waits until it is due, and then until there is room behind its exclusive key.

All of this follows from the state: a cleared job holds its key unless it is gated, and the place of a gated one is its
due time. So a key is held by a job and never outlives it, whatever happens to a worker or to the broker.

The key for which a job waits is that of its line, which is its *own key* unless shared_lines.py says otherwise.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from itertools import count, takewhile

from logmq.broker.queues.core.key_lines import KeyLines, Row
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.jobs import NO_KEY, Source
from logmq.broker.queues.gate.shared_lines import SharedLines
from logmq.broker.queues.state.changes import Requeued
from logmq.broker.queues.state.job_list import NEVER, Columns, DueList, Entry, JobList
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns

_ROW_WIDTH = 5
_HOLDING = 0
_WAITING = 1
"""The place of a job that waits is this plus its due time."""
_SORTED_COUNT = 10_000
"""So many jobs that have become due together are put in order before the first of them gets its key."""
_JOBS_PER_TURN = 250


class Exclusion:
    """The cleared jobs of a group. Not thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self.early: dict[Source, DueList] = {}
        """The jobs that are not in a line yet, with their due times."""
        self._clock = clock
        self._lines = KeyLines(_ROW_WIDTH)
        """A key, a place, a turn, the number of a source, and an offset. The turn orders jobs of one millisecond."""
        self._turns = defaultdict[Source, JobList](JobList)
        """The turns of the jobs that wait in a line."""
        self._next_turns = count(1)
        self._contended: dict[int, None] = {}
        """The keys that have more than holders in their lines."""
        self._unlendable = set[int]()
        """The keys that no job in line can borrow, until one joins it or any job ends."""
        self._shared = SharedLines()
        self._unmoved = set[int]()
        """The keys that have begun to share a line, and still have jobs in their own."""
        self._moving: tuple[int, ...] = ()
        """The two lines between which jobs are being moved. They admit no job meanwhile."""
        self._sources: dict[int, Source] = {}
        self._freed: list[int] = []
        self._admitted = defaultdict[Source, list[Entry]](list)
        """The newly admitted jobs of each source. Like `_freed`, it is empty between the calls that apply changes."""

    def close(self) -> None:
        """Drop the lines and the waiting jobs, so that their memory is freed."""
        self.early.clear()
        self._contended.clear()
        self._turns.clear()
        self._shared = SharedLines()
        self._lines = KeyLines(_ROW_WIDTH)

    def add(self, source: Source, cleared: Columns) -> None:
        """Accept cleared jobs, given as rows of `PartitionState.cleared`, or note their new due times.

        Jobs that are still gated wait in `early` until they are due. The others are entered as holders of their keys.
        """
        self._sources[source.number] = source
        if source.jobs.lines.count:
            for offset, own_key, _ in cleared.entries():
                if (named := source.jobs.lines.key_of(offset)) is not None:
                    self._shared.assign(own_key, source, offset, named)
                    self._note_unmoved(own_key)

        gated = source.jobs.gated.get_many(cleared.offsets.tolist())
        self.early.setdefault(source, DueList()).update(gated)
        if len(gated.offsets) < len(cleared.offsets):
            waiting = set(gated.offsets)
            for offset, own_key, _ in cleared.entries():
                if own_key != NO_KEY and offset not in waiting:
                    self._lines.add(_holder(self._shared.line_of_job(own_key, source, offset), source, offset))
                    if self._shared.line_of_key(own_key) != own_key:
                        self._note_unmoved(own_key)

    def remove(self, source: Source, offsets: list[int]) -> None:
        """Take jobs that are about to end out of their lines, and free the keys that they hold.

        Call this while the queue's state still has the jobs, and call `pass_keys_on` afterwards.
        """
        if source in self.early:
            self.early[source].remove(offsets)
        self._unlendable.clear()
        turns = self._turns[source]
        for offset, own_key in source.jobs.cleared.keys_of(offsets):
            key = self._shared.remove(own_key, source, offset)
            if key in self._contended:  # also if it has only waited: the next job may have a higher limit
                self._freed.append(key)
            if turns.count and (waiting := turns.get(offset)) is not None:
                _, turn, _ = waiting
                self._leave((key, _WAITING + source.due_ms(offset), turn, source.number, offset))
            if key != NO_KEY:
                self._lines.discard(_holder(key, source, offset))

    def pass_keys_on(self) -> None:
        """Release the jobs for which `remove` has made room."""
        if self._freed:
            while self._freed:
                self._admit_from_line(self._freed.pop())
            self._release()

    def holder_before(self, source: Source, offset: int) -> tuple[Source, int] | None:
        """Return the source and offset of a job that holds the exclusive key for which the given job waits.

        Returns None if the given job has no key or is not due yet, or if no job holds the key.
        """
        own_key = source.jobs.cleared.key_of(offset)
        if own_key is None or own_key == NO_KEY:
            return None
        row = self._lines.first_from((self._shared.line_of_job(own_key, source, offset),))
        if row is None or row[1] != _HOLDING or source.due_ms(offset) > self._clock.now_ms():
            return None
        return self._job_in(row)

    # -- getting in line -----------------------------------------------------------------------------------------------

    def due_ms(self) -> int:
        """Return the time at which `start_due` next has work, or NEVER if no job waits for its due time."""
        return min([early.wake_ms() for early in self.early.values()], default=NEVER)

    async def start_due(self) -> None:
        """Release the jobs that have become due. If a job's exclusive key has no room, put the job in line instead."""
        while self._unmoved:
            await self._move_to_shared_line(self._unmoved.pop())

        now_ms = self._clock.now_ms()
        while self.due_ms() <= now_ms:
            due = self._pop_due(now_ms)
            async for start in in_turns(range(0, len(due), _JOBS_PER_TURN), 1):
                for due_ms, number, offset in due[start : start + _JOBS_PER_TURN]:
                    self._line_up(self._sources[number], offset, due_ms)
                self._release()

    def _pop_due(self, now_ms: int) -> list[tuple[int, int, int]]:
        """Remove about `_SORTED_COUNT` due jobs at most from `early`, and return them with the earliest first.

        Each job is a tuple of its due time, the number of its source, and its offset.
        """
        due: list[tuple[int, int, int]] = []
        sources = [source for source, early in self.early.items() if early.wake_ms() <= now_ms]
        while sources and len(due) < _SORTED_COUNT:
            source = min(sources, key=lambda one: self.early[one].wake_ms())
            number = source.number
            due += [(due_ms, number, offset) for offset, due_ms, _ in self.early[source].pop_due(now_ms).entries()]
            if self.early[source].wake_ms() > now_ms:
                sources.remove(source)
        return sorted(due)

    def _line_up(self, source: Source, offset: int, due_ms: int) -> None:
        """Admit a job that has become due if it has no key or its key has room. Otherwise put the job in line."""
        own_key = source.jobs.cleared.key_of(offset)
        if own_key is None or not _is_still_waiting(source, offset, due_ms):
            return
        limit = source.jobs.cleared.max_per_key_of(offset)
        key = self._shared.assign(own_key, source, offset)
        if key == NO_KEY or (key not in self._contended and self._holder_count(key) < limit):
            self._admit(key, source, offset)
        else:
            self._join(key, source, offset, due_ms)
            if limit > 1:
                self._admit_from_line(key)

    def _join(self, key: int, source: Source, offset: int, due_ms: int) -> None:
        """Put a job into the line for a key, behind the jobs that were due earlier or at the same time."""
        turn = next(self._next_turns)
        self._turns[source].pop_one(offset)
        self._turns[source].put(offset, turn, 0)
        self._lines.add((key, _WAITING + due_ms, turn, source.number, offset))
        self._contended[key] = None
        self._unlendable.discard(key)

    def _leave(self, row: Row) -> None:
        """Remove the row of a waiting job from its line."""
        source, offset = self._job_in(row)
        self._turns[source].pop_one(offset)
        self._lines.discard(row)

    # -- sharing a line ------------------------------------------------------------------------------------------------

    def _note_unmoved(self, own_key: int) -> None:
        """If jobs are still in a key's own line, note that they have to move to the line that the key now shares."""
        if self._lines.first_from((own_key,)) is not None:
            self._unmoved.add(own_key)

    async def _move_to_shared_line(self, own_key: int) -> None:
        """Move the jobs in a key's own line to the line that the key now shares.

        Waiting jobs keep their places, and holders remain holders. Neither line admits a job during the move.
        """
        keys = (own_key, self._shared.line_of_key(own_key))
        self._moving = keys
        for number, row in enumerate(self._rows_from((own_key,)), 1):
            source, offset = self._job_in(row)
            if source.jobs.cleared.key_of(offset) == own_key:
                self._lines.discard(row)
                self._lines.add((self._shared.assign(own_key, source, offset), *row[1:]))
            if number % _JOBS_PER_TURN == 0:
                await asyncio.sleep(0)
        self._moving = ()

        self._contended.update(dict.fromkeys(keys))
        self._unlendable.clear()
        self._freed += keys
        self.pass_keys_on()

    # -- getting a key -------------------------------------------------------------------------------------------------

    def _holder_count(self, key: int) -> int:
        """Return the number of jobs that hold a key."""
        return self._lines.count_before((key, _WAITING))

    def _job_in(self, row: Row) -> tuple[Source, int]:
        """Return the source and the offset of the job in a row of a line."""
        return self._sources[row[-2]], row[-1]

    def _admit_from_line(self, key: int) -> None:
        """Admit jobs from the front of a key's line, until the key has as many holders as the next job allows.

        Each job has its own limit, `max_per_key`. Rows of jobs that no longer wait are dropped.
        """
        if key in self._moving:
            return
        while (row := self._lines.first_from((key, _WAITING))) is not None:
            source, offset = self._job_in(row)
            if _is_still_waiting(source, offset, row[1] - _WAITING):
                if self._holder_count(key) >= source.jobs.cleared.max_per_key_of(offset):
                    return
                self._admit(key, source, offset)
            self._leave(row)
        self._contended.pop(key, None)

    def _admit(self, key: int, source: Source, offset: int) -> None:
        """Let a gated job hold its key, if it has a key, and add the job to those that `_release` makes ready."""
        tried = source.jobs.gated.attempts_of(offset)
        if tried is not None and (key == NO_KEY or self._lines.add(_holder(key, source, offset))):
            _, last_turn_ms = source.jobs.turn_times_ms()  # the date may have been set back
            self._admitted[source].append((offset, max(self._clock.now_ms(), last_turn_ms), tried))

    def _release(self) -> None:
        """Make the admitted jobs ready."""
        while self._admitted:
            (queue, index), entries = self._admitted.popitem()
            queue.apply(Requeued(queue.state.number, index, Columns.of(sorted(entries)).pack(), is_delayed=False))
            queue.wake()

    # -- lending a key -------------------------------------------------------------------------------------------------

    def note_reordered(self) -> None:
        """Note that key order holds up fewer jobs than before, so that more jobs may be able to borrow a key."""
        self._unlendable.clear()

    def reclaim_keys(self, queue: Queue) -> Iterator[None]:
        """Take exclusive keys from a queue's jobs that key order blocks, if other jobs can use those keys.

        This yields after each small step.
        """
        for key in [key for key in self._contended if key not in self._unlendable]:
            yield
            blocked = self._blocked_holders(key)
            if any(source.queue is queue for source, _ in blocked):
                yield from self._find_borrowers(key, blocked)

    def _blocked_holders(self, key: int) -> list[tuple[Source, int]]:
        """Return the jobs that hold an exclusive key, but cannot start because key order blocks them."""
        holders = map(self._job_in, takewhile(lambda row: row[1] == _HOLDING, self._rows_from((key,))))
        return [(source, offset) for source, offset in holders if source.jobs.blocked.get(offset)]

    def _find_borrowers(self, key: int, holders: list[tuple[Source, int]]) -> Iterator[None]:
        """Walk a line once, and give the places of these holders to the first jobs that key order does not hold up."""
        self._unlendable.add(key)
        for row in self._rows_from((key, _WAITING)):
            if key in self._moving:
                return
            other, offset = self._job_in(row)
            is_waiting = _is_still_waiting(other, offset, row[1] - _WAITING)
            if is_waiting and not other.queue.chains.is_follower(other.partition, offset):
                self._unlendable.discard(key)
                max_per_key = other.jobs.cleared.max_per_key_of(offset)  # it may be lower than that of the holders
                needed_count = max(1, self._holder_count(key) - max_per_key + 1)
                if needed_count > len(holders):
                    return
                self._lend(key, [holders.pop() for _ in range(needed_count)], row)
                if not holders:
                    return
            yield

    def _lend(self, key: int, holders: list[tuple[Source, int]], row: Row) -> None:
        """Take a key from blocked holders, and give it to the waiting job in `row`.

        The former holders go to the front of the key's line. Nothing happens if any of them is no longer blocked.
        """
        blocked = [(source, entry) for source, offset in holders if (entry := source.jobs.blocked.get(offset))]
        if len(blocked) < len(holders):
            return
        front_ms = (self._lines.first_from((key, _WAITING)) or row)[1] - _WAITING
        for source, offset in holders:
            self._lines.discard(_holder(key, source, offset))
        self._leave(row)
        self._admit(key, *self._job_in(row))
        self._release()
        for number, (source, (offset, _, attempts)) in enumerate(blocked, 1):
            self._send_back(key, source, (offset, max(0, front_ms - number), attempts))

    def _send_back(self, key: int, source: Source, job: Entry) -> None:
        """Return a former holder to the gate, and put it in line at once, so that no other job overtakes it."""
        offset, due_ms, _ = job
        queue, index = source
        queue.apply(Requeued(queue.state.number, index, Columns.of([job]).pack(), is_delayed=True, is_gated=True))
        self.early[source].remove([offset])
        self._join(key, source, offset, due_ms)

    def _rows_from(self, start: Row) -> Iterator[Row]:
        """Yield the rows of a line from `start` on. The line may change between two rows."""
        while (row := self._lines.first_from(start)) is not None:
            yield row
            start = (*row[:-1], row[-1] + 1)


def _holder(key: int, source: Source, offset: int) -> Row:
    """Build the row that marks a job as a holder of `key`."""
    return key, _HOLDING, 0, source.number, offset


def _is_still_waiting(source: Source, offset: int, due_ms: int) -> bool:
    """Whether a cleared job is still at the gate with this due time, and so has not been released or ended."""
    jobs = source.jobs
    if (gated := jobs.gated.get(offset)) is None:
        return False
    _, gated_until_ms, _ = gated
    return gated_until_ms == due_ms and jobs.cleared.get(offset) is not None
