"""Tells an offset that was deleted from one that never existed, so that a growth does not bring it back."""

from collections import Counter

from logmq.broker.groups.entries import OffsetEntry
from logmq.model import TopicPartition


class DeletedOffsets:
    """Remembers a deletion for as long as the group has other offsets in that topic."""

    def __init__(self) -> None:
        self._offset_counts = Counter[tuple[str, str]]()
        self._deleted: dict[tuple[str, str], set[TopicPartition]] = {}
        """Both by group and topic."""

    def has(self, group: str, partition: TopicPartition) -> bool:
        """Whether this offset was deleted, and has not been committed since."""
        return partition in self._deleted.get((group, partition.topic), ())

    def note_created(self, group: str, partition: TopicPartition) -> None:
        """The group has an offset where it had none."""
        key = group, partition.topic
        self._offset_counts[key] += 1
        if key in self._deleted:
            self._deleted[key].discard(partition)

    def note_deleted(self, group: str, partition: TopicPartition, *, existed: bool) -> None:
        """A row deletes an offset, which has not `existed` if the row is from a snapshot."""
        key = group, partition.topic
        if existed:
            self._offset_counts[key] -= 1
        if self._offset_counts[key]:
            self._deleted.setdefault(key, set()).add(partition)
        else:
            self._offset_counts.pop(key, None)
            self._deleted.pop(key, None)

    def snapshot(self) -> list[OffsetEntry]:
        """The rows of the deletions, which must follow those of the offsets."""
        return [OffsetEntry(group, one, None) for (group, _), some in self._deleted.items() for one in sorted(some)]
