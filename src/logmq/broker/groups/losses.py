"""What was deleted from a partition beyond a group's committed offset, so that the group can never read it.

The lag does not count those records, and the group's next commit removes the evidence. So the coordinator remembers
each loss for a while, in memory only. reporting/loss_watch.py finds the losses and reports them.
"""

from msgspec import Struct

from logmq.model import Bounds


class Loss(Struct, frozen=True, array_like=True):
    """A group's loss in one partition: `count` offsets, all below `end`. Nothing else below `end` is lost."""

    count: int = 0
    end: int = 0

    def including(self, offset: int, bounds: Bounds) -> Loss:
        """This loss together with what is missing after a committed `offset`. No offset counts twice."""
        end = bounds.log_start_offset
        missing_count = end - max(offset, self.end)
        return Loss(self.count + missing_count, end) if missing_count > 0 else self


NO_LOSS = Loss()


class TopicLoss:
    """A group's recent losses in one topic."""

    def __init__(self) -> None:
        self.partitions: dict[int, Loss] = {}
        self.seen_s = 0.0
        """When the group's offset was last found before the start of a partition."""
        self.logged_count = 0

    @property
    def count(self) -> int:
        """The lost offsets of all partitions."""
        return sum(loss.count for loss in self.partitions.values())
