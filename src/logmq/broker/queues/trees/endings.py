"""Decides when a tree has ended. A new member comes this way, and the checks follow it, so that none is missed:

    a run  ---->  an outbox  ---->  an unread message  ---->  a job in a queue

    1. no member is unfinished, so no run can add another: the tree is *quiet*, and no longer *active*
    2. a check that began afterwards shows no member in the outboxes that the runs have used
    3. a search that began after that shows no member among the unread messages

Any change of the tree's members starts this again. Members in a topic without a queue may never run, so they hold
their tree open only for some seconds, and then make it fail.

A quiet tree is *due* when step 3 is next. It is *held* if that step has found unread members, and *in doubt* if it may
have members that no queue can read. An *obstacle* says in words what a tree waits for.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from functools import partial
from itertools import islice

from msgspec import Struct

from logmq.broker.queues.core.background import BackgroundWork
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.trees.expiry import Expiry
from logmq.broker.queues.trees.ledger import Ledger
from logmq.broker.queues.trees.outbox_checks import OutboxCheck, OutboxChecks
from logmq.broker.queues.trees.unqueued import UnqueuedMembers
from logmq.broker.queues.trees.unread import UnreadMembers
from logmq.errors import LogMQError
from logmq.limits import QUEUE_RETRY_S
from logmq.wire.trees import ALL_OUTBOXES, UNREAD_MEMBERS

_TREES_PER_STEP = 500


class _Quiet(Struct, eq=False):
    """One period in which a tree has no unfinished member. Each change of the members starts a new one."""

    outbox_check: OutboxCheck | None = None
    """The question of step 2; None if the tree has used no outbox."""

    @property
    def obstacle(self) -> str | None:
        """In words, why members may be in an outbox; None if step 2 has passed or is not needed."""
        return None if self.outbox_check is None else self.outbox_check.obstacle


class Endings:
    """The trees of a group that have not ended. Not thread-safe."""

    def __init__(
        self,
        group: str,
        queues: Callable[[], list[Queue]],
        *,
        ledger: Ledger,
        outbox_checks: OutboxChecks,
        unread: UnreadMembers,
        unqueued: UnqueuedMembers,
        expiry: Expiry,
        context: QueueContext,
        on_ended: Callable[[list[str]], None],
    ) -> None:
        """`queues` returns none until all are loaded. `on_ended` gets the roots of trees that have passed a check."""
        self._outbox_checks = outbox_checks
        self._unread = unread
        self._unqueued = unqueued
        self._queues = queues
        self._ledger = ledger
        self._clock = context.clock
        self._on_ended = on_ended
        self._expiry = expiry

        # All these have trees by their roots.
        self._unsure: set[str] = set()
        """The trees that may have had runs of which a crash has left no trace, so that any outbox may have members."""
        self._quiet: dict[str, _Quiet] = {}
        """The trees that have passed step 1, and have not ended yet."""
        self._due: dict[str, None] = {}
        """The quiet trees for which step 3 is next."""
        self._in_check: list[str] = []
        """The trees that `_run` has taken from `_due`, and is checking now."""
        self._held: set[str] = set()
        """The trees that are due again when their unread members are gone."""
        self._in_doubt: dict[str, None] = {}
        """The trees that are due again at the next `tidy` that knows of no damage."""

        problems = context.logs.store.metrics.problems
        self._checking = BackgroundWork(f"checking whether trees of group {group} have ended", self._run, problems)

    def close(self) -> None:
        """Stop the background work."""
        self._checking.cancel()

    def doubt_outboxes(self, roots: Iterable[str]) -> None:
        """Note that these trees may have had runs that have left no trace, so that any outbox may have members."""
        self._unsure.update(roots)

    def note(self, root: str) -> None:
        """Start the checks of a tree again, because its members have changed.

        A quiet tree goes on to step 2, or straight to step 3 if it has used no outbox.
        """
        self._held.discard(root)
        self._in_doubt.pop(root, None)
        quiet = self._quiet.pop(root, None)
        if quiet is not None and quiet.outbox_check is not None:
            quiet.outbox_check.is_withdrawn = True  # its answer would not cover the latest runs

        parts = self._ledger.parts_of(root).values()
        if not parts or any(part.unfinished for part in parts):  # the tree is unknown or active
            return

        quiet = _Quiet()
        self._quiet[root] = quiet
        if outboxes := self._outboxes_of(root):
            quiet.outbox_check = self._outbox_checks.ask(root, outboxes, partial(self.confirm, root))
        else:
            self.confirm(root)

    def confirm(self, root: str) -> None:
        """Have a tree checked in the background. If it has ended, `on_ended` is called, even if that was known."""
        self._due[root] = None
        self._checking.start()

    def note_unread_gone(self, roots: list[str]) -> None:
        """Have the held trees among these checked again, since their unread members may be gone."""
        for root in filter(self._held.__contains__, roots):
            self._held.remove(root)
            self.confirm(root)

    def _outboxes_of(self, root: str) -> Collection[str]:
        """The outboxes to which runs of a tree's members may have written, or which may still have its root.

        The result includes `ALL_OUTBOXES` if the root has not been read, or if a crash or a loss of data may have
        erased the traces of some runs.
        """
        ledger = self._ledger
        named = frozenset[str]().union(*[part.outboxes for part in ledger.parts_of(root).values()])
        may_have_lost_runs = root in self._unsure or ledger.is_older_than_load(root) or ledger.is_older_than_loss(root)
        if may_have_lost_runs or not ledger.has_root(root):
            return named | {ALL_OUTBOXES}
        return named

    def tidy(self) -> None:
        """Search the backlogs while there are open trees, and check the trees in doubt again. Call it every second."""
        if not self._unread.damage:  # the last search could read all unread messages
            self._due |= self._in_doubt
            self._in_doubt = {}
        if self._due or self._held or self._in_doubt or self._ledger.has_members:
            self._checking.start()

    # -- what the gate and the tools ask -------------------------------------------------------------------------------

    def unchecked(self) -> list[str]:
        """The roots of the trees that are being checked, and of up to `_TREES_PER_STEP` that are due next."""
        return [*self._in_check, *islice(self._due, _TREES_PER_STEP)]

    def ended_ms(self, root: str) -> int | None:
        """When a tree has ended; None if it is open as far as the last check knows, or is unknown."""
        return None if self._unread.count_of(root) else self._ledger.ended_ms(root)

    def may_have_more(self, root: str) -> bool:
        """Whether a tree may have members that no queue has read."""
        if self._unread.count_of(root) or self._unread.damage or self._unqueued.is_waiting(root):
            return True
        if root in self._quiet:
            return self.obstacle(root) is not None
        return bool(self._outboxes_of(root))  # it is not quiet, so its outboxes have not been checked

    def obstacle(self, root: str) -> str | None:
        """In words, what keeps a tree without unfinished members from ending, if anything."""
        if self._ledger.is_active(root):
            return None
        if self._unread.count_of(root):
            return UNREAD_MEMBERS
        if root not in self._quiet:
            return None
        if self._unqueued.is_waiting(root):
            return "members in a topic that has no queue"
        if self._unread.damage:
            return f"messages that cannot be read, and may be members: {self._unread.damage}"
        return self._quiet[root].obstacle

    # -- checking ------------------------------------------------------------------------------------------------------

    async def _run(self) -> None:
        """The background task: check the due trees in steps, and retry after an error.

        If no tree is due, this still searches the unread messages once.
        """
        while True:
            roots = list(islice(self._due, _TREES_PER_STEP))
            self._in_check = roots
            for root in roots:
                del self._due[root]
            try:
                await self.check(roots)
            except LogMQError:  # whoever asks about a tree gets the error
                self._due |= dict.fromkeys(roots)
                await asyncio.sleep(QUEUE_RETRY_S)
            self._in_check = []
            if not self._due:
                return
            await asyncio.sleep(0)

    async def check(self, roots: list[str]) -> None:
        """Do step 3: search the unread messages, and end those of these trees that nothing holds open.

        Trees that have not passed steps 1 and 2, or whose members change during the search, are passed over.
        Raises: LogMQError.
        """
        queues = self._queues()
        if not queues:  # the group's queues are not all loaded yet
            self._in_doubt |= dict.fromkeys(roots)
            return

        periods = {}  # the quiet periods of the trees that have passed steps 1 and 2
        for root in roots:
            quiet = self._quiet.get(root)  # None for a tree that has ended before
            may_be_in_outbox = quiet is not None and quiet.obstacle is not None
            if not may_be_in_outbox and not self._ledger.is_active(root):
                periods[root] = quiet

        newly_lost = await self._unqueued.search(queues)
        self._mark_lost_members([*newly_lost, *roots])
        await self._unread.search(queues)

        unchanged = [root for root, quiet in periods.items() if self._is_unchanged(root, quiet)]
        if self._queues() != queues:  # a new queue may have members that neither search has counted
            for root in unchanged:
                self.confirm(root)
            return

        passed = []
        for root in unchanged:
            if self._unread.count_of(root):
                self._held.add(root)
            elif self._is_in_doubt(root):
                self._in_doubt[root] = None
            else:
                passed.append(root)
        self._end(passed)

    def _mark_lost_members(self, roots: list[str]) -> None:
        """Mark those of these trees as incomplete that are open, and have members for which no queue has come.

        The mark is stored, since those messages may be deleted at any time.
        """
        lost = self._unqueued.lost
        for root in filter(lost.__contains__, roots):
            # `ended_ms` is None for an unknown tree too, which has no part that could store the mark.
            if self._ledger.parts_of(root) and self._ledger.ended_ms(root) is None:
                self._ledger.mark_incomplete(root)
                lost.remove(root)

    def _is_unchanged(self, root: str, quiet: _Quiet | None) -> bool:
        """Whether a tree is known, and is still in the period `quiet`. None stands for a tree that had ended before."""
        parts = self._ledger.parts_of(root).values()
        return self._quiet.get(root) is quiet and bool(parts) and not any(part.unfinished for part in parts)

    def _is_in_doubt(self, root: str) -> bool:
        """Whether a tree has not ended, and may have members among damaged messages or in a topic without a queue."""
        may_have_more = bool(self._unread.damage) or self._unqueued.is_waiting(root)
        return may_have_more and self._ledger.ended_ms(root) is None

    def _may_have_lost_rows(self, root: str) -> bool:
        """Whether a tree that has used an outbox is older than a loss of the broker's data, and so may lack members.

        The loss may have undone runs of the tree, and with them members that had left an outbox. Nothing says which
        outboxes those runs have used, and a repeated run may skip what its database shows as done.
        """
        quiet = self._quiet.get(root)
        has_outbox = quiet is not None and quiet.outbox_check is not None and quiet.outbox_check.concerns_outbox
        return has_outbox and self._ledger.is_older_than_loss(root)

    def _end(self, roots: list[str]) -> None:
        """Store the ends of the trees that have passed a check, and schedule their expiry.

        `on_ended` gets all these roots, including those of trees whose ends were stored before.
        """
        for root in roots:
            if self._may_have_lost_rows(root):
                self._ledger.mark_incomplete(root)
            self._quiet.pop(root, None)
            self._unsure.discard(root)

        now_ms = self._clock.now_ms()
        new = [root for root in roots if self._ledger.ended_ms(root) is None]
        self._ledger.end(new, now_ms)
        for root in new:
            self._expiry.add(root, now_ms)
        self._on_ended(roots)
