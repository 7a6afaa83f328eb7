"""Keeps the record of a duplicate for as long as the job that does its work is known.

The release point of a results topic stays at the first such record. Once that has expired, a pass copies the records
that are still needed to the end of the topic, and the release point moves on to the next one:

    before    | expired: . . D . . d . | not expired: . . D . |          D: its original is known, d: no longer
                             ^ release point
    after     | expired: . . D . . d . | not expired: . . D . | D
                                                          ^ release point

So duplicates take no memory, and a queue that has none needs no pass. The *range* is the offsets of the results topic
that may have records of duplicates.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import NamedTuple

from logmq.broker.consuming.chunks import read
from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.lookup.originals import Reference, find_originals
from logmq.broker.queues.records.summaries import messages_with
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import ResultsMoved
from logmq.broker.queues.storing.stored_ends import DUPLICATE_MARKER, StoredEnd, stored_end_of
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange
from logmq.limits import READ_SIZE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import BatchHeader

_INTERVAL_MIN_MS = 60_000
_PAUSE_PER_COPY_MS = 10
"""With a short retention, a million duplicates would otherwise be copied all the time."""
_GRACE_MS = 5_000
"""Records stay so much longer, for a child that arrives just before the original of its parent expires."""
_RECORDS_PER_STEP = 500
_PROBLEM = "duplicates"
"""The kind of problem that the queue reports while passes fail."""


class _Batch(NamedTuple):
    """A batch of a results topic."""

    header: BatchHeader
    duplicates: dict[int, StoredEnd]
    """By their offsets in that topic."""
    follows_damage: bool
    """Whether the messages before the batch are unreadable."""


class DuplicateKeeper:
    """Keeps the duplicates of one queue. Not thread-safe."""

    def __init__(self, served: ServedQueue, queues: Callable[[], Sequence[ServedQueue]]) -> None:
        """`queues` returns those of the group."""
        queue = served.queue
        self._queue = queue
        self._served = served
        self._queues = queues
        self._results = served.results
        self._range = served.results.duplicates
        """The offsets that may have records of duplicates. `results` extends the end, and a pass moves the start."""
        self._partition = TopicPartition(results_topic(queue.state.group, queue.state.topic), 0)
        self._expired_before_ms = 0
        """What was stored before this time has expired, and no child needs it."""
        self._next_pass_ms = 0
        """No pass starts before this time."""
        self._passing = queue.background_work("copying the records of duplicates", self._pass)

    def tidy(self, needed_from_ms: int) -> None:
        """Start a pass if one is due. The records before `needed_from_ms` have expired, and no child needs them."""
        if self._range.is_empty or self._passing.is_running:
            return
        # No record can be released yet, or the queue may not keep records beyond their retention.
        if needed_from_ms <= 0 or not self._queue.may_hold:
            return

        now_ms = self._queue.context.clock.now_ms()
        if now_ms >= self._next_pass_ms:
            # The release point moves only once in `release_step_ms`, so more passes would free nothing sooner.
            self._next_pass_ms = now_ms + max(_INTERVAL_MIN_MS, self._results.release_step_ms)
            self._expired_before_ms = needed_from_ms - _GRACE_MS
            self._passing.start()

    async def _pass(self) -> None:
        """Move the start of the range of duplicates forward, and report a problem while that fails."""
        try:
            await self._advance_range()
        except LogMQError as error:
            problem = f"expired results are kept, since the records of duplicates cannot be copied: {error}"
            self._queue.report_problem(_PROBLEM, problem)
        else:
            self._queue.problems.pop(_PROBLEM, None)

    async def _advance_range(self) -> None:
        """Move the start of the range to the first duplicate that has not expired, or to damage that may hide one.

        The expired duplicates on the way are copied to the end of the topic if they are still needed.
        """
        start = passed = self._range.start  # `expired` has the duplicates with offsets in `[start, passed)`
        expired: dict[int, StoredEnd] = {}
        async with aclosing(self._batches(start)) as stored:
            async for header, duplicates, follows_damage in stored:
                if (duplicates or follows_damage) and header.max_timestamp_ms >= self._expired_before_ms:
                    break  # this batch has not expired, so the range has to begin here
                expired |= duplicates
                passed = header.next_offset
                if passed >= self._range.end:
                    break
                if len(expired) >= _RECORDS_PER_STEP:
                    await self._copy_and_release(start, passed, expired)
                    start = passed
                    expired = {}
        if passed > start:
            await self._copy_and_release(start, passed, expired)

    async def _copy_and_release(self, start: int, end: int, duplicates: dict[int, StoredEnd]) -> None:
        """Copy the `duplicates` that are still needed, and take their offsets `[start, end)` out of the range."""
        await self._copy_needed(duplicates)
        if self._range.start == start:  # it has another start if the topic was deleted meanwhile
            self._range.start = end
            # A move of no results only stores the new start.
            self._queue.apply(ResultsMoved(self._queue.state.number, [], end))

    async def _batches(self, offset: int) -> AsyncGenerator[_Batch]:
        """Each readable batch of the results topic, from this offset on."""
        follows_damage = False
        while True:
            await asyncio.sleep(0)
            try:
                chunk = await read(self._queue.context.logs, self._partition, offset, READ_SIZE)
            except OffsetOutOfRange as error:  # retention has deleted the records at this offset
                next_offset = error.log_start_offset
            except Damaged as error:
                next_offset = error.next_offset
                follows_damage = True
            else:
                next_offset = chunk.next_offset
                for position, header in batches.headers(chunk.data):
                    data = chunk.data[position : position + header.size]
                    yield _Batch(header, _duplicates_in(header, data), follows_damage)
                    follows_damage = False
            if next_offset <= offset:  # the end of the topic
                return
            offset = next_offset

    async def _copy_needed(self, ends: dict[int, StoredEnd]) -> None:
        """Copy those of these duplicates whose originals are still known, or all if damage may hide an original."""
        # By the offset of each duplicate's record, a reference to its original.
        references = {at: Reference(self._served, end.duplicate_of) for at, end in ends.items() if end.duplicate_of}
        damage: list[Damaged] = []  # `find_originals` adds what it cannot read
        originals = await find_originals(self._queues(), references.values(), damage)
        # An original is known while its queue holds it, and until its own record expires.
        known = {reference for reference, original in originals.items() if original.outlives(self._expired_before_ms)}

        needed = {offset: ends[offset] for offset, one in references.items() if damage or one in known}
        if needed:
            await self._results.copy_duplicates(needed)
            self._next_pass_ms += len(needed) * _PAUSE_PER_COPY_MS


def _duplicates_in(header: BatchHeader, batch: bytes) -> dict[int, StoredEnd]:
    """The records of duplicates in a batch of a results topic, by their offsets."""
    ends = {one.offset: stored_end_of(one, accepts_copy=True) for one in messages_with(DUPLICATE_MARKER, header, batch)}
    return {offset: end for offset, end in ends.items() if end is not None and end.duplicate_of is not None}
