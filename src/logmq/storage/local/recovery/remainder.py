"""What logs have after the last commit that counts: newer records, or a commit that was not finished.

A commit's bytes enter a log only after the journal has its record (commit.py). So bytes beyond the journal's last
commit were written later than this journal and this checkpoint, which somebody has copied, restored or lost: whole
records among them are served. Only bytes that the journal itself proves to be of an unfinished commit are cut.

A journal that was written with a sync interval, or by the first version of LogMQ, allows no such conclusion: there the
bytes may also belong to a commit that a power cut has torn, so all of them are set aside.
"""

from logmq.model import TopicPartition
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import log_name
from logmq.storage.local.recovery.extension import Extension
from logmq.storage.local.recovery.inventory import Inventory

type _Place = tuple[TopicPartition, int]
"""A partition, and the base offset of a segment."""


class Remainder:
    """Decides on the bytes after the end of logs."""

    def __init__(self, inventory: Inventory, extension: Extension, *, may_be_unfinished: bool) -> None:
        """`may_be_unfinished`: bytes that the journal does not know may belong to a commit that was not finished."""
        self._inventory = inventory
        self._extension = extension
        self._may_be_unfinished = may_be_unfinished
        self._unfinished: dict[_Place, tuple[int, int]] = {}
        self._whole: set[_Place] = set()

    def mark_unfinished(
        self, partition: TopicPartition, base_offset: int, position: int, end: int, *, whole: bool
    ) -> None:
        """Note that `[position, end)` of a segment belongs to a commit that was not finished, as the journal proves.

        If these bytes are `whole`, and only those of another log are not, they are set aside: that log may be an older
        copy.
        """
        place = partition, base_offset
        known = self._unfinished.get(place, (position, end))
        self._unfinished[place] = min(position, known[0]), max(end, known[1])
        if whole:
            self._whole.add(place)

    def settle(self, log: PartitionLog) -> None:
        """Decide on everything after the log's end, in its last segment and in later ones. Raises: OSError."""
        self._settle_last_segment(log)
        for base_offset in self._inventory.bases(log.spec.partition):
            place = log.spec.partition, base_offset
            size = self._inventory.sizes[log_name(*place)]
            if base_offset <= log.segments[-1].base_offset or not size:
                continue
            if self._may_be_unfinished or self._is_unfinished(place, 0, size):
                self._empty(log, base_offset, size)
            else:
                self._extension.to_segment(log, base_offset)
                self._settle_last_segment(log)

    def _settle_last_segment(self, log: PartitionLog) -> None:
        place, size = (log.spec.partition, log.segments[-1].base_offset), self._inventory.size_of_last(log)
        if not self._may_be_unfinished:
            self._extension.accept_records(log, end=self._unfinished.get(place, (size, size))[0])
            if not self._is_unfinished(place, log.tail.position, size):
                self._extension.accept_records(log)
        if log.tail.position == size:
            return
        if self._is_unfinished(place, log.tail.position, size) and place not in self._whole:
            self._extension.cut(log, size)
        else:
            self._extension.set_aside(log, size, known=place in self._whole)

    def _is_unfinished(self, place: _Place, position: int, end: int) -> bool:
        first, last = self._unfinished.get(place, (0, 0))
        return first <= position and end <= last

    def _empty(self, log: PartitionLog, base_offset: int, size: int) -> None:
        """Empty a segment that no finished commit has reached. Its file goes after the next checkpoint."""
        place = log.spec.partition, base_offset
        file = self._inventory.opened.get(log_name(*place))
        if place in self._whole or not self._is_unfinished(place, 0, size):
            self._extension.copy(log, file, base_offset, 0, size)
        file.truncate(0)
        file.sync()
        self._inventory.report.cut_bytes[file.name] = size
