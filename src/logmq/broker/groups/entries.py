"""The committed offset of a group in a partition, and the changes of it."""

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from logmq.model import TopicPartition

NO_LEADER_EPOCH = -1


class StoredOffset(Struct, frozen=True):
    """The offset that a group has reached in a partition, with what the client stored beside it.

    Kafka clients may store a negative offset, after which they start from their `auto.offset.reset`.
    """

    offset: int
    committed_ms: int
    metadata: str = ""
    leader_epoch: int = NO_LEADER_EPOCH
    last_decision: int = 0
    """In an undecided transaction: the number of the producer's last decision, on an earlier one. Only a later decision
    is on this one."""


def undecided(offsets: Mapping[TopicPartition, StoredOffset], last_decision: int) -> dict[TopicPartition, StoredOffset]:
    """These offsets as part of the transaction that follows a producer's last decision."""
    return {partition: replace(one, last_decision=last_decision) for partition, one in offsets.items()}


class OffsetEntry(Struct, frozen=True):
    """One record: the new state of a group's partition. Without a partition, the group is deleted."""

    group: str
    partition: TopicPartition | None
    committed: StoredOffset | None
    producer_id: int | None = None
    """Set while the offset belongs to an undecided transaction."""
