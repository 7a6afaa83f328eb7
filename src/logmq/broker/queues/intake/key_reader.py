"""Reads the keys of a queue's unfinished jobs, for a group that runs keys in order.

The chains of keys are not stored, so they are rebuilt after a queue is loaded. A take waits only until one job may
start. If there are several partitions, the rest is read in the background, so that each gets its turn.

A partition's `KeyOrder` has its chains. Its `unread` is the range of offsets in which jobs may still be missing from
them. The queue *lacks* keys while any partition has such a range, and *needs* keys if no job can start without them.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Collection
from itertools import filterfalse

from logmq.broker.queues.core.key_order import KeyOrder, Keys
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.chunks import READ_FAILURES
from logmq.broker.queues.intake.intake import BATCH_READS, Intake
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import Jobs, PartitionState
from logmq.broker.queues.state.values import Range
from logmq.errors import LogMQError
from logmq.limits import QUEUE_RETRY_S

type ReadKeys = Callable[[int, list[int]], Awaitable[Keys]]
"""Reads the keys of the messages at these offsets of a partition, as `DeadLetters.keys` does."""

_KEYS_AT_ONCE = 2_000


class KeyReader:
    """Puts the jobs that a queue already has into their chains. `Admission` does so for new ones. Not thread-safe."""

    def __init__(self, queue: Queue, intake: Intake, keys_of: ReadKeys) -> None:
        self._queue = queue
        self._state = queue.state
        self._intake = intake
        self._keys_of = keys_of
        self._reading_rest = queue.background_work("reading keys", self._read_rest)

    async def read(self, partitions: Collection[int] | None) -> None:
        """Put unfinished jobs into the chains of their keys, until one of these partitions has a job that may start.

        If it is cancelled, the next call continues. Raises: as `Intake.fill`.
        """
        queue = self._queue
        try:
            while queue.needs_keys(partitions):
                await self._step()
        except READ_FAILURES:  # the other partitions go on in the background
            self._reading_rest.start()
            raise
        if queue.lacks_keys and len(self._state.partitions) > 1:
            self._reading_rest.start()

    async def fill_batches(self, full_count: Callable[[int], int]) -> None:
        """Read keys until each partition has the jobs for a full batch in chains. See `Intake.fill_batches`."""
        filling = self._queue.batches.filling
        for _ in range(BATCH_READS):
            short = (index for index in self._lacking() if not filling.has_jobs_for(index, full_count(index)))
            index = next(short, None)
            if index is None:
                break
            await self._step(index)
        if self._queue.lacks_keys:
            self._reading_rest.start()  # or the next batch would wait for jobs that are there

    async def _read_rest(self) -> None:
        """In the background, read the remaining keys, a step of each partition in turn.

        A partition that cannot be read is skipped. Its error is dropped, since a take gets the same error itself.
        """
        failed = set[int]()
        while indexes := [index for index in self._lacking() if index not in failed]:
            for index in indexes:
                try:
                    await self._step(index)
                except LogMQError:
                    failed.add(index)
            self._queue.wake()
        if failed:
            await asyncio.sleep(QUEUE_RETRY_S)  # the next take after this starts another attempt

    def _lacking(self) -> dict[int, KeyOrder]:
        """The `KeyOrder` of each partition that has jobs whose keys have not been read, by the partition's index."""
        return {index: order for index, order in (self._queue.chains.orders or {}).items() if order.unread}

    async def _step(self, index: int | None = None) -> None:
        """Read the next keys of a partition, by default of the one that is furthest behind.

        If the queue runs keys in order and has no chains yet, this starts them.
        """
        queue = self._queue
        # Wait while the topic's assignment of keys to partitions is being changed.
        await queue.context.logs.key_layouts.resumed(self._state.topic)
        queue.topic()  # if that assignment has changed, this tells the chains
        async with self._intake.lock:
            if queue.chains.orders is None and queue.settings.is_ordered:
                queue.chains.start()
            orders = queue.chains.orders or {}
            if index is None and (lacking := self._lacking()):
                # Choose the partition with the lowest `known_end`, the offset up to which its keys are known.
                _, index = min([(order.known_end, number) for number, order in lacking.items()])
            if index in orders and orders[index].unread:
                await self._read_next_keys(index, orders[index])
        await asyncio.sleep(0)

    async def _read_next_keys(self, index: int, order: KeyOrder) -> None:
        """Put the next jobs of a partition into their chains. The caller must hold the intake's lock."""
        jobs = self._state.partitions[index]
        unread = order.unread
        assert unread is not None
        # An unread gap before the cursor may have an earlier job of any key, so it is read first.
        if self._intake.can_read(index, jobs.cursor - 1):
            await self._intake.read_next_chunk(index)
            return

        # A running job holds up even the earlier jobs of its key, so the keys of running jobs are read first.
        running = sorted([offset for offset in jobs.running if unread.start <= offset < unread.end])
        while not order.knows_running and running:
            read_end = await self._add_keys(index, order, running[:_KEYS_AT_ONCE])
            del running[: bisect_left(running, read_end)]
            await asyncio.sleep(0)
        if order.unread is not unread:  # the range has changed during the reads, so the next step starts over
            return
        order.knows_running = True

        lists = _chained_lists(jobs)
        offsets = sorted([offset for waiting in lists for offset in waiting.offsets_in(*unread, _KEYS_AT_ONCE)])
        del offsets[_KEYS_AT_ONCE:]
        end = await self._add_keys(index, order, offsets) if offsets else unread.end
        if order.unread is unread:  # otherwise it has changed during the read, and the next step starts over
            order.unread = Range(end, unread.end) if end < unread.end else None

    async def _add_keys(self, index: int, order: KeyOrder, offsets: list[int]) -> int:
        """Read the keys of the jobs at these ascending offsets, put the jobs into chains, and block those that wait.

        One read may cover only the first jobs. Returns the offset before which all are done, or NEVER if the chains
        have been replaced or dropped during the read.
        """
        queue = self._queue
        jobs = self._state.partitions[index]
        lacking = order.lacking(offsets)  # the jobs that are in no chain yet
        keys = await self._keys_of(index, lacking) if lacking else {}
        if (queue.chains.orders or {}).get(index) is not order:
            return NEVER

        first, end = offsets[0], offsets[-1] + 1
        read = list(keys)

        # Jobs may have finished while their keys were read.
        running = jobs.running.keys() & keys.keys()
        finished = keys.keys() - running
        for waiting in _chained_lists(jobs):
            if finished:
                finished.difference_update(waiting.offsets_in(first, end))
        for offset in finished:
            del keys[offset]
        order.add(keys, jobs.running.keys())

        # The jobs that have to wait for another job of their key are blocked, and the others are unblocked.
        followers = queue.chains.followers(index, read)
        if len(followers) < len(read):
            jobs.unblock(filterfalse(set(followers).__contains__, read))
        queue.chains.block(index, followers)

        if len(read) < len(lacking):  # the read has covered only the first jobs
            return lacking[len(read)]
        return end


def _chained_lists(jobs: PartitionState) -> list[Jobs]:
    """The lists of the waiting jobs that belong in chains, which are all but the jobs that are set aside."""
    return [one for one in jobs.waiting if one is not jobs.unreadable]
