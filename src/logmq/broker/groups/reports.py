"""Groups as people and tools see them. Brokers send these to each other, so new fields go at the end."""

from collections.abc import Mapping, Sequence
from functools import cached_property

from msgspec import Struct

from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.losses import Loss
from logmq.model import TopicPartition
from logmq.storage.engine import Node

CLASSIC = "classic"
"""The type of a group that has only committed offsets, too."""
SHARE = "share"
"""The type of a group that has queues, whichever protocol its workers use."""

type Offsets = Mapping[TopicPartition, StoredOffset]
type OffsetList = list[tuple[TopicPartition, StoredOffset]]
"""Offsets as they are sent to another broker."""


class GroupOverview(Struct, frozen=True, array_like=True):
    """A group as it is listed. The protocol type is empty if the group has only committed offsets."""

    name: str
    type: str
    state: str
    protocol_type: str
    protocol_name: str = ""
    """For a consumer group, its assignor."""
    member_count: int = 0
    generation: int = 0
    """For a consumer group, its epoch."""
    has_losses: bool = False
    """Whether retention has recently deleted records that it had not read."""


class MemberReport(Struct, frozen=True):
    """A member and the partitions that are assigned to it, in order."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    partitions: tuple[TopicPartition, ...]


class GroupReport(Struct, frozen=True, array_like=True, dict=True):
    """All that is known of a group at the moment."""

    overview: GroupOverview
    readers: Sequence[MemberReport]
    committed: OffsetList
    coordinator: Node
    """The broker that coordinates the group."""
    losses: Sequence[tuple[TopicPartition, Loss]] = ()

    @cached_property
    def offsets(self) -> Offsets:
        """The committed offsets, by partition."""
        return dict(self.committed)
