"""The queues in one partition of `__share_group_state`: loading, creating and deleting them, and serving workers.

A queue is stored in the log before it is registered, and unregistered before it is removed from the log. So a queue
that is only in the log was interrupted halfway or has outlived Meta, and one that is only in the registry has lost its
state. The queue of a deleted topic leaves the log first, since only its entry proves that the topic was deleted.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import cache, partial
from itertools import groupby
from operator import attrgetter

from msgspec.structs import replace

from logmq.broker.groups.reports import SHARE
from logmq.broker.queue_registry import Registration
from logmq.broker.queues.coordination.duplicate_keeper import DuplicateKeeper
from logmq.broker.queues.coordination.parent_keeper import ParentKeeper
from logmq.broker.queues.coordination.recovery import Recovery, restore_settings
from logmq.broker.queues.coordination.roster import Roster
from logmq.broker.queues.core import acknowledgements
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.gate import Gate
from logmq.broker.queues.letters.ownership import store_ownership
from logmq.broker.queues.serving.polls import KeptPolls, Poll
from logmq.broker.queues.serving.served import Handout, ServedQueue
from logmq.broker.queues.state.changes import Created, Deleted, Paused, RequestsAnswered, SettingsCopied, Sought
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import SettingsCopy
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.queues.tools import changing, duplicates
from logmq.broker.queues.tools.overtaking import check_not_overtaken
from logmq.broker.queues.tools.tree_retries import retry_tree
from logmq.broker.queues.trees.trees import Trees
from logmq.broker.waiting import KeyedWaiters
from logmq.config.groups import QueueSettings, queue_settings, start_age_ms
from logmq.errors import (
    GroupHasMembers,
    GroupInUse,
    InvalidJobRequest,
    JobFinished,
    LogMQError,
    NotCoordinator,
    OffsetOutOfRange,
    PartitionUnreadable,
    TooManyQueues,
    Unavailable,
    UnknownGroup,
    UnknownQueue,
    UnknownTopic,
)
from logmq.limits import GIVEN_UP_TAKES_MAX, QUEUE_COUNT_MAX, QUEUE_SECRET_PARAMETERS_SIZE_MAX
from logmq.model import TopicMetadata, TopicPartition
from logmq.runtime.turns import in_turns, uninterrupted
from logmq.storage.prefetching import look_up_all
from logmq.wire.jobs import LOCK_AND_OUTCOME, Ack, Cancellations, JobId, JobState, Outcome, Taken, TakeRequest

_LETTERS_INTERVAL_S = 10.0
"""How often a queue forgets dead jobs whose letters were deleted, and brings its entry up to date."""
_LOADED_PER_TURN = 10
_SERVED_TURN = attrgetter("queue.served_turn")


class QueueCoordinator:
    """Loads, creates and deletes the queues of one partition, and serves their workers. Not thread-safe."""

    def __init__(self, log: StateLog, context: QueueContext) -> None:
        """The log must be loaded."""
        self.log = log
        self._context = context
        self._logs = context.logs
        self._registry = context.registry
        self._queues: dict[tuple[str, str], ServedQueue] = {}
        """By group and topic."""
        self._by_group: dict[str, list[ServedQueue]] = {}
        """What `of_group` has found, until a queue is added or removed."""
        self._roster = Roster(context)
        self._gates: dict[str, Gate] = {}
        """By group."""
        self._parent_keepers: dict[str, ParentKeeper] = {}
        """For the groups that have results."""
        self._duplicate_keepers: dict[ServedQueue, DuplicateKeeper] = {}
        self._kept_polls = KeptPolls()
        self._polls: set[Poll] = set()
        """The polls whose requests are waiting. A repeated one is in no queue's `take_count`."""
        self._given_up: OrderedDict[tuple[str, int], None] = OrderedDict()
        """The groups and ids of the latest takes that workers have named as unanswered. A stream's start is a take."""
        self._running_takes = KeyedWaiters[tuple[str, int], None]()
        """By group and id. A take is notified if the broker that has forwarded it no longer waits for the answer."""
        self._is_loaded = False
        self._loaded_s = context.lock_clock.monotonic()
        self._changing = asyncio.Lock()
        """Held while a queue is created, deleted or registered again."""
        self._deleting: Collection[ServedQueue] = ()
        """Workers that ask for one of these wait until it is gone."""
        self._cancellation_waiters = KeyedWaiters[str, None]()
        """By group."""

    def __iter__(self) -> Iterator[ServedQueue]:
        return iter([self._queues[key] for key in sorted(self._queues)])

    def active(self) -> list[ServedQueue]:
        """The queues that may have jobs, in no order."""
        return self._roster.active()

    async def start(self, registered: Mapping[tuple[str, str], Registration]) -> None:
        """Serve the queues of the log and those that the registry has for it. Raises: DiskFull, Unavailable."""
        states = {(state.group, state.topic): state for state in self.log.queues.values()}
        restored = await restore_settings(self._context, states.values(), registered) if self._logs.alone else ()
        keys = in_turns(sorted({*states, *registered}), _LOADED_PER_TURN)
        queues = [await self._load(key, states.get(key), registered.get(key)) async for key in keys]
        # Only now, as the defaults of a group depend on all its entries.
        async for state, recovery in in_turns(queues, _LOADED_PER_TURN):
            queue = Queue(state, self.log, self._context, self.gate_of(state.group))
            queue.awaits_topic, queue.counters.lost = recovery.awaits_topic, recovery.lost_count
            queue.unread_ends = recovery.unread_ends
            for kind, problem in recovery.problems.items():
                queue.report_problem(kind, problem)
            if state.group in restored:
                problem = "meta.sqlite did not have the group's latest settings; they were restored from the queue"
                queue.report_problem("settings", problem)
            served = self._serve(queue)
            if self._logs.alone:
                async with served.dead_letters.lock:
                    with suppress(LogMQError):
                        await served.dead_letters.recover()
                with suppress(LogMQError):  # `tidy` tries again
                    await self._update_entry(served)

        self._is_loaded = True
        for gate in self._gates.values():  # at once, since a tree that is not known yet would seem to have expired
            gate.load_trees()
        async for gate in in_turns(list(self._gates.values())):
            gate.restart()

    def gate_of(self, group: str) -> Gate:
        """The gate of a group that has a queue, or is about to."""
        if group not in self._gates:
            on_cancel = partial(self._cancellation_waiters.wake, [group])
            self._gates[group] = Gate(group, partial(self._loaded_of_group, group), self._context, on_cancel)
        return self._gates[group]

    def trees_of(self, group: str) -> Trees:
        """The trees of a group. Raises: UnknownGroup."""
        if not self.of_group(group):
            raise UnknownGroup(group)
        return self.gate_of(group).trees_in_use()

    def _loaded_of_group(self, group: str) -> list[ServedQueue]:
        return self.of_group(group) if self._is_loaded else []

    def _serve(self, queue: Queue) -> ServedQueue:
        served = self._queues[queue.state.group, queue.state.topic] = ServedQueue(queue)
        self._by_group.pop(queue.state.group, None)
        self._roster.add(served)
        self.gate_of(queue.state.group).follow(served)
        queues = partial(self.of_group, queue.state.group)
        self._duplicate_keepers[served] = DuplicateKeeper(served, queues)
        return served

    async def _load(
        self, key: tuple[str, str], state: QueueState | None, entry: Registration | None
    ) -> tuple[QueueState, Recovery]:
        """Make the state of a queue, its entry and its topic agree."""
        is_lost = entry is not None and (state is None or state.version < entry.version)
        if entry is not None and is_lost:
            state = await self._start_again(*key, state, entry)
        assert state is not None
        recovery = Recovery(state, self.log, self._context)
        version = state.version
        if is_lost or self.log.damage is not None:
            cause = "is missing" if self.log.damage is None else f"is incomplete, since {self.log.damage}"
            recovery.problems["state"] = f"finished jobs may run again: the queue's stored state {cause}"
        await recovery.run(entry, self._next_version(version))
        if state.version != version:  # before new messages get the offsets from which a cursor has moved back
            with suppress(LogMQError):  # then the entry is newer than the stored state, which repeats jobs
                await self.log.flush()
        topic_id = 0 if recovery.awaits_topic else state.topic_id
        if entry is None or (entry.version, entry.topic_id) != (state.version, topic_id):
            sources = [one.kafka_only for one in (entry, state.settings) if one is not None]
            await self._register(state, kafka_only=bool(sources) and all(sources), awaits_topic=recovery.awaits_topic)
        return state, recovery

    async def _start_again(
        self, group: str, topic: str, old: QueueState | None, registration: Registration
    ) -> QueueState:
        starts = dict(registration.starts)
        with suppress(LogMQError):  # then what has been deleted since is reported as lost
            partitions = self._logs.topics.get(topic).partitions()
            await self._logs.refresh_bounds(partitions)
            for one in partitions:
                starts[one.index] = max(starts.get(one.index, 0), self._logs.records.bounds(one).log_start_offset)
        if old is not None:
            self.log.change(Deleted(old.number))
        state = self._add_state(group, topic, registration.topic_id, registration.version, starts)
        if registration.is_paused:
            self.log.change(Paused(state.number, is_paused=True))
        return state

    def close(self) -> None:
        """Stop, because another broker leads the partition now, or this one is stopping."""
        self.log.close()
        for (group, _), served in self._queues.items():
            served.close(NotCoordinator(group))
        for gate in self._gates.values():
            gate.stop()
        for keeper in self._parent_keepers.values():
            keeper.close()
        self._cancellation_waiters.wake(list(self._cancellation_waiters.by_key))

    # -- creating and deleting -----------------------------------------------------------------------------------------

    def find(self, group: str, topic: str) -> ServedQueue:
        """The queue of a group for a topic. Raises: UnknownQueue, UnknownTopic."""
        served = self._queues.get((group, topic))
        if served is None:
            self._logs.topics.get(topic)
            raise UnknownQueue(group, topic)
        served.queue.topic()
        return served

    def of_group(self, group: str, topic: str | None = None) -> list[ServedQueue]:
        """The queues of a group in the order of their topics, or only the one for `topic`."""
        entries = self._registry.of_group(group)
        if topic is not None:
            return [self._queues[group, topic]] if topic in entries and (group, topic) in self._queues else []

        queues = self._by_group.get(group, [])
        if len(queues) != len(entries):
            queues = [self._queues[group, one] for one in sorted(entries) if (group, one) in self._queues]
            if queues:
                self._by_group[group] = queues
        return queues.copy()

    async def open(self, group: str, topic: str, *, is_kafka: bool) -> ServedQueue:
        """The queue of a group for a topic, created if necessary.

        Durability: when it returns. Raises: UnknownTopic, GroupInUse, TooManyQueues, DiskFull, Unavailable.
        """
        served = self._queues.get((group, topic))
        if served is not None and served not in self._deleting and not self._is_stale(served):
            registration = self._registry.of_group(group).get(topic)
            if registration is not None and (is_kafka or not registration.kafka_only):
                return served
        return await uninterrupted(self._open(group, topic, is_kafka))

    async def find_or_create(self, group: str, topic: str, *, is_kafka: bool = False) -> ServedQueue:
        """The queue of a group for a topic, created if necessary, for an administrator.

        Unlike with `open`, a queue that exists keeps its defaults.
        """
        return await self.open(group, topic, is_kafka=is_kafka or topic in self._registry.of_group(group))

    async def _open(self, group: str, name: str, is_kafka: bool) -> ServedQueue:
        await self._logs.topics.find(name)
        await self._forget_if_stale(group, name)
        async with self._changing:
            served = self._queues.get((group, name))
            if served is None:
                return await self._create(group, name, is_kafka)
            registration = self._registry.of_group(group).get(name)
            if registration is None:  # an attempt to delete it has failed halfway
                await self._register(served.queue.state, kafka_only=is_kafka)
            elif registration.kafka_only and not is_kafka:
                await self._registry.update(group, name, kafka_only=False)
                await self._copy_settings(served.queue)
            return served

    async def _create(self, group: str, name: str, is_kafka: bool) -> ServedQueue:
        logs = self._logs
        context = self._context
        if len(self._registry) >= QUEUE_COUNT_MAX:
            raise TooManyQueues(QUEUE_COUNT_MAX)
        with suppress(UnknownGroup):
            if (kind := (await context.report_group(group)).overview.type) != SHARE:
                raise GroupInUse(group, kind)
        if not logs.alone:  # the group's settings may have been changed a moment ago, at another broker
            await logs.topics.refresh()
            await context.group_settings.reload()
        topic = logs.topics.get(name)
        kafka_only = is_kafka and self._registry.is_kafka_only(group)
        settings = queue_settings(context.group_settings.own(group), context.config, kafka_only=kafka_only)
        starts = await self._starts(topic, settings)
        state = self._add_state(group, name, topic.id, self._next_version(0), starts)
        if (copy := self._new_copy(state, kafka_only=is_kafka)) is not None:
            self.log.change(SettingsCopied(state.number, copy))
        try:
            await self.log.flush()
            await self._register(state, kafka_only=is_kafka, is_limited=context.config.authentication == "required")
        except LogMQError:
            self.log.change(Deleted(state.number))
            raise
        if self.log.is_closed:
            raise NotCoordinator(group)
        served = self._serve(Queue(state, self.log, self._context, self.gate_of(group)))
        with suppress(LogMQError):  # it is tried again before the first letter
            await served.dead_letters.choose_name()
            await store_ownership(served.queue, served.dead_letters.topic_name())
        return served

    async def lift_limit(self, group: str, topic: str) -> None:
        """Let a queue hold back the retention of its topic for as long as it needs. Durability: when it returns."""
        async with self._changing:
            if self._registry.is_limited(group, topic):
                await self._registry.update(group, topic, is_limited=False)

    async def set_paused(self, group: str, topic: str, is_paused: bool) -> None:
        """Stop handing out a queue's jobs, or start again. Durability: when it returns."""
        served = self.find(group, topic)
        async with self._changing:
            served.queue.topic()
            served.queue.set_paused(is_paused)
            await self.log.flush()
            await self._registry.update(group, topic, is_paused=is_paused)

    async def _starts(self, topic: TopicMetadata, settings: QueueSettings) -> dict[int, int]:
        """Where a new queue starts in each partition."""
        await self._logs.refresh_bounds(topic.partitions())

        async def start_of(partition: TopicPartition) -> int:
            bounds = self._logs.records.bounds(partition)
            offset = -1
            if settings.start == "earliest":
                offset = bounds.log_start_offset
            elif settings.start != "latest":
                time_ms = self._context.clock.now_ms() - start_age_ms(settings.start)
                offset, _ = await self._logs.find_timestamp(partition, max(0, time_ms))
            end = bounds.high_watermark if settings.reads_uncommitted else bounds.last_stable_offset
            return end if offset < 0 else max(offset, bounds.log_start_offset)

        return dict(enumerate(await look_up_all(self._logs.records, topic.partitions(), start_of)))

    def _add_state(self, group: str, topic: str, topic_id: int, version: int, starts: Mapping[int, int]) -> QueueState:
        number = self.log.next_number()
        self.log.change(Created(number, group, topic, topic_id, version, upgraded_ms=0))
        for index, offset in starts.items():
            self.log.change(Sought(number, index, offset, version))
        return self.log.queues[number]

    def _next_version(self, version: int) -> int:
        return max(version + 1, self._context.clock.now_ms())

    async def _register(
        self, state: QueueState, *, kafka_only: bool, awaits_topic: bool = False, is_limited: bool = False
    ) -> None:
        """Store the entry of a queue. `is_limited` is only for a new entry."""
        old = self._registry.of_group(state.group).get(state.topic) or Registration(0, 0, is_limited=is_limited)
        entry = replace(
            old,
            topic_id=0 if awaits_topic else state.topic_id,
            version=state.version,
            kafka_only=kafka_only,
            is_paused=state.is_paused,
            starts={index: start for index, jobs in state.partitions.items() if (start := jobs.start_offset())},
            settings_version=max(old.settings_version, 0 if state.settings is None else state.settings.version),
        )
        await self._registry.set(state.group, state.topic, entry)

    async def delete(self, group: str, topic: str | None) -> None:
        """Delete one queue of a group, or all. Durability: when it returns. Raises: GroupHasMembers, Unavailable."""
        async with self._changing:
            chosen = self.of_group(group, topic)
            if topic is not None and not chosen:
                chosen = [self.find(group, topic)]
            for served in chosen:
                self._check_idle(served)
            self._deleting = set(chosen)
            try:
                for served in chosen:
                    gate = self.gate_of(group)
                    if topic is not None:
                        await gate.prepare_deletion(served.queue)
                    async with served.results.deleting():
                        await self._unregister(served)
                        self._close_for_good(served, gate, UnknownQueue(group, served.queue.state.topic))
                    self.log.change(Deleted(served.queue.state.number))
                    await self.log.flush()
            finally:
                self._deleting = ()

    def _close_for_good(self, served: ServedQueue, gate: Gate, error: LogMQError) -> None:
        """Close a queue whose deletion is stored next. Its members of trees count as cancelled."""
        if gate.trees is not None:
            gate.trees.note_deleted(served.queue)
        served.close(error)

    async def _unregister(self, served: ServedQueue) -> None:
        state = served.queue.state
        await self._registry.set(state.group, state.topic, None)
        del self._queues[state.group, state.topic]
        del self._duplicate_keepers[served]
        self._by_group.pop(state.group, None)
        self._roster.remove(served)
        self._drop_parent_keeper(state.group)
        if not self._registry.of_group(state.group):
            self._gates.pop(state.group).stop()

    def _check_idle(self, served: ServedQueue) -> None:
        """Raise GroupHasMembers if workers are asking a queue for jobs or running them, unless the queue is stale."""
        queue = served.queue
        queue.advance()
        is_asked = queue.take_count or queue.registered or any(served in poll.queues for poll in self._polls)
        is_running = any(one.running for one in queue.state.partitions.values())
        if (is_asked or is_running) and not self._is_stale(served):
            raise GroupHasMembers(queue.state.group)

    def _is_stale(self, served: ServedQueue) -> bool:
        """Whether its topic has been deleted, as far as this broker knows."""
        try:
            return self._logs.topics.get(served.queue.state.topic).id != served.queue.state.topic_id
        except UnknownTopic:
            return not served.queue.awaits_topic

    async def _forget_if_stale(self, group: str, topic: str) -> None:
        """Delete a queue if its topic has been deleted."""
        served = self._queues.get((group, topic))
        if served is not None and self._is_stale(served):
            await self._logs.topics.refresh()
            async with self._changing:
                if self._queues.get((group, topic)) is served and self._is_stale(served):
                    async with served.results.deleting():
                        self._close_for_good(served, self.gate_of(group), UnknownTopic(topic))
                    self.log.change(Deleted(served.queue.state.number))
                    await self.log.flush()
                    await self._unregister(served)

    async def seek(self, group: str, name: str, offsets: Mapping[int, int], *, is_kafka: bool) -> None:
        """Let a queue continue at these offsets, forgetting its unfinished jobs in their partitions.

        Durability: when it returns. Raises: GroupHasMembers, UnknownPartition, OffsetOutOfRange, and as `open`.
        """
        partitions = [TopicPartition(name, index) for index in offsets]
        await self._logs.topics.find(name)
        for partition in partitions:
            await self._logs.topics.find_partition(partition)
        await self._logs.refresh_bounds(partitions)
        for partition in partitions:
            bounds = self._logs.records.bounds(partition)
            if not 0 <= offsets[partition.index] <= bounds.high_watermark:
                raise OffsetOutOfRange(offsets[partition.index], bounds.log_start_offset, bounds.high_watermark)
        served = await self.find_or_create(group, name, is_kafka=is_kafka)
        state = served.queue.state
        async with self._changing, served.intake.lock, served.dead_letters.lock:
            served.queue.topic()
            self._check_idle(served)
            await served.queue.gate.give_up_unread(served.queue, offsets)
            version = self._next_version(state.version)
            for partition in partitions:
                start = max(offsets[partition.index], self._logs.records.bounds(partition).log_start_offset)
                served.queue.apply(Sought(state.number, partition.index, start, version))
            served.intake.restart()
            await self.log.flush()
            await self._register(state, kafka_only=self._registry.of_group(group)[name].kafka_only)

    async def tidy(self, topic: str | None) -> None:
        """Do the periodic work of all queues here, or of those that use `topic`. Call it every second or so."""
        if topic is None:
            queues = self._roster.to_tidy()
        else:
            queues = [served for served in self._queues.values() if served.queue.state.uses(topic)]
        keys = [(served.queue.state.group, served.queue.state.topic) for served in queues]
        tidied_keeper = cache(self._tidy_parent_keeper)  # once for each group, since it looks at all its queues
        with_tidied_trees = set[str]()
        async for key in in_turns(keys):
            with suppress(LogMQError):  # the next round tries again
                await self._forget_if_stale(*key)
                served = self.find(*key)
                served.queue.advance()
                keeper = tidied_keeper(key[0])
                if key[0] not in with_tidied_trees and (trees := self.gate_of(key[0]).trees) is not None:
                    with_tidied_trees.add(key[0])
                    await trees.tidy(None if keeper is None else keeper.needs_tree)
                    served = self.find(*key)
                if keeper is not None and served.results.has_topic:
                    await self._release_results(served, keeper)
                    served = self.find(*key)  # it may have been deleted meanwhile
                served.queue.forget_old_endings()
                served.queue.wake_job_waiters()
                served.history.sample(served.queue.counters, self._context.clock.now_ms())
                served.attendance.sample()
                served.remind_workers()
                served.intake.tidy()
                served.uuids.tidy()
                served.unknown_tasks.tidy(served.task_names)
                if await served.damage.recheck():
                    served.intake.restart()
                self.gate_of(key[0]).look_for_deadlocks()
                await self.gate_of(key[0]).reclaim(served.queue)
                is_due = self._context.clock.monotonic() >= served.tidied_s + _LETTERS_INTERVAL_S
                if topic is not None or is_due:
                    served.tidied_s = self._context.clock.monotonic()
                    await served.dead_letters.choose_name()
                    await served.dead_letters.forget_deleted()
                    served.dead_letters.lookup.report()
                    served.letter_erasure.tidy()
                    await self._update_entry(served)
                    await served.results.adopt_retention()
                    await served.results.tidy_summary()
                    await served.release_points.release_letters()
                    if keeper is not None:
                        await keeper.refresh(served)
                    if keeper is None or not keeper.waits_for_outboxes:
                        self._roster.let_rest(served)
                self._roster.let_sleep(served)

    async def _release_results(self, served: ServedQueue, keeper: ParentKeeper) -> None:
        """Let retention delete those of a queue's results that neither a child nor a duplicate needs."""
        self._duplicate_keepers[served].tidy(keeper.needed_from_ms(served))
        await served.release_points.release_results(keeper.released_before_ms(served))

    def _tidy_parent_keeper(self, group: str) -> ParentKeeper | None:
        """Returns the group's keeper, which is up to date; None if the group has no results."""
        queues = self.of_group(group)
        if group in self._parent_keepers and not self._parent_keepers[group].is_for(queues):
            self._drop_parent_keeper(group)
        if not any(served.results.has_topic for served in queues):
            return None
        if group not in self._parent_keepers:
            self._parent_keepers[group] = ParentKeeper(queues, self.gate_of(group), self._loaded_s)
        self._parent_keepers[group].tidy()
        return self._parent_keepers[group]

    def _drop_parent_keeper(self, group: str) -> None:
        if (keeper := self._parent_keepers.pop(group, None)) is not None:
            keeper.close()

    # -- what Meta and the state know of each other --------------------------------------------------------------------

    async def copy_settings(self, group: str) -> None:
        """Store a group's settings with its queues. If that fails, `tidy` tries again."""
        with suppress(LogMQError):
            for served in self.of_group(group):
                await self._update_entry(served)
            await self.log.flush()

    async def _update_entry(self, served: ServedQueue) -> None:
        """Bring the copy of the settings and the owned topics up to date. Raises: DiskFull, Unavailable."""
        state = served.queue.state
        async with self._changing:
            entry = self._registry.of_group(state.group).get(state.topic)
            if entry is not None and served.queue.closed is None:
                served.queue.advance()
                await store_ownership(served.queue, served.dead_letters.topic_name())
                await self._copy_settings(served.queue)

    async def _copy_settings(self, queue: Queue) -> None:
        """The entry gets the new version first, so the copy is newer than it only if Meta has gone back in time."""
        state = queue.state
        entry = self._registry.of_group(state.group)[state.topic]
        if (copy := self._new_copy(state, kafka_only=entry.kafka_only)) is not None:
            await self._registry.update(state.group, state.topic, settings_version=copy.version)
            queue.apply(SettingsCopied(state.number, copy))

    def _new_copy(self, state: QueueState, *, kafka_only: bool) -> SettingsCopy | None:
        """None if the queue's copy is up to date. A cluster needs none, as it cannot lose Meta alone."""
        old = state.settings
        values = dict(self._context.group_settings.own(state.group))
        if not self._logs.alone or (old is not None and (old.values, old.kafka_only) == (values, kafka_only)):
            return None
        known = self._registry.settings_version_of(state.group)
        return SettingsCopy(values, kafka_only, self._next_version(max(0 if old is None else old.version, known)))

    # -- retrying and cancelling ---------------------------------------------------------------------------------------

    async def retry(
        self,
        group: str,
        topic: str,
        ids: list[JobId] | None,
        states: Collection[JobState],
        request_id: str,
        *,
        skips_others: bool = False,
        other_topics: Collection[str] = (),
        is_fresh: bool = False,
        are_waiting: bool | None = None,
        is_out_of_order: bool = False,
    ) -> int:
        """Make dead or delayed jobs ready now, and return how many there were.

        The id of a duplicate stands for its original. `Queues.retry` explains the arguments.
        """
        served = self.find(group, topic)

        async def change() -> int:
            if JobState.DEAD in states and not is_out_of_order:
                await check_not_overtaken(served, ids)
            try:
                return await self._retry(served, ids, states, skips_others, is_fresh, are_waiting)
            except JobFinished:
                queues = self.gate_of(group).queues()
                target, originals = await duplicates.jobs_to_retry(queues, served, ids or [], states, other_topics)
                return await self._retry(target, originals, states, skips_others, is_fresh)

        return await self._once(served, request_id, change)

    async def _retry(
        self,
        served: ServedQueue,
        ids: list[JobId] | None,
        states: Collection[JobState],
        skips_others: bool,
        is_fresh: bool,
        are_waiting: bool | None = None,
    ) -> int:
        """The dead letters are held first, as they may have to stand in for their jobs."""
        async with self._holding_letters([served] if JobState.DEAD in states else []):
            return await changing.retry(served, ids, states, skips_others, is_fresh=is_fresh, are_waiting=are_waiting)

    @asynccontextmanager
    async def _holding_letters(self, queues: list[ServedQueue]) -> AsyncIterator[None]:
        """Keep retention from deleting the dead letters of these queues during the block."""
        for served in queues:
            served.release_points.retry_count += 1
        try:
            for served in queues:
                await self._update_entry(served)
                await self._context.renew_holds(list(served.dead_letters.needed(with_dead=True)))
            yield
        finally:
            for served in queues:
                served.release_points.retry_count -= 1

    async def retry_tree(self, group: str, root: str, request_id: str) -> int:
        """Retry the failed members of a tree, and the jobs that have failed with it. Returns their number."""
        trees = self.trees_of(group)
        await trees.report(root)

        async def change() -> int:
            if trees.ledger.is_cancelled(root):
                raise InvalidJobRequest(f"the tree {root} was cancelled, so it cannot be retried")
            queues = [served for served in self.gate_of(group).queues() if root in served.queue.state.trees.by_root]
            async with self._holding_letters(queues):
                for served in queues:
                    await served.dead_letters.forget_deleted()
                return await retry_tree(queues, root)

        return await self._once(self.of_group(group)[0], request_id, change)

    async def cancel(
        self,
        group: str,
        topic: str,
        ids: list[JobId] | None,
        states: Collection[JobState],
        request_id: str,
        *,
        skips_others: bool = False,
        are_waiting: bool | None = None,
    ) -> int:
        """Drop jobs, and return how many there were. A missing queue is created.

        If running jobs may be among them, the workers that wait for cancellations are woken. `Queues.cancel` explains
        the arguments.
        """
        served = await self.find_or_create(group, topic)
        change = partial(changing.cancel, served, ids, states, skips_others, are_waiting=are_waiting)
        try:
            return await self._once(served, request_id, change)
        except JobFinished:
            await duplicates.refuse_to_cancel(self.gate_of(group).queues(), served, ids or [])
            raise
        finally:
            if JobState.RUNNING in states:
                self._cancellation_waiters.wake([group])

    async def cancellations(self, group: str, worker: str, version: int, wait_ms: int) -> Cancellations:
        """The cancelled jobs that a worker holds, as soon as their list has another `version`, or after `wait_ms`.

        Durability: when it returns.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + wait_ms / 1000
        while (found := self._cancellations(group, worker)).version == version:
            with self._cancellation_waiters.waiting([group]) as woken:
                await asyncio.wait([woken], timeout=deadline - loop.time())
            if not woken.done():
                break
        if found.jobs:
            await self.log.flush()
        return found

    def _cancellations(self, group: str, worker: str) -> Cancellations:
        """The cancelled jobs that a worker holds now, with a checksum as their version. Raises: NotCoordinator."""
        if self.log.is_closed:
            raise NotCoordinator(group)
        jobs = [job for served in self.of_group(group) for job in served.queue.cancelled.held_by(worker)]
        return Cancellations(jobs, sum([hash((job.token, job.offset)) for job in jobs]) % (1 << 63))

    async def _once(self, served: ServedQueue, request_id: str, change: Callable[[], Awaitable[int]]) -> int:
        """Change jobs and store their number, unless an earlier request with this id has done so."""
        state = served.queue.state
        async with served.requests_lock:  # a repeated request may arrive while the first is in progress
            if (count := state.results.get(request_id)) is None:
                count = await change()
                if request_id:
                    served.queue.apply(RequestsAnswered(state.number, {request_id: count}))
        await self.log.flush()
        return count

    # -- workers -------------------------------------------------------------------------------------------------------

    async def take(self, group: str, request: TakeRequest) -> list[Taken]:
        """Lock and read jobs for a worker, waiting up to `wait_ms` for the first. Raises: as `open`.

        A worker that has lost its connection names its unanswered takes in the next take, which may overtake them. So a
        take that has been named or abandoned by the time it ends gives its jobs back, since nobody would receive them.
        """
        if request.names_unanswered:
            self._note_given_up(group, [ids.start for ids in request.unanswered_ids()])
            self._end_lost_streams(group, request)
            self._return_unanswered(group, request.topics, request.unanswered_ids())

        key = group, request.id
        with self._running_takes.waiting([key]) as abandoned:
            taken = await self._take_or_wait(group, request)
        if not (abandoned.done() or key in self._given_up):
            return taken

        for one in taken:  # not by the take's id, which a later take may have too
            self.apply(group, "", one.returns(), [])
        self._wake_queues(group, request.topics)
        return []

    def abandon_take(self, group: str, topics: Collection[str], request_id: int) -> None:
        """Give back the jobs of a take whose answer nobody waits for, also those that the take has yet to lock.

        After a silent drop between two brokers, such a take is still waiting here. The id may be used again.
        """
        self._running_takes.notify((group, request_id), None)
        self._return_unanswered(group, topics, [range(request_id, request_id + 1)])

    def _note_given_up(self, group: str, request_ids: list[int]) -> None:
        """Remember the takes that a worker no longer waits for, and forget the oldest of them beyond the limit."""
        for request_id in filter(None, request_ids):  # 0 is the id of every take that has none
            self._given_up[group, request_id] = None
        while len(self._given_up) > GIVEN_UP_TAKES_MAX:
            self._given_up.popitem(last=False)

    async def _take_or_wait(self, group: str, request: TakeRequest) -> list[Taken]:
        """Take the jobs that are ready, or else wait in the queues' lines for up to `wait_ms`."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + request.wait_ms / 1000
        poll = self._kept_polls.resume(group, request) if len(request.topics) > 1 and not self._deleting else None
        if poll is not None:
            await self._wait(group, poll, deadline)
            if poll.is_over:
                return poll.taken

        while True:
            queues: list[ServedQueue] = []
            try:
                for topic in self._topics_to_ask(group, request) if request.is_streamed else request.topics:
                    served = await self.open(group, topic, is_kafka=request.is_kafka)
                    served.queue.take_count += 1
                    queues.append(served)
                    if request.profile.secret_parameters:
                        await self._remember_secrets(served, request.profile.secret_parameters)
                taken = await self._take_ready(queues, request)
                if taken is None:
                    continue
                self._roster.note_take(queues)
                if taken or loop.time() >= deadline:
                    return taken
                poll = Poll(request, queues)
                await self._wait(group, poll, deadline)
                if poll.is_over:
                    return poll.taken
            except BaseException:
                for served in queues if poll is None else [*queues, *poll.queues]:
                    served.queue.wake()  # it may have been woken for a job that it will not take
                raise
            finally:
                for served in queues:
                    served.queue.take_count -= 1

    def _topics_to_ask(self, group: str, request: TakeRequest) -> list[str]:
        """The topics of a stream whose queues may have jobs."""
        return [served.queue.state.topic for served in self._roster.awake(group, request.topics)]

    async def _remember_secrets(self, served: ServedQueue, announced: frozenset[tuple[str, str]]) -> None:
        """Add the secret parameters that a worker announces to a queue's entry. After an error, the next take does."""
        group, topic = served.queue.state.group, served.queue.state.topic
        entry = self._registry.of_group(group).get(topic)
        if entry is None or announced <= entry.secret_parameters:
            return

        async with self._changing:
            entry = self._registry.of_group(group).get(topic, entry)
            known = entry.secret_parameters | announced
            if sum([len(task) + len(parameter) + 1 for task, parameter in known]) > QUEUE_SECRET_PARAMETERS_SIZE_MAX:
                problem = "its tasks have too many secret parameters, so only the secrets that callers mark are masked"
                served.queue.report_problem("secrets", problem)
                return
            with suppress(LogMQError):  # a full disk must not keep workers from their jobs
                await self._registry.update(group, topic, secret_parameters=known)

    async def _wait(self, group: str, poll: Poll, deadline: float) -> None:
        """Wait until the request has received jobs, its time is over, or there may be a job for it to take."""
        timer = asyncio.get_running_loop().call_at(deadline, poll.time_out)
        self._polls.add(poll)
        try:
            await poll.wait(poll.queues)
        except asyncio.CancelledError:
            poll.wake()  # it is still in line if it has just timed out
            for taken in poll.taken:
                self.apply(group, "", taken.returns(), [])
            poll.wake_others()
            raise
        finally:
            timer.cancel()
            self._polls.remove(poll)

        if poll.is_between_polls:
            self._kept_polls.keep(group, poll)
        elif poll.is_over:
            poll.wake_others()

    async def wait_for_jobs(self, group: str, demand: Demand) -> None:
        """Register a worker's demand with its queues, and let it receive new jobs until it is woken.

        If the worker has given up the stream before that stream's first request arrived, the demand is ended.
        """
        topics = demand.request.topics
        if not demand.is_registered:
            for served in [self.find(group, topic) for topic in topics]:
                demand.register(served.queue.state.topic, served.queue.registered)

        queues = self._roster.awake(group, topics)
        if not demand.credit:
            for served in queues:
                served.queue.wake()  # it may have been woken for a job, and lost its credit before it took it
        if (group, demand.request.id) in self._given_up:
            demand.end()
        try:
            await demand.wait(queues)
        except asyncio.CancelledError:
            for served in self._roster.awake(group, topics):
                served.queue.wake()  # it may have been woken for a job that it will not take
            raise

    def _end_lost_streams(self, group: str, request: TakeRequest) -> None:
        """After a silent drop, the worker's old stream still looks alive here, and would be sent the next jobs."""
        lost = request.unanswered_ids()
        for served in self.of_group(group):
            if served.queue.state.topic not in request.topics:
                continue
            for demand in list(served.queue.registered):
                if demand.request.worker == request.worker and any(demand.request_id in ids for ids in lost):
                    demand.end()

    def _return_unanswered(self, group: str, topics: Collection[str], request_ids: Sequence[range]) -> None:
        """Give back the jobs of these requests, whose answers never reached their worker."""
        for served in self.of_group(group):
            if served.queue.state.topic in topics:
                served.queue.return_unanswered(request_ids)
        self._wake_queues(group, topics)

    def _wake_queues(self, group: str, topics: Collection[str]) -> None:
        """Let the next request in the line of each of these queues look for jobs."""
        for served in self.of_group(group):
            if served.queue.state.topic in topics:
                served.queue.wake()

    async def _take_ready(self, queues: list[ServedQueue], request: TakeRequest) -> list[Taken] | None:
        """Take what is ready now: for the worker's free slots, and then what it may prefetch.

        Returns None if a job has expired while storage was stalled. The other jobs are then ready to be taken again.
        """
        handout = Handout(request, self._logs.transit)
        needs_commit = not self._logs.alone
        try:
            if len(queues) > 1 and not self._logs.alone and (request.count_max or request.prefetch):
                await self._refresh_empty(queues, handout)
            needs_commit |= await _collect(queues, handout, ServedQueue.take)
            if request.prefetch is not None:
                handout.turn_to_prefetch(request.prefetch)
                prefetch = partial(ServedQueue.prefetch, prefetch=request.prefetch)
                needs_commit |= await _collect(queues, handout, prefetch)
            if handout.failure is not None and not handout.taken:
                raise handout.failure
            # In a cluster, only a commit proves that no other broker has taken the queue over. With keys in order, the
            # end of a key's previous job must be durable before the next one starts. So must be whatever has released a
            # job from the gate.
            # A worker names its unanswered takes only until it gets a response, so a crash must not undo their return.
            if (handout.taken and needs_commit) or request.names_unanswered:
                handout.note_size()
                if handout.commit is None:
                    await self.log.flush()
                elif (failure := await handout.commit) is not None:
                    raise failure
            if is_too_late := handout.is_too_late():
                handout.give_back()
        except BaseException as error:
            handout.give_back()
            if handout.locks and isinstance(error, NotCoordinator):  # the next coordinator may load these locks
                raise Unavailable("the queue moved to another broker while jobs were being taken") from error
            raise
        finally:
            handout.deliver()
        for served in queues:
            served.queue.wake()
        return None if is_too_late else handout.taken

    async def _refresh_empty(self, queues: list[ServedQueue], handout: Handout) -> None:
        """Look for new messages of the queues without ready jobs, with one call for each leader, not for each queue."""
        empty = [served for served in queues if not served.queue.ready_count(None)]
        handout.refreshed = set(empty)
        with handout.noting_failure():
            try:
                await self._logs.refresh_bounds([one for served in empty for one in served.queue.topic().partitions()])
            except PartitionUnreadable:  # it has spoiled the request for the others
                handout.refreshed = ()

    async def acknowledge(self, group: str, worker: str, acks: Sequence[Ack]) -> list[LogMQError | None]:
        """Apply acknowledgements, and return the error of each. Durability: when it returns. Raises: Unavailable."""
        failing: list[ServedQueue] = []
        errors = self.apply(group, worker, acks, failing)
        last = acks[-1] if acks and not (failing or any(errors)) else None
        if last is not None and (senders := self._queues[group, last.topic].senders).will_commit_soon(last):
            await senders.share_commit(last.partition)
        else:
            await self.store(failing)
        return errors

    def apply(
        self, group: str, worker: str, acks: Sequence[Ack], failing: list[ServedQueue]
    ) -> list[LogMQError | None]:
        """Apply acknowledgements in memory, without waiting until they are stored. Returns the error of each, or None.

        The queues in which they make dead letters are added to `failing`.
        """
        if len(acks) == 1:
            return [self._apply(group, worker, acks[0], failing)]
        errors: list[LogMQError | None] = []
        for _, run in groupby(acks, key=LOCK_AND_OUTCOME):
            alike = list(run)
            if self._apply_together(group, worker, alike):
                errors += [None] * len(alike)
            else:
                errors += [self._apply(group, worker, ack, failing) for ack in alike]
        return errors

    def _apply_together(self, group: str, worker: str, alike: list[Ack]) -> bool:
        """Apply the acknowledgements of one lock as a single one. False if none has been applied."""
        if (merged := _merged(alike)) is None:
            return False
        results = {ack.offsets[0]: ack.json for ack in alike if ack.json is not None}
        if 0 < len(results) < len(alike):
            return False
        return self._apply(group, worker, merged, [], results) is None

    async def store(self, failing: list[ServedQueue]) -> None:
        """Wait until acknowledgements are durable, and their dead letters are stored. Raises: Unavailable."""
        await self.log.flush()  # also for a refusal: a client may take "already finished" for a confirmation
        for served in failing:
            await served.dead_letters.wait()

    def has_backlog(self, group: str, topics: Collection[str]) -> bool:
        """Whether any of these queues may have jobs for a worker."""
        for served in self._roster.awake(group, topics):
            if not served.intake.is_at_end or served.queue.ready_count(None) or served.queue.parking.is_in_use:
                return True
        return False

    def may_prefetch(self, group: str, topics: Collection[str]) -> bool:
        """Whether any of these queues may have jobs for a worker that also takes jobs which wait for their keys."""
        if self.has_backlog(group, topics):
            return True
        states = [served.queue.state for served in self._roster.awake(group, topics)]
        return any(jobs.blocked.count for state in states for jobs in state.partitions.values())

    def _apply(
        self, group: str, worker: str, ack: Ack, failing: list[ServedQueue], results: Mapping[int, bytes] | None = None
    ) -> LogMQError | None:
        """Apply all of an acknowledgement or none. If it makes dead letters, its queue is added to `failing`."""
        try:
            served = self.find(group, ack.topic)
            served.queue.advance()
            dead_before = served.queue.counters.dead
            acknowledgements.acknowledge(served.queue, worker, ack, results)
        except LogMQError as error:
            return error
        if served.queue.counters.dead > dead_before:
            failing.append(served)
        return None


