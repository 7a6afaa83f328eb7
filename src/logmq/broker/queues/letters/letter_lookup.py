"""Finds the dead letter of a job again.

A queue knows the offset of each letter, but the dead-letter topic may have lost files since, and have given that offset
to another letter. So a letter counts only if its headers name the job. One that is not where it should be, although
nobody has deleted it, is moved to the `lost` counterpart of its destination. Its job is kept and reported, and the
letter is looked for again whenever the queue is loaded.

A job is *sent back* if it is retried after its letter was stored. `index` is the partition of a job, not that of its
letter. The *place* of a letter is where it is stored, and has nothing to do with the places of limits.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from logmq.broker.consuming.reading import find_records
from logmq.broker.queues.core.holds import may_delete
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.forgetting import notes_losses
from logmq.broker.queues.state.changes import LettersCopied
from logmq.broker.queues.state.job_list import NEVER, JobList
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Destination
from logmq.errors import UnknownTopic
from logmq.limits import READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.wire.jobs import JobId

HEADER_PREFIX = "__dlq.errors."
"""Of the headers that a dead letter gets. All but `timestamp` are those of Kafka (KIP-1191)."""

_LETTERS_AT_ONCE = 1_000


class LetterPlace(NamedTuple):
    """Where a dead letter is stored."""

    destination: Destination
    offset: int


def header(name: str, fact: object) -> tuple[str, bytes]:
    """Make one of the headers that a dead letter gets: `name` with the prefix, and `fact` as text."""
    return HEADER_PREFIX + name, str(fact).encode(errors="replace")


def job_headers(state: QueueState, id: JobId) -> tuple[tuple[str, bytes], ...]:
    """The headers that tell whose dead letter it is."""
    facts = {"topic": state.topic, "partition": id.partition, "offset": id.offset, "group": state.group}
    return tuple([header(name, fact) for name, fact in facts.items()])


def job_of(letter: BatchRecord, state: QueueState) -> JobId | None:
    """The job that a message names in its headers; None if the message is not a dead letter of this queue."""
    headers = dict(letter.headers)
    try:
        partition = int(headers.get(HEADER_PREFIX + "partition") or b"")
        offset = int(headers.get(HEADER_PREFIX + "offset") or b"")
    except ValueError:  # a header is missing, or is no number
        return None
    id = JobId(partition, offset)
    return id if set(letter.headers).issuperset(job_headers(state, id)) else None


def place_of(id: JobId, state: QueueState) -> LetterPlace | None:
    """Where the letter of a job is, if the job is buried or was sent back."""
    jobs = state.partitions.get(id.partition)
    if jobs is None:
        return None
    for destination, letters in letter_lists(jobs):
        if (entry := letters.get(id.offset)) is not None:
            _, letter_offset, _ = entry
            return LetterPlace(destination, letter_offset)
    return None


class LetterLookup:
    """Reads the dead letters of one queue. Not thread-safe. Its coroutines raise Unavailable."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._state = queue.state
        self._logs = queue.context.logs

    async def topic_of(self, destination: Destination) -> TopicMetadata | None:
        """The topic that has the destination's name now, if it has that partition."""
        try:
            topic = await self._logs.topics.find(destination.topic)
        except UnknownTopic:
            return None
        return topic if destination.partition < topic.partition_count else None

    async def letter_of(self, id: JobId) -> BatchRecord | None:
        """The dead letter of a job that is buried or was sent back; None if it has none, or that is deleted or lost."""
        if (place := place_of(id, self._state)) is None:
            return None
        letters = await self.read(id.partition, place.destination, {id.offset: place.offset})
        return letters.get(id.offset)

    async def letters_of_buried(self, index: int, offsets: list[int]) -> dict[int, BatchRecord]:
        """The letters of those of these jobs that are buried, as far as they can be read. The offsets must ascend."""
        found: dict[int, BatchRecord] = {}
        for destination, letters in list(self._state.partitions[index].buried.items()):
            letter_offsets = {offset: letter_offset for offset, letter_offset, _ in letters.get_many(offsets).entries()}
            if letter_offsets:
                found |= await self.read(index, destination, letter_offsets)
        return found

    def is_lost(self, id: JobId) -> bool:
        """Whether a job has a dead letter that is known to be lost."""
        lists = letter_lists(self._state.partitions[id.partition])
        return any(destination.is_lost and letters.get(id.offset) for destination, letters in lists)

    async def check(self) -> None:
        """After a load, find out which letters have been lost or put back while the broker was stopped.

        Doubtful letters are first marked as lost. Then all lost letters are read, which unmarks those that are there.
        """
        for destination in sorted({one for one, _ in all_letter_lists(self._state)}):
            await self.find_copies(destination)
        for index, jobs in list(self._state.partitions.items()):
            await self._mark_doubtful(jobs)
            await self._search_lost(index, jobs)
        self.report()

    async def _mark_doubtful(self, jobs: PartitionState) -> None:
        """Mark the letters of a partition's jobs as lost, unless recovery has found their part of the topic intact."""
        for destination, letters in letter_lists(jobs):
            if destination.is_lost:
                continue
            if doubtful := await self._doubtful(destination, letters):
                jobs.relocate_letters(doubtful, destination, destination.lost())
                self._queue.log.rewrite()  # store the marks with a snapshot, since new letters may get these offsets

    async def _search_lost(self, index: int, jobs: PartitionState) -> None:
        """Try to read the lost letters of a partition's jobs, and store a snapshot if any of them are back."""
        for destination, letters in letter_lists(jobs):
            if not destination.is_lost:
                continue
            letter_offsets = [(offset, letter_offset) for offset, letter_offset, _ in letters.entries()]
            for start in range(0, len(letter_offsets), _LETTERS_AT_ONCE):
                some = dict(letter_offsets[start : start + _LETTERS_AT_ONCE])
                if await self.read(index, destination, some):
                    self._queue.log.rewrite()
                await asyncio.sleep(0)

    async def _doubtful(self, destination: Destination, letters: JobList) -> list[int]:
        """The offsets of the jobs whose letters are beyond the end of their partition, or in a damaged range.

        If the topic is gone or has another id, that is all of them.
        """
        topic = await self.topic_of(destination)
        partition = TopicPartition(destination.topic, destination.partition)
        is_same = topic is not None and topic.id == destination.topic_id
        end = self._logs.records.bounds(partition).high_watermark if is_same else 0
        # These are the ranges that the broker has found unreadable when it started.
        damaged = [range(*offsets) for one, *offsets in self._logs.store.recovery.unreadable if one == partition]
        if not damaged and letters.highest_value() < end:
            return []
        return [
            offset
            for offset, letter_offset, _ in letters.entries()
            if letter_offset >= end or any(letter_offset in one for one in damaged)
        ]

    async def read(self, index: int, destination: Destination, places: Mapping[int, int]) -> dict[int, BatchRecord]:
        """Read the letters of some jobs of a partition, and note which of them are lost, and which are back.

        `places` has the offset of each letter, by the offset of its job. The result is by the same offsets.
        """
        topic = await self.topic_of(destination)
        if topic is None:
            return {}
        if topic.id != destination.topic_id and not destination.is_lost:
            return {}  # the letters were deleted with their topic
        records, damaged = await self._messages_at(topic, destination.partition, sorted(set(places.values())))

        found = {}
        lost = []
        copied = {}
        for offset, letter_offset in places.items():
            id = JobId(index, offset)
            letter = records[letter_offset]
            if letter is not None and set(letter.headers).issuperset(job_headers(self._state, id)):
                found[offset] = letter
                continue
            place = place_of(id, self._state)
            if place is not None and place.destination == destination and place.offset != letter_offset:
                copied[offset] = place.offset  # by erasure.py, during the read
            elif letter is not None or any(letter_offset in one for one in damaged):
                lost.append(offset)  # another message has its offset, or it is damaged; otherwise it was deleted

        jobs = self._state.partitions[index]
        if destination.is_lost:  # the letters that were found are back
            jobs.relocate_letters(list(found), destination, destination._replace(topic_id=topic.id))
        else:
            jobs.relocate_letters(lost, destination, destination.lost())

        if copied:
            found |= await self.read(index, destination, copied)
        return found

    async def _messages_at(
        self, topic: TopicMetadata, index: int, offsets: list[int]
    ) -> tuple[dict[int, BatchRecord | None], list[range]]:
        """The message or None at each of these ascending offsets of a partition, and the damaged ranges among them."""
        messages: dict[int, BatchRecord | None] = {}
        damaged = []
        while len(messages) < len(offsets):
            selection = await self._queue.context.reader.select(topic, index, offsets[len(messages) :], READ_SIZE)
            messages |= selection.records()
            damaged += [range(*one) for one in selection.damaged]
        return messages, damaged

    async def find_copies(self, destination: Destination) -> None:
        """Find the copies that erasure.py has made of trimmed letters, and let their jobs refer to those copies.

        The queue's state normally has the offsets of the copies. They have to be searched for only if damage has cost
        the state its last rows, so that jobs refer to letters before the start of the log.
        """
        topic = await self.topic_of(destination)
        if topic is None or topic.id != destination.topic_id or not notes_losses(self._queue):
            return

        partition = TopicPartition(destination.topic, destination.partition)
        bounds = self._logs.records.bounds(partition)
        lists = all_letter_lists(self._state)
        lowest = min([letters.lowest_value() for one, letters in lists if one == destination], default=NEVER)
        # erasure.py makes no copies in a topic with retention or compaction.
        if may_delete(topic) or lowest >= bounds.log_start_offset:
            return

        offset = bounds.log_start_offset
        while offset < bounds.high_watermark:
            page = await find_records(self._logs, partition, offset, _LETTERS_AT_ONCE, READ_SIZE)
            self._refer_to_copies(page.records, destination, bounds.log_start_offset)
            offset = max(offset + 1, page.next_offset)
            await asyncio.sleep(0)

    def _refer_to_copies(self, letters: Iterable[BatchRecord], destination: Destination, start: int) -> None:
        """Let each job whose letter was before the offset `start` refer to its copy among these letters."""
        copies = defaultdict[int, dict[int, int]](dict)  # by the partition and the offset of a job, its copy's offset
        for letter in letters:
            if (id := job_of(letter, self._state)) is None:
                continue
            place = place_of(id, self._state)
            if place is not None and place.destination == destination and place.offset < start:
                copies[id.partition][id.offset] = letter.offset
        for index, offsets in copies.items():
            self._queue.apply(LettersCopied(self._state.number, index, (destination, offsets)))

    def report(self) -> None:
        """Show a problem for as long as any job's letter is lost."""
        lists = all_letter_lists(self._state)
        if names := sorted({destination.topic for destination, _ in lists if destination.is_lost}):
            self._queue.report_problem(
                "lost letters",
                f"dead letters are missing from {', '.join(names)}; put the files back and restart the broker, or retry"
                " or cancel their jobs. A job cannot run without its letter if its own message has been deleted",
            )
        else:
            self._queue.problems.pop("lost letters", None)


def letter_lists(jobs: PartitionState) -> list[tuple[Destination, JobList]]:
    """The lists of a partition that have dead letters: of buried jobs, and of those that were sent back."""
    lists = (*jobs.buried.items(), *jobs.revived.items())
    return [(destination, letters) for destination, letters in lists if letters.count]


def all_letter_lists(state: QueueState) -> list[tuple[Destination, JobList]]:
    """The `letter_lists` of all partitions of a queue."""
    return [pair for jobs in state.partitions.values() for pair in letter_lists(jobs)]
