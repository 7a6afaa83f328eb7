"""One segment of a log: a file of records, and its index."""

from logmq.limits import INDEX_INTERVAL
from logmq.model import TopicPartition
from logmq.storage.local.files import File
from logmq.storage.local.index import Index, IndexEntry
from logmq.storage.local.names import index_name, log_name
from logmq.storage.local.opened import OpenFiles


class Segment:
    """Records from `base_offset` on. It knows where its bytes are, not how many of them are committed."""

    __slots__ = ("_opened", "base_offset", "began_s", "index", "name", "reopened")

    def __init__(
        self, opened: OpenFiles, partition: TopicPartition, base_offset: int, entry_count: int, log_id: int = 0
    ) -> None:
        self._opened = opened
        self.base_offset = base_offset
        self.name = log_name(partition, base_offset)
        self.index = Index(opened, index_name(partition, base_offset), base_offset, entry_count, log_id)
        self.reopened = entry_count > 0
        """Whether it had records when it was opened."""
        self.began_s: float | None = None
        """The monotonic time of its first record, or soon after it; None until retention needs it."""

    @property
    def file(self) -> File:
        """The file of records, opened if need be."""
        return self._opened.get(self.name)

    def delete(self) -> None:
        """Remove both files. Durability: they are gone for good after `Files.sync_names`. Raises: OSError."""
        self._opened.delete(self.name)
        self._opened.delete(self.index.name)

    def origin(self) -> IndexEntry:
        """The boundary at the start of the segment."""
        return IndexEntry(self.base_offset, 0, 0, 0)

    def boundary(self, number: int) -> IndexEntry:
        """The boundary after the first `number` intervals; 0 is the start of the segment."""
        return self.index[number - 1] if number else self.origin()

    def boundaries(self, offset: int, size_max: int) -> list[IndexEntry]:
        """The index boundaries around a range that is to be read.

        The first is at or before `offset`. The last is at most `size_max` bytes further on, but at least one interval,
        as far as the index goes. A single boundary means that the index has no entry beyond `offset`.
        """
        index = self.index
        number = index.find(offset)
        first = self.boundary(number)
        found = index.slice_up_to(number, number + 1 + size_max // INDEX_INTERVAL, first.position + size_max)
        index.hint = max(0, number - 1 + (len(found) if size_max > INDEX_INTERVAL else 0))
        return [first, *found]