async def _collect(
    queues: list[ServedQueue], handout: Handout, take: Callable[[ServedQueue, Handout], Awaitable[None]]
) -> bool:
    """Fill a handout, first from the queue that has waited longest. Returns whether the jobs need a commit."""
    needs_commit = False
    for served in sorted(queues, key=_SERVED_TURN) if len(queues) > 1 else queues:
        if handout.is_full:
            break
        count = len(handout.taken)
        await take(served, handout)
        needs_commit |= served.queue.settings.is_ordered
        if len(handout.taken) > count:
            needs_commit |= served.queue.has_conditions(handout.taken[count:])
            served.queue.note_served()
    return needs_commit


def _is_plain_return(ack: Ack) -> bool:
    return not (ack.duration_ms or ack.is_snooze or ack.is_interrupted) and ack.json is None


def _merged(alike: list[Ack]) -> Ack | None:
    """One acknowledgement in place of several, without their results, if they finish or return different jobs."""
    outcome = alike[0].outcome
    are_plain_returns = outcome is Outcome.RETURN and all(map(_is_plain_return, alike))
    if len(alike) == 1 or not (outcome is Outcome.DONE or are_plain_returns):
        return None
    offsets: list[int] = []
    ran_ms: list[int] = []
    for ack in alike:
        if ack.builds_on or ack.outboxes != alike[0].outboxes:  # that has to be checked for each job
            return None
        offsets += ack.offsets
        ran_ms += ack.ran_ms
    if len(set(offsets)) < len(offsets) or len(ran_ms) not in {0, len(offsets)}:
        return None
    return replace(alike[0], offsets=offsets, json=None, ran_ms=ran_ms)
