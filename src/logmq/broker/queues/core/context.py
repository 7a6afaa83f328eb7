"""All that the queues use of the rest of the broker, and what they share among themselves."""

import asyncio
from collections.abc import Awaitable, Callable

from msgspec import Struct, field
from msgspec.structs import replace

from logmq.broker.groups.reports import GroupReport
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.queues.core.index_tables import IndexTables
from logmq.broker.queues.core.progress import ProgressBudget
from logmq.broker.queues.core.users import QueueUsers
from logmq.broker.queues.messages.arrivals import TopicEnds
from logmq.broker.queues.messages.bundle_cache import BundleCache
from logmq.broker.queues.messages.queue_reader import QueueReader
from logmq.broker.queues.messages.reading import JobReader, Reader
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.topic_logs import TopicLogs
from logmq.config import Config
from logmq.config.groups import QueueSettings
from logmq.runtime.clock import Clock
from logmq.wire.trees import TreeQuestion


class QueueServices(Struct, frozen=True):
    """What the broker provides to its queues."""

    logs: TopicLogs
    registry: QueueRegistry
    group_settings: GroupSettings
    config: Config
    clock: Clock
    lock_clock: Clock
    """The clock by which locks expire. It stops while the broker is stalled."""
    report_group: Callable[[str], Awaitable[GroupReport]]
    """Describes a group of any type. Raises: UnknownGroup."""
    has_readers: Callable[[str], Awaitable[bool]]
    """Whether any consumer group reads a topic."""
    new_producer_id: Callable[[], Awaitable[int]]
    users: Callable[[], QueueUsers | None]
    """Returns None until the users have been loaded."""
    drop_topic: Callable[[str], Awaitable[None]]
    """Deletes a topic and its committed offsets, but does not wait for its queues. Raises: as `Topics.drop`."""
    outbox_ages: Callable[[str], Awaitable[list[int | None]]]
    """For each outbox of a group, an upper bound for the age of its waiting rows. See `Outboxes.ages_ms`."""
    look_for_trees: Callable[[str, list[TreeQuestion]], Awaitable[list[str | None]]]
    """For each question, why a group's outboxes may have members of the tree. See `Outboxes.look_for_trees`."""


class QueueContext(QueueServices, frozen=True):
    """The services, and what the queues of one broker share."""

    reader: Reader
    """Each queue has a context with a reader of its own, so that all of its parts find its old messages."""
    ends: TopicEnds
    """Hands new messages to the queues that wait at the ends of their topics, on a single broker."""
    settings_of: Callable[[str, str], QueueSettings]
    """Takes a group and a topic."""
    renew_holds: Callable[[list[str]], Awaitable[None]]
    """Has the leaders of these topics ask for their release points now, because an owner needs more than before."""
    index_tables: IndexTables
    progress_budget: ProgressBudget = field(default_factory=ProgressBudget)
    task_name_counts: dict[object, int] = field(default_factory=dict)
    """How many tasks the `Activity` of each queue counts by name."""
    background_reading: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held by the one queue that reads the tasks of its waiting jobs although nobody has asked for them."""
    bundle_cache: BundleCache = field(default_factory=BundleCache)

    def of_queue(self, state: QueueState, log: StateLog) -> QueueContext:
        """The context of one queue, which differs from the broker's only in its reader."""
        assert isinstance(self.reader, JobReader)
        return replace(self, reader=QueueReader(state, log.change, self.logs, self.reader, self.bundle_cache))

    @property
    def queue_reader(self) -> QueueReader:
        """The reader in the context of one queue, for those who have to know about its bundles."""
        assert isinstance(self.reader, QueueReader)
        return self.reader
