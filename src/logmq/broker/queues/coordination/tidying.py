"""The periodic work of the queues: whatever has to expire, be checked again, or be released for retention."""

from contextlib import suppress

from logmq.broker.queues.coordination.directory import Directory
from logmq.broker.queues.coordination.entries import Entries
from logmq.broker.queues.coordination.life_cycle import LifeCycle
from logmq.broker.queues.coordination.parent_keeper import ParentKeeper
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.serving.served import ServedQueue
from logmq.errors import (
    LogMQError,
)
from logmq.runtime.turns import in_turns

_LETTERS_INTERVAL_S = 10.0
"""How often a queue forgets failed jobs whose letters were deleted, and brings its entry up to date."""


class Tidying:
    """The periodic work of one coordinator. Not thread-safe."""

    def __init__(self, directory: Directory, entries: Entries, life_cycle: LifeCycle, context: QueueContext) -> None:
        self._directory = directory
        self._entries = entries
        self._life_cycle = life_cycle
        self._clock = context.clock
        self._loaded_s = context.lock_clock.monotonic()
        """When the queues were loaded. A group's first wait for its outboxes counts from then."""

    async def run(self, topic: str | None) -> None:
        """Do the periodic work of all queues here, or of those that use `topic`. Call it every second or so."""
        if topic is None:
            queues = self._directory.roster.to_tidy()
        else:
            queues = [served for served in self._directory.queues.values() if served.queue.state.uses(topic)]
        # Only the names are kept, since a queue may be deleted before its turn.
        names = [(served.queue.state.group, served.queue.state.topic) for served in queues]

        keepers: dict[str, ParentKeeper | None] = {}
        async for group, name in in_turns(names):
            with suppress(LogMQError):  # the next round tries again
                await self._tidy_queue(group, name, keepers, is_thorough=topic is not None)

    async def _tidy_queue(
        self, group: str, topic: str, keepers: dict[str, ParentKeeper | None], *, is_thorough: bool
    ) -> None:
        """Tidy one queue, and first its group unless `keepers` has that group already. Raises: LogMQError.

        `keepers` collects the groups of this round, each with its `ParentKeeper` if it has results. With `is_thorough`,
        the less frequent work is done even if it is not due. The queue is looked up again after each wait, since it may
        have been deleted meanwhile.
        """
        directory = self._directory
        await self._life_cycle.forget_if_stale(group, topic)
        served = directory.find(group, topic)
        served.queue.advance()

        if group not in keepers:
            keeper = directory.group(group).tidy_parent_keeper(self._loaded_s)
            keepers[group] = keeper
            # This forgets the expired trees, except for those that a child still needs.
            await directory.group(group).trees.tidy(None if keeper is None else keeper.needs_tree)
            served = directory.find(group, topic)
        keeper = keepers[group]
        if keeper is not None and served.results.has_topic:
            await self._release_results(served, keeper)
            served = directory.find(group, topic)

        gate = directory.group(group).gate
        await self._tidy_jobs(served)
        await gate.tidy(served.queue)

        if is_thorough or self._clock.monotonic() >= served.tidied_s + _LETTERS_INTERVAL_S:
            await self._tidy_topics(served, keeper)
        directory.roster.let_sleep(served)

    async def _release_results(self, served: ServedQueue, keeper: ParentKeeper) -> None:
        """Let retention delete those of a queue's results that neither a child nor a duplicate needs."""
        self._directory.duplicate_keepers[served].tidy(keeper.needed_from_ms(served))
        await served.release_points.release_results(keeper.released_before_ms(served))

    async def _tidy_jobs(self, served: ServedQueue) -> None:
        """Do the work of every second, which concerns what a queue has in memory."""
        served.queue.forget_old_endings()
        served.queue.wake_job_waiters()
        served.queue.offer_deadly_jobs()
        served.history.sample(served.queue.counters, self._clock.now_ms())  # for the charts of the queue
        served.attendance.sample()  # notes whether the queue has a worker
        served.remind_workers()  # lets idle workers make a take, if there may be jobs or an error
        served.intake.tidy()
        served.bundles.tidy()  # copies old messages aside
        served.uuids.tidy()  # indexes jobs by their uuids
        served.unknown_tasks.tidy(served.task_names)  # fails the jobs that no worker has known for too long
        if await served.damage.recheck():  # some damaged messages can be read again
            served.intake.restart()

    async def _tidy_topics(self, served: ServedQueue, keeper: ParentKeeper | None) -> None:
        """Do the less frequent work, which concerns a queue's dead letters, its results and its entry."""
        served.tidied_s = self._clock.monotonic()
        await served.dead_letters.choose_name()  # another queue may have the usual name of the topic
        await served.dead_letters.forget_deleted()  # finishes the jobs whose letters were deleted
        served.dead_letters.lookup.report()  # shows a problem while any letter is lost
        served.letter_erasure.tidy()  # looks for letters that their jobs have given up
        await self._entries.update(served)

        await served.results.adopt_retention()
        await served.results.tidy_summary()
        await served.release_points.release_letters()
        if keeper is not None:
            await keeper.refresh(served)
        # While the group waits for its outboxes, the queue has to stay active, to release its results afterwards.
        if keeper is None or not keeper.waits_for_outboxes:
            self._directory.roster.let_rest(served)
