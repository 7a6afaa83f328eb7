"""The results and the records of a queue's jobs: moves them to a topic of their own, and finds them again.

    acknowledgement ----> `Finished`, with both ----> the results topic ----> `ResultsMoved`
                          one row, and so one commit  a moment later, in batches

The row has only what the queue knows without the job's message. The task and the uuid are added during the move, when
one read serves many jobs. Only what has not been moved is in memory and in snapshots. A move that is repeated after a
crash writes the same values under the same keys, so it needs no producer id.

The attempts of an event handler take the same way. Unless its queue keeps records, the move only counts them.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from itertools import groupby
from math import ceil
from operator import attrgetter, itemgetter

from msgspec.structs import replace

from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters, original_of
from logmq.broker.queues.records.activity import HOUR_MS
from logmq.broker.queues.records.duplicate_range import DuplicateRange
from logmq.broker.queues.records.job_index import IndexedLog, JobIndex
from logmq.broker.queues.records.summaries import Summaries
from logmq.broker.queues.state.changes import Finished, ResultsMoved
from logmq.broker.queues.state.summary import SummaryUpdate
from logmq.broker.queues.state.values import RESULTS_LOG, JobEnd, JobResult, Place, Range
from logmq.broker.queues.storing.stored_ends import (
    DUPLICATE_MARKER,
    Enqueued,
    Messages,
    StoredEnd,
    copies_of,
    ends_of,
    headers_of,
    jobs_of,
    keys_of,
    stored_end_of,
)
from logmq.diagnostics.callbacks import call_each
from logmq.errors import Damaged, LogMQError, TopicExists, UnknownTopic
from logmq.limits import (
    JOB_RESULT_SIZE_MAX,
    JOB_RESULTS_UNMOVED_SIZE,
    KIB,
    MIB,
    QUEUE_RETRY_S,
    RETAINED_SEGMENTS,
    TRANSIT_SMALL_SIZE,
)
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord, batch_of, encode, encode_fields
from logmq.runtime.transit import Share
from logmq.runtime.turns import in_turns
from logmq.storage.calls import all_stored, wait_for_capacity
from logmq.storage.engine import Append
from logmq.wire.job_records import JobRecord, identity_of
from logmq.wire.jobs import JobId

_GATHER_S = 0.1
"""How long results wait for others, so that moving them adds few commits."""
_MOVE_WAIT_S = 0.3
_BATCH_SIZE = 64 * KIB
_BATCH_COUNT = 100
"""A lookup reads a whole batch."""
_MOVE_SIZE = 2 * MIB
_MOVE_COUNT = 6_000
_TURNS_PER_PHASE = 12
"""A worker's request takes several turns of the loop, and waits for the move in each. So a move works in small steps,
which grow with its size so that it keeps up with busy workers."""
_COPIES_PER_TURN = 500
_LETTERS_AT_ONCE = 50
_UNREPORTED_COUNT_MAX = 2_000
"""About the jobs that busy workers acknowledge between two reports. The messages of earlier ones are read again."""
_RELEASE_STEP_MAX_MS = 3_600_000
"""Each step takes a search in the results topic. With a short retention, a step is about one segment."""
_PROBLEM = "results"


class Results:
    """Moves the results and records of one queue to its results topic, and looks them up. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters) -> None:
        self.move_count = 0
        self._dead_letters = dead_letters
        self._index: JobIndex | None = None
        self._queue = queue
        self._state = queue.state
        self._logs = queue.context.logs
        self._name = results_topic(queue.state.group, queue.state.topic)
        self.duplicates = DuplicateRange(queue.state.duplicates_start)
        self.summaries = Summaries(queue, dead_letters, self._name, self._oldest())
        self._mover = queue.background_work("moving results", self._run)
        self._share = Share(self._logs.transit.answers)
        """For the unmoved results, so that all queues together hand out fewer jobs while there are many."""
        self._moving = asyncio.Lock()
        self._has_moved: asyncio.Event | None = None
        """Exists only while somebody waits for the next move."""
        self._unreported: OrderedDict[bytes, Enqueued] = OrderedDict()
        """What the messages of acknowledged jobs say, by the keys that the reports of their runs will have."""
        self._listeners: list[Callable[[list[str]], object]] = []
        queue.owner.after(Finished, self._start)
        self._start()

    def on_stored(self, listener: Callable[[list[str]], object]) -> None:
        """Call `listener` with the uuids of the records that a move has appended to the topic."""
        self._listeners.append(listener)

    def close(self) -> None:
        """Stop counting the queue's activity, and release the memory that was reserved for unmoved results."""
        self.summaries.activity.close()
        self._share.release()

    @asynccontextmanager
    async def deleting(self) -> AsyncIterator[None]:
        """Delete the results topic, and keep moves from creating it again while the block deletes the queue.

        If the queue were deleted first, nothing would tell after a crash that the topic has to go. Raises: Unavailable.
        """
        async with self._moving:
            with suppress(UnknownTopic):
                await self._queue.context.drop_topic(self._name)
            yield

    # -- finding -------------------------------------------------------------------------------------------------------

    async def find(self, id: JobId, message: BatchRecord | None) -> StoredEnd | None:
        """Look up how a job has ended, among the unmoved results and then in the results topic.

        `message` is the job's message if it still exists, and tells the job from an earlier job with the same id.
        Returns None if the end is unknown or has expired. Raises: Damaged, Unavailable.
        """
        if (unmoved := self._unmoved_end(id)) is not None:
            needs_more = message is None or (unmoved.end is not None and unmoved.end.original is not None)
            messages: Messages = await self._messages([unmoved]) if needs_more else {id: Enqueued.of(message)}
            expired_ms = self.expired_ms()
            return next((end for end in ends_of(unmoved, messages) if self._is_kept(end, expired_ms)), None)

        found = []
        async with aclosing(self._stored_ends(id)) as stored:
            async for offset, end in stored:
                if end.is_final(self._state.version):
                    return end
                if self.belongs_to(end, message):
                    found.append((offset, end))
        last = max(found, key=itemgetter(0))[1] if found else None
        return None if last is None or last.has_next_attempt else last

    async def find_duplicate(self, id: JobId, message: BatchRecord | None) -> StoredEnd | None:
        """The record of a job that has ended as a duplicate, even if that has expired; None for any other job.

        Raises: Damaged, Unavailable.
        """
        last = await self.find_outdated(id, message)
        return last if last is not None and last.duplicate_of is not None else None

    async def find_outdated(self, id: JobId, message: BatchRecord | None) -> StoredEnd | None:
        """The last record of a job, even if that has expired. Raises: Damaged, Unavailable."""
        ends = list((await self.unmoved_ends([id])).values())
        if not ends and (index := self.index()) is not None:
            async with aclosing(index.messages_of(id)) as blocks:
                async for messages in blocks:
                    stored = filter(None, [stored_end_of(one, accepts_copy=True) for one in messages])
                    ends += [end for end in stored if self.belongs_to(end, message)]
                    if any(end.is_final(self._state.version) for end in ends):
                        break
        return max(ends, key=lambda end: (end.version, end.is_final(end.version)), default=None)

    def _unmoved_end(self, id: JobId) -> JobResult | None:
        """A job's newest record that has not been moved yet, if any.

        A record of many jobs that were cancelled together is cut down to this job.
        """
        unmoved = self._state.unmoved_results
        keys = self._state.end_keys(id)
        if id in self._queue.cancelled:
            for one in reversed(unmoved.values()):
                end = one.end
                if end is not None and end.partition == id.partition and id.offset in end.offsets:
                    return replace(one, key=keys[1], end=replace(end, offsets=[id.offset]))
        return max(filter(None, map(unmoved.get, keys)), key=attrgetter("time_ms"), default=None)

    async def history(self, id: JobId, message: BatchRecord | None) -> list[JobRecord]:
        """The records of a job that have not expired, the oldest first. Raises: as `find`."""
        prefix = self._state.result_key(id) + b"#"
        unmoved = [one for key, one in self._state.unmoved_results.items() if key.startswith(prefix)]
        unmoved += filter(None, [self._unmoved_end(id)])
        messages = await self._messages(unmoved)
        stored = sorted([pair async for pair in self._stored_ends(id)], key=itemgetter(0))

        ends = [end for _, end in stored]
        ends += [end for one in unmoved for end in ends_of(one, messages) if not self._is_only_counted(end)]
        replaced = {end.replaced_key for end in ends if end.is_reported}
        ends = [end for end in ends if not (end.is_provisional and end.key in replaced)]
        records = [end.record for end in ends if end.record is not None and self.belongs_to(end, message)]
        return list(dict.fromkeys(records))  # a move may have been repeated

    async def unmoved_ends(self, ids: Iterable[JobId]) -> dict[JobId, StoredEnd]:
        """By id, the ends of those of these jobs whose records are still in the queue's state. Raises: Unavailable."""
        unmoved = list(filter(None, map(self._unmoved_end, ids)))
        messages = await self._messages(unmoved)
        return {end.id: end for one in unmoved for end in ends_of(one, messages) if not self._is_only_counted(end)}

    async def last_ends(
        self, uuids: Collection[str], damage: list[Damaged], *, with_results: bool
    ) -> dict[str, StoredEnd]:
        """By uuid, the newest record that the results topic has for each of these jobs, even if it has expired.

        For `damage`, see `JobIndex.messages_of_uuids`. Raises: Unavailable.
        """
        found = await self._last_stored(uuids, damage, with_results=with_results)
        return {uuid: end for uuid, (_, end) in found.items()}

    async def _last_stored(
        self, uuids: Collection[str], damage: list[Damaged], *, with_results: bool
    ) -> dict[str, tuple[int, StoredEnd]]:
        """By uuid, the newest record that the results topic has for each of these jobs, with its offset."""
        try:
            index = self._index_of(await self._logs.topics.find(self._name))
        except UnknownTopic:
            return {}
        found: dict[str, tuple[int, StoredEnd]] = {}
        async for message in index.messages_of_uuids(uuids, damage):
            end = stored_end_of(message, accepts_copy=True)
            if end is None or end.record is None or (uuid := end.record.uuid) is None or uuid not in uuids:
                continue
            if uuid not in found or end.replaces(found[uuid][1], self._state.version):
                found[uuid] = message.offset, end if with_results else replace(end, result=None)
        return found

    async def id_of(self, uuid: str) -> JobId | None:
        """The id of the job with this uuid, if the topic has a record of it. Raises: as `find`.

        If a task was retried as new jobs, the last of them counts. Their reports may arrive in any order.
        """
        found = []
        async with aclosing(self._stored_ends(uuid)) as stored:
            async for _, end in stored:
                if end.record is not None and await self._is_current(end):
                    found.append((end.record.enqueued_ms or 0, end.id))
                    if not end.may_have_next_job:
                        break
        return max(found)[1] if found else None

    async def _is_current(self, end: StoredEnd) -> bool:
        """Whether a stored record is about the job that has its id now, and not an earlier job with that id."""
        if end.version == self._state.version:
            return True
        messages = await self._dead_letters.messages(end.id.partition, [end.id.offset])
        return self.belongs_to(end, messages.get(end.id.offset))

    async def _stored_ends(self, key: str | JobId) -> AsyncGenerator[tuple[int, StoredEnd]]:
        """Yield the offset and content of each unexpired record in the results topic for a job's uuid or id."""
        try:
            index = self._index_of(await self._logs.topics.find(self._name))
        except UnknownTopic:
            return
        expired_ms = self.expired_ms()  # once, or a record that is read early could outlive a newer one
        async with aclosing(index.messages_of(key)) as blocks:
            async for messages in blocks:
                for message in messages:
                    if (end := stored_end_of(message)) is not None and self._is_kept(end, expired_ms):
                        yield message.offset, end

    def expired_ms(self) -> int:
        """The time up to which records have expired."""
        return self.summaries.expired_ms()

    def _is_kept(self, end: StoredEnd, expired_ms: int) -> bool:
        """Whether a record may be shown: it has not expired, and the queue's settings ask for it."""
        return end.time_ms > expired_ms and self._is_wanted(end) and not self._is_only_counted(end)

    @property
    def _only_counts(self) -> bool:
        """Whether the queue makes records only for its summary."""
        return self._state.summary.handler is not None and not self._queue.settings.keeps_records

    def _is_only_counted(self, end: StoredEnd) -> bool:
        """Whether a record has no result, and is stored only so that its job is counted."""
        return end.result is None and self._only_counts

    def _is_wanted(self, end: StoredEnd) -> bool:
        """False for the record of a message that calls no task and has no result, if the queue records only tasks."""
        if end.result is not None or end.record is None or end.record.task is not None:
            return True
        return end.record.enqueued_ms is None or not self._queue.settings.records_only_tasks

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
            return True
        return (end.record.enqueued_ms, end.record.uuid) == (message.timestamp_ms, identity_of(message).uuid)

    def _index_of(self, topic: TopicMetadata) -> JobIndex:
        """The index of the results topic. A new index replaces it if the topic has been recreated."""
        if self._index is None or self._index.log.generation != topic.id:
            if self._index is not None:
                self._index.is_replaced = True
            self._index = JobIndex(self._queue, IndexedLog(topic, 0, RESULTS_LOG, topic.id, keys_of, self._store_table))
        return self._index

    def index(self) -> JobIndex | None:
        """The index of the results topic; None if that topic does not exist."""
        topic = self._logs.topics.by_name.get(self._name)
        return None if topic is None else self._index_of(topic)

    async def update_failures(self) -> None:
        """Let `summaries.failed` have exactly the jobs that are retrying or failed now. Raises: Unavailable."""
        failed = self.summaries.failed
        async with failed.lock:
            await self.summaries.read_failures()
            results = self._state.unmoved_results.values()
            unmoved = [one for one in results if one.end and one.end.outcome in {"failed", "retried"}]
            async for start in in_turns(range(0, len(unmoved), _BATCH_COUNT), 1):
                some = unmoved[start : start + _BATCH_COUNT]
                messages = await self._messages(some)
                failed.add([end for one in some for end in ends_of(one, messages)], are_earlier=True)
            await failed.match_queue()

    async def _store_table(self, key: bytes, table: bytes) -> int:
        """Append a table of the index to the results topic, and return its offset."""
        return await self._append_batch([BatchRecord(0, self._queue.context.clock.now_ms(), key, table)])

    async def _append_batch(self, messages: list[BatchRecord]) -> int:
        """Append messages to the results topic as one batch, and return the offset of the first."""
        time_ms = max([message.timestamp_ms for message in messages])
        partition = TopicPartition(self._name, 0)
        append = Append(partition, encode(messages), (0,), (0,), len(messages), time_ms, is_outcome=True)
        return all_stored(await self._logs.records.append([append]))[0].first_offset

    # -- keeping -----------------------------------------------------------------------------------------------------

    @property
    def has_topic(self) -> bool:
        """Whether the queue's results topic exists."""
        return self._name in self._logs.topics.by_name

    @property
    def release_step_ms(self) -> int:
        """The step, in milliseconds, by which expired results are released to retention."""
        return min(_RELEASE_STEP_MAX_MS, self._queue.settings.result_retention_ms // RETAINED_SEGMENTS)

    @property
    def has_size_limit(self) -> bool:
        """Whether the results topic has `retention.bytes`, by which an operator lets results go before they expire."""
        topic = self._logs.topics.by_name.get(self._name)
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
        async with self._moving:  # so that no newer end gets between an end and its copy
            found = await self._last_stored(uuids, damage, with_results=False)
            if damage:
                raise damage[0]
            offsets = sorted([offset for offset, end in found.values() if (end.copied_ms or end.time_ms) < before_ms])
            while offsets:
                del offsets[: await self._copy_batch(offsets[:_BATCH_COUNT])]
        return {uuid: end for uuid, (_, end) in found.items()}

    async def copy_duplicates(self, ends: dict[int, StoredEnd]) -> None:
        """Copy the records at these offsets, except those that a later copy or record has replaced.

        Durability and errors: as for `copy_forward`.
        """
        uuids = {end.record.uuid for end in ends.values() if end.record and end.record.uuid}
        async with self._moving:
            found = await self._last_stored(uuids, [], with_results=False)  # damage can only cause a needless copy
            last_offsets = {end.keys(): offset for offset, end in found.values()}
            offsets = [offset for offset, end in ends.items() if last_offsets.get(end.keys(), offset) <= offset]
            while offsets:
                del offsets[: await self._copy_batch(offsets[:_BATCH_COUNT])]

    async def _copy_batch(self, offsets: list[int]) -> int:
        """Append copies of the first records at these offsets, as many as fit into a batch, and return their number."""
        context = self._queue.context
        selection = await context.reader.select(self._logs.topics.get(self._name), 0, offsets, _BATCH_SIZE)
        if unreadable := [offset for offset in selection.missing if not selection.is_deleted(offset)]:
            raise Damaged(str(TopicPartition(self._name, 0)), unreadable[0], unreadable[-1] + 1)

        messages = selection.records()
        await wait_for_capacity(self._logs.records)
        copies = copies_of(filter(None, messages.values()), context.clock.now_ms())
        first_offset = await self._append_batch(copies)
        ends = filter(None, [stored_end_of(copy, accepts_copy=True) for copy in copies])
        self.duplicates.note_batch(first_offset, len(copies), has_duplicates=any(end.duplicate_of for end in ends))
        return len(messages)

    async def tidy_summary(self) -> None:
        """Let a queue forget the causes of old failures even if it has nothing to move."""
        if not self._moving.locked():
            async with self._moving:
                await self.summaries.tidy(HOUR_MS)

    async def adopt_retention(self) -> None:
        """Set the retention of the results topic, if it exists, to the group's. Raises: DiskFull, Unavailable."""
        retention_ms = self._queue.settings.result_retention_ms
        with suppress(UnknownTopic):
            if self._logs.topics.get(self._name).settings.retention_ms != retention_ms:
                await self._logs.topics.alter(self._name, overrides={"retention.ms": str(retention_ms)})

    # -- moving --------------------------------------------------------------------------------------------------------

    async def wait_for_move(self) -> None:
        """Wait until the records of the jobs that have just ended are in the topic, but only for a moment."""
        newest = next(reversed(self._state.unmoved_results.values()), None)
        with suppress(TimeoutError):
            async with asyncio.timeout(_MOVE_WAIT_S):
                while newest is not None and self._state.unmoved_results.get(newest.key) is newest:
                    self._has_moved = self._has_moved or asyncio.Event()
                    await self._has_moved.wait()

    def _start(self, _change: object = None) -> None:
        """Start to move results to their topic if any are waiting, and count the memory that they use meanwhile."""
        if self._state.unmoved_results and self._queue.closed is None:
            self._mover.start()
            if self._state.unmoved_size > self._share.size + TRANSIT_SMALL_SIZE:
                self._share.hold(self._state.unmoved_size)

    async def _run(self) -> None:
        """Move results to their topic in batches until none is left.

        After a failure, report a problem and try again.
        """
        pause_s = _GATHER_S
        while self._state.unmoved_results:
            await asyncio.sleep(pause_s)
            try:
                async with self._moving:
                    pause_s = await self._move()
            except LogMQError as error:
                problem = f"results stay in the queue until they can be stored in {self._name}: {error}"
                self._queue.report_problem(_PROBLEM, problem)
                self._give_up_records()
                if self._logs.alone:
                    with suppress(LogMQError):
                        await self._copy_messages()
                pause_s = QUEUE_RETRY_S
            else:
                self._queue.problems.pop(_PROBLEM, None)

    async def _move(self) -> float:
        """Move the oldest results and records from the queue's state to the results topic, and add them to the summary.

        The state log is flushed first, so that only durable results are moved. Returns the seconds to wait before the
        next move, for more results to gather or for a user's quota.
        """
        chosen = self._oldest()
        has_more = len(chosen) < len(self._state.unmoved_results)
        await self.summaries.note_gap()
        await self._queue.log.flush()  # a result that a crash could undo must not replace that of a later attempt
        batches = kept = await self._batches_of(chosen)
        if self._only_counts:
            kept = [some for batch in batches if (some := [end for end in batch if end.result is not None])]
        stored = await self._append(kept) if kept else None
        counts = await self.summaries.add(batches, stored)

        moved = [result for result in chosen if self._state.unmoved_results.get(result.key) is result]
        self._forget(moved, counts)
        if not has_more:
            self._queue.records.copies.clear()
        self.move_count += 1
        if self._has_moved is not None:
            self._has_moved.set()
            self._has_moved = None
        await self.summaries.tidy()
        if self._index is not None and self._index.is_block_full:
            with suppress(LogMQError):  # the next lookup tries again
                await self._index.catch_up()
        return max(self._charge(moved), 0 if has_more else _GATHER_S)

    async def _append(self, batches: list[list[StoredEnd]]) -> Range:
        """Append batches of results to the results topic, and return their offsets."""
        topic = await self._open_topic()
        partition = TopicPartition(topic.name, 0)
        batches_per_turn = ceil(len(batches) / _TURNS_PER_PHASE)
        appends = [_append_of(partition, batch) async for batch in in_turns(batches, batches_per_turn)]
        self.duplicates.note_first_end(await self.summaries.find_end())
        await wait_for_capacity(self._logs.records)
        places = all_stored(await self._logs.records.append(appends))

        index = self._index_of(topic)
        uuids: list[str] = []
        for batch, append, place in zip(batches, appends, places, strict=True):
            has_duplicates = DUPLICATE_MARKER in bytes(append.data)
            self.duplicates.note_batch(place.first_offset, len(batch), has_duplicates=has_duplicates)
            keys = list(map(StoredEnd.keys, batch))
            index.add(place.first_offset, keys)
            uuids += filter(None, map(itemgetter(0), keys))

        call_each(self._listeners, uuids)
        return Range(places[0].first_offset, places[-1].first_offset + len(batches[-1]))

    def _oldest(self) -> list[JobResult]:
        """The oldest results that have not been moved, as many as one move takes."""
        chosen = []
        size = count = 0
        for result in self._state.unmoved_results.values():
            chosen.append(result)
            size += result.size
            count += 1 if result.end is None else len(result.end.offsets)
            if size >= _MOVE_SIZE or count >= _MOVE_COUNT:
                break
        return chosen

    async def _batches_of(self, results: list[JobResult]) -> list[list[StoredEnd]]:
        """Complete results with what the messages of their jobs say, and divide the wanted ones into batches."""
        batches: list[list[StoredEnd]] = []
        size = 0
        count_per_turn = max(_BATCH_COUNT, len(results) // _TURNS_PER_PHASE)
        for start in range(0, len(results), count_per_turn):
            some = results[start : start + count_per_turn]
            messages = await self._messages(some)
            expects_reports = any(map(attrgetter("expects_report"), messages.values()))
            for result in some:
                end_size = result.size if result.end is None else result.size // len(result.end.offsets)
                for end in ends_of(result, messages):
                    if not self._is_wanted(end):
                        continue
                    if not batches or size + end_size > _BATCH_SIZE or len(batches[-1]) == _BATCH_COUNT:
                        batches.append([])
                        size = 0
                    batches[-1].append(end)
                    size += end_size
                    if expects_reports and end.is_provisional:
                        self._expect_report(end, messages[end.id])
        return batches

    def _expect_report(self, acknowledged: StoredEnd, message: Enqueued) -> None:
        """Keep what an acknowledged job's message says until its run is reported, so that it need not be read again."""
        self._unreported[acknowledged.report_key] = message
        if len(self._unreported) > _UNREPORTED_COUNT_MAX:
            self._unreported.popitem(last=False)

    async def _messages(self, results: Sequence[JobResult]) -> Messages:
        """Read the task, uuid and time of enqueueing of these results' jobs, which their records need.

        They come from the jobs' messages. If a message is gone, its dead letter or an earlier record is used instead.
        """
        if self._only_counts:  # the summary has the handler's name, so events that were handled need not be read again
            results = [one for one in results if one.end is not None and one.end.outcome != "done"]
        ids = jobs_of(*results)
        copies = self._queue.records.copies
        messages = {id: copy for id in copies.keys() & ids if (copy := copies[id]) is not None}
        for result in results if self._unreported else ():
            if (known := self._unreported.get(result.key)) is not None:
                messages.update(dict.fromkeys(jobs_of(result), known))

        for index, of_partition in groupby(sorted(ids.difference(messages)), itemgetter(0)):
            async for read in self._dead_letters.each_read(index, [offset for _, offset in of_partition]):
                messages |= {(index, offset): Enqueued.of(one) for offset, one in read.items() if one is not None}
            await asyncio.sleep(0)

        for result in results:
            if (end := result.end) is None:
                continue
            if end.letters:
                await self._add_letters(end, messages)
            if end.reported_finish_ms is not None:
                await self._add_acknowledged(JobId(end.partition, end.offsets[0]), messages)
        return messages

    async def _add_acknowledged(self, id: JobId, messages: dict[Place, Enqueued]) -> None:
        """If `messages` lacks a job, take its task and uuid from the provisional record of its acknowledgement.

        Retention may have deleted the job's message while the job ran.
        """
        if id in messages:
            return
        async for _, end in self._stored_ends(id):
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
                for offset, letter in (await self._dead_letters.lookup.read(index, destination, some)).items():
                    messages[JobId(index, offset)] = Enqueued.of(original_of(letter, offset))
                await asyncio.sleep(0)

    def _forget(self, results: list[JobResult], counts: SummaryUpdate) -> None:
        """Remove moved results from the queue's state, in one change with their counts for the summary."""
        keys = [result.key for result in results]
        for key in self._unreported.keys() & keys:
            del self._unreported[key]
        self._queue.apply(ResultsMoved(self._state.number, keys, self.duplicates.start, counts))
        self._share.hold(self._state.unmoved_size)
        self._queue.wake()

    async def _copy_messages(self) -> None:
        """Keep in memory what the unmoved records need from their jobs' messages, so that retention may delete those.

        This is for when a move has failed. On a full disk, nothing else may make room.
        """
        copies = self._queue.records.copies
        unmoved = list(self._state.unmoved_results.values())
        async for start in in_turns(range(0, len(unmoved), _COPIES_PER_TURN), 1):
            some = [one for one in unmoved[start : start + _COPIES_PER_TURN] if not copies.keys() >= jobs_of(one)]
            messages = await self._messages(some)
            copies.update((id, messages.get(id)) for id in jobs_of(*some))

    def _give_up_records(self) -> None:
        """Drop the oldest records without results, before they would keep the queue from handing out jobs."""
        excess = self._state.unmoved_size - JOB_RESULTS_UNMOVED_SIZE // 2
        dropped = []
        for result in self._state.unmoved_results.values():
            if excess <= 0:
                break
            if result.value is None:
                dropped.append(result)
                excess -= result.size
        if dropped:
            self._forget(dropped, SummaryUpdate())
            problem = f"the records of some jobs were dropped, because they could not be stored in {self._name}"
            self._queue.report_problem("records", problem)

    def _charge(self, results: list[JobResult]) -> float:
        """Charge results to the produce quotas of their workers. Returns the seconds until the debts are paid."""
        users = self._queue.context.users()
        sizes = Counter[str]()
        for result in results:
            if result.user and result.value is not None:
                sizes[result.user] += result.size
        return max([users.charge_produce(user, size) for user, size in sizes.items() if users], default=0)

    async def _open_topic(self) -> TopicMetadata:
        """The results topic, which is created if it does not exist."""
        topics = self._logs.topics
        with suppress(UnknownTopic):
            return await topics.find(self._name)
        settings = {
            "cleanup.policy": "delete",
            "retention.ms": str(self._queue.settings.result_retention_ms),
            "retention.bytes": "none",
            "max.message.bytes": str(JOB_RESULT_SIZE_MAX + _BATCH_SIZE),
        }
        with suppress(TopicExists):
            await topics.create(self._name, format=Format.BATCH, partition_count=1, overrides=settings)
        return await topics.find(self._name)


def _append_of(partition: TopicPartition, ends: list[StoredEnd]) -> Append:
    """Encode results and records as one batch for the results topic, each dated with the end of its job."""
    count = len(ends)
    times_ms = list(map(attrgetter("time_ms"), ends))
    first_ms = min(times_ms)
    keys = list(map(attrgetter("key"), ends))
    values = [end.result or b"" for end in ends]
    headers = headers_of(ends)
    data = batch_of(
        body=encode_fields(keys, values, headers, [time_ms - first_ms for time_ms in times_ms], range(count)),
        base_offset=0,
        last_offset_delta=count - 1,
        record_count=count,
        base_timestamp_ms=first_ms,
        max_timestamp_ms=max(times_ms),
    )
    return Append(partition, data, (0,), (0,), count, max(times_ms), is_outcome=True)
