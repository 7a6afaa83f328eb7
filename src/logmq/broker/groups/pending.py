"""Offsets that groups have committed within transactions which are not decided yet, and the last decision of each
producer, which keeps the offsets of a finished transaction from slipping into the next one."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

from logmq.broker.groups.entries import OffsetEntry, StoredOffset
from logmq.errors import InvalidTransactionState
from logmq.limits import GROUP_DECISIONS_KEPT_MAX
from logmq.model import TopicPartition


class PendingOffsets:
    """These offsets, by group and producer."""

    def __init__(self) -> None:
        self._groups: dict[str, dict[int, dict[TopicPartition, StoredOffset]]] = {}
        self._arriving: dict[str, list[Collection[TopicPartition]]] = {}
        """The partitions whose offsets were accepted but are not stored yet, by group."""
        self.decisions: dict[int, int] = {}
        """The number of each producer's last decision, the most recent one last."""

    def set(self, group: str, producer_id: int, partition: TopicPartition, committed: StoredOffset | None) -> None:
        """Remember a producer's offset for a partition, or forget it."""
        producers = self._groups.setdefault(group, {})
        offsets = producers.setdefault(producer_id, {})
        if committed is None:
            offsets.pop(partition, None)
        else:
            offsets[partition] = committed
        if not offsets:
            del producers[producer_id]
        if not producers:
            del self._groups[group]

    def decide(self, producer_id: int, decision: int) -> None:
        """Remember that a producer's transaction has ended with the decision of this number."""
        self.decisions[producer_id] = max(decision, self.decisions.pop(producer_id, 0))
        if len(self.decisions) > GROUP_DECISIONS_KEPT_MAX:
            del self.decisions[next(iter(self.decisions))]

    def check_undecided(self, producer_id: int, last_decision: int) -> None:
        """Check that the transaction after this decision has not ended. Raises: InvalidTransactionState."""
        if self.decisions.get(producer_id, 0) > last_decision:
            raise InvalidTransactionState(f"the transaction of producer {producer_id} ended before its offsets arrived")

    @contextmanager
    def arriving(self, group: str, partitions: Collection[TopicPartition]) -> Iterator[None]:
        """Count these partitions as pending within this block, so that no consumer resumes from an older offset."""
        self._arriving.setdefault(group, []).append(partitions)
        try:
            yield
        finally:
            self._arriving[group].remove(partitions)
            if not self._arriving[group]:
                del self._arriving[group]

    def of_group(self, group: str) -> frozenset[TopicPartition]:
        """The partitions for which the group waits for the end of a transaction."""
        return frozenset().union(*self._groups.get(group, {}).values(), *self._arriving.get(group, ()))

    def before(self, producer_id: int, decision: int) -> Mapping[str, Mapping[TopicPartition, StoredOffset]]:
        """What a producer has committed for each group before this decision."""
        return {
            group: {partition: one for partition, one in producers[producer_id].items() if one.last_decision < decision}
            for group, producers in self._groups.items()
            if producer_id in producers
        }

    def deletions(self, group: str, partitions: Collection[TopicPartition]) -> list[OffsetEntry]:
        """The entries that delete all pending offsets of a group for these partitions."""
        return [
            OffsetEntry(group, partition, None, producer_id)
            for producer_id, offsets in self._groups.get(group, {}).items()
            for partition in offsets
            if partition in partitions
        ]

    def entries(self) -> Iterator[OffsetEntry]:
        """All pending offsets."""
        for group, producers in self._groups.items():
            for producer_id, offsets in producers.items():
                for partition, committed in offsets.items():
                    yield OffsetEntry(group, partition, committed, producer_id)
