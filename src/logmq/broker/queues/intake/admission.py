"""Enters the messages that a queue has read as jobs: each is ready, delayed, gated, malformed or a duplicate.

`ids` is the `Deduplication` of one step of reading. It collects the new ids in `times_ms`, or for members of trees in
`tree_ids`. Its `originals` have the offset of each duplicate, with the job that the duplicate repeats.
"""

from msgspec.structs import replace

from logmq.broker.queues.core.key_order import KeyOrder, Keys
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.deduplication import Deduplication, forms_of
from logmq.broker.queues.intake.new_jobs import NewJobs
from logmq.broker.queues.messages.scanning import Found, KeyedRun, Message, Run
from logmq.broker.queues.state.changes import MessagesRead
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import Failure, JobResult
from logmq.errors import UnreadableBatch
from logmq.wire.jobs import JobId

_LAST_JOBS_COUNT = 500
"""So many of a partition's newest gated jobs are searched by `_last_due_ms`."""
_CLOCK_ERROR_MAX_MS = 3_600_000
"""How far a timestamp may be ahead. The broker corrects only those of messages with a deduplication id."""


def _last_due_ms(jobs: PartitionState, queue: Queue) -> int:
    """The latest due time that has passed among the newest gated jobs of a partition; 0 if there is none.

    After a load, this restores `NewJobs.exclusive_ms`, which is not stored.
    """
    now_ms = queue.context.clock.now_ms()
    newest_first = jobs.gated.offsets_before(jobs.cursor, _LAST_JOBS_COUNT)
    last = jobs.gated.get_many(newest_first[::-1])
    return max([due_ms for due_ms in last.values if due_ms <= now_ms], default=0)


