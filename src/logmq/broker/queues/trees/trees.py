"""The trees of one group. This module listens to the group's queues, and answers the gate and the tools.

A tree is a root job and all the jobs that it has started, which are its *members*. `root` is the root job's uuid.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.changes import Buried, FactsSet, Failed, Finished, MessagesRead, Purged, Requeued, Sought
from logmq.broker.queues.state.job_list import NEVER, pack_run
from logmq.broker.queues.trees.cancelling import Cancelling, check_state
from logmq.broker.queues.trees.endings import Endings
from logmq.broker.queues.trees.expiry import Expiry
from logmq.broker.queues.trees.ledger import Ledger
from logmq.broker.queues.trees.listing import Listing, Place
from logmq.broker.queues.trees.outbox_checks import OutboxChecks
from logmq.broker.queues.trees.unqueued import UnqueuedMembers
from logmq.broker.queues.trees.unread import UnreadMembers
from logmq.broker.waiting import KeyedWaiters
from logmq.errors import LogMQError, UnknownJob
from logmq.limits import OUTBOX_REPORT_INTERVAL_S
from logmq.wire.jobs import JobId
from logmq.wire.trees import ALL_OUTBOXES, ListedTreeState, TreeCounts, TreePage, TreeReport

_CHECK_TIME_MAX_S = OUTBOX_REPORT_INTERVAL_S + 1
"""How long a question about an unknown tree waits for the relays of the group's outboxes."""
_UNKNOWN_PAUSE_S = 0.05
"""Between two searches for such a tree."""


