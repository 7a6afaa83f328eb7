"""The durable state of a queue, and the effect of each change on it. This module does no I/O and reads no clock.

Some moves of jobs are not stored, because they follow from the time and from the messages: from `delayed` to `ready`,
between `ready`, `blocked`, `paced`, `parked` and `unreadable`, and between a dead-letter topic and its `lost`
counterpart. A parked job that has given up its place is stored as gated, and moves from there to `parked`.

In the methods, `index` is the number of a partition, and `jobs` is that partition's `PartitionState`.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping

from msgspec.structs import replace

from logmq.broker.queues.state.bundle_places import replace_places
from logmq.broker.queues.state.changes import (
    AttemptsEnded,
    BundlesNoted,
    Buried,
    Change,
    Created,
    ErrorsKept,
    FactsSet,
    Failed,
    Finished,
    Indexed,
    KeysPaused,
    LettersCopied,
    Locked,
    MessagesCopied,
    MessagesRead,
    Moving,
    PartitionNote,
    Paused,
    Purged,
    QueueNote,
    RequestsAnswered,
    Requeued,
    ResultsMoved,
    Searched,
    SettingsCopied,
    SnoozesKept,
    Sought,
    TreesExpired,
    TreesSet,
    Upgraded,
)
from logmq.broker.queues.state.dedup_ids import DedupIds
from logmq.broker.queues.state.job_list import NEVER, Columns, packed_offsets
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.stored_limits import SHORT_FORM_FACTS, add_stored_limits
from logmq.broker.queues.state.stored_spellings import adopt_usual_keys
from logmq.broker.queues.state.summary import Summary, SummaryUpdate
from logmq.broker.queues.state.trees import QueueTrees, Tally
from logmq.broker.queues.state.values import (
    Block,
    Destination,
    Ending,
    JobEnd,
    JobResult,
    Lock,
    Move,
    Place,
    Range,
    SettingsCopy,
)
from logmq.limits import JOB_ENDINGS_KEPT_MAX, JOB_ERRORS_KEPT_MAX, JOB_SNOOZE_REASONS_KEPT_MAX
from logmq.wire.jobs import JobId

_RESULTS_MAX = 100
"""How many answers `QueueState.results` keeps."""
_TOKEN_RANGES_MAX = 32
"""A queue starts a new range each time it is loaded."""


class QueueState:
    """The unfinished jobs of one queue, and everything else about the queue that is stored in the state log."""

    def __init__(self, created: Created) -> None:
        self.number = created.queue
        """Names the queue in the rows of its state log."""
        self.group = created.group
        self.topic = created.topic
        self.topic_id = created.topic_id
        self.version = created.version
        """Grows when the queue is created or its offsets are set. An older one than the registry's is out of date."""

        self.partitions: defaultdict[int, PartitionState] = defaultdict(PartitionState)
        self.occupied: dict[int, PartitionState] = {}
        """The partitions that may have waiting, running or failed jobs, in no order. A wide topic has few of them."""
        self.dedup_ids = DedupIds()
        self.trees = QueueTrees()

        self.is_paused = False
        self.key_pauses: dict[int, int] = {}
        """By the hash of a limit's key, the end of the pause that a job of this queue has asked for."""
        self.last_start_ms = created.last_start_ms
        """When it last handed out a job."""
        self.upgraded_ms = created.upgraded_ms
        """When a release from 0.15 on first loaded the queue. `Created` explains the values None and 0."""
        self.has_priorities = False
        """Whether any job has had a priority since the queue was loaded."""
        self.has_turns = False
        """Whether any job has had a limit since then. Such jobs take turns (level.py)."""
        self.move: Move | None = None
        """The batch of dead letters that is being appended to their topic, if any."""
        self.settings: SettingsCopy | None = None
        """A copy of the group's settings, in case the broker's metadata is lost."""

        self.tokens = list(created.tokens)
        """The tokens of its recent locks, in ranges. A receipt with another may be for a message that was lost."""
        self.endings: OrderedDict[tuple[int, int], Ending] = OrderedDict()
        """The attempts that failed last, by token and offset. They tell a repeated acknowledgement from a late one."""
        self.results: dict[str, int] = {}
        """How many jobs the last requests have retried or cancelled, by request id. These are no results of jobs."""
        self.errors: dict[JobId, str] = {}
        """Why the last attempt failed, for the jobs that failed most recently."""
        self.snooze_reasons: OrderedDict[JobId, str] = OrderedDict()
        """The reasons that workers gave, for the jobs that were snoozed most recently and have not started since."""

        self.unmoved_results: dict[bytes, JobResult] = {}
        """The results that have yet to move to the results topic, by key, oldest first."""
        self.unmoved_size = 0
        """About how many bytes those take."""
        self.duplicates_start = 0
        """An offset in the results topic before which no record of a duplicate has to be kept."""
        self.blocks: dict[int, list[Block]] = {}
        """The index that finds jobs by uuid or id: the blocks of each `Block.log`, in ascending order."""
        self.summary = Summary()

        self.bundles_end = 0
        """The offset in the topic of bundles up to which the state knows every bundle. A load reads the others."""
        self.outdated_bundles_end = 0
        """The bundles before this offset may have deleted messages, and so are replaced before they expire."""

    def result_key(self, id: JobId) -> bytes:
        """The key of a job's result in the results topic: the job's id and the queue's version.

        In another version of the queue, the same id may be another job, or a job that runs again.
        """
        return self.result_keys(id.partition, [id.offset])[0]

    def result_keys(self, index: int, offsets: Iterable[int]) -> list[bytes]:
        """The `result_key` of each of these jobs of a partition, such as `b"0-17@<version>"`."""
        template = b"%d-%%d@%d" % (index, self.version)  # leaves one %d for the offset
        return [template % offset for offset in offsets]

    def end_keys(self, id: JobId) -> tuple[bytes, bytes]:
        """The two keys that a job's last record may have: if the job ends with a result, and if it ends without one."""
        key = self.result_key(id)
        return key, key + b"!"

    def unrecorded_starts(
        self, except_for: Container[Place] = (), copied_ends: Mapping[int, int] | None = None
    ) -> dict[int, int]:
        """For each partition, the offset of the first job that has no record in the results topic yet.

        That is the first unfinished or unread job, or an earlier job whose record is still in `unmoved_results`. The
        unmoved records of the jobs in `except_for` are ignored, and so are the jobs before `copied_ends`.
        """
        ends = copied_ends or {}
        starts = {index: jobs.start_offset(ends.get(index, 0)) for index, jobs in self.partitions.items()}
        for record in self.unmoved_records():
            index = record.partition
            offset = record.offsets[0]  # the first of the jobs that share this record
            if offset < (end := ends.get(index, 0)):
                offset = next((one for one in record.offsets if one >= end), NEVER)
            if offset < starts.get(index, 0) and (index, offset) not in except_for:
                starts[index] = offset
        return starts

    def unmoved_records(self) -> Iterator[JobEnd]:
        """The records that have yet to be completed from the messages of their jobs.

        A worker's report of a run is not among them, since that job has had a record since its acknowledgement.
        """
        records = (unmoved.end for unmoved in self.unmoved_results.values())
        return (record for record in records if record is not None and record.reported_finish_ms is None)

    def cursor_of(self, index: int) -> int:
        """The offset from which a partition has not been read."""
        return self.partitions[index].cursor

    def is_running(self, id: JobId, token: int) -> bool:
        """Whether the lock with this token holds a job."""
        lock = self.partitions[id.partition].running.get(id.offset)
        return lock is not None and lock.token == token

    def has_had_token(self, token: int) -> bool:
        """Whether this queue has issued a lock with this token, as far as it remembers."""
        return any(start <= token < end for start, end in self.tokens)

    def locks(self) -> list[Lock]:
        """The locks that hold jobs, in all partitions."""
        return [lock for _, jobs in sorted(self.occupied.items()) for lock in jobs.locks()]

    def tidy_occupied(self) -> None:
        """Drop the partitions from `occupied` that have no jobs left. No change but `Finished` does so itself."""
        for index in [index for index, jobs in self.occupied.items() if not jobs.is_occupied]:
            del self.occupied[index]

    def uses(self, topic: str) -> bool:
        """Whether the queue's jobs or any of its dead letters are in this topic."""
        if topic == self.topic:
            return True
        return any(destination.topic == topic for jobs in self.partitions.values() for destination in jobs.buried)

    def is_moving(self, index: int, offset: int) -> bool:
        """Whether a job is in the batch that is on its way to the dead-letter topic."""
        return self.move is not None and self.move.partition == index and offset in self.move.offsets

    def apply(self, change: Change) -> None:
        """Apply one change to the queue's state in memory, both while the queue runs and while it is loaded.

        A change that may give a partition jobs also enters that partition in `occupied`.
        """
        match change:
            case Locked():
                lock = change.lock
                jobs = self.occupied[lock.partition] = self.partitions[lock.partition]
                jobs.take_out(list(lock.attempts))  # its keys are the offsets of the lock's jobs
                self._add_lock(jobs, lock)
                if self.snooze_reasons:
                    self._forget_snoozes(lock.partition, lock.attempts)
            case Finished():
                self._finish(self.partitions[change.partition], change)
            case MessagesRead():
                jobs = self.occupied[change.partition] = self.partitions[change.partition]
                self._add_jobs(jobs, change)
            case Requeued():
                jobs = self.occupied[change.partition] = self.partitions[change.partition]
                self._requeue(jobs, change)
            case Failed():
                jobs = self.occupied[change.partition] = self.partitions[change.partition]
                self._fail(jobs, change)
            case Moving():
                self.move = change.move
            case Buried():
                jobs = self.occupied[change.partition] = self.partitions[change.partition]
                self._bury(jobs, change)
            case Purged():
                self._purge(self.partitions[change.partition], change)
            case Sought():
                self._seek(self.partitions[change.partition], change)
            case PartitionNote():
                self._apply_partition_note(self.partitions[change.partition], change)
            case QueueNote():
                self._note(change)

    def _apply_partition_note(self, jobs: PartitionState, change: PartitionNote) -> None:
        """Apply a change that moves no job: failed attempts, facts, a search for priorities, or copies."""
        match change:
            case AttemptsEnded():
                self._add_endings(change.endings)
            case FactsSet():
                self._set_facts(jobs, change)
            case Searched():
                jobs.update_zones(change.zones)
            case LettersCopied():
                self._refer_to_copies(jobs, *change.letters)
            case MessagesCopied():
                jobs.bundles = replace_places(jobs.bundles, change.replaced, change.bundles)
                jobs.copied_end = change.copied_end

    def _refer_to_copies(self, jobs: PartitionState, destination: Destination, copies: dict[int, int]) -> None:
        """Update the offsets of the dead letters of buried and revived jobs, after those letters have been copied.

        `copies` has the offset of each copy in `destination`, by the offset of its job. Jobs that no longer have a
        letter there are skipped.
        """
        for by_destination in (jobs.buried, jobs.revived):
            if (letters := by_destination.get(destination)) is not None:
                old_entries = letters.get_many(sorted(copies)).entries()
                letters.update(Columns.of((offset, copies[offset], attempts) for offset, _, attempts in old_entries))

    def _note(self, change: QueueNote) -> None:
        """Apply a change that concerns the queue as a whole, such as a pause or a move of results."""
        match change:
            case Paused():
                self.is_paused = change.is_paused
            case KeysPaused():
                self._set_key_pauses(change.ends_ms)
            case Upgraded():
                self.upgraded_ms = change.time_ms
            case SettingsCopied():
                self.settings = change.settings
            case RequestsAnswered():
                # Remember the answers to the latest requests to retry or cancel jobs, which are kept in `results`.
                answers = list((self.results | change.counts).items())
                self.results = dict(answers[-_RESULTS_MAX:])
            case ResultsMoved():
                self._note_moved(change)
            case Indexed():
                for block in change.blocks:
                    self._add_block(block)
            case TreesSet() | TreesExpired():
                self.trees.apply(change)
            case ErrorsKept():
                self._note_errors(change.errors)
            case SnoozesKept():
                self._note_snoozes(change.reasons)
            case BundlesNoted():
                self.bundles_end = change.bundles_end
                self.outdated_bundles_end = change.outdated_bundles_end

    def _set_key_pauses(self, ends_ms: dict[int, int]) -> None:
        """Note until when some keys are paused. The end 0 removes a pause."""
        for key, end_ms in ends_ms.items():
            if end_ms:
                self.key_pauses[key] = end_ms
            else:
                self.key_pauses.pop(key, None)

    def _add_lock(self, jobs: PartitionState, lock: Lock) -> None:
        """Mark the jobs of a lock as running, and remember that the lock's token has been used."""
        # The keys of `lock.attempts` are the offsets of the lock's jobs.
        jobs.running.update(dict.fromkeys(lock.attempts, lock))
        if self.tokens and self.tokens[-1].end == lock.token:  # usually the token just extends the newest range
            self.tokens[-1] = Range(self.tokens[-1].start, lock.token + 1)
        elif not self.has_had_token(lock.token):  # a lock that is changed has its old token
            self.tokens = [*self._tokens_to_keep(), Range(lock.token, lock.token + 1)]
        if lock.started_ms > self.last_start_ms:  # noqa: PLR1730 - max() takes longer
            self.last_start_ms = lock.started_ms

    def _tokens_to_keep(self) -> list[Range]:
        """The ranges of used tokens to keep when a new range begins: the newest, and older ones with running jobs.

        If the range of a running job were dropped, the next load would add that job's token as a new range, and push a
        newer range out.
        """
        newest_count = _TOKEN_RANGES_MAX - 1
        old = self.tokens[:-newest_count]
        in_use = [tokens for tokens in old if any(tokens.start <= lock.token < tokens.end for lock in self.locks())]
        return [*in_use, *self.tokens[-newest_count:]]

    def _requeue(self, jobs: PartitionState, change: Requeued) -> None:
        """Make jobs wait again as ready, delayed or gated, and note the error or the reason for their snooze.

        If failed jobs are retried before their dead letters are stored, their trees count them as unfinished again.
        """
        requeued = Columns.unpack(change.jobs)
        if jobs.failed and jobs.members.count:  # only then can any of them be a failed member of a tree
            self.trees.count_retried(Tally.of(jobs, requeued.offsets.tolist()))
        jobs.take_out(requeued.offsets.tolist())
        if change.is_gated:
            jobs.gated.add(requeued)
        elif change.is_delayed:
            jobs.delayed.add(requeued)
        else:
            jobs.ready.add(requeued)

        if change.error is not None:
            for offset in requeued.offsets[-JOB_ERRORS_KEPT_MAX:]:  # earlier ones would be forgotten at once
                self._note_error(JobId(change.partition, offset), change.error)
        if change.snooze_reason:
            for offset in requeued.offsets[-JOB_SNOOZE_REASONS_KEPT_MAX:]:
                self._note_snooze(JobId(change.partition, offset), change.snooze_reason)

    def _add_jobs(self, jobs: PartitionState, change: MessagesRead) -> None:
        """Move a partition's cursor past newly read messages, and enter their jobs as ready, delayed, gated or failed.

        This also notes the jobs' priorities and trees, drops the jobs that were cancelled while unread, and remembers
        the deduplication ids.
        """
        jobs.cursor = change.cursor
        if change.gaps is not None:
            jobs.gaps = change.gaps
        jobs.anchors = change.anchors or jobs.anchors
        if jobs.zones:
            jobs.update_zones()  # cuts off the messages that have just been read

        if change.priorities:  # before the jobs, since `ready` sorts each job by its priority
            self._rank(jobs)
            jobs.priorities.add(Columns.unpack(change.priorities))
        if change.ready:
            jobs.ready.add_packed(change.ready)
        if change.delayed:
            jobs.delayed.add_packed(change.delayed)
        if change.gated or change.conditional or change.deadlines:
            _add_conditions(jobs, change)
        if change.failed:
            jobs.failed.update(change.failed)
        if change.new_members:
            self.trees.add_members(jobs, change)
        if jobs.cancelled.count:
            self._drop_cancelled(jobs, change)

        if change.dedup_ids:
            self.dedup_ids.update(change.dedup_ids, change.dedup_jobs)
        if change.tree_ids:
            self.trees.add_ids(change.tree_ids)

    def _drop_cancelled(self, jobs: PartitionState, change: MessagesRead) -> None:
        """Remove the newly read jobs that were cancelled while unread, and count them as cancelled in their trees.

        `jobs.cancelled` lists only unread messages, so its entries before the cursor are removed too.
        """
        if change.ready or change.delayed or change.failed:  # otherwise the change has added no job
            offsets = jobs.cancelled.offsets_in(0, jobs.cursor)
            self.trees.count_finished(Tally.of(jobs, offsets), "cancelled")
            jobs.forget(offsets)
        jobs.cancelled.remove_range(0, jobs.cursor)

    def _fail(self, jobs: PartitionState, change: Failed) -> None:
        """Let jobs wait for their move to the dead-letter topic, and count those that are members of trees."""
        if jobs.members.count:  # some job of the partition is a member of a tree
            self.trees.count_failed(Tally.of(jobs, list(change.failures)))
        jobs.fail(change.failures)

    def _set_facts(self, jobs: PartitionState, change: FactsSet) -> None:
        """Set facts about jobs, such as their deadlines, from the packed lists in a change.

        Facts from earlier releases are converted. If the facts affect the order of ready jobs, `ready` becomes a
        `RankedList`.
        """
        computed_headers = change.facts.get("computed_headers")
        # A worker has computed the keys of these jobs. The gate may have cleared them as jobs without keys, so they
        # have to be cleared again.
        if isinstance(computed_headers, dict):
            jobs.cleared.remove(sorted(computed_headers))
        for name, packed in change.facts.items():
            jobs.fact(name).update_packed(packed)

        # Releases up to 0.15 store a second spelling of exclusive keys in the fact `lines`.
        if jobs.lines.count:
            adopt_usual_keys(jobs)
        # Release 0.14 stores no names of limits. Its limits are worked out from the facts in `SHORT_FORM_FACTS`.
        if "limit_names" not in change.facts:
            for packed in filter(None, map(change.facts.get, SHORT_FORM_FACTS)):
                assert isinstance(packed, bytes)
                add_stored_limits(jobs, packed_offsets(packed))

        if jobs.dead_priorities.count:  # buried jobs with priorities may be retried, and `ready` must sort them then
            self._rank(jobs)
        if jobs.limit_keys.count:  # jobs with limits take turns, which only a `RankedList` can do
            self.has_turns = True
            jobs.rank()

    def _add_endings(self, endings: list[Ending]) -> None:
        """Remember how attempts have failed, and forget the oldest beyond `JOB_ENDINGS_KEPT_MAX`."""
        for ending in endings:
            self.endings[ending.token, ending.offset] = ending
            if len(self.endings) > JOB_ENDINGS_KEPT_MAX:
                self.endings.popitem(last=False)

    def _add_block(self, block: Block) -> None:
        """Append a block, which describes a range of messages, to the job index of its log.

        The last blocks are dropped first if they reach beyond its start, or are of another generation, in which the
        same offsets stood for other messages.
        """
        blocks = self.blocks.setdefault(block.log, [])
        while blocks and (blocks[-1].generation != block.generation or blocks[-1].end > block.start):
            blocks.pop()
        blocks.append(block)

    def _add_results(self, results: list[JobResult]) -> None:
        """Keep results and records until they are moved to their topic. Each replaces an earlier one with its key."""
        for result in results:
            if result.key in self.unmoved_results:
                self._forget_results([result.key])  # corrects the size, and lets the new one go to the end
            self.unmoved_results[result.key] = result
            self.unmoved_size += result.size

    def _note_moved(self, change: ResultsMoved) -> None:
        """Forget the results that have been moved to their topic, and add their counts to the summary."""
        self._forget_results(change.keys)
        if change.duplicates_start is not None:
            self.duplicates_start = change.duplicates_start
        if change.summary is not None:
            self._update_summary(change.summary)
        elif change.keys:  # an earlier release has moved these results without counting them
            self.summary.coverage = replace(self.summary.coverage, is_outdated=True)

    def _update_summary(self, update: SummaryUpdate) -> None:
        """Apply an update to the summary, and to the kinds of failure that are kept for single jobs."""
        self.summary.apply(update)
        for index, fate, packed in update.jobs:
            self.partitions[index].failure_kinds[fate].update_packed(packed)
        for index, offsets in update.expired:
            self.partitions[index].finished_kinds.remove(offsets)

    def _forget_results(self, keys: list[bytes]) -> None:
        """Remove the unmoved results with these keys, if the queue has them."""
        for key in keys:
            if (result := self.unmoved_results.pop(key, None)) is not None:
                self.unmoved_size -= result.size

    def _rank(self, jobs: PartitionState) -> None:
        """Keep the ready jobs of a partition by priority from now on."""
        self.has_priorities = True
        jobs.rank()

    def _note_errors(self, errors: Iterable[tuple[JobId, str]]) -> None:
        """Remember the last error of each of some jobs."""
        for id, error in errors:
            self._note_error(id, error)

    def _note_error(self, id: JobId, error: str) -> None:
        """Remember why a job's last attempt has failed, and forget the oldest error beyond `JOB_ERRORS_KEPT_MAX`."""
        self.errors.pop(id, None)  # so that the job moves to the end, as the newest
        self.errors[id] = error
        if len(self.errors) > JOB_ERRORS_KEPT_MAX:
            del self.errors[next(iter(self.errors))]

    def _note_snoozes(self, reasons: Iterable[tuple[JobId, str]]) -> None:
        """Remember why each of some jobs was snoozed."""
        for id, reason in reasons:
            self._note_snooze(id, reason)

    def _note_snooze(self, id: JobId, reason: str) -> None:
        """Remember why a job was snoozed, and forget the oldest reason beyond `JOB_SNOOZE_REASONS_KEPT_MAX`."""
        self.snooze_reasons[id] = reason
        if len(self.snooze_reasons) > JOB_SNOOZE_REASONS_KEPT_MAX:
            self.snooze_reasons.popitem(last=False)

    def _forget_snoozes(self, index: int, offsets: Iterable[int]) -> None:
        """Forget why these jobs of a partition were snoozed."""
        for offset in offsets:
            self.snooze_reasons.pop(JobId(index, offset), None)

    def _finish(self, jobs: PartitionState, change: Finished) -> None:
        """Remove finished jobs, count them in their trees, and keep their results and records until those are moved.

        Jobs at or after the cursor have not been read yet. They go to `cancelled`, so that they are dropped when read.
        """
        offsets = change.offsets
        if self.snooze_reasons:
            self._forget_snoozes(change.partition, offsets)
        if change.result is not None:
            self._add_results([change.result])
        if change.records:
            self._add_results(change.records)

        if jobs.members.count or jobs.dead_members.count:  # some job, buried or not, is a member of a tree
            self.trees.count_finished(Tally.of(jobs, offsets), change.outcome)
        jobs.forget(offsets)
        if offsets and offsets[-1] >= jobs.cursor:  # unread jobs come last
            unread = Columns()
            unread.append_run([offset for offset in offsets if offset >= jobs.cursor], 0)  # `cancelled` uses no values
            jobs.cancelled.add(unread)
        # Stop listing a partition that has no jobs left. The last such partition stays until the next `tidy_occupied`.
        if len(self.occupied) > 1 and not jobs.is_occupied:
            self.occupied.pop(change.partition, None)

    def _bury(self, jobs: PartitionState, change: Buried) -> None:
        """Note where the dead letters of failed jobs are, which ends the move of those letters.

        With `change.is_revived`, the jobs have been retried instead. Their letters are noted in `revived`, and the jobs
        wait again.
        """
        letters = Columns.unpack(change.jobs)
        if not change.is_revived:
            jobs.bury(letters, change.destination)
            self.move = None
            return

        jobs.revived[change.destination].add(letters)
        if change.time_ms is not None:  # None in a snapshot, whose other rows restore the revived jobs
            self.trees.count_retried(Tally.of(jobs, letters.offsets.tolist()))
            jobs.revive(letters.offsets.tolist(), change.time_ms)

    def _purge(self, jobs: PartitionState, change: Purged) -> None:
        """Drop a partition's waiting jobs and gaps before `change.end`. Their trees count those jobs as cancelled."""
        # The members of trees are counted before and after, and the difference is those that were dropped.
        members_before = Tally.of_range(jobs)
        jobs.forget_waiting(0, change.end)
        dropped = members_before.without(Tally.of_range(jobs))
        self.trees.count_finished(dropped, "cancelled")

        self._forget_snoozes(change.partition, [id.offset for id in self.snooze_reasons if id.offset < change.end])
        jobs.gaps = jobs.gaps_without(0, change.end)
        jobs.update_zones()  # cuts off the gaps that have just been dropped

    def _seek(self, jobs: PartitionState, change: Sought) -> None:
        """Set a partition's cursor, and forget the jobs from there on, whose messages are then read as new jobs.

        In an ordinary seek, the waiting and running jobs before the cursor are dropped too. With `keeps_earlier`, the
        messages from the cursor on have been lost, and the earlier jobs stay, as they do with `keeps_copied`.

        No bundle is dropped. The copies from the cursor on stand in for the messages that the topic no longer has.
        """
        keeps_earlier = change.keeps_earlier or change.keeps_copied
        drop_from = change.offset if keeps_earlier else 0  # the first job that may be dropped
        self._drop_jobs(jobs, change, drop_from)
        self._forget_reasons(change.partition, drop_from)

        move = self.move
        # A move of dead letters is given up if any of its jobs has just been dropped.
        if move is not None and move.partition == change.partition and move.offsets[-1] >= change.offset:
            self.move = None
        # If the cursor goes back, the same offsets get new jobs. The tokens and failed attempts of the old jobs are
        # forgotten, so that a late acknowledgement cannot apply to a new job.
        if change.offset < jobs.cursor:
            self.dedup_ids = DedupIds()  # otherwise messages that are read again would be duplicates of themselves
            self.trees.dedup_ids.clear()
            self.tokens = []
            self.endings.clear()

        jobs.gaps = jobs.gaps_without(drop_from, NEVER)
        jobs.anchors = [anchor for anchor in jobs.anchors if anchor.offset < change.offset]
        jobs.cursor = change.offset
        jobs.copied_end = min(jobs.copied_end, change.offset)  # the jobs that had finished have no copies
        jobs.zones = []  # the unread messages are searched for priorities again
        self.version = change.version

    def _drop_jobs(self, jobs: PartitionState, change: Sought, start: int) -> None:
        """For a seek, drop the waiting and running jobs from `start` on, and the failed ones from the new cursor on.

        Trees stop counting the members that will be read again, and count the other dropped members as cancelled.
        """
        # Members before the new cursor are not read again. With `keeps_earlier`, no member is read again, since the
        # later messages are lost.
        not_read_again = Tally.of_range(jobs, NEVER if change.keeps_earlier else change.offset)
        read_again = Tally.of_range(jobs).without(not_read_again)
        self.trees.uncount(read_again)

        jobs.take_out([offset for offset in jobs.running if offset >= start])
        jobs.take_out([offset for offset in jobs.failed if offset >= change.offset])
        # These have the unread jobs that were cancelled, the recent cancellations, and the letters of revived jobs.
        for job_list in (jobs.cancelled, jobs.cancellations, *jobs.revived.values()):
            job_list.remove_range(start)
        jobs.forget_buried(change.offset)
        jobs.forget_waiting(start, NEVER)

        # Of the members that are not read again, those that the partition no longer has were dropped.
        dropped = not_read_again.without(Tally.of_range(jobs))
        self.trees.count_finished(dropped, "cancelled")

    def _forget_reasons(self, index: int, start: int) -> None:
        """Forget the errors and the reasons for snoozes of a partition's jobs, from the offset `start` on."""
        self.errors = {id: error for id, error in self.errors.items() if id.partition != index or id.offset < start}
        self._forget_snoozes(index, [id.offset for id in self.snooze_reasons if id.offset >= start])


def _add_conditions(jobs: PartitionState, change: MessagesRead) -> None:
    """Move the newly read jobs that wait for other jobs from `delayed` to `gated`. Note conditions and deadlines."""
    jobs.gated.add(jobs.delayed.pop(change.gated))
    jobs.conditional.add(Columns.unpack(change.conditional))
    jobs.deadlines.update_packed(change.deadlines)
