"""A feed whose partitions are assigned by a consumer group, and whose progress is committed.

Heartbeats run in the background, so a slow reader stays a member. When the group revokes a partition, the reader
gets no further message of it; once it is done with the one that it has, its offset is committed and the partition is
released. A rebalance therefore delivers nothing twice.

After an aborted transaction, the reader gets no further message of its partition. Until it asks for the next message,
it can try again or skip the message. Then the partition is read again from the group's offset, after a pause.

After an error, a program may go on reading or subscribe again. In the second case, the traceback of an error that it
has kept may keep the old feed open. So that feed leaves the group to the new one, until it is read again.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from itertools import count
from typing import Any

from logmq.api.kafka.cluster import ClusterClient, Layout
from logmq.api.kafka.member import GroupMemberClient
from logmq.api.kafka.retry import Retry, jittered
from logmq.api.reading.feed import NO_FILLING, Filling, PartitionCursor, ReadPlan, RecordFeed
from logmq.api.waiting import Changes
from logmq.client.errors import PartitionLost, TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.runtime.background import Tasks, shielded
from logmq.runtime.pacing import Backoff

_log = logger("logmq.client")

_COMMIT_INTERVAL_S = 0.5
_LEAVE_S = 3.0
"""How long closing tries to commit and to leave the group. It is short so that Ctrl-C ends a program promptly."""
_STANDBY_S = 60.0
"""A member without partitions is not idle for this long. By default, those of a dead member are free after 45 s."""
_REPEAT_PAUSE_S = 0.1
_REPEAT_PAUSE_MAX_S = 5.0
"""The pause before the messages of an aborted transaction come again. It doubles until a transaction commits."""
_REPEATING = (
    "a transaction for offset %d of %s/%d has failed, so group %s gets the uncommitted messages again; to skip a bad"
    " message, call subscription.commit(message) where you catch the error, or pass the message to consumed() of"
    " another transaction"
)
_CURSOR_IDS = count(1)


@dataclass(slots=True)
class _Aborted:
    """What aborted transactions have left of a cursor."""

    offsets: set[int]
    finished: int
    """The offset up to which the reader was done before. It may be committed automatically."""
    is_due: bool = False
    """Whether the reader has asked for the next message."""


class GroupFeed(RecordFeed):
    """With `auto_commit`, the offsets of messages that the reader is done with are committed twice a second."""

    def __init__(
        self,
        cluster: ClusterClient,
        plan: ReadPlan,
        opening: Tasks,
        open_feeds: set[RecordFeed],
        group: str,
        *,
        auto_commit: bool,
        leaving: Tasks,
    ) -> None:
        """If the feed is closed during an outage, a task of `leaving` leaves the group afterwards."""
        super().__init__(cluster, plan, opening, open_feeds)
        self.group = group
        self._auto_commit = auto_commit
        self._leaving = leaving
        self._has_raised = False
        """Whether the last `take` or `commit` has ended with an error."""
        self._member = GroupMemberClient(cluster, group, plan.topic, self._follow_assignment)
        self._followed: object = None
        """The state of the member at the last call of `_follow_assignment`."""
        self._retries.add(self._member.retry)
        self._committing = asyncio.Lock()
        """Commits are made one after another, so that an older offset never overwrites a newer one."""
        self._membership = Tasks()
        self._assignment_work = Changes()
        """Notified when there may be a partition to release or to adopt."""
        self._left_uncommitted: list[int] = []
        self._singly_until: dict[int, int] = {}
        """By partition, for the cursors that read it again."""
        self._aborted: dict[PartitionCursor, _Aborted] = {}
        self._pauses: dict[int, Backoff] = {}
        self._paused_until_s: dict[int, float] = {}
        """Both are by partition."""

    async def take(self, filling: Filling = NO_FILLING) -> PartitionCursor | None:
        """Resume the group's member, and wait for a cursor with records. None at the end. Raises: LogMQError."""
        self._member.resume()
        self._has_raised = False
        for aborted in self._aborted.values():
            aborted.is_due = True
            self._assignment_work.notify()
        try:
            return await super().take(filling)
        except LogMQError:
            self._has_raised = True
            raise

    def make_way(self) -> None:
        """Leave the group to a new feed of the same program, if the reader has not returned since an error."""
        if not self._has_raised or self._closing is not None:
            return
        if self._failure is None:
            self.current = None  # a message whose commit has failed is delivered again
            self._member.suspend()
        else:
            self.close_soon()

    def cursor(self, cursor_id: int, partition: int) -> PartitionCursor | None:
        """The cursor that delivered a message, if the member still owns its partition. For any thread."""
        cursor = self._cursors.get(partition)
        return cursor if cursor is not None and cursor.id == cursor_id else None

    async def commit(self, reached: Mapping[PartitionCursor, int] | None = None) -> None:
        """Commit these offsets, or all that the reader was given. Raises: PartitionLost, TimedOut."""
        if reached is None:
            if self._left_uncommitted:
                raise PartitionLost(self.plan.topic, self._left_uncommitted[0])
            await self._commit(self._cluster.retry(f"commit for group {self.group!r}"), self._handed)
        else:
            await self.commit_with(reached, self._cluster.retry(f"commit for group {self.group!r}"))

    async def commit_with(self, reached: Mapping[PartitionCursor, int], retry: Retry, **transaction: Any) -> None:
        """Commit offsets, as part of a transaction if its fields are given. Raises: as `commit`."""

        def still_owned() -> Mapping[PartitionCursor, int]:
            for cursor in reached:
                if self._cursors.get(cursor.partition) is not cursor:
                    raise PartitionLost(self.plan.topic, cursor.partition)
            return {cursor: max(offset, cursor.committed) for cursor, offset in reached.items()}

        await self._commit(retry, still_owned, **transaction)

    # -- transactions --------------------------------------------------------------------------------------------------

    def transaction_committed(self, transaction: object, cursor: PartitionCursor, offset: int) -> None:
        """Note that a transaction has committed an offset."""
        cursor.committed = max(cursor.committed, offset)
        cursor.transactions.discard(transaction)
        self._pauses.pop(cursor.partition, None)
        self._changes.notify()

    def transaction_aborted(
        self, transaction: object, cursor: PartitionCursor, offsets: Collection[int], *, is_in_doubt: bool
    ) -> None:
        """Deliver the messages of a transaction again. With `is_in_doubt`, the broker may have committed it."""
        self._repeat(cursor, offsets)
        if is_in_doubt:  # only the group's offset tells
            self._rewind(cursor)
        cursor.transactions.discard(transaction)
        self._changes.notify()

    def repeat_current(self) -> None:
        """Deliver the message or batch that the reader is at again."""
        if (cursor := self.current) is None:
            return
        first = max(cursor.finished, cursor.committed)
        if first < cursor.handed:
            self._repeat(cursor, [first if cursor.batch_end == cursor.handed else cursor.handed - 1])

    def check_none_aborted_before(self, cursor: PartitionCursor, offset: int) -> None:
        """Check that no message before this offset has to come again. Raises: PartitionLost."""
        aborted = self._aborted.get(cursor)
        if aborted is not None and any(cursor.committed <= one < offset for one in aborted.offsets):
            raise PartitionLost(self.plan.topic, cursor.partition)

    def _repeat(self, cursor: PartitionCursor, offsets: Collection[int]) -> None:
        """Stop a cursor until it is rewound. Its messages then come singly, so that the reader can skip a bad one."""
        if self._cursors.get(cursor.partition) is not cursor:
            return
        cursor.is_stopped = True
        self._singly_until[cursor.partition] = max(cursor.handed, cursor.singly_until)

        aborted = self._aborted.setdefault(cursor, _Aborted(set(), cursor.finished))
        aborted.offsets.update(offsets)
        aborted.finished = min(aborted.finished, *offsets)
        if self.current is None:  # the reader is waiting already
            aborted.is_due = True
            self._assignment_work.notify()

    def _rewindable(self) -> list[PartitionCursor]:
        return [cursor for cursor, aborted in self._aborted.items() if aborted.is_due]

    def _rewind(self, cursor: PartitionCursor) -> None:
        """Have a partition read from the group's offset; after a pause, unless the reader has got past the failure."""
        if (aborted := self._aborted.get(cursor)) is None:
            return
        if self._has_messages_to_repeat(cursor):
            first = min(offset for offset in aborted.offsets if offset >= cursor.committed)
            _log.warning(_REPEATING, first, self.plan.topic, cursor.partition, self.group)
        if cursor.committed <= min(aborted.offsets):
            pauses = self._pauses.setdefault(cursor.partition, Backoff(_REPEAT_PAUSE_S, _REPEAT_PAUSE_MAX_S))
            self._paused_until_s[cursor.partition] = asyncio.get_running_loop().time() + pauses.next_pause_s()
        self._drop(cursor)
        self._rearrange()
        self._assignment_work.notify()

    # -- following the group -------------------------------------------------------------------------------------------

    def _found(self, layout: Layout | None) -> None:
        """Join the group, now that the topic exists."""
        if layout is None or self._closing is not None or self._failure is not None:
            return
        self._member.read(layout.id)
        if not self._membership:
            self._membership.start(self._guarded(self._member.send_heartbeats()))
            self._start(self._maintain())

    def _restart(self, cursor: PartitionCursor, offset: int | None) -> None:
        """Read the partition again from the group's offset, which the broker has restored together with the log."""
        self._drop(cursor)
        self._assignment_work.notify()

    def _is_caught_up(self) -> bool:
        is_reading = self._member.has_joined and self._member.owned == self._cursors.keys() == self._member.assigned
        return (is_reading or self._layout is None) and not self._aborted and super()._is_caught_up()

    def _standby_s(self) -> float:
        return 0.0 if self._cursors or self._layout is None else _STANDBY_S

    def _follow_assignment(self) -> None:
        """Stop reading partitions that are no longer assigned."""
        member = self._member
        state = member.session, member.epoch, member.assigned, member.owned
        if state == self._followed:
            return
        self._followed = state

        if not self._cursors.keys() <= self._member.owned:
            _log.warning("group %s has expelled this member; it joins again", self.group)
        for cursor in list(self._cursors.values()):
            if cursor.partition not in self._member.owned:
                self._drop(cursor)
            elif cursor.partition not in self._member.assigned:
                cursor.is_stopped = True
        self._rearrange()
        self._changes.notify()
        self._assignment_work.notify()

    def _finish_current(self) -> None:
        if self.current is not None and self.current.is_stopped:
            self._assignment_work.notify()
        super()._finish_current()

    def _drop(self, cursor: PartitionCursor) -> None:
        cursor.is_stopped = True
        self._aborted.pop(cursor, None)
        if self._cursors.get(cursor.partition) is cursor:
            del self._cursors[cursor.partition]

    async def _maintain(self) -> None:
        """Commit progress, release partitions, and begin to read new ones."""
        retry = self._retry(f"keep the offsets of group {self.group!r}")
        loop = asyncio.get_running_loop()
        due_s = loop.time()
        while True:
            try:
                done = self._releasable()
                failed = self._rewindable()
                if done or failed or loop.time() >= due_s:
                    due_s = loop.time() + jittered(_COMMIT_INTERVAL_S)
                    await self._commit_once(self._finished, retry.attempt_s)
                    self._release(done)
                    for cursor in failed:
                        self._rewind(cursor)
                await self._adopt(retry.attempt_s)
            except LogMQError as error:
                await retry.pause(error)
                continue
            retry.restart()
            now_s = loop.time()
            self._paused_until_s = {index: end_s for index, end_s in self._paused_until_s.items() if end_s > now_s}
            if not self._releasable() and not self._rewindable() and not self._unadopted():
                await self._assignment_work.wait(max(0.0, min([due_s, *self._paused_until_s.values()]) - now_s))

    def _releasable(self) -> set[int]:
        """The revoked partitions of which the reader is not processing a message."""
        taken = set(self._member.owned - self._member.assigned)
        if self.current is not None and self._cursors.get(self.current.partition) is self.current:
            taken.discard(self.current.partition)
        return taken

    def _release(self, partitions: set[int]) -> None:
        partitions -= self._member.assigned
        if partitions:
            for cursor in [self._cursors[index] for index in partitions if index in self._cursors]:
                self._drop(cursor)
            self._member.release(partitions)
            self._changes.notify()

    def _unadopted(self) -> frozenset[int]:
        """The assigned partitions that have no cursor yet and are not paused; none while the topic is missing."""
        if self._layout is None:
            return frozenset()
        return self._member.assigned - self._cursors.keys() - self._paused_until_s.keys()

    async def _adopt(self, timeout_s: float) -> None:
        """Add cursors for newly assigned partitions, at the group's offsets or else at the plan's start."""
        new = self._unadopted()
        session = self._member.session
        if not new:
            return
        committed = await self._member.committed(new, timeout_s)
        self._layouts.doubt()
        await self._look_up(timeout_s)  # the partitions may be new, and the offsets of a later epoch
        if session == self._member.session and self._closing is None:
            for index in sorted(new & self._unadopted()):
                cursor = PartitionCursor(index, committed.get(index, self._starts.get(index, 0)), id=next(_CURSOR_IDS))
                cursor.committed = committed.get(index, -1)
                cursor.singly_until = self._singly_until.get(index, 0)
                self._cursors[index] = cursor
            self._followed = None
            self._rearrange()
            self._changes.notify()

    # -- committing ----------------------------------------------------------------------------------------------------

    def _finished(self) -> dict[PartitionCursor, int]:
        """What to commit automatically. That includes a new group's start, so a restart does not skip from "latest"."""
        cursors = [one for one in self._cursors.values() if self._auto_commit and not one.transactions]
        reached = {one: self._aborted.get(one, one).finished for one in cursors}
        advanced = {one: offset for one, offset in reached.items() if offset > one.committed}
        return {one: offset for one, offset in advanced.items() if not one.transactions}  # the reader's thread goes on

    def _handed(self) -> dict[PartitionCursor, int]:
        cursors = [one for one in list(self._cursors.values()) if not self._has_messages_to_repeat(one)]
        return {one: one.handed for one in cursors if one.handed > one.committed}

    def _has_messages_to_repeat(self, cursor: PartitionCursor) -> bool:
        aborted = self._aborted.get(cursor)
        return aborted is not None and cursor.committed <= max(aborted.offsets)

    async def _commit(
        self, retry: Retry, choose: Callable[[], Mapping[PartitionCursor, int]], **transaction: Any
    ) -> None:
        self._has_raised = False
        try:
            await retry.run(lambda timeout_s: self._commit_once(choose, timeout_s, **transaction))
        except TimedOut:
            self._has_raised = True
            raise

    async def _commit_once(
        self, choose: Callable[[], Mapping[PartitionCursor, int]], timeout_s: float, **transaction: Any
    ) -> None:
        async with self._committing:
            if reached := choose():
                offsets = {cursor.partition: offset for cursor, offset in reached.items()}
                await self._member.commit(offsets, timeout_s, **transaction)
                if not transaction:  # whose offsets only count once it has committed
                    for cursor, offset in reached.items():
                        cursor.committed = offset

    # -- the end -------------------------------------------------------------------------------------------------------

    def closes_at_end(self) -> bool:
        """Without `auto_commit` the member stays after the last message, since the reader may have yet to commit."""
        return self._auto_commit or self._closing is not None or (self.is_close_pending and not self._handed())

    async def close_after_message(self) -> None:
        """Hand out nothing more, but stay a member until the reader has finished and committed what it has."""
        self.is_close_pending = self._has_ended = True
        for cursor in self._cursors.values():
            cursor.is_stopped = True
        self._changes.notify()
        if self.current is None and self.closes_at_end():
            await self.close()

    async def close(self) -> None:
        """Commit what the reader is done with, and leave. If a transaction still needs the member, that comes later."""
        closing = self.close_soon()
        if not self._is_needed():
            await shielded(closing)

    def abandon_transactions(self) -> None:
        """Let `close` not wait for transactions. Nothing that they have consumed is committed."""
        for cursor in [one for one in self._cursors.values() if one.transactions]:
            self._drop(cursor)
        self._changes.notify()

    def _is_needed(self) -> bool:
        return any(cursor.transactions for cursor in self._cursors.values())

    async def _close(self) -> None:
        try:
            self._opening.cancel()
            await self._tasks.cancel()
            await self._changes.until(lambda: not self._is_needed())
            async with asyncio.timeout(_LEAVE_S):
                retry = Retry(f"commit for group {self.group!r}", _LEAVE_S / 2)
                await self._commit(retry, self._finished)
                await self._membership.cancel()
                await retry.run(self._member.leave)
        except (LogMQError, TimeoutError) as error:
            reason = str(error) or f"no answer within {_LEAVE_S:g} s"
            _log.warning("could not leave group %s, which may deliver the last messages again: %s", self.group, reason)
            await self._membership.cancel()
            self._leaving.start(self._member.leave_eventually())
        finally:
            await self._membership.cancel()
            self._member.close()
            self._left_uncommitted = [cursor.partition for cursor in self._handed()]
            self._cursors.clear()
            self._aborted.clear()
            await super()._close()
