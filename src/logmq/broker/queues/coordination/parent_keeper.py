"""Keeps the results of parents for as long as their children wait, run or have failed, and lets all others expire.

A child may need any end that had not expired when it arrived. So the release points of its group's results topics stay
that far back. Once a child is older than the retention, a pass copies the expired ends of all parents to the end of
their topics. The release points can then move on:

    before    | expired: . . P . . P . | not expired: . . . . |
                ^ release point
    after     | expired: . . P . . P . | not expired: . . . . | P P
                                         ^ release point

A child from an outbox may arrive long after it was enqueued, and so need an end that has expired meanwhile. After a
start, and whenever a relay falls behind, the group therefore releases nothing more until its relays have caught up, and
a pass has copied the parents of the children that they have brought.

The root of a tree is kept like a parent, for as long as its tree is known. A tree that has expired is kept in turn for
as long as a child names its root.

Nothing is stored about passes. After a restart, or while passes fail, the release points are derived from the oldest
child again, which covers the copies too.

The *release point* of a results topic is the offset before which retention may delete. An *end* is the last record of a
job, with its result.
"""

import asyncio
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from functools import partial
from heapq import merge
from itertools import islice

from logmq.broker.queues.coordination.outbox_wait import wait_until_relayed, wait_until_stuck
from logmq.broker.queues.core.background import BackgroundWork
from logmq.broker.queues.intake.unread_children import UnreadChildren
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.trees.trees import Trees
from logmq.errors import Damaged, LogMQError
from logmq.limits import FAILED_JOB_PARENTS_KEPT_MS, QUEUE_RETRY_S
from logmq.model import TopicPartition
from logmq.records.job_headers import read_conditions
from logmq.wire.job_records import as_uuid

_INTERVAL_MIN_MS = 60_000
_INTERVAL_MAX_MS = 24 * 3_600_000
"""Between these limits, the time between two passes is the group's shortest retention of results."""
_BACKLOG_AGE_MS = 5_000
"""A queue whose unread messages may be older than this has a backlog."""
_JOBS_PER_TURN = 500
_GATHERED_COUNT = 50_000
"""Parents that are collected before they are looked up, since many children may have the same ones."""
_PARENTS_PER_STEP = 200
_PROBLEM = "parents"
"""A problem of the group, which its first queue reports."""


