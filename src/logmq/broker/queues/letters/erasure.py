"""Erases the automatic dead letters of tasks' jobs and handlers' events that have been cancelled or are done.

A log can lose only its beginning. So the letters that have to stay, up to the last one that can go, are copied to the
end of the log, a batch at a time:

    1. append the copies
    2. store `LettersCopied`    the new offsets of the letters that jobs refer to
    3. trim the log             once that, and the ends of the other jobs, are durable

A crash in between leaves a job with two letters, of which later rounds keep the newer. Whether a letter can go follows
from its headers and the queue's state. The letters from before a loss of that state stay, see forgetting.py.

A *round* is one pass through the dead-letter topic. A job *gives up* its letter when it ends, or gets a newer letter.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress

from msgspec.structs import replace

from logmq.broker.consuming.reading import find_records
from logmq.broker.consuming.records import RecordPage, size_of
from logmq.broker.queue_topics import automatic_letter_topic
from logmq.broker.queues.core.holds import may_delete
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.forgetting import forgot_ms, notes_losses
from logmq.broker.queues.letters.letter_lookup import all_letter_lists, job_of, place_of
from logmq.broker.queues.letters.letter_topics import is_named_by_a_group
from logmq.broker.queues.state.changes import Buried, LettersCopied
from logmq.broker.queues.state.job_list import packed_count
from logmq.broker.queues.state.values import Destination
from logmq.errors import LogMQError, Unavailable
from logmq.limits import DEAD_LETTERS_AT_ONCE, READ_SIZE
from logmq.model import TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append
from logmq.wire.jobs import JobId

_PAUSE_S = 60.0
"""The shortest time between the starts of two rounds."""
_READ_RATE = 100_000
_COPY_RATE = 5_000
"""After a round, the pause grows by a second for so many bytes read, and for so many bytes copied. That limits the
cost of many failed jobs, whose copies also go into backups and object stores."""
_PAUSE_MAX_S = 86_400.0
_READERS_PAUSE_S = 3600.0
"""How long it takes to notice that the topic has lost its last reader."""
_DOUBTS = frozenset({"state", "topic", "replaced"})
"""The problems that mean that the queue may have forgotten unfinished jobs: its stored state was lost or outdated, its
topic's files or metadata were missing, or a partition's messages were replaced."""


class LetterErasure:
    """Erases the letters of one queue's ended jobs. Not thread-safe."""

    def __init__(self, queue: Queue, lock: asyncio.Lock) -> None:
        """`lock` is held by whoever changes failed jobs.

        If a queue that notes its losses was loaded with a problem in `_DOUBTS`, a round starts at once, to store the
        time of that loss.
        """
        self._queue = queue
        self._state = queue.state
        self._context = queue.context
        self._logs = queue.context.logs
        self._lock = lock
        self._erasing = queue.background_work("erasing dead letters", self._run)

        self._buried_count = 0
        """How many letters have been stored since the queue was loaded."""
        self._settled_count: int | None = None
        """The `_released_count` at the start of the last complete round; None until there has been one."""
        self._began_s = 0.0
        self._pause_s = 0.0
        """When the last round began, and how much later the next round may begin."""
        queue.owner.after(Buried, self._count_buried)

        has_doubts = not _DOUBTS.isdisjoint(queue.problems) and notes_losses(queue)
        self._loss_ms = self._context.clock.now_ms() if has_doubts else 0
        """When the queue was loaded, if it may have forgotten jobs then; otherwise 0."""
        if has_doubts:
            self._erasing.start()

    def tidy(self) -> None:
        """Start a round if a job may have given up its letter since the last round. To be called every few seconds."""
        is_due = self._context.clock.monotonic() >= self._began_s + min(self._pause_s, _PAUSE_MAX_S)
        if is_due and not self.is_settled:
            self._erasing.start()

    @property
    def is_settled(self) -> bool:
        """Whether no round is needed: letters may not be erased, or none was given up since the last full round."""
        return self._destination() is None or self._released_count() == self._settled_count

    def _count_buried(self, change: Buried) -> None:
        """Count the jobs that have just got a letter."""
        if not change.is_revived:
            self._buried_count += packed_count(change.jobs)

    def _released_count(self) -> int:
        """A number that grows whenever a job gives up a letter: the letters stored, minus the letters in use.

        Only its changes matter, and it may be negative. Counting like this costs ordinary jobs nothing.
        """
        lists = all_letter_lists(self._state)
        return self._buried_count - sum([letters.count for _, letters in lists])

    def _destination(self) -> Destination | None:
        """Partition 0 of the queue's automatic dead-letter topic, or None if its letters may not be erased.

        They may be only for a queue of tasks or of a handler, if the topic has neither retention nor compaction, no
        queue reads it, and no other group owns it.
        """
        group = self._state.group
        source = self._state.topic
        if not notes_losses(self._queue):
            return None
        registry = self._context.registry
        if (entry := registry.of_group(group).get(source)) is None:
            return None

        name = automatic_letter_topic(group, source, is_unique=entry.has_unique_name)
        topic = self._logs.topics.by_name.get(name)
        if topic is None or may_delete(topic):  # by retention or compaction
            return None
        is_shared = bool(registry.of_topic(name)) or registry.owners_of(name) != [group]
        return None if is_shared else Destination(name, topic.id, 0)

    async def _run(self) -> None:
        """Make one round through the partitions of the dead-letter topic. After an error, a later round goes on.

        If the queue may have forgotten jobs when it was loaded, that time is stored first.
        """
        self._began_s = self._context.clock.monotonic()
        self._pause_s = _PAUSE_S
        released_count = self._released_count()
        with suppress(LogMQError):  # `_settled_count` stays as it is, so `tidy` starts another round
            if self._loss_ms > forgot_ms(self._queue):
                await self._context.registry.update(self._state.group, self._state.topic, forgot_ms=self._loss_ms)
            if (first := self._destination()) is None:
                return

            for index in range(self._logs.topics.get(first.topic).partition_count):
                if not await self._erase_in(first._replace(partition=index)):
                    return
            self._settled_count = released_count

    async def _erase_in(self, destination: Destination) -> bool:
        """Erase what can go from one partition. Returns False if a later round has to go on. Raises: LogMQError."""
        partition = TopicPartition(destination.topic, destination.partition)
        await self._logs.refresh_bounds([partition])
        if not self._may_trim(destination):  # before the search, since some reasons last until a restart
            return False
        offset = self._logs.records.bounds(partition).log_start_offset
        end = await self._end_of_erasable(destination, offset)
        if offset >= end:  # no letter can go
            return True

        # Nothing is erased from a topic that others may use.
        is_named = is_named_by_a_group(self._context.group_settings, destination.topic)
        if is_named or await self._context.has_readers(destination.topic):
            self._pause_s += _READERS_PAUSE_S
            return False

        while offset < end:
            async with self._lock:
                if not self._may_trim(destination):
                    return False
                page = await self._read(partition, offset, end)
                await self._copy([one for one in page.records if self._must_stay(one, destination)], destination)
                if not self._may_trim(destination):  # that may have changed during the read and the copy
                    return False
                await self._queue.log.flush()  # step 3: no crash may bring back a job that refers to a trimmed letter
                offset = await self._logs.records.trim(partition, page.next_offset)
        return True

    async def _end_of_erasable(self, destination: Destination, start: int) -> int:
        """The offset after the last letter that can go; `start` if there is none."""
        partition = TopicPartition(destination.topic, destination.partition)
        log_end = self._logs.records.bounds(partition).high_watermark
        lists = all_letter_lists(self._state)
        needed_count = sum([letters.count for list_destination, letters in lists if list_destination == destination])
        # At most so many letters can go, so the search stops once it has found that many.
        candidate_count = log_end - start - needed_count

        end = offset = start
        while candidate_count > 0 and offset < log_end:
            page = await self._read(partition, offset, log_end)
            erasable = [letter.offset for letter in page.records if self._can_go(letter)]
            if erasable:
                end = erasable[-1] + 1
            candidate_count -= len(erasable)
            offset = page.next_offset
            await asyncio.sleep(0)
        return end

    async def _read(self, partition: TopicPartition, offset: int, end: int) -> RecordPage:
        """Read the first messages in `[offset, end)`, and lengthen the pause after this round by their size.

        Raises: Unavailable, if the read makes no progress.
        """
        page = await find_records(self._logs, partition, offset, min(DEAD_LETTERS_AT_ONCE, end - offset), READ_SIZE)
        if page.next_offset <= offset:
            raise Unavailable(f"{partition} ends before offset {end}")
        self._pause_s += sum(map(size_of, page.records)) / _READ_RATE
        return page

    def _known_job(self, letter: BatchRecord) -> JobId | None:
        """The job of a letter; None for any other message, and if the queue cannot tell what has become of the job.

        That holds for the jobs from before the queue was created again, lost its state, or had its offsets moved.
        """
        # A queue's version is the time at which it was created, or its offsets were last moved.
        is_earlier = letter.timestamp_ms < max(self._state.version, forgot_ms(self._queue))
        return None if is_earlier else job_of(letter, self._state)

    def _can_go(self, letter: BatchRecord) -> bool:
        """Whether a message is the letter of a job that has ended."""
        if (id := self._known_job(letter)) is None:
            return False
        jobs = self._state.partitions.get(id.partition)
        return jobs is not None and jobs.has_read(id.offset) and jobs.state_of(id.offset) is None

    def _must_stay(self, letter: BatchRecord, destination: Destination) -> bool:
        """Whether a message has to be copied before the log is trimmed.

        All do, except for the letters of jobs that have ended, or that have a later letter in the same log.
        """
        id = self._known_job(letter)
        current = None if id is None else place_of(id, self._state)  # where the letter is that its job refers to
        has_successor = current is not None and current.destination == destination and current.offset > letter.offset
        return not (has_successor or self._can_go(letter))

    def _may_trim(self, destination: Destination) -> bool:
        """Whether letters may be erased from a partition now.

        They may not while letters are being moved or are lost, while a record that has yet to be stored needs a letter,
        or if the queue may have forgotten jobs.
        """
        state = self._state
        # `_destination` names partition 0.
        if self._destination() != destination._replace(partition=0) or state.move is not None:
            return False
        if any(list_destination.is_lost for list_destination, _ in all_letter_lists(state)):
            return False
        has_unmoved = any(one.end and one.end.letters for one in state.unmoved_results.values())
        return not has_unmoved and _DOUBTS.isdisjoint(self._queue.problems)

    async def _copy(self, letters: list[BatchRecord], destination: Destination) -> None:
        """Append copies of these messages (step 1), and let their jobs refer to the copies (step 2)."""
        if not letters:
            return
        data = encode([replace(letter, offset=number) for number, letter in enumerate(letters)])
        self._pause_s += len(data) / _COPY_RATE
        latest_ms = max(letter.timestamp_ms for letter in letters)
        partition = TopicPartition(destination.topic, destination.partition)
        append = Append(partition, data, starts=(0,), offsets=(0,), offset_count=len(letters), timestamp_ms=latest_ms)
        (copies,) = all_stored(await self._logs.records.append([append]))

        # By the partition and the offset of each job that refers to one of these letters, the offset of the copy.
        moved = defaultdict[int, dict[int, int]](dict)
        for offset, letter in enumerate(letters, copies.first_offset):
            id = job_of(letter, self._state)
            if id is not None and place_of(id, self._state) == (destination, letter.offset):
                moved[id.partition][id.offset] = offset
        for index, offsets in moved.items():
            self._queue.apply(LettersCopied(self._state.number, index, (destination, offsets)))
