"""Moves the results and the records of a queue's jobs from the queue's state to a topic of their own.

    acknowledgement ----> `Finished`, with both ----> the results topic ----> `ResultsMoved`
                          one row, and so one commit  a moment later, in batches

The row has only what the queue knows without the job's message. The task and the uuid are added during the move, when
one read serves many jobs. Only what has not been moved is in memory and in snapshots. A move that is repeated after a
crash writes the same values under the same keys, so it needs no producer id.

The attempts of an event handler take the same way. Unless its queue keeps records, the move only counts them.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from math import ceil
from operator import attrgetter

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.records.duplicate_range import DuplicateRange
from logmq.broker.queues.records.job_messages import JobMessages
from logmq.broker.queues.records.results_topic import BATCH_COUNT, BATCH_SIZE, ResultsTopic
from logmq.broker.queues.records.summaries import Summaries
from logmq.broker.queues.state.changes import Finished, ResultsMoved
from logmq.broker.queues.state.summary import SummaryUpdate
from logmq.broker.queues.state.values import JobResult, Range
from logmq.broker.queues.storing.stored_ends import (
    DUPLICATE_MARKER,
    StoredEnd,
    ends_of,
    headers_of,
)
from logmq.diagnostics.callbacks import call_each
from logmq.errors import LogMQError
from logmq.limits import (
    JOB_RESULTS_UNMOVED_SIZE,
    MIB,
    QUEUE_RETRY_S,
    TRANSIT_SMALL_SIZE,
)
from logmq.model import TopicPartition
from logmq.records.records import batch_of, encode_fields
from logmq.runtime.transit import Share
from logmq.runtime.turns import in_turns
from logmq.storage.calls import all_stored, wait_for_capacity
from logmq.storage.engine import Append

_GATHER_S = 0.1
"""How long results wait for others, so that moving them adds few commits."""
_MOVE_WAIT_S = 0.3
"""The longest wait of `wait_for_move`."""
_MOVE_SIZE = 2 * MIB
_MOVE_COUNT = 6_000
"""One move takes about so many bytes, or so many jobs, at most."""
_TURNS_PER_PHASE = 12
"""A worker's request takes several turns of the loop, and waits for the move in each. So a move works in small steps,
which grow with its size so that it keeps up with busy workers."""
_PROBLEM = "results"


class ResultMover:
    """Moves the results and records of one queue to its results topic, in the background. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters, topic: ResultsTopic, messages: JobMessages) -> None:
        self._queue = queue
        self._state = queue.state
        self._logs = queue.context.logs
        self._topic = topic
        self._messages = messages

        self.move_count = 0
        """How many moves have ended since the queue was loaded."""
        self.lock = asyncio.Lock()
        """Held during a move, and by whoever has to work between two moves."""
        self.listeners: list[Callable[[list[str]], object]] = []
        """Called with the uuids of the records that a move has appended to the topic."""
        self.duplicates = DuplicateRange(queue.state.duplicates_start)
        """The offsets of the topic that may have records of duplicates. Each move stores the start of that range."""
        self.summaries = Summaries(queue, dead_letters, topic, self._oldest())

        self._moving = queue.background_work("moving results", self._run)
        self._share = Share(self._logs.transit.answers)
        """For the unmoved results, so that all queues together hand out fewer jobs while there are many."""
        self._has_moved: asyncio.Event | None = None
        """Exists only while somebody waits for the next move."""
        queue.owner.after(Finished, self._start)
        self._start()

    def close(self) -> None:
        """Stop counting the queue's activity, and release the memory that was reserved for unmoved results."""
        self.summaries.activity.close()
        self._share.release()

    async def wait_for_move(self) -> None:
        """Wait until the records of the jobs that have just ended are in the topic, but only for a moment."""
        newest = next(reversed(self._state.unmoved_results.values()), None)
        with suppress(TimeoutError):
            async with asyncio.timeout(_MOVE_WAIT_S):
                # Results are moved in order, so it is enough to wait for the newest.
                while newest is not None and self._state.unmoved_results.get(newest.key) is newest:
                    self._has_moved = self._has_moved or asyncio.Event()
                    await self._has_moved.wait()

    def _start(self, _change: object = None) -> None:
        """Start to move results to their topic if any are waiting, and count the memory that they use meanwhile."""
        if self._state.unmoved_results and self._queue.closed is None:
            self._moving.start()
            # The reservation is raised only once the results have outgrown it by more than a small amount.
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
                async with self.lock:
                    pause_s = await self._move()
            except LogMQError as error:
                problem = f"results stay in the queue until they can be stored in {self._topic.name}: {error}"
                self._queue.report_problem(_PROBLEM, problem)
                self._give_up_records()
                # On a single broker the disk may be full, so let retention delete the jobs' messages.
                if self._logs.alone:
                    with suppress(LogMQError):
                        await self._messages.keep_copies()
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
        await self.summaries.note_gap()  # marks the records that an old release has stored without counting them
        await self._queue.log.flush()  # a result that a crash could undo must not replace that of a later attempt

        batches = await self._batches_of(chosen)
        # The queue of an event handler may only count its records, but results are always stored.
        kept = _with_results(batches) if self._topic.only_counts else batches
        stored = await self._append(kept) if kept else None
        counts = await self.summaries.add(batches, stored)

        # A result that a newer one has replaced meanwhile must not take that one with it.
        moved = [result for result in chosen if self._state.unmoved_results.get(result.key) is result]
        self._forget(moved, counts)
        # `JobMessages.keep_copies` has kept these for the records that could not be moved.
        if not has_more:
            self._queue.records.copies.clear()
        self.move_count += 1
        if self._has_moved is not None:
            self._has_moved.set()
            self._has_moved = None

        await self.summaries.tidy()
        await self._topic.close_full_block()
        quota_pause_s = self._charge(moved)
        return max(quota_pause_s, 0 if has_more else _GATHER_S)

    async def _append(self, batches: list[list[StoredEnd]]) -> Range:
        """Append batches of results to the results topic, and return the range of their offsets.

        The index, the range of duplicates and the listeners are told of them.
        """
        topic = await self._topic.open()
        partition = TopicPartition(topic.name, 0)
        batches_per_turn = ceil(len(batches) / _TURNS_PER_PHASE)
        appends = [_append_of(partition, batch) async for batch in in_turns(batches, batches_per_turn)]
        # Only the first call counts. It has to precede the first append since the load.
        self.duplicates.note_first_end(await self.summaries.find_end())
        await wait_for_capacity(self._logs.records)
        appended = all_stored(await self._logs.records.append(appends))

        index = self._topic.index_of(topic)
        uuids: list[str] = []
        for batch, append, stored in zip(batches, appends, appended, strict=True):
            has_duplicates = DUPLICATE_MARKER in bytes(append.data)
            self.duplicates.note_batch(stored.first_offset, len(batch), has_duplicates=has_duplicates)
            keys = list(map(StoredEnd.keys, batch))
            index.add(stored.first_offset, keys)
            uuids += [uuid for uuid, _ in keys if uuid]

        call_each(self.listeners, uuids)
        return Range(appended[0].first_offset, appended[-1].first_offset + len(batches[-1]))

    def _oldest(self) -> list[JobResult]:
        """The oldest results that have not been moved, as many as one move takes."""
        chosen = []
        size = count = 0
        for result in self._state.unmoved_results.values():
            chosen.append(result)
            size += result.size
            # A result without a record has no `end`. Jobs that were cancelled together share one `end`.
            count += 1 if result.end is None else len(result.end.offsets)
            if size >= _MOVE_SIZE or count >= _MOVE_COUNT:
                break
        return chosen

    async def _batches_of(self, results: list[JobResult]) -> list[list[StoredEnd]]:
        """Complete results with what the messages of their jobs say, and divide the wanted ones into batches.

        For a provisional record, the message is also remembered until the job's run is reported.
        """
        batches: list[list[StoredEnd]] = []
        size = 0
        count_per_turn = max(BATCH_COUNT, len(results) // _TURNS_PER_PHASE)
        for start in range(0, len(results), count_per_turn):
            some = results[start : start + count_per_turn]
            messages = await self._messages.read(some)
            expects_reports = any(map(attrgetter("expects_report"), messages.values()))
            for result in some:
                # Jobs that were cancelled together share one result, so each counts with its share of the size.
                end_size = result.size if result.end is None else result.size // len(result.end.offsets)
                for end in ends_of(result, messages):
                    if not self._topic.is_wanted(end):
                        continue
                    needs_new_batch = not batches or size + end_size > BATCH_SIZE or len(batches[-1]) == BATCH_COUNT
                    if needs_new_batch:
                        batches.append([])
                        size = 0
                    batches[-1].append(end)
                    size += end_size
                    if expects_reports and end.is_provisional:
                        self._messages.expect_report(end, messages[end.id])
        return batches

    def _forget(self, results: list[JobResult], counts: SummaryUpdate) -> None:
        """Remove moved results from the queue's state, in one change with their counts for the summary."""
        keys = [result.key for result in results]
        self._messages.forget_reported(keys)
        self._queue.apply(ResultsMoved(self._state.number, keys, self.duplicates.start, counts))
        self._share.hold(self._state.unmoved_size)  # shrinks the reserved memory to what is still unmoved
        self._queue.wake()  # it hands out nothing while too much is unmoved

    def _give_up_records(self) -> None:
        """After a failed move, drop the oldest records without results if too much is unmoved, and report that.

        A queue hands out no jobs while it has `JOB_RESULTS_UNMOVED_SIZE` unmoved bytes. This aims at half of that.
        """
        excess = self._state.unmoved_size - JOB_RESULTS_UNMOVED_SIZE // 2
        dropped = []
        for result in self._state.unmoved_results.values():
            if excess <= 0:
                break
            if result.value is None:  # only a record, without a result
                dropped.append(result)
                excess -= result.size
        if dropped:
            self._forget(dropped, SummaryUpdate())
            problem = f"the records of some jobs were dropped, because they could not be stored in {self._topic.name}"
            self._queue.report_problem("records", problem)

    def _charge(self, results: list[JobResult]) -> float:
        """Charge results to the produce quotas of their workers. Returns the seconds until the debts are paid."""
        users = self._queue.context.users()
        sizes = Counter[str]()
        for result in results:
            if result.user and result.value is not None:
                sizes[result.user] += result.size
        if not users:
            return 0
        return max([users.charge_produce(user, size) for user, size in sizes.items()], default=0)


def _with_results(batches: list[list[StoredEnd]]) -> list[list[StoredEnd]]:
    """These batches without the records that have no result. A batch that is then empty is left out."""
    reduced = [[end for end in batch if end.result is not None] for batch in batches]
    return [batch for batch in reduced if batch]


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
    return Append(
        partition, data, starts=(0,), offsets=(0,), offset_count=count, timestamp_ms=max(times_ms), is_outcome=True
    )
