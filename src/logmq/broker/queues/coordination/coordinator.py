"""The queues in one partition of `__share_group_state`, with the parts that load, change and serve them."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from logmq.broker.queue_registry import Registration
from logmq.broker.queues.coordination.acks import Acks
from logmq.broker.queues.coordination.directory import Directory
from logmq.broker.queues.coordination.entries import Entries
from logmq.broker.queues.coordination.job_changes import JobChanges
from logmq.broker.queues.coordination.life_cycle import LifeCycle
from logmq.broker.queues.coordination.loading import Loading
from logmq.broker.queues.coordination.takes import Takes
from logmq.broker.queues.coordination.tidying import Tidying
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.gate.gate import Gate
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.state_log import StateLog
from logmq.errors import (
    LogMQError,
)


class QueueCoordinator:
    """What the leader of one partition of the internal topic does for that partition's queues. Not thread-safe."""

    def __init__(self, log: StateLog, context: QueueContext) -> None:
        """The log must be loaded."""
        self.log = log
        self._context = context
        # Brokers of the last release cannot read a snapshot that is interleaved with changes.
        membership = context.logs.cluster.membership
        log.may_interleave = lambda: not membership.has_previous_protocol

        directory = self._directory = Directory(log, context)
        self.find = directory.find
        self.of_group = directory.of_group
        self.trees_of = directory.trees_of

        entries = self.entries = Entries(log, context)
        life_cycle = self.life_cycle = LifeCycle(log, directory, entries, context)
        self.acks = Acks(log, directory)
        self.takes = Takes(
            log, directory=directory, entries=entries, life_cycle=life_cycle, acks=self.acks, context=context
        )
        self.jobs = JobChanges(log, directory, entries, life_cycle, context)
        self.tidying = Tidying(directory, entries, life_cycle, context)

    def __iter__(self) -> Iterator[ServedQueue]:
        queues = self._directory.queues
        return iter([queues[key] for key in sorted(queues)])

    def active(self) -> list[ServedQueue]:
        """The queues that may have jobs, in no order."""
        return self._directory.roster.active()

    def gate_of(self, group: str) -> Gate:
        """The gate of a group that has a queue."""
        return self._directory.group(group).gate

    async def start(self, registered: Mapping[tuple[str, str], Registration]) -> None:
        """Serve the queues of the log and those that the registry has for it. Raises: DiskFull, Unavailable."""
        await Loading(self.log, self._directory, self.entries, self._context).run(registered)

    def close(self) -> None:
        """Stop, because another broker leads the partition now, or this one is stopping."""
        self.log.close()
        self._directory.close()

    async def copy_settings(self, group: str) -> None:
        """Store a group's settings with its queues. If that fails, the periodic work tries again."""
        with suppress(LogMQError):
            for served in self.of_group(group):
                await self.entries.update(served)
            await self.log.flush()
