"""From appends to commits: several objects are written in parallel, and committed strictly in order.

    append, change ─> buffer ──(linger, or enough)──> Plan.batch ─> object, written until it is known to be there
                                                          │
         in order, all that are written: Leadership.move ─> Lane.apply ─> shown to readers, acknowledged

The linger is the least time between two objects, which cost money: what comes after a pause is written almost at once.
A short linger ends early for idempotent producers that can send nothing more until they are answered (five requests in
flight): these have an object as soon as one commit at most is in progress.

If one database has both keys and objects, a small batch is a *joint commit*: its transaction also writes its object.
Since those cannot overlap, small appends wait for the commit in progress, and then form one batch.

Nothing is acknowledged before its transaction. If this broker is declared dead, everything that waits gets an error:
NotLeader if it was certainly not stored, Unavailable if nobody can know.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from logmq.config import Config
from logmq.diagnostics.metrics import ClusterMetrics
from logmq.errors import LogMQError, NotLeader, Throttled, Unavailable
from logmq.limits import CLUSTER_JOINT_SIZE_MAX, CLUSTER_OBJECT_SIZE_MAX, CLUSTER_OBJECTS_IN_FLIGHT
from logmq.model import TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.calls import PendingCall
from logmq.storage.cluster.formats import WAL, Head, ProducerMark, lane_of
from logmq.storage.cluster.log.batching import Linger, NextBatch, UnansweredCalls
from logmq.storage.cluster.log.lane import Lane
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.log.plan import NOTHING, CommitBatch, CommitPlan
from logmq.storage.cluster.log.uploads import Uploads
from logmq.storage.cluster.metadata.leadership import Fenced, Leadership
from logmq.storage.cluster.services.services import (
    KVWithObjects,
    Objects,
    until_answered,
)
from logmq.storage.engine import Append, AppendResult
from logmq.storage.waiters import set_outcome

_CLOSE_TIMEOUT_S = 10.0
"""How long a stopping broker waits for services that do not answer."""


class PipelineListener(Protocol):
    """What the pipeline reports to."""

    def committed(self, batch: CommitBatch) -> None:
        """The batch has become part of the lanes."""
        ...

    def failed(self, error: BaseException, failure: LogMQError) -> None:
        """Nothing can be committed any more; `failure` is the error for all callers."""
        ...


class JointCommits(NamedTuple):
    """What the pipeline needs in order to write objects through the KV store."""

    kv: KVWithObjects
    wait_for_catalog: Callable[[], Awaitable[None]]
    """Awaited before an object is written, since the object may depend on a new topic or setting in the catalog."""


class Pipeline:
    """Commits appends for the lanes that this broker leads: one object and one transaction for all of them."""

    def __init__(
        self,
        partitions: Partitions,
        leadership: Leadership,
        objects: Objects,
        config: Config,
        clock: Clock,
        metrics: ClusterMetrics,
        owner: PipelineListener,
        joint: JointCommits | None,
    ) -> None:
        self.failure: LogMQError | None = None
        self.closed = False
        self.joint = joint
        self.uploads = Uploads(objects, clock, metrics, lambda: self.failure)
        self.unanswered = UnansweredCalls(config.append_queue_size_bytes, config.append_refusal_size)
        self._object_size_max = min(CLUSTER_OBJECT_SIZE_MAX, config.scaled(2 * CLUSTER_OBJECT_SIZE_MAX))
        """A connection to PostgreSQL keeps a buffer for the largest object that it has ever sent."""
        self._next = NextBatch()
        self._linger = Linger(config.cluster_linger_ms)
        self._partitions = partitions
        self._leadership = leadership
        self._clock = clock
        self._metrics = metrics
        self._owner = owner
        self._plan = CommitPlan(partitions)
        self._checkpoints: dict[int, tuple[str, int]] = {}
        """Written checkpoints that the next commit is to name, by lane, with the lane's term when they were made."""
        self._loop = asyncio.get_running_loop()
        self._object_number = 0
        self._under_way: list[CommitBatch] = []
        self._sent = 0
        """How many of these are in the transaction in progress, from the first one on."""
        self._begun = asyncio.Event()
        """Set while there are any."""
        self._committing = self._loop.create_task(self._commit_all())

    # -- lanes -------------------------------------------------------------------------------------------------------

    def begin(self, lane: Lane) -> None:
        """Accept appends for a lane that this broker now leads."""
        head = self._leadership.heads[lane.id]
        self._plan.begin(lane, head.object, head.term)

    async def quiesce(self, lanes: Collection[int]) -> None:
        """Refuse further appends for these lanes, commit those that wait, and return when that is done.

        Raises: NotLeader, Unavailable.
        """
        self._next.call_joining()
        self._plan.retire(lanes)
        quiet = await self._take_waiting()
        self._plan.close(lanes)  # later batches contain nothing for these lanes
        await quiet

    async def drain(self) -> None:
        """Commit the appends and changes that are waiting now. Raises: NotLeader, Unavailable."""
        await (await self._take_waiting())

    async def _take_waiting(self) -> asyncio.Future[None]:
        """Put all waiting appends into batches; the future completes when these are committed."""
        waiting = self._next.taken_count + len(self._next.calls)
        while True:
            quiet = self._add_change()
            self.flush()
            if self._next.taken_count >= waiting:
                return quiet
            await quiet

    def resume(self, lanes: Collection[int]) -> None:
        """Accept appends for these lanes again, after `quiesce`."""
        self._plan.open(lanes)

    def end(self, lanes: Collection[int]) -> None:
        """Forget quiesced lanes that this broker no longer leads."""
        self._plan.end(lanes)

    def is_open(self, lane: int) -> bool:
        """Whether appends are accepted for the lane."""
        return self._plan.is_open(lane)

    async def name_checkpoint(self, name: str, terms: Mapping[int, int]) -> None:
        """Let the heads of these lanes name a checkpoint that has been written.

        `terms` has the term of each lane when the checkpoint read it. A lane in a later term is left out, as the
        objects that the checkpoint lists for it may have been deleted.

        Raises: NotLeader, Unavailable.
        """
        self._checkpoints.update({lane: (name, term) for lane, term in terms.items() if self._plan.is_open(lane)})
        await self.change()

    # -- taking ------------------------------------------------------------------------------------------------------

    def append(self, appends: Sequence[Append], *, atomic: bool) -> PendingCall:
        """Add appends to the next commit, unless the pipeline refuses them. The returned call gets their results."""
        call = PendingCall(appends, sum([len(append.data) for append in appends]), atomic=atomic)
        refused = self._refusal()
        if refused is not None:
            call.complete([refused] * len(appends))
            return call
        self._next.add(call)
        self.unanswered.add(call)
        self._schedule()
        return call

    def before_next_commit(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, just before the next commit, so that its appends are part of that commit.

        This does not ask for a commit. If the pipeline has failed or is closed, the callback runs in the next turn.
        """
        if self.failure is not None or self.closed:
            self._loop.call_soon(callback)  # so that it learns that nothing is stored any more
        else:
            self._next.joining.append(callback)

    def request_commit(self, callback: Callable[[], None]) -> None:
        """Ask for a commit, and call `callback` just before it, so that what the callback appends is part of it."""
        self.before_next_commit(callback)
        self._next.is_requested = bool(self._next.joining)
        self._loop.call_soon(self._schedule)

    def linger_left_s(self) -> float:
        """Return how long a new append would wait for other appends before its commit begins; 0 under a heavy load."""
        return 0 if self._is_cut_short() else self._linger.left_s()

    def _is_cut_short(self) -> bool:
        """Whether the linger may end early, because an idempotent producer can send no more until it is answered."""
        return self.unanswered.blocked_count > 0 and not self._linger.is_strict

    async def change(
        self,
        trims: Mapping[int, int] = NOTHING,
        drops: Sequence[int] = (),
        skips: Mapping[int, int] = NOTHING,
        marks: Sequence[ProducerMark] = (),
    ) -> None:
        """Add trims, drops and skips, by log id, and producers' batches to the next commit; returns when it is done.

        Raises: NotLeader, Unavailable.
        """
        refused = self._refusal()
        if refused is not None and not isinstance(refused, Throttled):
            raise refused
        for log_id in [*trims, *drops, *skips, *(mark.log_id for mark in marks)]:
            if not self._plan.is_open(lane_of(log_id)):
                raise NotLeader(f"lane {lane_of(log_id)}")
        self._next.change(trims, drops, skips, marks)
        await self._add_change()

    def _add_change(self) -> asyncio.Future[None]:
        """Schedule the next batch, and return a future that completes when that batch is committed."""
        done: asyncio.Future[None] = self._loop.create_future()
        if self.failure is not None:
            _refuse(done, self.failure)
            return done
        self._next.changes.append(done)
        self._schedule()
        return done

    def _refusal(self) -> LogMQError | None:
        """Return the error for new appends if the pipeline has failed, is closed or is overfull, and otherwise None."""
        if self.failure is not None:
            return self.failure
        if self.closed:
            return Unavailable("the broker is stopping")
        if self.unanswered.is_overfull:
            return Throttled("too many bytes are waiting for the object store (append_queue_size_bytes); retry later")
        return None

    def backpressure(self) -> asyncio.Future[None] | None:
        """A future to wait for while too many bytes are unanswered. None otherwise, and after a failure."""
        return self.unanswered.backpressure() if self.failure is None else None

    def _schedule(self) -> None:
        """Decide when the waiting appends become a batch: at once if they fill an object, otherwise after the linger.

        Nothing is scheduled while too many batches are in progress, or while small appends wait for the next joint
        commit. `_complete` then calls this again.
        """
        is_needed = self._next.is_requested or not self._next.is_empty
        if len(self._under_way) >= CLUSTER_OBJECTS_IN_FLIGHT or not is_needed:
            return
        if self._under_way and self._fits_joint_commit():
            return
        if self._next.size >= self._object_size_max:
            self.flush()
        elif self._is_cut_short() and len(self._under_way) <= 1:
            self._linger.cut_short(self.flush)
        else:
            self._linger.call_at_end(self.flush)

    def _fits_joint_commit(self) -> bool:
        """Whether joint commits are possible, and the waiting appends are small enough for such a commit."""
        return self.joint is not None and self._next.size <= CLUSTER_JOINT_SIZE_MAX

    def flush(self) -> None:
        """Make a batch of the waiting appends and changes, assign its offsets, and start to write its object.

        For a joint commit, the transaction writes the object later. No batch is made if nothing is waiting, if the
        pipeline has failed, or if `CLUSTER_OBJECTS_IN_FLIGHT` batches are in progress.
        """
        if len(self._under_way) < CLUSTER_OBJECTS_IN_FLIGHT:
            self._next.call_joining()
        self._linger.cancel()
        if self.failure is not None or len(self._under_way) >= CLUSTER_OBJECTS_IN_FLIGHT:
            return
        if self._next.is_empty:
            return
        is_full = self._next.size >= self._object_size_max
        joint = self.joint if self._fits_joint_commit() and not self._under_way else None
        self._object_number += 1
        name = f"{WAL}{self._leadership.incarnation}/{self._object_number:012d}"
        batch = self._next.take(self._plan, name, self._clock.now_ms(), self._object_size_max)
        batch.began = self._clock.monotonic()
        if joint is not None and batch.sections:
            batch.is_joint = True
            batch.put = self._loop.create_task(until_answered(joint.wait_for_catalog))
        else:
            batch.put = self._loop.create_task(self.uploads.put(batch.name, *batch.parts()))
        self._linger.begin(was_full=is_full)
        self._under_way.append(batch)
        self._begun.set()
        self._schedule()

    @property
    def last_object_number(self) -> int:
        """The number of the last object that was begun."""
        return self._object_number

    @property
    def objects_under_way(self) -> int:
        """The number of commits whose objects are being written or wait for their transaction."""
        return len(self._under_way)

    async def follow_date(self, change_ms: int) -> None:
        """Give times by the new date, after it was set by `change_ms`; returns when all others are committed.

        Raises: NotLeader, Unavailable.
        """
        self._plan.follow_date(change_ms, self._clock.now_ms())
        await self.change()

    def expire_producers(self, before_ms: int) -> None:
        """Forget producers whose last batch is older than `before_ms`."""
        self._plan.expire_producers(before_ms)

    def names(self) -> set[str]:
        """The objects of commits in progress."""
        return {batch.name for batch in self._under_way}

    # -- committing --------------------------------------------------------------------------------------------------

    async def _commit_all(self) -> None:
        """Commit and acknowledge the batches in order, as their objects are written. This is the background task.

        Any error stops the pipeline for good.
        """
        try:
            while True:
                batches = await self._written()
                self._sent = len(batches)
                began = self._clock.monotonic()
                await self._commit(batches)
                self._sent = 0
                self._metrics.transaction_seconds.observe(self._clock.monotonic() - began)
                for batch in batches:
                    self._complete(batch)
        except Exception as error:  # whatever it was, nothing can be committed any more
            self._lose(error)

    async def _written(self) -> list[CommitBatch]:
        """Wait until the oldest batch's object is written. Return that batch and the written batches right after it.

        Raises: NotLeader, Unavailable.
        """
        await self._begun.wait()
        written: list[CommitBatch] = []
        for batch in self._under_way:
            assert batch.put is not None
            if written and not batch.put.done():
                break
            await batch.put
            written.append(batch)
        return written

    async def _commit(self, batches: Sequence[CommitBatch]) -> None:
        """Commit batches in one transaction, which points the heads of their lanes at the new objects.

        The same transaction enters any new checkpoints into the heads. Raises: Fenced.
        """
        current = self._leadership.heads
        named, self._checkpoints = self._checkpoints, {}
        heads: dict[int, Head] = {}
        for lane, (name, term) in named.items():
            head = current[lane]
            if head.term == term:
                heads[lane] = Head(head.term, head.owner, head.commit_number, head.object, name)
        for batch in batches:
            for section in batch.sections:
                head = heads.get(section.lane, current[section.lane])
                heads[section.lane] = Head(head.term, head.owner, section.commit_number, batch.name, head.checkpoint)
        relied_on = set[int]().union(*(batch.relied_on for batch in batches))
        if batches[0].is_joint:  # no later one can be
            await self._commit_jointly(batches[0], heads, relied_on)
        elif heads:
            await self._leadership.move(heads, relied_on)
        elif relied_on:
            await self._leadership.prove(relied_on)

    async def _commit_jointly(self, batch: CommitBatch, heads: Mapping[int, Head], relied_on: set[int]) -> None:
        """Store a batch's object and the new heads in one transaction.

        If that attempt is refused or gets no answer, write the object and then move the heads, both with retries.
        Raises: Fenced.
        """
        assert self.joint is not None
        data = b"".join(batch.parts())
        began = self._clock.monotonic()
        if await self._leadership.try_move_with(self.joint.kv, heads, relied_on, batch.name, data):
            self._metrics.put_seconds.observe(self._clock.monotonic() - began)
            self._metrics.put_bytes += len(data)
        else:
            await self.uploads.put(batch.name, data)
            await self._leadership.move(heads, relied_on)

    def _complete(self, batch: CommitBatch) -> None:
        """Apply a committed batch to the lanes, show it to readers, and acknowledge it."""
        for section in batch.sections:
            self._partitions.lanes[section.lane].apply(section, batch.name, len(batch.header))
        self._under_way.remove(batch)
        if not self._under_way:
            self._begun.clear()
        self._owner.committed(batch)
        for call, results in zip(batch.calls, batch.results, strict=True):
            self.unanswered.answer(call, results)
        for change in batch.changes:
            set_outcome(change, None, None)
        self._release_backpressure()
        self._schedule()

    def _release_backpressure(self) -> None:
        """Let producers continue if the unanswered appends are below their limit again, or the pipeline has failed."""
        if self.backpressure() is None:
            self.unanswered.release()

    # -- ending ------------------------------------------------------------------------------------------------------

    def _lose(self, error: BaseException) -> None:
        """Stop the pipeline for good, and answer all waiting appends and changes with an error.

        If the last transaction is known to have succeeded, its appends get their normal results.
        """
        if self.failure is None:
            self.failure = NotLeader("this partition: another broker has taken over")
        batches, self._under_way = self._under_way, []
        outcome = error.stored if isinstance(error, Fenced) else None
        for batch in batches[: self._sent]:
            self._give_up(batch, outcome)
        # No transaction was sent for the later ones. But a recovery from a lost KV store would adopt them.
        is_kv_silent = self._sent > 0 and outcome is None
        for batch in batches[self._sent :]:
            self._give_up(batch, None if is_kv_silent else False)
        for call in self._next.calls:
            self.unanswered.answer(call, [self.failure] * len(call.appends))
        for change in self._next.changes:
            _refuse(change, self.failure)
        self._next.calls, self._next.changes = [], []
        self._release_backpressure()
        self._loop.call_soon(self._next.call_joining)
        self._owner.failed(error, self.failure)

    def _give_up(self, batch: CommitBatch, stored: bool | None) -> None:
        """Answer the calls of a batch that was in progress when the pipeline failed.

        If `stored` is True, the calls get their results. If it is False, they get the pipeline's failure. If it is
        None, they get Unavailable, since nobody knows whether they were stored.
        """
        assert self.failure is not None
        if batch.put is not None:
            batch.put.cancel()
            # If this very write has found the broker fenced, it still ends with an error, which nobody awaits.
            batch.put.add_done_callback(lambda put: put.cancelled() or put.exception())
        nobody_knows = Unavailable("the broker no longer leads; whether this was stored is unknown")
        for call, results in zip(batch.calls, batch.results, strict=True):
            refused: list[AppendResult] = [self.failure if stored is False else nobody_knows] * len(call.appends)
            self.unanswered.answer(call, results if stored else refused)
        for change in batch.changes:
            _refuse(change, nobody_knows)

    def lose_presence(self) -> None:
        """Fail everything: this broker was declared dead, and others lead its lanes, or soon will."""
        self._committing.cancel()
        self._lose(Fenced(None))

    def give_up(self) -> None:
        """Answer everything that waits as unknown, as its callers must leave; the commits in progress continue."""
        unknown = Unavailable("the broker has stopped; whether this was stored is unknown")
        for call in [*(call for batch in self._under_way for call in batch.calls), *self._next.calls]:
            self.unanswered.answer(call, [unknown] * len(call.appends))

    async def close(self) -> None:
        """Refuse further appends and commit what waits. What the services do not confirm in time fails as unknown."""
        self._next.call_joining()
        self.closed = True
        with suppress(TimeoutError):
            async with asyncio.timeout(_CLOSE_TIMEOUT_S):
                await self._drain()
        self._committing.cancel()
        if self.failure is None:
            self.failure = Unavailable("the broker has stopped")
            self._lose(Fenced(None))

    async def _drain(self) -> None:
        """Commit all waiting appends and changes, and return when none is left or the pipeline has failed."""
        while self.failure is None and (self._under_way or not self._next.is_empty):
            self.flush()
            done: asyncio.Future[None] = self._loop.create_future()
            if self._under_way:
                self._under_way[-1].changes.append(done)
                await asyncio.wait([done])


def _refuse(future: asyncio.Future[None], error: LogMQError) -> None:
    """Fail a future with `error`, without a warning from asyncio if nobody awaits the future."""
    set_outcome(future, None, error)
    if not future.cancelled():
        future.exception()  # mark it as retrieved, as there may be no waiter


def partitions_of(batch: CommitBatch) -> Collection[TopicPartition]:
    """The partitions that a batch appends to, in the order of its calls."""
    return dict.fromkeys(append.partition for call in batch.calls for append in call.appends)
