"""The last conditions: a job waits until it is due, and then until there is room behind its exclusive key.

All of this follows from the state: a cleared job holds its key unless it is gated, and the place of a gated one is its
due time. So a key is held by a job and never outlives it, whatever happens to a worker or to the broker. A job that
has used an attempt can be gated too (`Outcomes.retry`). Its place is ahead of all jobs that have used none. A
parked job that is stored as gated (core/parking.py) neither holds its key nor is in line.

The key for which a job waits is that of its line, which is its *own key* unless shared_lines.py says otherwise.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from heapq import heappop, heappush
from itertools import takewhile
from typing import TypeAlias

from logmq.broker.queues.core.busy_key import BusyKey
from logmq.broker.queues.core.key_lines import KeyLines, Row
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.jobs import NO_KEY, Source
from logmq.broker.queues.gate.shared_lines import SharedLines
from logmq.broker.queues.state.changes import Requeued
from logmq.broker.queues.state.job_list import NEVER, Columns, DueList, Entry, JobList
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.wire.jobs import JobId

_ROW_WIDTH = 5
_HOLDING = 0
_RETRYING = 1 << 61
_UNSTARTED = 1 << 62
"""The place of a job that waits is one of these two plus its due time."""
_WAITING = _RETRYING
"""The lowest of those places."""
_TURN_MODULUS = 1 << 16
"""A `JobList` has room for only so much of a turn beside a due time."""
_SORTED_COUNT = 10_000
"""So many jobs that have become due together are put in order before the first of them gets its key."""
_JOBS_PER_TURN = 500

_Due: TypeAlias = tuple[int, int, int]
"""A job that has become due: its due time, the number of its source, and its offset."""
_Arrival: TypeAlias = tuple[Row, int, int]
"""A job that asks for a key: its row in the line, its attempts, and its `max_per_key`."""


class Exclusion:
    """The cleared jobs of a group. Not thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self.early: dict[Source, DueList] = {}
        """The jobs that are not in a line yet, with their due times."""
        self.in_line = defaultdict[Source, JobList](JobList)
        """The jobs that are due and wait in a line, each with its due time and its turn modulo `_TURN_MODULUS`."""
        self._clock = clock
        self._lines = KeyLines(_ROW_WIDTH)
        """A key, a place, a turn, the number of a source, and an offset. Jobs that join together share a turn."""
        self._turn = 0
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
        self._freed: dict[int, None] = {}
        self._admitted = defaultdict[Source, dict[int, int]](dict)
        """The attempts of the newly admitted jobs. Like `_freed`, it is empty between the calls that apply changes."""

    def close(self) -> None:
        """Drop the lines and the waiting jobs, so that their memory is freed."""
        self.early.clear()
        self._contended.clear()
        self.in_line.clear()
        self._shared = SharedLines()
        self._lines = KeyLines(_ROW_WIDTH)

    def add(self, source: Source, cleared: Columns) -> None:
        """Accept cleared jobs, given as rows of `PartitionState.cleared`. For known jobs, call `withdraw` first.

        Jobs that are still gated wait in `early` until they are due. The other jobs are entered as holders of their
        keys, unless they were parked without places.
        """
        self._sources[source.number] = source
        gated = source.jobs.gated.get_many(cleared.offsets.tolist())

        if source.jobs.lines.count:
            for offset, own_key, _ in cleared.entries():
                if (named := source.jobs.lines.key_of(offset)) is not None:
                    self._shared.assign(own_key, source, offset, named)
                    self._note_unmoved(own_key)

        self.early.setdefault(source, DueList()).update(gated)
        if len(gated.offsets) < len(cleared.offsets):
            waiting = {*gated.offsets, *_parked_at_gate(source, cleared)}
            for offset, own_key, _ in cleared.entries():
                if own_key != NO_KEY and offset not in waiting:
                    self._lines.add(_holder(self._shared.line_of_job(own_key, source, offset), source, offset))
                    if self._shared.line_of_key(own_key) != own_key:
                        self._note_unmoved(own_key)
        self.pass_keys_on()

    def withdraw(self, source: Source, cleared: Columns) -> None:
        """Take jobs out of their lines that have come back to the gate, have new due times, or were parked from there.

        If they have held their keys, those go to the next jobs in `add`.
        """
        parked = _parked_at_gate(source, cleared)
        if source in self.early:
            self.early[source].remove(parked)
        gated = source.jobs.gated.get_many(cleared.offsets.tolist())
        for offset, own_key in source.jobs.cleared.keys_of(sorted([*gated.offsets, *parked])):
            self._take_out(self._shared.line_of_job(own_key, source, offset), source, offset)

    def remove(self, source: Source, offsets: list[int]) -> None:
        """Take jobs that are about to end out of their lines, and free the keys that they hold.

        Call this while the queue's state still has the jobs, and call `pass_keys_on` afterwards.
        """
        if source in self.early:
            self.early[source].remove(offsets)
        self._unlendable.clear()
        for offset, own_key in source.jobs.cleared.keys_of(offsets):
            self._take_out(self._shared.remove(own_key, source, offset), source, offset)

    def _take_out(self, key: int, source: Source, offset: int) -> None:
        """Remove a job from the line for a key, whether the job holds the key or waits for it."""
        if key == NO_KEY:
            return
        was_holder = self._lines.discard(_holder(key, source, offset))
        waiting = None if was_holder else self.in_line[source].pop_one(offset)
        if (was_holder or waiting) and key in self._contended:
            self._freed[key] = None  # also if it has only waited: the next job may have a higher limit
        if waiting is None:
            return

        # No job at this place has a lower turn than the first, and few are `_TURN_MODULUS` turns later.
        _, due_ms, short_turn = waiting
        place = _place(due_ms, source.jobs.gated.attempts_of(offset) or 0)
        first = self._lines.first_from((key, place))
        assert first is not None
        turn = first[2] + (short_turn - first[2]) % _TURN_MODULUS
        while not self._lines.discard((key, place, turn, source.number, offset)):
            turn += _TURN_MODULUS
            assert turn <= self._turn

    def pass_keys_on(self) -> None:
        """Release the jobs for which others have made room."""
        while self._freed:
            key, _ = self._freed.popitem()
            self._admit_from_line(key)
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

    async def busiest_keys(self, queue: Queue, count_max: int) -> list[BusyKey]:
        """Return the keys for which the most jobs of a queue wait, with the longest backlog first.

        This walks through all lines in small steps, between which they may change.
        """
        busiest: list[tuple[int, int, int, Row]] = []  # a heap, with the least busy key first
        async for backlog, oldest_ms, first in self._backlogs(queue):
            heappush(busiest, (backlog, -oldest_ms, first[0], first))
            if len(busiest) > count_max:
                heappop(busiest)

        keys = []
        for backlog, negated_ms, key, first in sorted(busiest, reverse=True):
            source, offset = self._job_in(first)
            keys.append(BusyKey(key, backlog, -negated_ms, JobId(source.partition, offset), self._holder_count(key)))
        return keys

    async def _backlogs(self, queue: Queue) -> AsyncIterator[tuple[int, int, Row]]:
        """For each key, yield how many jobs of a queue wait for it, the earliest of their times, and the first row."""
        sources = [source for source in self._sources.values() if source.queue is queue]
        numbers = {source.number for source in sources if self.in_line[source].count or source.jobs.paced.count}
        backlog, oldest_ms = 0, NEVER
        first: Row = ()
        rows = self._lines.some_rows_from(()) if numbers else []
        while rows:
            for row in rows:
                if row[-2] not in numbers or (since_ms := self._waiting_since_ms(row)) is None:
                    continue
                if backlog and row[0] != first[0]:
                    yield backlog, oldest_ms, first
                    backlog, oldest_ms = 0, NEVER
                if not backlog:
                    first = row
                backlog += 1
                oldest_ms = min(oldest_ms, since_ms)
            await asyncio.sleep(0)
            rows = self._lines.some_rows_from(_after(rows[-1]))
        if backlog:
            yield backlog, oldest_ms, first

    def _waiting_since_ms(self, row: Row) -> int | None:
        """Return since when the job in a row has waited for a place or for its key's rate; None if for neither."""
        if row[1] != _HOLDING:
            return row[1] % _RETRYING
        source, offset = self._job_in(row)
        paced = source.jobs.paced.get(offset)
        return None if paced is None else paced[1]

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
                self._line_up(due[start : start + _JOBS_PER_TURN])

    def _pop_due(self, now_ms: int) -> list[_Due]:
        """Remove about `_SORTED_COUNT` due jobs at most from `early`, and return them with the earliest first."""
        due: list[_Due] = []
        sources = [source for source, early in self.early.items() if early.wake_ms() <= now_ms]
        while sources and len(due) < _SORTED_COUNT:
            source = min(sources, key=lambda one: self.early[one].wake_ms())
            number = source.number
            due += [(due_ms, number, offset) for offset, due_ms, _ in self.early[source].pop_due(now_ms).entries()]
            if self.early[source].wake_ms() > now_ms:
                sources.remove(source)
        return sorted(due)

    def _line_up(self, due: list[_Due]) -> None:
        """Release the due jobs that have no key, or whose keys have room. Put the others in line, key by key."""
        joined = defaultdict[int, list[Entry]](list)
        for key, arrivals in self._arrivals(due).items():
            arrivals.sort()
            if key not in self._contended:
                del arrivals[: self._admit_first(key, arrivals)]
            elif (first := self._lines.first_from((key, _WAITING))) is None or arrivals[0][0] < first:
                self._freed[key] = None  # the new first job in line may have a higher limit
            if arrivals:
                self._join(key, [row for row, _, _ in arrivals])
                for (_, place, turn, number, offset), _, _ in arrivals:
                    joined[number].append((offset, place % _RETRYING, turn % _TURN_MODULUS))

        for number, jobs in joined.items():
            self.in_line[self._sources[number]].add(Columns.of(sorted(jobs)))
        self.pass_keys_on()

    def _arrivals(self, due: list[_Due]) -> dict[int, list[_Arrival]]:
        """Group due jobs by the keys of their lines. Jobs that have ended or were put off meanwhile are left out."""
        by_source = defaultdict[int, dict[int, int]](dict)
        for due_ms, number, offset in due:
            by_source[number][offset] = due_ms

        turn = self._turn = self._turn + 1
        arrivals = defaultdict[int, list[_Arrival]](list)
        for number, times_ms in by_source.items():
            source = self._sources[number]
            offsets = sorted(times_ms)
            keys = {offset: (key, limit) for offset, key, limit in source.jobs.cleared.get_many(offsets).entries()}
            for offset in self.in_line[source].get_many(offsets).offsets:
                keys.pop(offset, None)
            for offset, due_ms, attempts in source.jobs.gated.get_many(offsets).entries():
                if due_ms == times_ms[offset] and offset in keys:
                    key, limit = keys[offset]
                    if self._shared.count:
                        key = self._shared.assign(key, source, offset)
                    arrivals[key].append(((key, _place(due_ms, attempts), turn, number, offset), attempts, limit))
        return arrivals

    def _admit_first(self, key: int, arrivals: list[_Arrival]) -> int:
        """Admit the first of some jobs while their key has room, and return their number. No job may be in its line."""
        holder_count = self._holder_count(key)
        for admitted_count, (row, attempts, limit) in enumerate(arrivals):
            if key != NO_KEY and holder_count + admitted_count >= limit:
                return admitted_count
            self._admit(row, attempts)
        return len(arrivals)

    def _join(self, key: int, rows: list[Row]) -> None:
        """Add the ascending rows of waiting jobs to the line for a key. The caller adds the jobs to `in_line`."""
        self._lines.add_rows(rows)
        self._contended[key] = None
        self._unlendable.discard(key)

    def _leave(self, row: Row) -> None:
        """Remove the row of a waiting job from its line."""
        source, offset = self._job_in(row)
        self.in_line[source].pop_one(offset)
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
        self._freed.update(dict.fromkeys(keys))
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
        holder_count = self._holder_count(key)
        while (row := self._lines.first_from((key, _WAITING))) is not None:
            if (waiting := self._still_waiting(row)) is not None:
                attempts, limit = waiting
                if holder_count >= limit:
                    return
                self._admit(row, attempts)
                holder_count += 1
            self._leave(row)
        self._contended.pop(key, None)

    def _still_waiting(self, row: Row) -> tuple[int, int] | None:
        """Return the attempts and the `max_per_key` of the job in a row; None if the job has been put off since."""
        source, offset = self._job_in(row)
        jobs = source.jobs
        if (gated := jobs.gated.get(offset)) is None or not (limit := jobs.cleared.max_per_key_of(offset)):
            return None
        _, due_ms, attempts = gated
        return (attempts, limit) if _place(due_ms, attempts) == row[1] else None

    def _admit(self, row: Row, attempts: int) -> None:
        """Let the gated job in a row hold its key, if it has a key, and add it to those that `_release` makes ready."""
        key, _, _, number, offset = row
        if key != NO_KEY:
            self._lines.add((key, _HOLDING, 0, number, offset))
        self._admitted[self._sources[number]][offset] = attempts

    def _release(self) -> None:
        """Make the admitted jobs ready. The time that is stored for them decides their turns (state/level.py)."""
        while self._admitted:
            source, attempts = self._admitted.popitem()
            _, last_turn_ms = source.jobs.turn_times_ms()
            now_ms = max(self._clock.now_ms(), last_turn_ms)  # the date may have been set back
            jobs = Columns.of([(offset, now_ms, attempts[offset]) for offset in sorted(attempts)])
            queue, index = source
            queue.apply(Requeued(queue.state.number, index, jobs.pack(), is_delayed=False))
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
            waiting = self._still_waiting(row)
            if waiting is not None and not other.queue.chains.is_follower(other.partition, offset):
                self._unlendable.discard(key)
                attempts, max_per_key = waiting  # its limit may be lower than that of the holders
                needed_count = max(1, self._holder_count(key) - max_per_key + 1)
                if needed_count > len(holders):
                    return
                self._lend(key, [holders.pop() for _ in range(needed_count)], row, attempts)
                if not holders:
                    return
            yield

    def _lend(self, key: int, holders: list[tuple[Source, int]], row: Row, attempts: int) -> None:
        """Take a key from blocked holders, and give it to the waiting job in `row`.

        The former holders go to the front of the key's line. Nothing happens if any of them is no longer blocked.
        """
        blocked = [(source, entry) for source, offset in holders if (entry := source.jobs.blocked.get(offset))]
        if len(blocked) < len(holders):
            return
        fronts = [self._lines.first_from((key, place)) or row for place in (_RETRYING, _UNSTARTED)]
        front_ms = min([front[1] % _RETRYING for front in fronts])
        for source, offset in holders:
            self._lines.discard(_holder(key, source, offset))
        self._leave(row)
        self._admit(row, attempts)
        self._release()
        for number, (source, (offset, _, used)) in enumerate(blocked, 1):
            self._send_back(key, source, (offset, max(0, front_ms - number), used))

    def _send_back(self, key: int, source: Source, job: Entry) -> None:
        """Return a former holder to the gate, and put it in line at once, so that no other job overtakes it."""
        offset, due_ms, attempts = job
        queue, index = source
        queue.apply(Requeued(queue.state.number, index, Columns.of([job]).pack(), is_delayed=True, is_gated=True))
        self.early[source].remove([offset])
        self._turn += 1
        self._join(key, [(key, _place(due_ms, attempts), self._turn, source.number, offset)])
        self.in_line[source].put(offset, due_ms, self._turn % _TURN_MODULUS)

    def _rows_from(self, start: Row) -> Iterator[Row]:
        """Yield the rows of a line from `start` on. The line may change between two rows."""
        while (row := self._lines.first_from(start)) is not None:
            yield row
            start = _after(row)


def _parked_at_gate(source: Source, jobs: Columns) -> list[int]:
    """Return the ascending offsets of those of these jobs that are parked without places."""
    lists = source.jobs.parked_at_gate
    return [offset for offset in jobs.offsets if any(one.get(offset) for one in lists)] if lists else []


def _holder(key: int, source: Source, offset: int) -> Row:
    """Build the row that marks a job as a holder of `key`."""
    return key, _HOLDING, 0, source.number, offset


def _after(row: Row) -> Row:
    """Return the lowest row that is above this row."""
    return *row[:-1], row[-1] + 1


def _place(due_ms: int, attempts: int) -> int:
    """Return the place in line of a job with this due time and this many used attempts."""
    return (_RETRYING if attempts else _UNSTARTED) + due_ms
