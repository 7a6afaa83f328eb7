"""The results and the records of a queue's jobs, as the rest of the broker uses them.

A record is first in the queue's state, where it is *unmoved*, and a moment later in the results topic
(result_mover.py). So a lookup searches both. A record that is still needed when it expires is copied to the end of the
topic.

A queue gets a new *version* after a seek or a loss of data. An id may then stand for another job than before, so each
record has the version under which it was made.
"""

from collections.abc import AsyncIterator, Callable, Collection, Iterable
from contextlib import aclosing, asynccontextmanager, suppress
from operator import attrgetter

from msgspec.structs import replace

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.records.activity import HOUR_MS
from logmq.broker.queues.records.job_index import JobIndex
from logmq.broker.queues.records.job_messages import JobMessages
from logmq.broker.queues.records.result_mover import ResultMover
from logmq.broker.queues.records.results_topic import BATCH_COUNT, BATCH_SIZE, ResultsTopic
from logmq.broker.queues.state.values import JobResult
from logmq.broker.queues.storing.stored_ends import (
    Enqueued,
    Messages,
    StoredEnd,
    copies_of,
    ends_of,
    stored_end_of,
)
from logmq.errors import Damaged, UnknownTopic
from logmq.limits import (
    RETAINED_SEGMENTS,
)
from logmq.model import TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.turns import in_turns
from logmq.storage.calls import wait_for_capacity
from logmq.wire.job_records import JobRecord, identity_of
from logmq.wire.jobs import JobId

_RELEASE_STEP_MAX_MS = 3_600_000
"""Each step takes a search in the results topic. With a short retention, a step is about one segment."""