class ParentKeeper:
    """Decides which results a group's children need. It is replaced when the group's queues change. Not thread-safe."""

    def __init__(self, queues: Sequence[ServedQueue], trees: Trees, loaded_s: float) -> None:
        """`loaded_s` is the time at which the group's coordinator was loaded, by the clock of locks."""
        context = queues[0].queue.context
        self._context = context
        self._group = queues[0].queue.state.group
        self._queues = queues
        self._trees = trees
        self._versions = _versions_of(queues)
        """What `is_for` compares."""
        self._clock = context.clock

        self._unread: dict[ServedQueue, UnreadChildren] = {}
        """For each queue, the search for children in its backlog. Empty while the group waits for its outboxes."""
        self._oldest_child_ms = 0
        """No child has arrived earlier, or is still to arrive with an earlier time."""
        self._is_childless = False
        """Whether the group had no child at the last check, and no backlog that may hide a child."""
        self._may_have_late_children = False
        """Whether an outbox may have brought children whose parents had expired, and have not been copied yet."""

        self._copied_before_ms: dict[ServedQueue, int] = {}
        """For each queue, the time before which its results topic has nothing that lacks a copy and is needed."""
        self._awaited_roots: set[str] = set()
        """The roots of trees that the last pass has found among the parents."""
        self._next_pass_ms = self._clock.now_ms() + _INTERVAL_MIN_MS  # a broker that has just started is busy
        """No pass starts before this time."""
        self._failing_since_ms = NEVER
        """When the first pass failed since the last that succeeded; NEVER if none has."""
        self._has_failed_for_long = False
        """Whether passes have failed for so long that failed jobs no longer keep all results."""

        problems = context.logs.store.metrics.problems
        self._passing = BackgroundWork(f"keeping the results of parents in group {self._group}", self._pass, problems)
        follow = partial(self._follow_outboxes, loaded_s)
        self._following = BackgroundWork(f"following the outboxes of group {self._group}", follow, problems)
        self._following.start()

    def is_for(self, queues: Sequence[ServedQueue]) -> bool:
        """Whether these are the keeper's queues, and none has got new offsets or another retention of results.

        New offsets may bring children back, and a longer retention may bring expired results back.
        """
        return _versions_of(queues) == self._versions

    def close(self) -> None:
        """Stop the background work."""
        self._following.cancel()
        self._passing.cancel()
        self._queues[0].queue.problems.pop(_PROBLEM, None)

    @property
    def waits_for_outboxes(self) -> bool:
        """Whether the group releases no more results until its relays have caught up."""
        return not self._unread

    def needed_from_ms(self, served: ServedQueue) -> int:
        """The time before which the results of a queue have expired, and no child needs them."""
        if not served.queue.may_hold:
            # This queue may not keep results beyond their retention, not even for children.
            return served.results.expired_ms()
        # A child may need all that had not expired when it arrived, except for what the last pass has copied.
        expired_for_all_ms = self._oldest_need_ms() - served.queue.settings.result_retention_ms
        return max(expired_for_all_ms, self._copied_before_ms.get(served, 0))

    def _oldest_need_ms(self) -> int:
        """Since when the group has had a child or a tree that may still need a record."""
        return min(self._oldest_child_ms, self._trees.since_ms)

    def needs_tree(self, root: str, ended_ms: int) -> bool:
        """Whether a child may need the outcome of a tree that has ended at this time, and has expired."""
        retention_ms = max([served.queue.settings.result_retention_ms for served in self._queues])
        if ended_ms < self._oldest_child_ms - retention_ms:
            # The tree had expired before the oldest child arrived.
            return False
        # For the trees that had expired at the last pass, `_awaited_roots` tells. Any later tree may still be awaited.
        return root in self._awaited_roots or ended_ms >= min(self._copied_before_ms.values(), default=0)

    def released_before_ms(self, served: ServedQueue) -> int:
        """The time before which retention may delete a queue's results. A size limit also takes unexpired results."""
        if served.results.has_size_limit and (self._is_childless or not served.queue.may_hold):
            return self._clock.now_ms()
        return self.needed_from_ms(served)

    async def refresh(self, served: ServedQueue) -> None:
        """Ask where the partitions of a queue with ready or blocked jobs end. Raises: Unavailable.

        A queue that has enough jobs stops following its topic, and would not notice new messages, which may be
        children.
        """
        if any(jobs.ready.count or jobs.blocked.count for jobs in served.queue.state.partitions.values()):
            await served.intake.refresh()

    def tidy(self) -> None:
        """Note the oldest child, and start a pass if one is due. To be called every second or so."""
        if not self._unread:
            # The group is waiting for its outboxes.
            return
        now_ms = self._clock.now_ms()
        self._note_oldest_child(now_ms)

        retention_ms = min([served.queue.settings.result_retention_ms for served in self._queues])
        interval_ms = min(max(retention_ms, _INTERVAL_MIN_MS), _INTERVAL_MAX_MS)
        # A pass is worth its cost only once a child or a tree has held results back for a whole interval.
        if now_ms >= max(self._next_pass_ms, self._oldest_need_ms() + interval_ms):
            self._next_pass_ms = now_ms + interval_ms
            self._passing.start()

    async def _follow_outboxes(self, since_s: float) -> None:
        """Switch between waiting for the group's outboxes to catch up, and watching for one of them to fall behind.

        `_unread` is empty during the wait, which stops `tidy`. The first wait counts from `since_s`, on the lock clock.
        """
        while True:
            self._may_have_late_children = await wait_until_relayed(self._context, self._group, since_s)
            await self._refresh_bounds()
            self._unread = {served: UnreadChildren(served.queue) for served in self._queues}

            await wait_until_stuck(self._context, self._group)
            since_s = self._context.lock_clock.monotonic()
            self._passing.cancel()
            self._unread = {}
            self._is_childless = False

    async def _refresh_bounds(self) -> None:
        """Learn where the queues' partitions end, now that they have the rows of the outboxes."""
        while True:
            try:
                topics = [served.queue.topic() for served in self._queues if not served.queue.awaits_topic]
                await self._context.logs.refresh_bounds([one for topic in topics for one in topic.partitions()])
            except LogMQError:
                await asyncio.sleep(QUEUE_RETRY_S)
            else:
                return

    def _note_oldest_child(self, now_ms: int) -> None:
        """Note when the group's oldest child has arrived, whether it is unfinished, failed or still unread."""
        partitions = [jobs for served in self._queues for jobs in served.queue.state.partitions.values()]
        # `dead_conditional` has the jobs with conditions that are buried. NEVER means that there is no such child.
        unfinished_ms = min([jobs.conditional.first_arrival_ms() for jobs in partitions], default=NEVER)
        failed_ms = min([jobs.dead_conditional.first_arrival_ms() for jobs in partitions], default=NEVER)
        unread_ms = min([unread.oldest_ms() for unread in self._unread.values()])

        # `unread_ms` is 0 until every queue has read all that its topic had when the outboxes had caught up.
        has_read_outboxes = unread_ms > 0
        if has_read_outboxes and unfinished_ms == failed_ms == NEVER:
            self._may_have_late_children = False
        if self._may_have_late_children:  # any child may then need a result of any age
            # So each kind of child that exists counts as having arrived at time 0.
            unfinished_ms = NEVER if unfinished_ms == NEVER else 0
            failed_ms = NEVER if failed_ms == NEVER else 0
        if self._has_failed_for_long:
            # Passes keep failing, so failed children hold results back only for a limited time.
            failed_ms = max(failed_ms, now_ms - FAILED_JOB_PARENTS_KEPT_MS)

        self._oldest_child_ms = min(unfinished_ms, failed_ms, unread_ms)
        self._is_childless = unfinished_ms == failed_ms == NEVER and now_ms - unread_ms < _BACKLOG_AGE_MS

    # -- a pass --------------------------------------------------------------------------------------------------------

    async def _pass(self) -> None:
        """Copy the expired ends of all parents and roots, so that the release points can move past them."""
        expired_before_ms = {one: one.results.settled_before_ms() for one in self._queues if one.queue.may_hold}
        if not expired_before_ms:  # no queue may keep results beyond their retention
            return

        states = [served.queue.state for served in self._queues]
        roots_by_queue = [state.trees.by_root for state in states if state.trees.by_root]
        awaited_roots = set[str]()  # the parents that are roots of trees
        have_all_ended = True  # whether an end was found for every parent
        try:
            async for uuids in self._parents_in_steps():
                awaited_roots.update([uuid for roots in roots_by_queue for uuid in uuids if uuid in roots])
                have_all_ended &= await _copy_ends(uuids, expired_before_ms)
            # The root of a known tree is kept even if no child names it.
            for uuids in _other_roots_in_steps(roots_by_queue, awaited_roots):
                await _copy_ends(uuids, expired_before_ms)
                await asyncio.sleep(0)
        except LogMQError as error:
            self._note_failed_pass(error)
            return

        self._failing_since_ms = NEVER
        self._has_failed_for_long = False
        self._queues[0].queue.problems.pop(_PROBLEM, None)

        # A parent whose message is still unread may turn out to be a duplicate, and then needs the end of its original,
        # which was not copied. So the release points move on only if all parents have ended, or if no unread message
        # can be a duplicate.
        if have_all_ended or not any(unread.may_have_duplicates for unread in self._unread.values()):
            self._copied_before_ms = expired_before_ms
            self._awaited_roots = awaited_roots
            self._may_have_late_children = False

    def _note_failed_pass(self, error: LogMQError) -> None:
        """Note that a pass has failed and for how long passes have been failing, and report the problem."""
        now_ms = self._clock.now_ms()
        self._failing_since_ms = min(self._failing_since_ms, now_ms)
        self._has_failed_for_long = now_ms - self._failing_since_ms >= FAILED_JOB_PARENTS_KEPT_MS
        problem = f"the group keeps its expired results, since those of parents cannot be copied: {error}"
        self._queues[0].queue.report_problem(_PROBLEM, problem)

    async def _parents_in_steps(self) -> AsyncIterator[list[str]]:
        """The parents of all children, in steps. Those of a step have a similar age, so few blocks are read."""
        gathered = set[str]()
        async for uuids in self._parents():
            gathered.update(uuids)
            if len(gathered) >= _GATHERED_COUNT:
                for step in _in_steps(gathered):
                    yield step
                gathered.clear()
        for step in _in_steps(gathered):
            yield step

    async def _parents(self) -> AsyncIterator[list[str]]:
        """The parents of each child. Unread children come first, so that none is missed if it is read meanwhile."""
        for served, unread in self._unread.items():
            async for uuids in unread.parents():
                yield uuids
            for index in list(served.queue.state.partitions):
                async for uuids in _parents_of_jobs(served, index):
                    yield uuids


