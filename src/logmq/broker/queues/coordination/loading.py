"""Loads the queues of one partition, and makes each one's state, its entry and its topic agree.

A queue that is only in the log was interrupted halfway through its creation or deletion, or has outlived Meta. A queue
that is only in the registry has lost its state.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress

from logmq.broker.queue_registry import Registration
from logmq.broker.queue_topics import bundles_topic
from logmq.broker.queues.coordination.directory import Directory
from logmq.broker.queues.coordination.entries import Entries
from logmq.broker.queues.coordination.recovery import Recovery, restore_settings
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.state.changes import Deleted, Paused
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing.state_log import StateLog
from logmq.errors import (
    LogMQError,
)
from logmq.runtime.turns import in_turns

_LOADED_PER_TURN = 10


class Loading:
    """The start of one coordinator."""

    def __init__(self, log: StateLog, directory: Directory, entries: Entries, context: QueueContext) -> None:
        self._log = log
        self._directory = directory
        self._entries = entries
        self._context = context
        self._logs = context.logs

    async def run(self, registered: Mapping[tuple[str, str], Registration]) -> None:
        """Serve the queues of the log and those that the registry has for it. Raises: DiskFull, Unavailable."""
        states = {(state.group, state.topic): state for state in self._log.queues.values()}
        restored_groups: Collection[str] = ()
        if self._logs.alone:
            restored_groups = await restore_settings(self._context, states.values(), registered)

        loaded = []
        async for key in in_turns(sorted({*states, *registered}), _LOADED_PER_TURN):
            loaded.append(await self._load(key, states.get(key), registered.get(key)))

        # The queues are served only now, since the default settings of a group depend on all its entries.
        async for state, recovery in in_turns(loaded, _LOADED_PER_TURN):
            await self._serve(state, recovery, has_restored_settings=state.group in restored_groups)

        self._directory.is_loaded = True
        groups = list(self._directory.groups.values())
        for group in groups:  # without an `await`, since a tree that is not loaded yet would seem to have expired
            group.trees.load()
        async for group in in_turns(groups):
            group.gate.restart()  # it examines the gated jobs, now that it sees the group's queues

    async def _load(
        self, key: tuple[str, str], state: QueueState | None, entry: Registration | None
    ) -> tuple[QueueState, Recovery]:
        """Make the state of a queue, its entry and its topic agree. `key` has the group and the topic."""
        # The state is lost if the queue has an entry, and its state is missing or older than that entry.
        is_lost = entry is not None and (state is None or state.version < entry.version)
        if entry is not None and is_lost:
            state = await self._start_again(*key, state, entry)
        assert state is not None  # each key has a state or an entry

        recovery = Recovery(state, self._log, self._context)
        if is_lost or self._log.damage is not None:  # damage has left the loaded state out of date
            cause = "is missing" if self._log.damage is None else f"is incomplete, since {self._log.damage}"
            recovery.problems["state"] = f"finished jobs may run again: the queue's stored state {cause}"
        loaded_version = state.version
        await recovery.run(entry, self._entries.next_version(loaded_version))
        if state.version != loaded_version:
            # The recovery has moved a cursor back. That has to be stored before new messages get those offsets.
            # If this fails, the entry becomes newer than the stored state, so the next load at worst repeats jobs.
            with suppress(LogMQError):
                await self._log.flush()

        # An entry has the topic id 0 while the files of the topic are missing.
        topic_id = 0 if recovery.awaits_topic else state.topic_id
        if entry is None or entry.version != state.version or entry.topic_id != topic_id:
            # The queue keeps Kafka's defaults only if its entry and its copy of the settings agree on that, as far as
            # they exist.
            kafka_only_flags = [one.kafka_only for one in (entry, state.settings) if one is not None]
            kafka_only = bool(kafka_only_flags) and all(kafka_only_flags)
            await self._entries.register(state, kafka_only=kafka_only, awaits_topic=recovery.awaits_topic)
        return state, recovery

    async def _start_again(self, group: str, topic: str, old: QueueState | None, entry: Registration) -> QueueState:
        """Replace a missing or outdated state by a new one, which begins where the entry says."""
        starts = dict(entry.starts)
        # Skip the messages that retention has deleted since, unless the queue may have copies of some. If that fails,
        # the queue later reports them as lost.
        has_bundles = bundles_topic(group, topic) in self._logs.topics.by_name
        with suppress(LogMQError):
            partitions = self._logs.topics.get(topic).partitions()
            await self._logs.refresh_bounds(partitions)
            for one in partitions:
                first_kept = 0 if has_bundles else self._logs.records.bounds(one).log_start_offset
                starts[one.index] = max(starts.get(one.index, 0), first_kept)

        if old is not None:
            self._log.change(Deleted(old.number))
        state = self._entries.add_state(group, topic, topic_id=entry.topic_id, version=entry.version, starts=starts)
        if entry.is_paused:
            self._log.change(Paused(state.number, is_paused=True))
        return state

    async def _serve(self, state: QueueState, recovery: Recovery, *, has_restored_settings: bool) -> None:
        """Start a loaded queue, and let it report what its recovery has found."""
        queue = self._directory.new_queue(state)
        queue.awaits_topic = recovery.awaits_topic
        queue.counters.lost = recovery.lost_count
        queue.unread_ends = recovery.unread_ends
        for kind, problem in recovery.problems.items():
            queue.report_problem(kind, problem)
        if has_restored_settings:
            problem = "meta.sqlite did not have the group's latest settings; they were restored from the queue"
            queue.report_problem("settings", problem)

        served = self._directory.serve(queue)
        if self._logs.alone:
            async with served.dead_letters.lock:
                with suppress(LogMQError):
                    await served.dead_letters.recover()
            with suppress(LogMQError):  # tidying.py tries again
                await self._entries.update(served)