class Results:
    """Looks up the results and records of one queue, and keeps those that are still needed. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters) -> None:
        self._queue = queue
        self._state = queue.state
        self._logs = queue.context.logs
        self._dead_letters = dead_letters
        self._topic = ResultsTopic(queue)
        self._messages = JobMessages(queue, dead_letters, self._topic)
        self._mover = ResultMover(queue, dead_letters, self._topic, self._messages)
        self.duplicates = self._mover.duplicates
        """The range of offsets in the topic that may have records of duplicates. It is shared with the mover."""
        self.summaries = self._mover.summaries
        """What the records add up to: the activity of tasks, and the causes of failures."""

    def close(self) -> None:
        """Stop counting the queue's activity, and release the memory that was reserved for unmoved results."""
        self._mover.close()

    @property
    def move_count(self) -> int:
        """How many moves to the results topic have ended since the queue was loaded."""
        return self._mover.move_count

    async def wait_for_move(self) -> None:
        """Wait until the records of the jobs that have just ended are in the topic, but only for a moment."""
        await self._mover.wait_for_move()

    def on_stored(self, listener: Callable[[list[str]], object]) -> None:
        """Call `listener` with the uuids of the records that a move has appended to the topic."""
        self._mover.listeners.append(listener)

    @asynccontextmanager
    async def deleting(self) -> AsyncIterator[None]:
        """Delete the results topic, and keep moves from creating it again while the block deletes the queue.

        If the queue were deleted first, nothing would tell after a crash that the topic has to go. Raises: Unavailable.
        """
        async with self._mover.lock:
            with suppress(UnknownTopic):
                await self._queue.context.drop_topic(self._topic.name)
            yield

    # -- finding -------------------------------------------------------------------------------------------------------

    async def find(self, id: JobId, message: BatchRecord | None) -> StoredEnd | None:
        """Look up how a job has ended, among the unmoved results and then in the results topic.

        `message` is the job's message if it still exists, and tells the job from an earlier job with the same id.
        Returns None if the end is unknown or has expired. Raises: Damaged, Unavailable.
        """
        if (unmoved := self._unmoved_end(id)) is not None:
            return await self._completed(unmoved, id, message)

        found = []
        async with aclosing(self._topic.stored_ends(id)) as stored:
            async for one in stored:
                if one.end.is_final(self._state.version):
                    return one.end
                if self.belongs_to(one.end, message):
                    found.append(one)
        if not found:
            return None
        # No record is final, so the one that was stored last counts, unless its job has gone on to another attempt.
        last = max(found, key=attrgetter("offset")).end
        return None if last.has_next_attempt else last

    async def _completed(self, unmoved: JobResult, id: JobId, message: BatchRecord | None) -> StoredEnd | None:
        """Complete a job's unmoved record with what its message says. Returns None if the record may not be shown."""
        # The record of a duplicate also needs the uuid in the message of its original.
        needs_original = unmoved.end is not None and unmoved.end.original is not None
        messages: Messages
        if message is None or needs_original:
            messages = await self._messages.read([unmoved])
        else:
            messages = {id: Enqueued.of(message)}

        expired_ms = self.expired_ms()
        for end in ends_of(unmoved, messages):
            if self._topic.is_kept(end, expired_ms):
                return end
        return None

    async def find_duplicate(self, id: JobId, message: BatchRecord | None) -> StoredEnd | None:
        """The record of a job that has ended as a duplicate, even if that has expired; None for any other job.

        Raises: Damaged, Unavailable.
        """
        last = await self.find_outdated(id, message)
        return last if last is not None and last.duplicate_of is not None else None

    async def find_outdated(self, id: JobId, message: BatchRecord | None) -> StoredEnd | None:
        """The last record of a job, even if that has expired. Raises: Damaged, Unavailable."""
        unmoved = await self.unmoved_ends([id])
        ends = list(unmoved.values())
        if not ends and (index := self.index()) is not None:
            async with aclosing(index.messages_of(id)) as blocks:
                async for messages in blocks:
                    stored = filter(None, [stored_end_of(one, accepts_copy=True) for one in messages])
                    ends += [end for end in stored if self.belongs_to(end, message)]
                    if any(end.is_final(self._state.version) for end in ends):
                        break
        # The newest version of the queue counts, and within that version a final record.
        return max(ends, key=lambda end: (end.version, end.is_final(end.version)), default=None)

    def _unmoved_end(self, id: JobId) -> JobResult | None:
        """A job's newest record that has not been moved yet, if any.

        A record of many jobs that were cancelled together is cut down to this job.
        """
        unmoved = self._state.unmoved_results
        key_with_result, key_without_result = self._state.end_keys(id)
        if id in self._queue.cancelled:  # a shared record has the key of just one of its jobs
            for one in reversed(unmoved.values()):
                end = one.end
                if end is not None and end.partition == id.partition and id.offset in end.offsets:
                    return replace(one, key=key_without_result, end=replace(end, offsets=[id.offset]))

        own = filter(None, map(unmoved.get, (key_with_result, key_without_result)))
        return max(own, key=attrgetter("time_ms"), default=None)

    async def history(self, id: JobId, message: BatchRecord | None) -> list[JobRecord]:
        """The records of a job that have not expired, the oldest first. Raises: as `find`."""
        # The keys of failed attempts have a "#", as storing/stored_ends.py shows.
        prefix = self._state.result_key(id) + b"#"
        unmoved = [one for key, one in self._state.unmoved_results.items() if key.startswith(prefix)]
        if (last := self._unmoved_end(id)) is not None:
            unmoved.append(last)
        messages = await self._messages.read(unmoved)
        stored = sorted([one async for one in self._topic.stored_ends(id)], key=attrgetter("offset"))

        ends = [one.end for one in stored] + self._shown_ends(unmoved, messages)
        # Leave out each acknowledgement whose run has been reported since.
        replaced = {end.replaced_key for end in ends if end.is_reported}
        ends = [end for end in ends if not (end.is_provisional and end.key in replaced)]
        records = [end.record for end in ends if end.record is not None and self.belongs_to(end, message)]
        return list(dict.fromkeys(records))  # a move may have been repeated

    async def unmoved_ends(self, ids: Iterable[JobId]) -> dict[JobId, StoredEnd]:
        """By id, the ends of those of these jobs whose records are still in the queue's state. Raises: Unavailable."""
        unmoved = list(filter(None, map(self._unmoved_end, ids)))
        messages = await self._messages.read(unmoved)
        return {end.id: end for end in self._shown_ends(unmoved, messages)}

    def _shown_ends(self, unmoved: list[JobResult], messages: Messages) -> list[StoredEnd]:
        """Complete unmoved records with what their messages say, and leave out those that are only counted."""
        return [end for one in unmoved for end in ends_of(one, messages) if not self._topic.is_only_counted(end)]

    async def last_ends(
        self, uuids: Collection[str], damage: list[Damaged], *, with_results: bool
    ) -> dict[str, StoredEnd]:
        """By uuid, the newest record that the results topic has for each of these jobs, even if it has expired.

        For `damage`, see `JobIndex.messages_of_uuids`. Raises: Unavailable.
        """
        found = await self._topic.last_stored(uuids, damage, with_results=with_results)
        return {uuid: one.end for uuid, one in found.items()}

    async def id_of(self, uuid: str) -> JobId | None:
        """The id of the job with this uuid, if the topic has a record of it. Raises: as `find`.

        If a task was retried as new jobs, the last of them counts. Their reports may arrive in any order.
        """
        found = []
        async with aclosing(self._topic.stored_ends(uuid)) as stored:
            async for one in stored:
                end = one.end
                if end.record is not None and await self._is_current(end):
                    found.append((end.record.enqueued_ms or 0, end.id))
                    if not end.may_have_next_job:  # this job was not retried as a new one, so it is the last
                        break
        if not found:
            return None
        _, last_id = max(found)
        return last_id

    async def _is_current(self, end: StoredEnd) -> bool:
        """Whether a stored record is about the job that has its id now, and not an earlier job with that id."""
        if end.version == self._state.version:
            return True
        messages = await self._dead_letters.messages(end.id.partition, [end.id.offset])
        return self.belongs_to(end, messages.get(end.id.offset))

    def expired_ms(self) -> int:
        """The time up to which records have expired."""
        return self._topic.expired_ms()

    def belongs_to(self, end: StoredEnd, message: BatchRecord | None) -> bool:
        """Whether a stored record is about the job with this message, and not an earlier job with the same id.

        A queue gets another version when its offsets are set, but also when a loss of data gives ids to new jobs. So a
        record from another version is compared with the message, by its time and uuid.
        """
        if end.version == self._state.version:
            return True
        if end.record is None or end.record.enqueued_ms is None:
            return False
        if message is None:
            # The message has been deleted, so nothing contradicts the record.
            return True
        return (end.record.enqueued_ms, end.record.uuid) == (message.timestamp_ms, identity_of(message).uuid)

    def index(self) -> JobIndex | None:
        """The index of the results topic; None if that topic does not exist."""
        topic = self._logs.topics.by_name.get(self._topic.name)
        return None if topic is None else self._topic.index_of(topic)

    async def update_failures(self) -> None:
        """Bring `summaries.failed` up to date with the jobs that are retrying or failed now. Raises: Unavailable.

        It adds the uncounted records in the topic, then the unmoved records, and last the failed jobs without records.
        """
        failed = self.summaries.failed
        async with failed.lock:
            await self.summaries.read_failures()
            results = self._state.unmoved_results.values()
            unmoved = [one for one in results if one.end and one.end.outcome in {"failed", "retried"}]
            async for start in in_turns(range(0, len(unmoved), BATCH_COUNT), 1):
                some = unmoved[start : start + BATCH_COUNT]
                messages = await self._messages.read(some)
                failed.add([end for one in some for end in ends_of(one, messages)], are_earlier=True)
            await failed.match_queue()

    # -- keeping -----------------------------------------------------------------------------------------------------

    @property
    def has_topic(self) -> bool:
        """Whether the queue's results topic exists."""
        return self._topic.name in self._logs.topics.by_name

    @property
    def release_step_ms(self) -> int:
        """The step, in milliseconds, by which expired results are released to retention."""
        return min(_RELEASE_STEP_MAX_MS, self._queue.settings.result_retention_ms // RETAINED_SEGMENTS)

    @property
    def has_size_limit(self) -> bool:
        """Whether the results topic has `retention.bytes`, by which an operator lets results go before they expire."""
        topic = self._logs.topics.by_name.get(self._topic.name)
        return topic is not None and topic.settings.retention_bytes is not None

    def may_have_duplicates(self) -> bool:
        """Whether the results topic may have the record of a duplicate, also one that is being appended just now."""
        unmoved = self._state.unmoved_results.values()
        return not self.duplicates.is_empty or any(one.end and one.end.outcome == "duplicate" for one in unmoved)

    def settled_before_ms(self) -> int:
        """A time before which all records have expired, and have been moved to the results topic."""
        expired_ms = self.expired_ms()
        oldest = next(iter(self._state.unmoved_results.values()), None)
        return expired_ms if oldest is None else min(expired_ms, oldest.time_ms)

    async def copy_forward(self, uuids: Collection[str], before_ms: int) -> dict[str, StoredEnd]:
        """Append the newest record of each of these jobs again if it was stored before `before_ms`, so that it is kept.

        Returns the newest record of each job by its uuid, copied or not, without its result. Durability: when it
        returns. Raises: Damaged, DiskFull, Unavailable.
        """
        damage: list[Damaged] = []
        async with self._mover.lock:  # so that no newer end gets between an end and its copy
            found = await self._topic.last_stored(uuids, damage, with_results=False)
            if damage:
                raise damage[0]
            offsets = [one.offset for one in found.values() if (one.end.copied_ms or one.end.time_ms) < before_ms]
            await self._copy_all(sorted(offsets))
        return {uuid: one.end for uuid, one in found.items()}

    async def copy_duplicates(self, ends: dict[int, StoredEnd]) -> None:
        """Append these records again, except those that a later copy or record has replaced.

        `ends` has the records by their offsets in the results topic. Durability and errors: as for `copy_forward`.
        """
        uuids = {end.record.uuid for end in ends.values() if end.record and end.record.uuid}
        async with self._mover.lock:
            # Unreadable ranges are ignored, since they can only cause a needless copy.
            found = await self._topic.last_stored(uuids, [], with_results=False)
            # The offset of each job's newest record, by its uuid and id. A record is copied only if none is newer.
            last_offsets = {one.end.keys(): one.offset for one in found.values()}
            offsets = [offset for offset, end in ends.items() if last_offsets.get(end.keys(), offset) <= offset]
            await self._copy_all(offsets)

    async def _copy_all(self, offsets: list[int]) -> None:
        """Append copies of the records at these offsets, a batch at a time."""
        while offsets:
            copied_count = await self._copy_batch(offsets[:BATCH_COUNT])
            offsets = offsets[copied_count:]

    async def _copy_batch(self, offsets: list[int]) -> int:
        """Append copies of the first records at these offsets, as many as fit into a batch, and return their number."""
        context = self._queue.context
        # A results topic has only the partition 0.
        selection = await context.reader.select(self._logs.topics.get(self._topic.name), 0, offsets, BATCH_SIZE)
        unreadable = [offset for offset in selection.missing if not selection.is_deleted(offset)]
        if unreadable:
            raise Damaged(str(TopicPartition(self._topic.name, 0)), unreadable[0], unreadable[-1] + 1)

        messages = selection.records()
        await wait_for_capacity(self._logs.records)
        copies = copies_of(filter(None, messages.values()), context.clock.now_ms())
        first_offset = await self._topic.append_batch(copies)
        ends = filter(None, [stored_end_of(copy, accepts_copy=True) for copy in copies])
        self.duplicates.note_batch(first_offset, len(copies), has_duplicates=any(end.duplicate_of for end in ends))
        return len(messages)

    async def tidy_summary(self) -> None:
        """Drop what no longer counts from the summary, at most once an hour, unless a move is under way.

        Each move does this too, so this call matters for a queue that has nothing to move.
        """
        if not self._mover.lock.locked():
            async with self._mover.lock:
                await self.summaries.tidy(HOUR_MS)

    async def adopt_retention(self) -> None:
        """Set the retention of the results topic, if it exists, to the group's. Raises: DiskFull, Unavailable."""
        retention_ms = self._queue.settings.result_retention_ms
        with suppress(UnknownTopic):
            if self._logs.topics.get(self._topic.name).settings.retention_ms != retention_ms:
                await self._logs.topics.alter(self._topic.name, overrides={"retention.ms": str(retention_ms)})