class Admission:
    """Decides what becomes of each new message, and stores that. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self.has_gated = False
        """Whether it has given jobs to the gate since the intake last waited for that."""

        # What the broker knows about when messages have arrived. Their timestamps are chosen by their producers.
        self.arrived_ms: dict[int, int] = {}
        """For each partition, when it was last read to its end. Its unread messages have arrived since then."""
        self.idle_ms = 0
        """A time at which all partitions had been read to their ends. coordination/roster.py sets it."""
        self.read_ms: dict[int, int] = {}
        """For each partition, a time before which its unread messages cannot have arrived. Unlike `arrived_ms`, it
        also advances within a backlog, so that old deduplication ids can be forgotten."""
        self._exclusive_ms = {index: _last_due_ms(jobs, queue) for index, jobs in queue.state.partitions.items()}
        """For each partition, when its last job with an exclusive key or a limit has arrived."""

        self._queue = queue
        self._state = queue.state
        self._clock = queue.context.clock

    def enter(self, change: MessagesRead, found: list[Found], *, is_in_turn: bool) -> None:
        """Enter the messages that were `found` in a partition as jobs, and move the cursor as `change` says.

        Each message becomes a ready, delayed, gated or failed job, or ends at once as a duplicate. `is_in_turn` is
        False if earlier messages of the partition were skipped for these.
        """
        index = change.partition
        now_ms = self._clock.now_ms()
        state = self._state
        new = NewJobs(self._exclusive_ms.get(index, 0))
        ids = Deduplication(index, state.dedup_ids, self._queue.settings.dedup_window_ms, state.trees.dedup_ids)
        # The change has `gaps` only if this read alters them. Without zones, a gap comes from damage, and its messages
        # may be of any age, unlike those at the cursor.
        was_damaged = change.gaps is not None and not self._state.partitions[index].zones
        earliest_ms = 0 if was_damaged else max(self.arrived_ms.get(index, 0), self.idle_ms)

        arrived_ms = earliest_ms
        for item in found:
            if isinstance(item, UnreadableBatch):
                new.failed[item.first_offset] = self._failure_of(index, item)
                continue
            # Producers choose their timestamps, so these count only within what the broker itself has seen.
            sent_ms = now_ms if item.time_ms < 0 else item.time_ms  # negative: it has no timestamp
            arrived_ms = min(now_ms, max(earliest_ms, sent_ms))
            if isinstance(item, KeyedRun):
                new.add_keyed(item, earliest_ms, now_ms)
            elif not isinstance(item, Message):  # a `Run` or a `RankedRun`
                new.add_run(item, arrived_ms)
            elif item.error:
                new.failed[item.first_offset] = Failure(0, item.error, now_ms)  # after 0 attempts
            elif item.dedup_id is None or not self._is_duplicate(item, ids, arrived_ms):
                new.add(item, arrived_ms, now_ms)
            else:
                new.note_duplicate(item)

        # `read_ms` lets old deduplication ids be forgotten. It stays if messages were skipped that may repeat such ids.
        # Messages with ids are never read before earlier ones with ids (lookahead.py).
        if is_in_turn or ids.times_ms:
            self.read_ms[index] = max(earliest_ms, ids.last_ms, arrived_ms - _CLOCK_ERROR_MAX_MS)
        orders = self._queue.chains.orders
        if orders is not None:
            self._join_chains(index, orders[index], new.messages, found)
        self._store(change, new, ids)

    def _is_duplicate(self, message: Message, ids: Deduplication, arrived_ms: int) -> bool:
        """Whether a message repeats a deduplication id: within its tree, or else within the queue's window."""
        assert message.dedup_id is not None
        # A broker of the last release may take the queue over, and would find only bare ids.
        is_bare = self._queue.context.logs.cluster.membership.has_previous_protocol
        forms = forms_of(message.dedup_id, None if is_bare else message.task_of_id)

        tree = message.conditions.tree
        if tree is not None and message.is_id_of_tree:
            return ids.is_duplicate_in_tree(message.first_offset, forms, tree.root)
        return ids.is_duplicate(message.first_offset, forms, arrived_ms)

    def _store(self, change: MessagesRead, new: NewJobs, ids: Deduplication) -> None:
        """Apply the change that enters the new jobs, tell the gate about them, and end the duplicates."""
        index = change.partition
        records: list[JobResult] = []
        has_dedup_ids = ids.times_ms or ids.tree_ids or ids.originals
        if has_dedup_ids:
            change, records = self._with_dedup_ids(change, ids)

        if new.members:  # the group's trees must listen before the change is applied
            self._queue.trees.follow(self._queue)
        self._queue.apply(new.added_to(change))
        if new.gated.offsets:  # the gate gets their decoded conditions, and so need not read their messages again
            self._queue.gate.describe(self._queue, index, new.messages, new.keyed_runs)
        if ids.originals:
            self._queue.outcomes.finish(index, list(ids.originals), records, "duplicate")
        self._exclusive_ms[index] = new.exclusive_ms
        self.has_gated |= bool(new.gated.offsets)
        if new.failed:
            first_failed = min(new.failed)
            self.report_malformed(index, first_failed, new.failed[first_failed].reason)

    def _with_dedup_ids(self, change: MessagesRead, ids: Deduplication) -> tuple[MessagesRead, list[JobResult]]:
        """Add the new deduplication ids to a change. Returns that change, and a record for each duplicate.

        Each record names the first job with the same id. There are no records unless the queue keeps them.
        """
        with_ids = replace(change, dedup_ids=ids.times_ms, tree_ids=ids.tree_ids)
        if not self._queue.settings.keeps_records:
            return with_ids, []

        with_ids = replace(with_ids, dedup_jobs=list(ids.jobs.values()))
        return with_ids, self._queue.records.of_duplicates(change.partition, ids.originals)

    def _join_chains(self, index: int, order: KeyOrder, messages: list[Message], found: list[Found]) -> None:
        """In a queue that runs keys in order, put each new job behind the earlier jobs with the same key.

        `messages` has the single messages that have become jobs, and the runs are taken from `found`. Jobs that were
        cancelled while they were unread are left out.
        """
        jobs = self._state.partitions[index]
        of_messages = {message.first_offset: message.key for message in messages}
        of_runs: Keys = {}
        for item in found:
            if isinstance(item, Run):
                of_runs.update(zip(item.offsets, item.keys, strict=False))  # a plain topic's runs have no keys

        for keys in filter(None, (of_messages, of_runs)):
            if jobs.cancelled.count:
                for offset in list(filter(jobs.cancelled.get, keys)):
                    del keys[offset]
            order.add(keys, jobs.running.keys())

    def _failure_of(self, index: int, batch: UnreadableBatch) -> Failure:
        """Return the failure for the first message of an unreadable batch, and report the other messages as lost.

        One failed job stands for the whole batch, since a few bytes can claim to be billions of messages.
        """
        other_count = batch.next_offset - batch.first_offset - 1
        if other_count:
            self.report_lost(other_count, f"in partition {index}, {batch}")
        return Failure(0, str(batch), self._clock.now_ms())

    def report_lost(self, count: int, cause: str) -> None:
        """Report jobs that cannot be handed out because their messages are gone."""
        self._queue.counters.lost += count
        self._queue.report_problem("messages", f"the messages of up to {count} jobs are deleted or unreadable: {cause}")

    def report_malformed(self, index: int, offset: int, reason: str) -> None:
        """Report a problem for the first job with a malformed message, if the queue has no dead-letter topic.

        Such a job would otherwise be discarded without a trace.
        """
        if "malformed" not in self._queue.problems and not self._queue.settings.dead_letter_topic:
            problem = f"jobs with malformed messages are discarded, starting with {JobId(index, offset)}: {reason}"
            self._queue.report_problem("malformed", problem)
