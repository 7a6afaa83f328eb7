"""Finds the dead letter of a job again.

A queue knows the offset of each letter, but the dead-letter topic may have lost files since, and have given that offset
to another letter. So a letter counts only if its headers name the job. One that is not where it should be, although
nobody has deleted it, is moved to the `lost` counterpart of its destination. Its job is kept and reported, and the
letter is looked for again whenever the queue is loaded.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping

from logmq.broker.consuming.reading import find_records
from logmq.broker.queues.core.holds import may_delete
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.changes import LettersCopied
from logmq.broker.queues.state.job_list import NEVER, JobList
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Destination
from logmq.config.groups import is_task_queue
from logmq.errors import UnknownTopic
from logmq.limits import READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.wire.jobs import JobId

HEADER_PREFIX = "__dlq.errors."
"""Of the headers that a dead letter gets. All but `timestamp` are those of Kafka (KIP-1191)."""

_LETTERS_AT_ONCE = 1_000


def header(name: str, fact: object) -> tuple[str, bytes]:
    """One of the headers that a dead letter gets."""
    return HEADER_PREFIX + name, str(fact).encode(errors="replace")


def job_headers(state: QueueState, id: JobId) -> tuple[tuple[str, bytes], ...]:
    """The headers that tell whose dead letter it is."""
    facts = {"topic": state.topic, "partition": id.partition, "offset": id.offset, "group": state.group}
    return tuple([header(name, fact) for name, fact in facts.items()])


def job_of(letter: BatchRecord, state: QueueState) -> JobId | None:
    """The job that a message names in its headers; None if the message is not a dead letter of this queue."""
    facts = dict(letter.headers)
    try:
        id = JobId(*[int(facts.get(HEADER_PREFIX + name) or b"") for name in ("partition", "offset")])
    except ValueError:
        return None
    return id if set(letter.headers).issuperset(job_headers(state, id)) else None


def place_of(id: JobId, state: QueueState) -> tuple[Destination, int] | None:
    """The partition and the offset of the letter of a job that is dead or was sent back."""
    jobs = state.partitions.get(id.partition)
    for destination, letters in () if jobs is None else letter_lists(jobs):
        if (entry := letters.get(id.offset)) is not None:
            return destination, entry[1]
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
        """The dead letter of a job that is dead or was sent back; None if it has none, or that is deleted or lost."""
        if (place := place_of(id, self._state)) is None:
            return None
        destination, letter_offset = place
        return (await self.read(id.partition, destination, {id.offset: letter_offset})).get(id.offset)

    async def letters_of_dead(self, index: int, offsets: list[int]) -> dict[int, BatchRecord]:
        """The letters of those of these jobs that are dead, and whose letters can be read. The offsets must ascend."""
        found: dict[int, BatchRecord] = {}
        for destination, letters in list(self._state.partitions[index].buried.items()):
            if places := {offset: at for offset, at, _ in letters.get_many(offsets).entries()}:
                found |= await self.read(index, destination, places)
        return found

    def is_lost(self, id: JobId) -> bool:
        """Whether a job has a dead letter that is known to be lost."""
        lists = letter_lists(self._state.partitions[id.partition])
        return any(destination.is_lost and letters.get(id.offset) for destination, letters in lists)

    async def check(self) -> None:
        """Look for all letters that may have been lost or put back while the broker was stopped."""
        for destination in sorted({one for one, _ in all_letter_lists(self._state)}):
            await self.find_copies(destination)
        for index, jobs in list(self._state.partitions.items()):
            for destination, letters in letter_lists(jobs):
                if not destination.is_lost and (doubtful := await self._doubtful(destination, letters)):
                    jobs.relocate_letters(doubtful, destination, destination.lost())
                    self._queue.log.rewrite()  # new letters may get these offsets
            for destination, letters in letter_lists(jobs):
                places = [(offset, at) for offset, at, _ in letters.entries()] if destination.is_lost else []
                for start in range(0, len(places), _LETTERS_AT_ONCE):
                    if await self.read(index, destination, dict(places[start : start + _LETTERS_AT_ONCE])):
                        self._queue.log.rewrite()
                    await asyncio.sleep(0)
        self.report()

    async def _doubtful(self, destination: Destination, letters: JobList) -> list[int]:
        """The jobs whose letters are not in a part of the topic that recovery has found intact."""
        topic = await self.topic_of(destination)
        partition = TopicPartition(destination.topic, destination.partition)
        is_same = topic is not None and topic.id == destination.topic_id
        end = self._logs.records.bounds(partition).high_watermark if is_same else 0
        damaged = [range(*offsets) for one, *offsets in self._logs.store.recovery.unreadable if one == partition]
        if not damaged and letters.highest_value() < end:
            return []
        return [offset for offset, at, _ in letters.entries() if at >= end or any(at in one for one in damaged)]

    async def read(self, index: int, destination: Destination, places: Mapping[int, int]) -> dict[int, BatchRecord]:
        """The letters of jobs, whose offsets `places` has. Notes which of them are lost, and which are back."""
        topic = await self.topic_of(destination)
        if topic is None or not (destination.is_lost or topic.id == destination.topic_id):
            return {}
        wanted = sorted(set(places.values()))
        records = dict[int, BatchRecord | None]()
        damaged = []
        while len(records) < len(wanted):
            reading = self._queue.context.reader.select(topic, destination.partition, wanted[len(records) :], READ_SIZE)
            selection = await reading
            records |= selection.records()
            damaged += [range(*one) for one in selection.damaged]
        found = {}
        lost = []
        copied = {}
        for offset, at in places.items():
            letter = records[at]
            if letter is not None and set(letter.headers).issuperset(job_headers(self._state, JobId(index, offset))):
                found[offset] = letter
            elif (place := place_of(JobId(index, offset), self._state)) and place[0] == destination and place[1] != at:
                copied[offset] = place[1]  # by erasure.py, during the read
            elif letter is not None or any(at in one for one in damaged):
                lost.append(offset)
        jobs = self._state.partitions[index]
        if destination.is_lost:
            jobs.relocate_letters(list(found), destination, destination._replace(topic_id=topic.id))
        else:
            jobs.relocate_letters(lost, destination, destination.lost())
        return found | await self.read(index, destination, copied) if copied else found

    async def find_copies(self, destination: Destination) -> None:
        """Give the jobs whose letters are before the start of their log the copies that erasure.py has made.

        The queue's state has the places of those copies, unless damage has cost it its last rows.
        """
        topic = await self.topic_of(destination)
        if topic is None or topic.id != destination.topic_id or not is_task_queue(self._state.group, self._state.topic):
            return
        partition = TopicPartition(destination.topic, destination.partition)
        bounds = self._logs.records.bounds(partition)
        lists = all_letter_lists(self._state)
        lowest = min([letters.lowest_value() for place, letters in lists if place == destination], default=NEVER)
        if may_delete(topic) or lowest >= bounds.log_start_offset:
            return

        offset = bounds.log_start_offset
        while offset < bounds.high_watermark:
            page = await find_records(self._logs, partition, offset, _LETTERS_AT_ONCE, READ_SIZE)
            self._refer_to_copies(page.records, destination, bounds.log_start_offset)
            offset = max(offset + 1, page.next_offset)
            await asyncio.sleep(0)

    def _refer_to_copies(self, letters: Iterable[BatchRecord], destination: Destination, start: int) -> None:
        copies = defaultdict[int, dict[int, int]](dict)
        for letter in letters:
            if (id := job_of(letter, self._state)) is None or (place := place_of(id, self._state)) is None:
                continue
            if place[0] == destination and place[1] < start:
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
    """The lists that have dead letters, of dead jobs and of those that were sent back."""
    return [pair for pair in (*jobs.buried.items(), *jobs.revived.items()) if pair[1].count]


def all_letter_lists(state: QueueState) -> list[tuple[Destination, JobList]]:
    """The `letter_lists` of all partitions of a queue."""
    return [pair for jobs in state.partitions.values() for pair in letter_lists(jobs)]