def _versions_of(queues: Sequence[ServedQueue]) -> list[tuple[ServedQueue, int, int]]:
    """Each queue with its current version and its retention of results."""
    return [(one, one.queue.state.version, one.queue.settings.result_retention_ms) for one in queues]


def _in_steps(uuids: set[str]) -> list[list[str]]:
    """Split UUIDs into steps, in ascending order, which is that of their ages."""
    ordered = sorted(uuids)
    return [ordered[start : start + _PARENTS_PER_STEP] for start in range(0, len(ordered), _PARENTS_PER_STEP)]


def _other_roots_in_steps(trees: Sequence[Collection[str]], known: set[str]) -> Iterator[list[str]]:
    """Each root that is not among the `known` ones, once. A queue has its trees in the order of their arrival."""
    seen = set(known)
    for roots in map(list, trees):
        for start in range(0, len(roots), _PARENTS_PER_STEP):
            step = [root for root in roots[start : start + _PARENTS_PER_STEP] if root not in seen]
            seen.update(step)
            yield step


async def _parents_of_jobs(served: ServedQueue, index: int) -> AsyncIterator[list[str]]:
    """The parents of each unfinished or failed job in a partition. Raises: Damaged, Unavailable."""
    jobs = served.queue.state.partitions[index]
    lists = (jobs.conditional, jobs.dead_conditional)  # read together, since jobs move between them
    start = 0
    while True:
        by_offset = merge(*[one.arrivals(start) for one in lists])
        arrivals = list(islice(by_offset, _JOBS_PER_TURN))
        if not arrivals:
            return
        last_offset, _ = arrivals[-1]
        start = last_offset + 1

        # A gated job without parents has the time of arrival NEVER.
        offsets = [offset for offset, arrived_ms in arrivals if arrived_ms != NEVER]
        async for offset, message in served.dead_letters.each_message(index, offsets):
            if message is not None:
                yield read_conditions(message.headers, 0).parents()  # the due time, 0, does not matter here
            elif any(one.get(offset) for one in lists):
                # The child is still there, but its parents cannot be told without its message.
                raise Damaged(str(TopicPartition(served.queue.state.topic, index)), offset, offset + 1)
        await asyncio.sleep(0)


async def _copy_ends(uuids: list[str], expired_before_ms: dict[ServedQueue, int]) -> bool:
    """Copy the expired ends of these jobs to the end of their topics. Returns whether each job has an end.

    If a job was a duplicate, the next round does the same for its original.
    """
    seen = set[str]()  # all jobs that were looked for
    ended = set[str]()  # those of them that have an end
    wanted = set(uuids)
    while wanted:
        originals = set[str]()
        for served, before_ms in expired_before_ms.items():
            ends = await served.results.copy_forward(wanted, before_ms)
            ended.update(ends)
            records = filter(None, [end.record for end in ends.values()])
            originals.update(filter(None, [as_uuid(record.duplicate_of) for record in records]))
        seen |= wanted
        wanted = originals - seen
    return ended == seen