class Trees:
    """The trees of one group. Not thread-safe."""

    def __init__(
        self,
        group: str,
        queues: Callable[[], list[Queue]],
        context: QueueContext,
        *,
        on_ended: Callable[[list[str]], None],
        tell_workers: Callable[[], None],
    ) -> None:
        """`queues` returns the group's open queues, or none until all have been loaded.

        `on_ended` gets the roots of trees that a check has found to have ended.
        `tell_workers` is called when running jobs may have been cancelled.
        """
        self.ledger = Ledger()
        self._expiry = Expiry(self.ledger, loaded_ms=context.clock.now_ms())
        self.outbox_checks = OutboxChecks(group, context)
        self._unread = UnreadMembers(on_gone=self._note_unread_gone)
        self._unqueued = UnqueuedMembers(group, context)
        self.endings = Endings(
            group,
            queues,
            ledger=self.ledger,
            outbox_checks=self.outbox_checks,
            unread=self._unread,
            unqueued=self._unqueued,
            expiry=self._expiry,
            context=context,
            on_ended=self._note_ended,
        )
        self.since_ms = NEVER
        """Since when the group has had trees without a break; 0 if they were loaded, and NEVER if it has none."""

        self._group = group
        self._queues = queues
        self._context = context
        self._on_ended = on_ended
        self._cancelling = Cancelling(group, context.logs.store.metrics.problems, tell_workers)
        self._waiters = KeyedWaiters[str, None]()
        """By root, the requests that wait for the end of a tree."""
        self._closed: LogMQError | None = None

    def close(self, error: LogMQError) -> None:
        """Stop the background work, and wake the requests that wait for trees. Those requests fail with `error`."""
        self._closed = error
        self.endings.close()
        self.outbox_checks.close()
        self._cancelling.close()
        self._waiters.wake(list(self._waiters.by_key))

    # -- listening to the queues ---------------------------------------------------------------------------------------

    def load(self) -> None:
        """Take up the trees that the group's queues have, once all of those queues have been loaded.

        Trees that have ended are scheduled to expire. The others are checked again, in all outboxes, since a crash may
        have erased the traces of their last runs. A lone root needs nothing until its part changes.
        """
        queues = [queue for queue in self._queues() if queue.state.trees.has_parts]
        if not queues:
            return
        for queue in queues:
            self.follow(queue)
            parts = queue.state.trees.by_root.values()
            # Deleted queues have counted the members before these ends, and left their counts to these parts.
            self._unqueued.skip({end for part in parts for end in part.inherited_ends})

        self.since_ms = 0
        for root in dict.fromkeys([root for queue in queues for root in queue.state.trees.by_root]):
            if (ended_ms := self.ledger.ended_ms(root)) is not None:
                self._expiry.add(root, ended_ms)
                continue
            self.endings.doubt_outboxes([root])
            self._note_changed(root, may_have_grown=True)

    def follow(self, queue: Queue) -> None:
        """Listen to a queue that has parts of trees, or is about to get some. Other queues pay nothing for trees."""
        self.since_ms = min(self.since_ms, self._context.clock.now_ms())
        if queue in self.ledger.queues:
            return
        self.ledger.add(queue)
        queue.state.trees.news.clear()  # left by earlier changes, such as those that the load has replayed
        for kind in (MessagesRead, Finished, Failed, Requeued, Buried, Purged, Sought):
            queue.owner.after(kind, partial(self._note_news, queue))
        queue.owner.after(MessagesRead, partial(self._cancel_arrivals, queue))

    def _note_news(self, queue: Queue, change: object) -> None:
        """After a change to a queue, tell `endings` of the trees whose counts have changed (`QueueTrees.news`)."""
        trees = queue.state.trees
        news = trees.news
        if not news:
            return
        trees.news = {}

        # `unread_ends` has where each partition with unread messages ended when the queue was loaded.
        if isinstance(change, MessagesRead) and (load_end := queue.unread_ends.get(change.partition)):
            # Members that were unread when the queue was loaded may have run before, without a trace. For a lone root,
            # `Ledger.is_older_than_load` tells that without any memory.
            older = [root for root, offsets in change.new_members.items() if offsets and offsets[0] < load_end]
            self.endings.doubt_outboxes([root for root in older if root in trees.by_root])

        for root, were_retried in news.items():
            self._note_changed(root, may_have_grown=were_retried)

    def _note_changed(self, root: str, *, may_have_grown: bool = False) -> None:
        """Have a tree checked again, because its members have changed.

        `may_have_grown` says that it may have unfinished members that a cancellation has not reached, as after a retry
        or a load. If the tree is cancelled, those are cancelled too.
        """
        self.endings.note(root)
        if may_have_grown and self.ledger.is_cancelled(root):
            self._cancelling.sweep(self.ledger.parts_of(root))

    def _cancel_arrivals(self, queue: Queue, change: MessagesRead) -> None:
        """End the new members of cancelled trees before any worker can get them."""
        for root, offsets in change.new_members.items():
            if self.ledger.is_cancelled(root):
                self._cancelling.cancel(queue, change.partition, offsets)

    def _note_unread_gone(self, roots: list[str]) -> None:
        """Tell `endings`, which does not exist yet when the search is created with this callback."""
        self.endings.note_unread_gone(roots)

    def _note_ended(self, roots: list[str]) -> None:
        """Wake the requests that wait for these trees, and call `on_ended`."""
        self._waiters.wake(roots)
        self._on_ended(roots)

    def note_last_step(self, queue: Queue, id: JobId, root: str, ended_ms: int) -> None:
        """Store that a job has just failed because the tree `root` has, so that the job is retried with the tree.

        The job refers to the tree by the number of its queue's part. If the queue has none, it gets an empty part that
        has ended at `ended_ms`, like the tree.
        """
        if id.offset not in queue.state.partitions[id.partition].failed:  # its queue keeps no failed jobs
            return
        self.follow(queue)
        if root not in queue.state.trees.by_root:  # the tree has ended, so its root is not lone
            self.ledger.change(queue, root, ended_ms=ended_ms)
        # The fact `last_steps` lists such jobs, each with the number of that part as its value.
        packed = pack_run([id.offset], queue.state.trees.by_root[root].number)
        queue.apply(FactsSet(queue.state.number, id.partition, {"last_steps": packed}))

    async def tidy(self, has_child: Callable[[str, int], bool] | None) -> None:
        """Check the waiting trees again, and forget the expired ones.

        `has_child` takes a root and the time of its tree's end, and says whether a job that runs after the tree still
        needs it. None stands for no such jobs.
        """

        def is_needed(root: str, ended_ms: int) -> bool:
            return self._unread.count_of(root) > 0 or (has_child is not None and has_child(root, ended_ms))

        self.endings.tidy()
        await self._expiry.tidy(self._context.clock.now_ms(), is_needed)
        if not self.is_in_use:
            self.since_ms = NEVER

    @property
    def is_in_use(self) -> bool:
        """Whether any queue has a part of a tree."""
        return any(queue.state.trees.has_parts for queue in self.ledger.queues)

    # -- members that will never be read -------------------------------------------------------------------------------

    async def give_up_unread(self, queue: Queue, ends: Mapping[int, int]) -> None:
        """Count the unread members of a queue before these offsets as cancelled.

        The caller must hold the lock of the queue's intake, and skip those messages before it next awaits.
        Raises: LogMQError.
        """
        if not self._may_have_members(queue):
            return
        await self._unread.search([queue])
        if counts := await self._unread.count_before(queue, ends):
            self.follow(queue)
            self.ledger.add_cancelled(queue, counts)
            for root in counts:
                self._note_changed(root)

    async def prepare_deletion(self, queue: Queue) -> None:
        """Count the unread members of a queue that is about to be deleted, as far as its topic can be read."""
        if self._may_have_members(queue):
            with suppress(LogMQError):  # an unreadable topic must not prevent the deletion
                await self._unread.search([queue])

    def _may_have_members(self, queue: Queue) -> bool:
        """Whether a queue's unread messages are worth a search for members.

        They are if the group has trees. A queue with records, such as one of tasks, may also have the group's first
        root.
        """
        return queue.settings.keeps_records or self.is_in_use

    def note_deleted(self, queue: Queue) -> None:
        """Let another queue of the group take over the counts of a queue that is about to be closed for good.

        If the group has no other queue, the counts are dropped. Ordering: before the deletion is stored, so that no
        crash lets a tree end as done without those members.
        """
        ends = self._unread.ends_of(queue)
        # The members before these ends are counted here, so the search in topics without queues must not find them.
        self._unqueued.skip(ends)
        unread = self._unread.forget(queue)
        self.ledger.queues.pop(queue, None)
        other = next((one for one in self._queues() if one is not queue), None)
        if other is None or not (unread or queue.state.trees.has_parts):
            return
        self.follow(other)
        for root in self.ledger.take_over(other, deleted=queue, unread=unread, ends=ends):
            if self.ledger.ended_ms(root) is None:
                self.endings.doubt_outboxes([root])  # runs of the deleted queue's jobs may still write to any outbox
                self._note_changed(root)

    # -- what the tools ask --------------------------------------------------------------------------------------------

    async def report(self, root: str, wait_ms: int = 0) -> TreeReport:
        """Wait until a tree has ended, but at most `wait_ms`, and describe it. Raises: UnknownJob, LogMQError."""
        with self._waiters.waiting([root]) as ended:
            report = await self._report_now(root)
            if report.outcome is not None or not wait_ms:
                return report
            await asyncio.wait([ended], timeout=wait_ms / 1000)
        return await self._report_now(root)

    async def _report_now(self, root: str) -> TreeReport:
        """Check a tree, and describe it as it is now. Raises: as `report`."""
        if not await self._is_known(root):
            obstacle = await self._wait_for_arrival(root)
            if obstacle is not None:  # the tree is still unknown, but may be in an outbox
                return TreeReport(root, TreeCounts(), is_exact=False, waits_for=obstacle)

        if self.endings.ended_ms(root) is not None and self.ledger.lacks_root(root):
            raise UnknownJob(f"group {self._group} has no tree {root}: some jobs name it, but it is not a known root")
        return self._described(root)

    async def page(
        self, topics: Collection[str], state: ListedTreeState | None, after: Place | None, count_max: int
    ) -> TreePage:
        """Describe the next trees that have members only in the queues for `topics`. Raises: LogMQError."""
        queues = [queue for queue in self._queues() if queue.state.topic in topics]
        await self.endings.check(self.endings.unchecked())  # this also finds the trees that no queue has read
        listing = Listing(self.ledger, self._unread, queues)
        places = await listing.places(state, after, count_max + 1)  # one more tells whether a page follows
        self._check_open(queues)

        reports = [self._described(place.root) for place in places[:count_max]]
        # Meanwhile, a tree may have expired or got members in another queue.
        listed = [report for report in reports if report.topics and set(report.topics).issubset(topics)]
        return TreePage(listed, places[count_max - 1].cursor if len(places) > count_max else None)

    def has_unread_members(self, root: str, queue: Queue) -> bool:
        """Whether the last search has found members of a tree among the messages that a queue has not read."""
        return queue in self._unread.queues_with(root)

    def _described(self, root: str) -> TreeReport:
        """A tree as the last check has left it."""
        endings = self.endings
        ended_ms = endings.ended_ms(root)
        has_ended = ended_ms is not None
        parts = self.ledger.parts_of(root)
        queues = [*parts, *self._unread.queues_with(root)]
        may_have_more = not has_ended and endings.may_have_more(root)  # members that no queue has read
        return TreeReport(
            root,
            self.ledger.counts_of(root, self._unread.count_of(root)),
            is_exact=not (self.ledger.may_lack_members(root) or may_have_more),
            outcome=self.ledger.outcome_of(root) if has_ended else None,
            is_cancelled=self.ledger.is_cancelled(root),
            waits_for=None if has_ended else endings.obstacle(root),
            ended_ms=ended_ms,
            topics=sorted({queue.state.topic for queue in queues}),
            retryable_count=sum([part.failed for part in parts.values()]),
        )

    async def _is_known(self, root: str) -> bool:
        """Check whether a tree has ended, and return whether any queue has a part of it, or an unread member."""
        queues = self._queues()
        await self.endings.check([root])
        self._check_open(queues)
        return bool(self.ledger.parts_of(root)) or self._unread.count_of(root) > 0

    async def _wait_for_arrival(self, root: str) -> str | None:
        """Wait a moment for an unknown tree, which may be in an outbox. Raises: UnknownJob, if it is in none.

        Returns None if the tree is known now, and otherwise what it waits for.
        """
        check = self.outbox_checks.ask(root, [ALL_OUTBOXES], lambda: None)  # the loop polls it, and needs no callback
        deadline_s = check.asked_s + _CHECK_TIME_MAX_S
        try:
            while self._context.clock.monotonic() < deadline_s:
                await asyncio.sleep(_UNKNOWN_PAUSE_S)
                # Before the search, since a member may leave its outbox meanwhile.
                is_in_no_outbox = check.obstacle is None
                if await self._is_known(root):
                    return None
                if is_in_no_outbox:
                    reasons = (
                        "its root was not enqueued with tree=True or is not committed yet, or the tree has expired"
                    )
                    raise UnknownJob(f"group {self._group} has no tree {root}; {reasons}")
        finally:
            check.is_withdrawn = True
        return check.obstacle or "its root"

    async def cancel(self, root: str, if_state: str | None = None) -> TreeReport:
        """Mark a tree as cancelled, unless it is done, and start to cancel its members.

        Raises: WrongJobState, if the tree is not in `if_state`; as `report`.
        """
        report = await self._report_now(root)
        check_state(report, if_state)
        if report.outcome == "done" or report.is_cancelled:
            return report

        parts = self.ledger.parts_of(root)
        candidates = [*parts, *self._unread.queues_with(root), *self._queues()]  # any of them can store the mark
        queue = next(iter(candidates))
        self.follow(queue)
        self.ledger.change(queue, root, is_cancelled=True, ended_ms=None)
        if not parts:  # no queue has read a member, so any outbox may have some
            self.endings.doubt_outboxes([root])
        self._note_changed(root, may_have_grown=True)
        return await self._report_now(root)

    def _check_open(self, queues: list[Queue]) -> None:
        """Raise the reason for which the group or any of these queues was closed, since its jobs are forgotten."""
        for error in (self._closed, *[queue.closed for queue in queues]):
            if error is not None:
                raise error.with_traceback(None)
