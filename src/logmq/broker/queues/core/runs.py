"""Saves the bookmarks of a queue's jobs, counts their runs, and tells which jobs advance and which get nowhere.

A *run* is each time that a worker starts a job. A *return* is a run that uses no attempt: a snooze or an interruption.
A job *advances*, or makes *progress*, when it changes its bookmark. It is *stalled* after many returns without
progress. A *bookmark* is what a running job saves in order to resume there; `sequence` numbers the saves of one run.

The facts `returns` and `setbacks` have several counters for each job. `of` unpacks them, and `entry` packs them again.
`setbacks` counts a job's `crashes`, and in `survived` those of them after which a run has ended by itself.
"""

from collections import defaultdict
from collections.abc import Iterable
from itertools import filterfalse, islice
from typing import NamedTuple

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.changes import FactsSet
from logmq.broker.queues.state.job_list import Columns
from logmq.broker.queues.state.runs import Bookmark, Returns
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Lock
from logmq.errors import InvalidJobRequest, Throttled
from logmq.limits import JOB_STALLED_RETURNS, QUEUE_BOOKMARKS_SIZE_MAX, STALLED_JOBS_MAX
from logmq.records.compression import CannotDecompress
from logmq.records.records import MalformedRecord
from logmq.wire.job_records import task_in
from logmq.wire.job_state import StalledTask
from logmq.wire.jobs import Ack, JobId, records_of
from logmq.wire.retries import forgiven_by_progress

_STALLED_TASKS_MAX = 20
_ADVANCING_JOBS_MAX = 1_000
"""In each partition, only so many of the jobs that have saved last count towards the health of their tasks."""


class AdvancingJob(NamedTuple):
    """A job that has changed its bookmark in its current attempt, or in the one before."""

    release: str | None
    """The version of the workers' code in which the job has failed, or else in which it runs."""
    has_failed: bool


