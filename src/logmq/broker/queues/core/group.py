"""What a queue and its parts need of their group. The gate and the trees build on queues, so these are protocols."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Protocol

from logmq.broker.queues.core.busy_key import BusyKey
from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.messages.scanning import KeyedRun, Message
from logmq.broker.queues.state.job_list import DueList, Entry
from logmq.config.groups import LimitOverride
from logmq.wire.jobs import JobId

if TYPE_CHECKING:
    from logmq.broker.queues.core.queue import Queue


class QueueGate(Protocol):
    """The gate of a group, which holds back the jobs that wait for other jobs."""

    numbers: LimitNumbers
    rates: KeyRates
    """These two are for the group's limits."""

    @property
    def jobs(self) -> GatedJobsView:
        """What the tools can ask about the jobs at the gate."""
        ...

    @property
    def has_unexamined_jobs(self) -> bool:
        """Whether the gate has yet to read the conditions of some jobs."""
        ...

    def adopt_overrides(self, overrides: Mapping[str, LimitOverride]) -> None:
        """Let the group's overrides of limits apply, if they have changed."""
        ...

    def review_limits(self) -> None:
        """Have the places of limits reviewed, since a queue has gained or lost its workers, or is paused or resumed."""
        ...

    def note_blocked(self) -> None:
        """Note that key order has blocked jobs whose places other jobs may be able to use."""
        ...

    def note_started(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Note that jobs which may have rates are being handed out."""
        ...

    def gathering(self, queue: Queue) -> AbstractContextManager[None]:
        """Within a block, collect the jobs that a queue gates, and examine them only at the block's end.

        Until then, an earlier job with the same key may be unread, or a parent may be about to be retried too. The
        caller must hold the lock of the queue's intake.
        """
        ...

    def restart(self) -> None:
        """Rebuild the gate from the states of the group's queues, because one of those queues has been closed."""
        ...

    def describe(self, queue: Queue, index: int, messages: list[Message], runs: list[KeyedRun]) -> None:
        """Give the gate the conditions that the intake has decoded for the jobs that it has just entered."""
        ...

    def reexamine(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Note that gated jobs have been parked or have got keys, or that parked jobs are back at the gate."""
        ...

    async def settle(self, queue: Queue, until: Callable[[], object] = lambda: False) -> None:
        """Wait, for a limited time, until the gate has acted on all changes so far or `until()` is true."""
        ...

    async def catch_up(self, queue: Queue) -> None:
        """Bring a queue's gated jobs up to date for a tool, and check whether missing parents have arrived."""
        ...


class GatedJobsView(Protocol):
    """The jobs at a gate. A job there is *waiting* for a key, a place or a parent, or is *delayed* until it is due."""

    def waits_for(self, queue: Queue, id: JobId) -> str:
        """The other jobs for which a gated job waits, in words; empty if there are none."""
        ...

    async def explain(self, queue: Queue, id: JobId) -> str:
        """Name the holder of the key, or the limit, for which a gated job waits. That takes a read. Empty otherwise."""
        ...

    def delayed_lists(self, queue: Queue) -> list[DueList]:
        """The delayed jobs of a queue at the gate, with a list for each partition that has any."""
        ...

    def waiting_count(self, queue: Queue) -> int:
        """How many jobs of a queue are waiting."""
        ...

    def delayed(self, queue: Queue, start: JobId, count_max: int) -> list[Entry]:
        """The first delayed jobs of one partition at the gate, from `start` on."""
        ...

    async def waiting(self, queue: Queue, start: JobId, count_max: int) -> list[Entry]:
        """The first waiting jobs of one partition, from `start` on."""
        ...

    def oldest_key_wait_ms(self, queue: Queue) -> int | None:
        """Since when the oldest job of a queue has waited for a key, a place or a rate; None if no job does."""
        ...

    async def busiest_keys(self, queue: Queue, count_max: int) -> list[BusyKey]:
        """The keys for which the most jobs of a queue wait, with the longest backlog first."""
        ...


class GroupTrees(Protocol):
    """The trees of a group."""

    def follow(self, queue: Queue) -> None:
        """Listen to a queue that has members of trees, or is about to enter some."""
        ...

    async def give_up_unread(self, queue: Queue, ends: Mapping[int, int]) -> None:
        """Count the members of trees as cancelled that a queue has not read, and is about to skip up to these offsets.

        The caller must hold the lock of the queue's intake. Raises: LogMQError.
        """
        ...
