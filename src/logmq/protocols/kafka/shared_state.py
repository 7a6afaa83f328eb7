"""What the Kafka connections of one broker share. Whoever accepts the connections creates it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from logmq.protocols.kafka.cluster_version import ClusterVersion
from logmq.protocols.kafka.fetch_sessions import FetchSessions
from logmq.protocols.kafka.kept_locks import KeptLocks
from logmq.protocols.kafka.share_sessions import ShareSessions

if TYPE_CHECKING:
    from logmq.broker.consuming.key_watcher import KeyWatcher
    from logmq.broker.queues.operations.job_watcher import JobWatcher
    from logmq.protocols.kafka.client_context import ClientContext
    from logmq.protocols.kafka.job_stream import JobStream


@dataclass(frozen=True, slots=True)
class SharedState:
    """State that handlers keep for connections, some of which can move from one to another."""

    cluster_version: ClusterVersion = field(default_factory=ClusterVersion)
    fetch_responses: dict[object, bytes] = field(default_factory=dict)
    """The latest small ones, by their requests and the bounds of their partitions."""
    fetch_sessions: FetchSessions = field(default_factory=FetchSessions)
    job_streams: dict[ClientContext, JobStream] = field(default_factory=dict)
    job_watchers: dict[ClientContext, JobWatcher] = field(default_factory=dict)
    kept_locks: KeptLocks = field(default_factory=KeptLocks)
    key_watchers: dict[ClientContext, KeyWatcher] = field(default_factory=dict)
    share_sessions: ShareSessions = field(default_factory=ShareSessions)