class Runs:
    """The bookmarks and the returns of one queue. Not thread-safe."""

    def __init__(self, state: QueueState, owner: StateOwner, context: QueueContext) -> None:
        self._state = state
        self._apply = owner.apply
        self._context = context
        self._tasks: dict[JobId, str] = {}
        """The tasks of the jobs that were stalled, or about to be, when they were last handed out. It is not stored."""
        self._stuck: dict[JobId, int] = {}
        """The jobs whose workers have reported them as stuck, each with the token of its lock. It is not stored."""
        loss_ms = context.logs.epochs.loss.time_ms
        self.tokens_before_loss = {lock.token for lock in state.locks() if lock.started_ms < loss_ms}
        """The locks from before the broker last lost data, as in a restore. What their runs have stored may be gone."""

    def _store_facts(self, index: int, **facts: object) -> None:
        """Store new values of facts about a partition's jobs. Each keyword is the name of a fact."""
        self._apply(FactsSet(self._state.number, index, facts))

    # -- bookmarks -----------------------------------------------------------------------------------------------------

    def may_have_lost_work(self, lock: Lock, ack: Ack) -> bool:
        """Whether the broker may lack a save or the output of the run that sends `ack`, as after a restore."""
        if lock.token in self.tokens_before_loss:
            return True
        # The run names its last confirmed save in `builds_on`. If the stored save is older, that one was lost.
        saved = self._state.partitions[lock.partition].bookmarks.by_offset.get(ack.offsets[0])
        sequence = saved.sequence if saved is not None and saved.token == lock.token else 0
        return sequence < ack.builds_on

    def save(self, lock: Lock, ack: Ack) -> None:
        """Replace the bookmark of a job that this lock holds. Raises: InvalidJobRequest, Throttled."""
        if ack.json is None:
            raise InvalidJobRequest("the request has no bookmark to save")
        (offset,) = ack.offsets
        jobs = self._state.partitions[lock.partition]
        old = jobs.bookmarks.by_offset.get(offset)
        # A later save has overtaken this one.
        if old is not None and old.token == lock.token and old.sequence > ack.sequence:
            return

        changed_by = lock.token  # the token of the run that has last changed the bookmark's value
        if old is not None and old.json == ack.json:  # saving the same value again is no progress
            changed_by = old.changed_by
        new = Bookmark(json=ack.json, token=lock.token, sequence=ack.sequence, changed_by=changed_by, task=ack.task)

        old_size = 0 if old is None else old.size
        self._check_room_for(new.size - old_size)
        self._charge(lock.user, len(ack.json))

        progress_facts = self._facts_after_progress(lock, ack) if changed_by == lock.token else {}
        self._store_facts(lock.partition, bookmarks={offset: new}, **progress_facts)

    def _facts_after_progress(self, lock: Lock, ack: Ack) -> dict[str, bytes]:
        """The packed facts that change because a job has advanced, by name.

        Its count of returns without progress starts again, and its failed attempts so far count as overcome.
        """
        (offset,) = ack.offsets
        jobs = self._state.partitions[lock.partition]
        facts = {}
        returns = jobs.returns.of(offset)
        if returns.no_progress:
            facts["returns"] = Columns.of([returns._replace(no_progress=0).entry(offset)]).pack()

        failed_count = lock.attempts[offset] - 1  # without the running attempt
        if failed_count:
            old = jobs.setbacks.of(offset)
            new = old._replace(overcome=failed_count)
            if ack.is_resumable:  # its earlier attempts then no longer count towards its limit
                new = new._replace(forgiven=forgiven_by_progress(lock.attempts[offset]))
            if new != old:
                facts["setbacks"] = Columns.of([new.entry(offset)]).pack()
        return facts

    def _check_room_for(self, size: int) -> None:
        """Check that the queue's bookmarks may grow by so many bytes. Raises: InvalidJobRequest."""
        partitions = self._state.partitions.values()
        if size > 0 and size + sum([jobs.bookmarks.size for jobs in partitions]) > QUEUE_BOOKMARKS_SIZE_MAX:
            raise InvalidJobRequest(
                f"the bookmarks of this queue have reached their limit of {QUEUE_BOOKMARKS_SIZE_MAX} bytes;"
                " save smaller values, or cancel failed jobs, which keep theirs"
            )

    def _charge(self, user: str, size: int) -> None:
        """Charge a bookmark to a user's produce quota, unless that is overdrawn. Raises: Throttled."""
        users = self._context.users() if user else None
        if users is None:  # no quota applies
            return
        debt_s = users.charge_produce(user, 0)  # charging nothing only asks for the debt
        if debt_s > 0:
            raise Throttled("bookmarks count towards the produce quota", round(1000 * debt_s))
        users.charge_produce(user, size)

    def bookmarks_of(self, index: int, offsets: list[int]) -> dict[int, bytes]:
        """The bookmarks of these jobs, by offset. Jobs without a bookmark are left out."""
        saved = self._state.partitions[index].bookmarks.by_offset
        return {offset: saved[offset].json for offset in offsets if offset in saved}

    def drop_bookmarks(self, index: int, offsets: list[int]) -> None:
        """Remove the bookmarks of these jobs, so that the jobs start afresh."""
        saved = self.bookmarks_of(index, offsets)
        if saved:
            self._store_facts(index, bookmarks=dict.fromkeys(saved))  # the value None removes a bookmark

    # -- failures ------------------------------------------------------------------------------------------------------

    def count_crash(self, lock: Lock, offsets: Iterable[int]) -> None:
        """Note that these jobs of a lock have lost their worker. Ordering: before they are retried."""
        jobs = self._state.partitions[lock.partition]
        counted = Columns()
        for offset in sorted(offsets):
            old = jobs.setbacks.of(offset)
            # Releases up to 0.15 may have stored more survived crashes than crashes, which would hide this one.
            new = old._replace(crashes=old.crashes + 1, survived=min(old.survived, old.crashes))
            counted.append(*new.entry(offset))
        self._store_facts(lock.partition, setbacks=counted.pack())

    def note_survived(self, lock: Lock, offsets: Iterable[int]) -> None:
        """Note that the runs of these jobs have ended by themselves, so that earlier crashes no longer count."""
        jobs = self._state.partitions[lock.partition]
        if not jobs.setbacks.count:
            return
        changed = Columns()
        for offset in sorted(offsets):
            old = jobs.setbacks.of(offset)
            if old.crashes_in_a_row:
                changed.append(*old._replace(survived=old.crashes).entry(offset))
        if changed.offsets:
            self._store_facts(lock.partition, setbacks=changed.pack())

    def note_stuck(self, id: JobId, token: int) -> None:
        """Note that a running job keeps its key only because its thread goes on after the time limit."""
        if self._stuck.get(id) != token:  # before adding the job, drop those that have ended, and the oldest
            newest = self.stuck_jobs()[-STALLED_JOBS_MAX:]
            self._stuck = {other: self._stuck[other] for other in newest}
            self._stuck[id] = token

    def stuck_jobs(self) -> list[JobId]:
        """The jobs from `note_stuck` that still have their locks."""
        return [id for id, token in self._stuck.items() if self._state.is_running(id, token)]

    def advancing_jobs(self) -> defaultdict[str | None, list[AdvancingJob]]:
        """By task, the running and retrying jobs that have failed at most once since their last progress."""
        summary = self._state.summary
        task: str | None
        by_task = defaultdict[str | None, list[AdvancingJob]](list)
        for jobs in self._state.partitions.values():
            for offset, bookmark in islice(reversed(jobs.bookmarks.by_offset.items()), _ADVANCING_JOBS_MAX):
                failed_count = jobs.failed_attempts(offset)
                # `overcome` counts the failed attempts before the job's last progress.
                if failed_count > jobs.setbacks.of(offset).overcome + 1:
                    continue

                # A retrying job has the kind of its last failure, and the queue's summary knows that kind's task.
                failure = jobs.retrying_kinds.of(offset)
                kind = summary.kinds.get(failure.kind_number) if failure else None
                lock = jobs.running.get(offset)
                if kind:  # the job is retrying after a failure of this kind
                    task = summary.handler or kind.cause.task
                    by_task[task].append(AdvancingJob(kind.release, has_failed=True))
                elif lock is not None:
                    task = summary.handler or bookmark.task
                    by_task[task].append(AdvancingJob(lock.release or None, has_failed=False))
        return by_task

    # -- returns -------------------------------------------------------------------------------------------------------

    def count_return(self, lock: Lock, offsets: list[int], ack: Ack) -> None:
        """Count a snooze or an interruption. Ordering: before the jobs wait again, or a crash could let them expire.

        A job that has been cancelled ends instead of waiting again, so its run counts only as its last attempt.
        """
        jobs = self._state.partitions[lock.partition]
        counted = Columns()
        for offset in filterfalse(jobs.cancellations.get, offsets):
            old = jobs.returns.of(offset)
            bookmark = jobs.bookmarks.by_offset.get(offset)
            has_advanced = bookmark is not None and bookmark.changed_by == lock.token
            new = Returns(
                snoozes=old.snoozes + ack.is_snooze,
                interruptions=old.interruptions + (not ack.is_snooze),
                was_stopped=old.was_stopped or ack.is_interrupted,
                no_progress=0 if has_advanced else old.no_progress + 1,
            )
            counted.append(*new.entry(offset))
        if counted.offsets:
            self._store_facts(lock.partition, returns=counted.pack())

    def note_handed_out(self, index: int, messages: Selection) -> None:
        """Remember the tasks of the jobs that one more return would make stalled, while their messages are at hand.

        `stalled_tasks` can then name those tasks without a read.
        """
        offsets = self._state.partitions[index].returns.without_progress(messages.found, JOB_STALLED_RETURNS - 1)
        if not offsets:
            return
        try:
            tasks = {record.offset: task_in(record.value) for record in records_of(messages.data())}
        except MalformedRecord, CannotDecompress:  # the worker rejects these jobs
            return

        for offset in offsets:
            # An event has no task, so it goes by the name of its handler, or else by that of its topic.
            self._tasks[JobId(index, offset)] = self._state.summary.handler or tasks.get(offset) or self._state.topic
            if len(self._tasks) > STALLED_JOBS_MAX:
                del self._tasks[next(iter(self._tasks))]  # the oldest entry

    def stalled_tasks(self) -> list[StalledTask]:
        """The tasks whose jobs keep coming back without progress, sorted by name."""
        by_task = defaultdict[str, dict[JobId, int]](dict)
        for id, task in list(self._tasks.items()):
            count = self._state.partitions[id.partition].returns.of(id.offset).no_progress
            if count >= JOB_STALLED_RETURNS:
                by_task[task][id] = count
            elif not count:  # the job has advanced or ended
                del self._tasks[id]

        stalled = []
        for task, counts in sorted(by_task.items())[:_STALLED_TASKS_MAX]:
            worst = max(counts, key=counts.__getitem__)
            stalled.append(StalledTask(task, len(counts), str(worst), counts[worst]))
        return stalled
