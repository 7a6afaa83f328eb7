"""What a broker does by itself as a member of a cluster: take lanes, read them, give them away, and finish drops.

It watches the keys of brokers and drains, the key that is written when lanes change hands, and the version of topics
and entries, and reads the new state as soon as one of them changes. It also polls twice a second, which finds whatever
a broken watch has missed.

A topic that is being dropped keeps its key, with a list of the lanes that may still hold its logs. Each leader drops
the logs in its lanes and then strikes these lanes off the list; striking the last one removes the key. If a leader
crashes in between, the lanes' next leader finds the key and drops the logs again, which does no harm.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from typing import Any

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import ClusterMetrics
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import (
    BROKERS,
    CHANGES,
    COUNTERS,
    DRAINS,
    FIRST_LANE,
    MOVED,
    STALLED,
    STOPPING,
    SUSPECTS,
)
from logmq.storage.cluster.log.pipeline import JointCommits
from logmq.storage.cluster.log.takeover import MalformedObject, ObjectMissing, take
from logmq.storage.cluster.membership.eviction import Suspicions
from logmq.storage.cluster.membership.membership import ClusterMembership
from logmq.storage.cluster.membership.moves import Mover, Moves
from logmq.storage.cluster.membership.store_outage import StoreWatch
from logmq.storage.cluster.membership.view_cache import ViewCache
from logmq.storage.cluster.metadata.catalog_writer import CatalogWriter
from logmq.storage.cluster.metadata.epochs import decode_epochs, lost_from
from logmq.storage.cluster.metadata.fencing import FencedObjects
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.metadata.view import ClusterView, look
from logmq.storage.cluster.services.hedging import HedgedObjects
from logmq.storage.cluster.services.refusals import DATABASE_FULL
from logmq.storage.cluster.services.services import (
    KVWithObjects,
    Objects,
    ServiceTimeout,
    StoredValue,
    answered_within,
    follow,
    until_answered,
)
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Node
from logmq.storage.epochs import ENTRY_KIND

_log = logger("logmq.storage.cluster.member")

LOOK_INTERVAL_S = 0.5
_CATALOG_TIME_MAX_S = 30.0
_OPEN_POLL_S = 0.1
_LEAVE_POLL_S = 0.05
_REFRESH_PAUSE_FACTOR = 4
"""After reading all topics, pause for this many times as long, so that a burst of changes leaves time for clients."""
_UNREADABLE_PAUSE_S = 5.0
"""Pause before another attempt to read a lane with missing or damaged objects."""
_TIDIED_MAX = 32


class ClusterMember:
    """Follows the cluster's state and acts on it."""

    def __init__(
        self,
        leadership: Leadership,
        objects: Objects,
        node: Node,
        config: Config,
        clock: Clock,
        on_lost: Callable[[BaseException], None],
        *,
        salvages: bool = True,
        metrics: ClusterMetrics | None = None,
    ) -> None:
        """A broker that has announced itself as `node`, and leads nothing yet.

        `on_lost` is called on the loop if it is declared dead: it should stop and start anew.
        """
        kv, incarnation = leadership.kv, leadership.incarnation
        hedged = HedgedObjects(objects, self._count_repeated_put)
        self._catalog = CatalogWriter(leadership, hedged, config.objects, clock, self._stop_writing)
        self.meta = meta = ClusterMeta(kv, incarnation, leadership.alive, config, clock, self._catalog)
        fenced = FencedObjects(hedged, self._catalog.fence, self._catalog.wait_until_saved)
        joint = None
        if config.objects is None and isinstance(kv, KVWithObjects):
            joint = JointCommits(kv, self._catalog.wait_until_saved)
        version = meta.seen_version
        self.store = ClusterStore(
            leadership, fenced, (), config, clock, on_lost, metrics=metrics, metadata_version=version, joint=joint
        )
        self.suspicions = Suspicions(leadership, lambda: self.store.failure is None)
        self._store_watch = StoreWatch(leadership, hedged, self.store.lose_presence, config)
        self.membership = ClusterMembership(node, self.store, self.suspicions, self._store_watch)
        self._salvages = salvages
        """Whether readers get what is left of lanes with missing objects."""
        self._leadership = leadership
        self._clock = clock
        self._view_cache = ViewCache(kv, incarnation)
        self._mover = Mover(leadership.incarnation)
        self._moving: set[int] = set()
        """The lanes that are being taken, read or given away."""
        self._owned: set[int] = set()
        """The lanes whose heads name this broker, as far as it knows."""
        self._unreadable: dict[int, float] = {}
        """Lanes with missing or damaged objects, and when to try them again."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._giving = self._dropping = False
        self._kicked = asyncio.Event()
        self._others = False
        meta.on_change(self._changed)
        meta.on_drop(self._kicked.set)

    def _stop_writing(self) -> None:
        self.store.pipeline.give_up()  # not refused: the recovery may have adopted what is waiting
        self.store.lose_presence()

    def _count_repeated_put(self) -> None:
        self.store.cluster_metrics.put_retries += 1

    async def keep_watch(self) -> None:
        """Reply to suspicions and watch the object store, until cancelled. Run it from the announcement on."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.suspicions.defend())
            await self._store_watch.run()

    def _changed(self) -> None:
        self.store.know(self.meta.specs())
        self.membership.tell()

    async def open(self) -> None:
        """Take the lanes without a leader that placement assigns to this broker, and read them. Raises: Unavailable.

        Retries while etcd does not answer: it may be electing a leader, as it often is when a broker has died.
        """
        await until_answered(self.store.format_gate.enter)  # or this broker would refuse clients of its own number
        await self.meta.refresh()
        self._changed()
        await answered_within(_CATALOG_TIME_MAX_S, self._catalog.rewrite)
        await self._enter_epoch()
        await until_answered(self._look)
        while self._tasks:
            await asyncio.wait(self._tasks, timeout=_OPEN_POLL_S)  # brokers that start together free more lanes
            await until_answered(self._look)

    async def _enter_epoch(self) -> None:
        """Read the epoch, which only changes while no broker runs."""
        epochs = self.store.epochs = decode_epochs(await self.meta.entries(ENTRY_KIND))
        if epochs.follows_loss:
            self.store.partitions.leader_epoch = epochs.current
            self.store.partitions.lost_from = lost_from(epochs, await self.meta.topics())

    async def run(self) -> None:
        """Follow the cluster's state for as long as the broker runs."""
        self.meta.on_silence(self._note_silence)  # a poll may wait for the topics for longer than the lease lasts
        async with asyncio.TaskGroup() as tasks:
            for prefix in (BROKERS, DRAINS, MOVED):
                tasks.create_task(follow(self._leadership.kv, prefix, self._kick))
            tasks.create_task(follow(self._leadership.kv, COUNTERS, self._refresh_topics))
            tasks.create_task(self._catalog.run())
            await self._poll()

    async def _kick(self) -> None:
        self._kicked.set()

    async def _refresh_topics(self) -> None:
        began = self._clock.monotonic()
        with suppress(LogMQError):  # the poll reports it
            await self.meta.refresh()
        await asyncio.sleep(min(LOOK_INTERVAL_S, _REFRESH_PAUSE_FACTOR * (self._clock.monotonic() - began)))

    async def _poll(self) -> None:
        while True:
            self._kicked.clear()
            try:
                await self._look()
                self._drop()  # not in `open`, which must not wait for a lane that nobody can lead
                self.membership.is_kv_silent = False
            except (ServiceTimeout, LogMQError) as error:
                self._note_silence(str(error))
            self._report_store_outage()
            with suppress(TimeoutError):
                async with asyncio.timeout(LOOK_INTERVAL_S):
                    await self._kicked.wait()

    def _note_silence(self, reason: str) -> None:
        """Report that etcd or PostgreSQL does not answer, until a poll succeeds."""
        kv = self._leadership.kv
        message = f"{kv.name} does not answer"
        if not self.membership.is_kv_silent:
            _log.warning(message, extra={"reason": reason})
        self.membership.is_kv_silent = True
        self.store.format_gate.note_break()
        kind = kv.problem_kind
        self.store.metrics.problems.report(kind, message, lasts=lambda: self.membership.is_kv_silent)

    def _report_store_outage(self) -> None:
        problems = self.store.metrics.problems
        if problems.has(ProblemKind.DATABASE, DATABASE_FULL):  # the rest would only repeat it
            return
        if self._store_watch.is_stalled:
            message = f"cannot use {self._store_watch.store_name}: {self._store_watch.reason}"
            problems.report(ProblemKind.OBJECT_STORE, message, lasts=lambda: self._store_watch.is_stalled)
        elif stuck_puts := self.store.pipeline.uploads.stuck:
            message = f"cannot write to {self._store_watch.store_name}: {next(iter(stuck_puts.values()))}"
            problems.report(ProblemKind.OBJECT_STORE, message, lasts=lambda: bool(stuck_puts))

    async def leave(self, time_max_s: float) -> None:
        """Hand all lanes over before this broker stops.

        Returns when it leads none, when no other broker stays, or when the time is up.
        """
        self._mover.leaving = True
        deadline = self._clock.monotonic() + time_max_s
        marked = False
        while self.store.partitions.lanes and self._clock.monotonic() < deadline and self.store.failure is None:
            with suppress(ServiceTimeout):
                if not marked:
                    own = DRAINS + self._leadership.incarnation
                    marked = await self._leadership.kv.commit(self._leadership.alive, {own: STOPPING}) is not None
            if not self._others:
                return
            self._kicked.set()
            await asyncio.sleep(_LEAVE_POLL_S)

    async def close(self) -> None:
        """Cancel what is in progress."""
        self.suspicions.close()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
        if self.store.failure is not None and not self._store_watch.is_stalled:
            await self.store.notes.flush()  # etcd may be lost, and a recent snapshot of it must not look current

    # -- what is to be done ------------------------------------------------------------------------------------------

    async def _look(self) -> None:
        """Poll once and start what follows from it. Raises: ServiceTimeout, Unavailable."""
        busy = set(self._moving)  # the view may show these lanes as they were before
        view = await self._view_cache.current_view(self._leadership.revisions())
        if view is None:
            view = await self._read_view()
            busy |= self._moving
            await self.meta.refresh()  # after the heads: see _read
            self._view_cache.see(view)
        if self.store.failure is not None:
            return
        self.membership.see(view)
        self._owned = {lane for lane, owner in view.owners.items() if owner == self._leadership.incarnation}
        self.store.history.see(view, self._clock.now_ms())
        self._others = bool(view.brokers.keys() - view.stopping - {self._leadership.incarnation})
        led = self.store.partitions.lanes.keys() - busy
        moves = self._mover.moves(view, led | busy, self._clock.monotonic())
        self._begin(moves, view, busy)
        await self._tidy(view)

    async def _read_view(self) -> ClusterView:
        """Read the cluster's state, and end the membership if that no longer supports it. Raises: ServiceTimeout."""
        written = self._leadership.revisions()
        view = await look(self._leadership.kv)
        if any(lane not in view.heads or view.heads[lane].revision < revision for lane, revision in written.items()):
            _log.critical(
                f"{self._leadership.kv.name} has gone back to an older state, as after restoring a snapshot while"
                " brokers run"
            )
            self.store.lose_presence()
        elif self._leadership.incarnation not in view.brokers:  # evicted; its lease does not show that
            self.store.lose_presence()
        return view

    def _begin(self, moves: Moves, view: ClusterView, busy: set[int]) -> None:
        now = self._clock.monotonic()
        begin = {
            lane: stored
            for lane, stored in moves.begin.items()
            if self._leadership.is_news(lane, stored.revision) and self._unreadable.get(lane, 0.0) <= now
        }
        if begin:
            self._start(self._read(begin), begin)
        if to_take := {lane: stored for lane, stored in moves.take.items() if lane not in busy}:
            self._start(self._take(to_take), to_take)
        give = [lane for lane in moves.give if lane not in busy]
        if give and moves.receiver is not None and not self._giving:
            self._giving = True
            self._start(self._give(give, moves.receiver, view.brokers[moves.receiver].revision), give)

    def _start(self, work: Coroutine[Any, Any, None], lanes: Any) -> None:
        self._moving |= set(lanes)
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)

        def ended(task: asyncio.Task[None]) -> None:
            self._tasks.discard(task)
            self._moving.difference_update(lanes)
            if lanes:  # a drop that cannot be finished yet need not be retried at once
                self._kicked.set()
            self.membership.look()
            if not task.cancelled() and (error := task.exception()) is not None:
                _log.error("unexpected error while moving lanes", exc_info=error)

        task.add_done_callback(ended)

    async def _take(self, to_take: Mapping[int, StoredValue | None]) -> None:
        with suppress(ServiceTimeout):
            if taken := await take(self._leadership, to_take):
                try:
                    await self.meta.refresh()
                except LogMQError:
                    return  # the next look finds the lanes
                await self._read(taken)

    async def _read(self, lanes: Mapping[int, StoredValue]) -> None:
        """Begin to lead lanes whose heads name this broker.

        `meta` must have been refreshed after the heads were read: nothing may be appended to a topic that the former
        leader has dropped.
        """
        await self._lead(lanes)
        partitions = self.store.partitions
        broken = {lane: lanes[lane] for lane in lanes if lane in partitions.unreadable - partitions.salvaged.keys()}
        if broken and self._salvages:
            with suppress(ServiceTimeout):  # the lanes are read again soon
                await self.store.salvage(broken)

    async def _lead(self, lanes: Mapping[int, StoredValue]) -> None:
        try:
            await self.store.begin(lanes)
        except LogMQError as error:
            _log.warning("lanes cannot be started yet", extra={"reason": str(error)})
            for lane in lanes:
                self._report_lane(ProblemKind.MAINTENANCE, f"lane {lane} cannot be started: {error}", lane, tolerated=2)
        except (ObjectMissing, MalformedObject) as error:
            await self._explain(lanes, error)

    async def _explain(self, lanes: Mapping[int, StoredValue], error: Exception) -> None:
        """Report lanes that cannot be read, unless another broker leads them by now and has replaced the objects."""
        with suppress(ServiceTimeout):
            for lane in lanes:
                if not await self._leadership.is_mine(lane):
                    return
        if len(lanes) > 1:  # read them one by one to find the bad one
            for lane, stored in lanes.items():
                await self._lead({lane: stored})
            return
        (lane,) = lanes
        self._unreadable[lane] = self._clock.monotonic() + _UNREADABLE_PAUSE_S
        self.store.partitions.unreadable.add(lane)  # so clients get an error, and do not wait for another leader
        message = f"lane {lane} cannot be read completely, and accepts no writes: {_what_is_wrong(error)}"
        _log.critical(message)
        self._report_lane(ProblemKind.DAMAGED_DATA, message, lane)

    def _report_lane(self, kind: ProblemKind, message: str, lane: int, *, tolerated: int = 0) -> None:
        """Report a lane that cannot be started, until it is, or until it belongs to another broker."""

        def lasts() -> bool:
            return lane in self._owned and lane not in self.store.partitions.lanes

        self._owned.add(lane)
        self.store.metrics.problems.report(kind, message, f"lane {lane}", tolerated=tolerated, lasts=lasts)

    async def _give(self, lanes: list[int], receiver: str, revision: int) -> None:
        try:
            if await self.store.give(lanes, receiver, revision):
                _log.info("lanes handed over", extra={"lanes": len(lanes), "to": receiver})
        except LogMQError as error:
            _log.warning("lanes were not handed over", extra={"reason": str(error)})
        finally:
            self._giving = False

    def _drop(self) -> None:
        """Finish drops of topics, for the logs in lanes of this broker."""
        if self._dropping or not self.meta.has_drops():
            return
        self._dropping = True

        async def drop() -> None:
            try:
                await finish_drops(self.meta, self.store)
            except LogMQError as error:
                _log.warning("dropping a topic has not finished; will retry", extra={"reason": str(error)})
                message = f"cannot finish deleting a topic: {error}"
                problems = self.store.metrics.problems
                problems.report(ProblemKind.ERASURE, message, "drops", tolerated=2, lasts=self.meta.has_drops)
            finally:
                self._dropping = False

        self._start(drop(), ())

    async def _tidy(self, view: ClusterView) -> None:
        """Delete keys of dead brokers, a few at a time. Only the leader of the first lane does so."""
        gone = sorted(view.left_behind)[:_TIDIED_MAX]
        if gone and FIRST_LANE in self.store.partitions.lanes:
            deletes = [kind + one for one in gone for kind in (DRAINS, CHANGES, SUSPECTS, STALLED)]
            with suppress(ServiceTimeout):
                await self._leadership.kv.commit({BROKERS + one: 0 for one in gone}, {}, deletes)


def _what_is_wrong(error: Exception) -> str:
    if isinstance(error, ObjectMissing):
        return (
            f"the object store has lost what was committed: {error} is missing; restore it, from the bucket's versions"
            " or a copy: the broker retries every few seconds"
        )
    return f"the object store has changed what was committed: {error}; see `logmq cluster verify`"


async def finish_drops(meta: ClusterMeta, store: ClusterStore) -> None:
    """Do this broker's part of all drops. Raises: NotLeader, Unavailable.

    The store must have forgotten these logs already, or they might be appended to after being dropped.
    """
    for topic, lanes in meta.drops():
        done = await store.drop_logs(topic.log_ids)
        if done & lanes:
            await meta.strike(topic, done)
