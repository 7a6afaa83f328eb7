"""What compaction has to know of the other partitions of a topic, since a key can be in several (decision 44).

A store sees only the logs that it leads, so the broker finds this out and the store asks for it before each round.
"""

from bisect import bisect_left
from collections.abc import Awaitable, Callable, Sequence

from msgspec import Struct

from logmq.model import TopicPartition

_NO_END = 1 << 63


class MovedKeys(Struct):
    """The records of one log whose keys are also in other partitions. The default stands for none."""

    superseded: Sequence[int] = ()
    """The ascending offsets of values that go, since their keys have moved to another partition and were deleted."""
    kept: Sequence[int] = ()
    """The ascending offsets of tombstones that stay, since another partition keeps an older value of their keys."""
    settled_end: int = _NO_END
    """From this offset on, a tombstone may delete a value that another partition has yet to remove. So its
    `delete.retention.ms` has not begun."""

    def superseded_in(self, start: int, end: int) -> Sequence[int]:
        """The offsets of `superseded` in `[start, end)`."""
        return self.superseded[bisect_left(self.superseded, start) : bisect_left(self.superseded, end)]

    def has_superseded_before(self, offset: int) -> bool:
        """Whether a round up to this offset would remove any of `superseded`."""
        return bool(self.superseded) and self.superseded[0] < offset

    def keeps(self, offset: int) -> bool:
        """Whether the tombstone at this offset has to stay."""
        index = bisect_left(self.kept, offset)
        return index < len(self.kept) and self.kept[index] == offset

    def note_removed_before(self, offset: int) -> None:
        """Forget the superseded values that a round has removed, so that they do not make another one due."""
        if self.superseded:
            self.superseded = self.superseded[bisect_left(self.superseded, offset) :]


NONE_MOVED = MovedKeys()

type FindMovedKeys = Callable[[TopicPartition, Callable[[], None]], Awaitable[MovedKeys]]
"""Takes a partition, and the pause that its work on threads has to call. It raises only what that pause raises."""


async def find_none(_partition: TopicPartition, _pause: Callable[[], None]) -> MovedKeys:
    """The `FindMovedKeys` of a store without a broker."""
    return NONE_MOVED
