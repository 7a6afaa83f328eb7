"""Creates, pauses, moves and deletes the queues of one coordinator.

A queue is stored in the log before it is registered, and unregistered before it is removed from the log. The queue of
a deleted topic leaves the log first, since only its entry proves that the topic was deleted.

A queue is *stale* if its topic has been deleted. A queue that only Kafka clients have used is `kafka_only`, and has
Kafka's defaults until another client opens it.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress

from logmq.broker.groups.reports import SHARE
from logmq.broker.queue_topics import bundles_topic
from logmq.broker.queues.coordination.directory import Directory
from logmq.broker.queues.coordination.entries import Entries
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.pausing import pass_pauses_on
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.ownership import store_ownership
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Deleted, Purged, SettingsCopied, Sought
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing.state_log import StateLog
from logmq.config.groups import QueueSettings, queue_settings, start_age_ms
from logmq.errors import (
    GroupHasMembers,
    GroupInUse,
    InternalTopic,
    LogMQError,
    NotCoordinator,
    OffsetOutOfRange,
    TooManyQueues,
    UnknownGroup,
    UnknownQueue,
    UnknownTopic,
)
from logmq.limits import QUEUE_COUNT_MAX
from logmq.model import TopicMetadata, TopicPartition
from logmq.runtime.turns import uninterrupted
from logmq.storage.prefetching import look_up_all


class LifeCycle:
    """The changes that concern a whole queue. Not thread-safe."""

    def __init__(self, log: StateLog, directory: Directory, entries: Entries, context: QueueContext) -> None:
        self.deleting: Collection[ServedQueue] = ()
        """Workers that ask for one of these wait until it is gone."""
        self._log = log
        self._directory = directory
        self._entries = entries
        self._context = context
        self._logs = context.logs
        self._registry = context.registry

    # -- creating ------------------------------------------------------------------------------------------------------

    async def open(self, group: str, topic: str, *, is_kafka: bool) -> ServedQueue:
        """The queue of a group for a topic, created if necessary.

        Durability: when it returns. Raises: UnknownTopic, GroupInUse, TooManyQueues, DiskFull, Unavailable.
        """
        served = self._directory.queues.get((group, topic))
        if served is not None and served not in self.deleting and not self._is_stale(served):
            entry = self._registry.of_group(group).get(topic)
            # The first client that is not Kafka's has to change an entry that is `kafka_only`.
            if entry is not None and (is_kafka or not entry.kafka_only):
                return served
        return await uninterrupted(self._open(group, topic, is_kafka=is_kafka))

    async def find_or_create(self, group: str, topic: str, *, is_kafka: bool = False) -> ServedQueue:
        """The queue of a group for a topic, created if necessary, for an administrator.

        Unlike with `open`, a queue that exists keeps its defaults.
        """
        # Passing `is_kafka` for an existing queue leaves its `kafka_only` as it is.
        return await self.open(group, topic, is_kafka=is_kafka or topic in self._registry.of_group(group))

    async def _open(self, group: str, name: str, *, is_kafka: bool) -> ServedQueue:
        """Create a queue, or bring the entry of an existing queue up to date."""
        if (await self._logs.topics.find(name)).internal:  # such as the bundles of another queue
            raise InternalTopic(name)
        await self.forget_if_stale(group, name)  # a deleted topic of this name may have left its queue behind
        async with self._entries.changing:
            served = self._directory.queues.get((group, name))
            if served is None:
                return await self._create(group, name, is_kafka=is_kafka)

            entry = self._registry.of_group(group).get(name)
            if entry is None:  # an attempt to delete the queue has failed halfway
                await self._entries.register(served.queue.state, kafka_only=is_kafka)
            elif entry.kafka_only and not is_kafka:
                await self._registry.update(group, name, kafka_only=False)
                await self._entries.copy_settings(served.queue)
            return served

    async def _create(self, group: str, name: str, *, is_kafka: bool) -> ServedQueue:
        """Store, register and serve a new queue. The caller must hold `Entries.changing`."""
        context = self._context
        await self._check_can_create(group)
        if not self._logs.alone:  # the group's settings may have been changed a moment ago, at another broker
            await self._logs.topics.refresh()
            await context.group_settings.reload()

        topic = self._logs.topics.get(name)
        has_kafka_defaults = is_kafka and self._registry.is_kafka_only(group)  # a group without queues counts too
        settings = queue_settings(context.group_settings.own(group), context.config, kafka_only=has_kafka_defaults)
        starts = await self._starts(topic, settings)
        if settings.start == "earliest" and bundles_topic(group, name) in self._logs.topics.by_name:
            starts = dict.fromkeys(starts, 0)  # the queue has lost both its state and its entry, but not its bundles
        state = await self._store_new(group, topic, starts, is_kafka=is_kafka)
        if self._log.is_closed:  # this broker has stopped coordinating the group during the waits
            raise NotCoordinator(group)

        served = self._directory.serve(self._directory.new_queue(state))
        with suppress(LogMQError):  # this is tried again before the first dead letter is written
            await served.dead_letters.choose_name()
            await store_ownership(served.queue, served.dead_letters.topic_name())
        return served

    async def _check_can_create(self, group: str) -> None:
        """Raise TooManyQueues, or GroupInUse if the group is one of consumers."""
        if len(self._registry) >= QUEUE_COUNT_MAX:
            raise TooManyQueues(QUEUE_COUNT_MAX)
        with suppress(UnknownGroup):  # a new group can become one of queues
            report = await self._context.report_group(group)
            if report.overview.type != SHARE:  # Kafka's word for a group of queues
                raise GroupInUse(group, report.overview.type)

    async def _starts(self, topic: TopicMetadata, settings: QueueSettings) -> dict[int, int]:
        """Where a new queue starts in each partition."""
        await self._logs.refresh_bounds(topic.partitions())

        async def start_of(partition: TopicPartition) -> int:
            bounds = self._logs.records.bounds(partition)
            # A negative offset stands for the end: the start is `latest`, or no message is as new as its time.
            offset = -1
            if settings.start == "earliest":
                offset = bounds.log_start_offset
            elif settings.start != "latest":
                time_ms = self._context.clock.now_ms() - start_age_ms(settings.start)
                offset, _ = await self._logs.find_timestamp(partition, max(0, time_ms))
            # The last stable offset is where the first open transaction begins.
            end = bounds.high_watermark if settings.reads_uncommitted else bounds.last_stable_offset
            return end if offset < 0 else max(offset, bounds.log_start_offset)

        return dict(enumerate(await look_up_all(self._logs.records, topic.partitions(), start_of)))

    async def _store_new(
        self, group: str, topic: TopicMetadata, starts: Mapping[int, int], *, is_kafka: bool
    ) -> QueueState:
        """Store the state of a new queue, and then its entry. After an error, the state is deleted again."""
        entries = self._entries
        state = entries.add_state(group, topic.name, topic_id=topic.id, version=entries.next_version(0), starts=starts)
        copy = entries.new_copy(state, kafka_only=is_kafka)
        if copy is not None:
            self._log.change(SettingsCopied(state.number, copy))

        # With authentication, a new queue's holds on retention are limited until `Entries.lift_limit` is called.
        is_limited = self._context.config.authentication == "required"
        try:
            await self._log.flush()
            await entries.register(state, kafka_only=is_kafka, is_limited=is_limited)
        except LogMQError:
            self._log.change(Deleted(state.number))
            raise
        return state

    # -- pausing and moving --------------------------------------------------------------------------------------------

    async def set_paused(self, group: str, topic: str, is_paused: bool) -> None:
        """Stop handing out a queue's jobs, or start again. Durability: when it returns."""
        served = self._directory.find(group, topic)
        async with self._entries.changing:
            served.queue.topic()  # it may have been deleted during the wait for the lock
            served.queue.set_paused(is_paused)
            await self._log.flush()
            await self._registry.update(group, topic, is_paused=is_paused)

    async def seek(self, group: str, name: str, offsets: Mapping[int, int], *, is_kafka: bool) -> None:
        """Let a queue continue at these offsets, forgetting its unfinished jobs in their partitions.

        The copied jobs that a partition's log no longer has stay, unless they are before the offset.
        Durability: when it returns. Raises: GroupHasMembers, UnknownPartition, OffsetOutOfRange, and as `open`.
        """
        await self._check_offsets(name, offsets)
        served = await self.find_or_create(group, name, is_kafka=is_kafka)
        queue = served.queue
        await queue.context.queue_reader.find_bundles()
        async with self._entries.changing, served.intake.lock, served.dead_letters.lock:
            queue.topic()  # it may have been deleted during the wait for the locks
            self._check_idle(served)
            await queue.trees.give_up_unread(queue, offsets)  # the skipped members of trees count as cancelled

            version = self._entries.next_version(queue.state.version)
            for index, offset in offsets.items():
                self._seek_partition(queue, index, offset, version)
            served.intake.restart()  # it goes on reading at the new cursors

            await self._log.flush()
            await self._entries.register(queue.state, kafka_only=self._registry.of_group(group)[name].kafka_only)

    def _seek_partition(self, queue: Queue, index: int, offset: int, version: int) -> None:
        """Set the cursor of one partition, and drop the jobs that the seek skips."""
        number = queue.state.number
        jobs = queue.state.partitions[index]
        log_start = self._logs.records.bounds(TopicPartition(queue.state.topic, index)).log_start_offset
        if offset >= log_start or not queue.context.queue_reader.may_have_copies(index, 0):
            queue.apply(Sought(number, index, max(offset, log_start), version))
            return

        cursor = max(offset, min(jobs.cursor, log_start))  # after a loss of the state, some copies may be unread
        queue.apply(Purged(number, index, offset))
        queue.apply(Sought(number, index, cursor, version, keeps_copied=True))

    async def _check_offsets(self, name: str, offsets: Mapping[int, int]) -> None:
        """Check that a topic has these partitions, and that no offset is beyond the end of its partition."""
        partitions = [TopicPartition(name, index) for index in offsets]
        await self._logs.topics.find(name)
        for partition in partitions:
            await self._logs.topics.find_partition(partition)
        await self._logs.refresh_bounds(partitions)

        for partition in partitions:
            offset = offsets[partition.index]
            bounds = self._logs.records.bounds(partition)
            if not 0 <= offset <= bounds.high_watermark:
                raise OffsetOutOfRange(offset, bounds.log_start_offset, bounds.high_watermark)

    # -- deleting ------------------------------------------------------------------------------------------------------

    async def delete(self, group: str, topic: str | None) -> None:
        """Delete one queue of a group, or all. Durability: when it returns. Raises: GroupHasMembers, Unavailable."""
        async with self._entries.changing:
            chosen = self._directory.of_group(group, topic)
            if topic is not None and not chosen:
                # This raises if there is no such queue. It finds a queue that is still served, but has lost its entry.
                chosen = [self._directory.find(group, topic)]
            for served in chosen:
                self._check_idle(served)

            self.deleting = set(chosen)
            try:
                for served in chosen:
                    await self._delete(served, keeps_group=topic is not None)
            finally:
                self.deleting = ()

    async def _delete(self, served: ServedQueue, *, keeps_group: bool) -> None:
        """Delete a queue. Its members of trees count as cancelled, which matters only if the group is kept."""
        state = served.queue.state
        trees = self._directory.group(state.group).trees
        if keeps_group:
            await trees.prepare_deletion(served.queue)

        async with served.results.deleting(), served.bundles.deleting():  # these first delete their topics
            await self._unregister(served)
            trees.note_deleted(served.queue)
            self._pass_pauses_on(served)
            served.close(UnknownQueue(state.group, state.topic))
        self._log.change(Deleted(state.number))
        await self._log.flush()

    async def forget_if_stale(self, group: str, topic: str) -> None:
        """Delete a queue if its topic has been deleted."""
        served = self._directory.queues.get((group, topic))
        if served is None or not self._is_stale(served):
            return

        await self._logs.topics.refresh()  # this broker may have been behind, so the check is repeated below
        async with self._entries.changing:
            if self._directory.queues.get((group, topic)) is not served or not self._is_stale(served):
                return  # the queue was deleted meanwhile, or its topic exists after all
            async with served.results.deleting(), served.bundles.deleting():  # these first delete their topics
                self._directory.group(group).trees.note_deleted(served.queue)
                self._pass_pauses_on(served)
                served.close(UnknownTopic(topic))
            self._log.change(Deleted(served.queue.state.number))
            await self._log.flush()
            await self._unregister(served)

    def _pass_pauses_on(self, deleted: ServedQueue) -> None:
        """Keep the keys paused that the jobs of a queue have paused, although that queue is being deleted."""
        queues = [served.queue for served in self._directory.of_group(deleted.queue.state.group)]
        pass_pauses_on(deleted.queue, queues)

    async def _unregister(self, served: ServedQueue) -> None:
        """Delete a queue's entry, and remove the queue from the directory."""
        state = served.queue.state
        await self._registry.set(state.group, state.topic, None)
        self._directory.remove(served)

    def _check_idle(self, served: ServedQueue) -> None:
        """Raise GroupHasMembers if workers are asking a queue for jobs or running them, unless the queue is stale."""
        queue = served.queue
        queue.advance()
        is_polled = any(served in poll.queues for poll in self._directory.polls)
        # The `registered` workers are those with streams.
        is_asked = queue.workers.take_count or queue.workers.registered or is_polled
        is_running = any(jobs.running for jobs in queue.state.partitions.values())
        if (is_asked or is_running) and not self._is_stale(served):
            raise GroupHasMembers(queue.state.group)

    def _is_stale(self, served: ServedQueue) -> bool:
        """Whether a queue's topic has been deleted, as far as this broker knows."""
        try:
            return self._logs.topics.get(served.queue.state.topic).id != served.queue.state.topic_id
        except UnknownTopic:
            return not served.queue.awaits_topic  # a topic whose files are missing was not deleted
