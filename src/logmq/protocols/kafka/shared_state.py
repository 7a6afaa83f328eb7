"""What the Kafka connections of one broker share. Whoever accepts the connections creates it."""

from __future__ import annotations

from dataclasses import dataclass, field

from logmq.protocols.kafka.kept_locks import KeptLocks
from logmq.protocols.kafka.share_sessions import ShareSessions


@dataclass(frozen=True, slots=True)
class SharedState:
    """State that can move from one connection to another."""

    kept_locks: KeptLocks = field(default_factory=KeptLocks)
    share_sessions: ShareSessions = field(default_factory=ShareSessions)
