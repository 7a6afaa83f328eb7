"""Finds out what the record of a job takes from the job's message, such as the task and the uuid.

The row that ends a job has only what the queue knows without the message. The rest is added later, when one read serves
many jobs.

An `Enqueued` is what a record takes from one message. A `Place` is a partition and an offset, and equals the `JobId`.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Sequence
from contextlib import suppress
from itertools import groupby
from operator import itemgetter

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters, original_of
from logmq.broker.queues.records.results_topic import ResultsTopic
from logmq.broker.queues.state.values import JobEnd, JobResult, Place
from logmq.broker.queues.storing.stored_ends import (
    Enqueued,
    Messages,
    StoredEnd,
    jobs_of,
)
from logmq.errors import Damaged
from logmq.runtime.turns import in_turns
from logmq.wire.jobs import JobId

_COPIES_PER_TURN = 500
_LETTERS_AT_ONCE = 50
_UNREPORTED_COUNT_MAX = 2_000
"""About the jobs that busy workers acknowledge between two reports. The messages of earlier ones are read again."""


class JobMessages:
    """Reads the messages of the jobs whose records are still in one queue's state. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters, topic: ResultsTopic) -> None:
        self._queue = queue
        self._state = queue.state
        self._dead_letters = dead_letters
        self._topic = topic
        self._unreported: OrderedDict[bytes, Enqueued] = OrderedDict()
        """What the messages of acknowledged jobs say, by the keys that the reports of their runs will have."""

    async def read(self, results: Sequence[JobResult]) -> Messages:
        """Read the task, uuid and time of enqueueing of these results' jobs, which their records need.

        They come from the jobs' messages. If a message is gone, its dead letter or an earlier record is used instead.
        """
        # Events that were handled are only counted, under their handler's name, so their messages are not needed.
        if self._topic.only_counts:
            results = [one for one in results if one.end is not None and one.end.outcome != "done"]
        ids = jobs_of(*results)

        # First use what is in memory, from `keep_copies` and from `expect_report`.
        copies = self._queue.records.copies
        messages = {id: copy for id in copies.keys() & ids if (copy := copies[id]) is not None}
        if self._unreported:
            for result in results:
                if (known := self._unreported.get(result.key)) is not None:
                    messages.update(dict.fromkeys(jobs_of(result), known))

        unread = sorted(ids.difference(messages))
        for index, of_partition in groupby(unread, itemgetter(0)):
            offsets = [offset for _, offset in of_partition]
            async for read in self._dead_letters.each_read(index, offsets):
                messages |= {(index, offset): Enqueued.of(one) for offset, one in read.items() if one is not None}
            await asyncio.sleep(0)

        for result in results:
            if (end := result.end) is None:
                continue
            if end.letters:
                await self._add_letters(end, messages)
            # A worker's report of a run is about exactly one job.
            if end.reported_finish_ms is not None:
                await self._add_acknowledged(JobId(end.partition, end.offsets[0]), messages)
            if end.original is not None and end.original not in messages:
                messages[end.original] = await self._original_from_record(JobId(*end.original))
        return messages

    async def _original_from_record(self, id: JobId) -> Enqueued:
        """Take the uuid of a duplicate's original from that job's record, since its message is gone.

        A record that has expired is kept for children, and found again, only by its uuid.
        """
        await asyncio.sleep(0)
        with suppress(Damaged):
            record = await self._topic.last_record_of(id)
            if record is not None:
                return Enqueued(record.task, record.uuid, record.enqueued_ms)
        return Enqueued()  # the duplicate then names its original by the id

    async def _add_acknowledged(self, id: JobId, messages: dict[Place, Enqueued]) -> None:
        """If `messages` lacks a job, take its task and uuid from the provisional record of its acknowledgement.

        Retention may have deleted the job's message while the job ran.
        """
        if id in messages:
            return
        async for found in self._topic.stored_ends(id):
            end = found.end
            if end.record is not None and end.is_provisional and end.version == self._state.version:
                messages[id] = Enqueued(end.record.task, end.record.uuid, end.record.enqueued_ms, expects_report=True)
        await asyncio.sleep(0)

    async def _add_letters(self, end: JobEnd, messages: dict[Place, Enqueued]) -> None:
        """For the jobs of `end` that `messages` lacks, add what their dead letters say about the original messages."""
        index = end.partition
        for destination, places in end.letters:
            lacking = [offset for offset in end.offsets if offset in places and JobId(index, offset) not in messages]
            for start in range(0, len(lacking), _LETTERS_AT_ONCE):
                some = {offset: places[offset] for offset in lacking[start : start + _LETTERS_AT_ONCE]}
                letters = await self._dead_letters.lookup.read(index, destination, some)
                for offset, letter in letters.items():
                    messages[JobId(index, offset)] = Enqueued.of(original_of(letter, offset))
                await asyncio.sleep(0)

    def expect_report(self, acknowledged: StoredEnd, message: Enqueued) -> None:
        """Keep what an acknowledged job's message says until its run is reported, so that it need not be read again."""
        self._unreported[acknowledged.report_key] = message
        if len(self._unreported) > _UNREPORTED_COUNT_MAX:
            self._unreported.popitem(last=False)

    def forget_reported(self, keys: list[bytes]) -> None:
        """Forget what `expect_report` has kept for the reports among the records with these keys."""
        for key in self._unreported.keys() & keys:
            del self._unreported[key]

    async def keep_copies(self) -> None:
        """Keep in memory what the unmoved records need from their jobs' messages, so that retention may delete those.

        This is for when a move has failed. On a full disk, nothing else may make room.
        """
        copies = self._queue.records.copies
        unmoved = list(self._state.unmoved_results.values())
        async for start in in_turns(range(0, len(unmoved), _COPIES_PER_TURN), 1):
            step = unmoved[start : start + _COPIES_PER_TURN]
            some = [one for one in step if not jobs_of(one) <= copies.keys()]  # those that lack a copy
            messages = await self.read(some)
            copies.update((id, messages.get(id)) for id in jobs_of(*some))  # None for a message that cannot be read
