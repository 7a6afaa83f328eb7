"""Checks the guards of conditional appends, in the step that orders writes (decision 33).

    log    |------- what readers see -------|--- written or planned, not yet visible ---|  the guarded append
           the broker has judged these      ^ checked_offset     these are checked here

The broker judges a condition by durable records alone. What remains is to show that no later write concerns it. So once
a log has had a guard with a key, the keys of its appends are noted. If in doubt the answer is `Overtaken`, which is
always safe: the broker then looks at the log again.

`Guards` does no I/O and reads no clock.
"""

from collections.abc import Iterable

from logmq.errors import LogMQError, Throttled
from logmq.limits import GUARD_SEARCH_SIZE_MAX, GUARDS_SIZE_MAX
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import CONTROL, HEADER_SIZE, Compression
from logmq.records.compacting import keys_in
from logmq.records.compression import decompress, with_codec
from logmq.storage.engine import Append, Guard, LedRecords

_NO_LOG = -1
_DECODED_COUNT_MAX = 1_000
"""A batch with more records is not decoded, but searched for the bytes of the key."""
_ENTRY_SIZE = 150
"""The memory that noting an append takes, apart from its bytes."""


class Overtaken(Throttled):
    """A write that the broker has not seen yet may concern the condition. Nothing was stored."""

    def __init__(self, end: int = 0) -> None:
        super().__init__("the condition depends on writes that are not visible yet")
        self.end = end
        """Where the log ends, including those writes."""


def refusing(error: LogMQError | None = None) -> Guard:
    """A guard that lets only the repetition of a stored batch pass. All else gets `error`, or else `Overtaken`."""
    return Guard(_NO_LOG, None, 0, error)


async def wait_for_commits(led: LedRecords, partitions: Iterable[TopicPartition]) -> list[int]:
    """Return where logs end once all earlier appends are committed. Raises: NotLeader, and as any append.

    It passes appends through the engine that are always refused. In a cluster, only the true leader answers them.
    """
    barriers = [Append(partition, b"", (), (), 0, timestamp_ms=0, guard=refusing()) for partition in partitions]
    ends = []
    for result in await led.append(barriers):
        assert isinstance(result, LogMQError)
        if not isinstance(result, Overtaken):
            raise result
        ends.append(result.end)
    return ends


class _Tail:
    """The keys that a log has in `[start, end)`."""

    __slots__ = ("_large", "_next_offsets", "_unread", "end", "size", "start")

    def __init__(self, offset: int) -> None:
        self.start = offset
        self.end = offset
        self.size = 0
        self._unread: list[tuple[int, bytes]] = []
        """The end offsets and the bytes of appends that no guard has needed so far."""
        self._next_offsets: dict[bytes | None, int] = {}
        """For each key, the end of the last append that has it."""
        self._large: list[tuple[int, bytes]] = []
        """The end offsets and the uncompressed records of batches that are too large to decode."""

    def add(self, append: Append) -> None:
        self.end += append.offset_count
        self.size += len(append.data) + _ENTRY_SIZE
        self._unread.append((self.end, bytes(append.data)))

    def may_have(self, key: bytes, offset: int) -> bool:
        """False only if it is certain that no record from `offset` on has this key."""
        if self._unread or self._large:
            self._read_from(offset)
        if offset < self.start or self._next_offsets.get(key, 0) > offset:
            return True
        return any(key in body for _, body in self._large)

    def _read_from(self, offset: int) -> None:
        """Find the keys from `offset` on. `start` moves past whatever is not needed, too large or unreadable."""
        size_left = GUARD_SEARCH_SIZE_MAX
        for end, body in self._large:
            size_left -= len(body)
            if end <= offset:
                self.start = max(self.start, end)
        self._large = [(end, body) for end, body in self._large if end > offset]

        for end, data in self._unread:
            if end <= offset or len(data) > size_left:
                self.start = end
                continue
            try:
                size_left -= self._read(end, data, size_left)
            except LogMQError:
                self.start = end
                size_left = 0
        self._unread.clear()

    def _read(self, end: int, data: bytes, size_max: int) -> int:
        """Note the keys of an append, and return its uncompressed size. Raises: CannotDecompress, MalformedRecord."""
        size = 0
        for position, header in batches.headers(data):
            if header.attributes & CONTROL:
                continue
            batch = data[position : position + header.size]
            body = decompress(header.compression, batch[HEADER_SIZE:], max(0, size_max - size))
            size += len(body)
            if header.compression:
                self.size += len(body)
                batch = with_codec(header, Compression.NONE, body)

            if header.record_count > _DECODED_COUNT_MAX:
                self._large.append((end, body))
                continue
            self.size += header.record_count * _ENTRY_SIZE
            for _, key, _ in keys_in(batch):
                self._next_offsets[key] = end
        return size


class Guards:
    """The latest appends to those logs of a store that get guards. Belongs to whoever orders the writes."""

    def __init__(self) -> None:
        self.watched: dict[int, _Tail] = {}
        """By log id. Every append to these logs must be passed to `note`."""
        self._size = 0

    def refusal(self, guard: Guard, log_id: int, end: int) -> LogMQError | None:
        """Why a guarded append must not be stored at `end`, the log's next offset; None if it may be."""
        if guard.log_id == _NO_LOG and guard.refusal is not None:
            return guard.refusal
        if guard.log_id != log_id or guard.checked_offset > end:
            return Overtaken(end)
        if guard.key is None:
            is_overtaken = guard.checked_offset < end
        else:
            is_overtaken = self._may_have(log_id, guard.key, guard.checked_offset, end)
        return Overtaken(end) if is_overtaken else guard.refusal

    def note(self, append: Append, log_id: int, offset: int) -> None:
        """Note an append that is being stored at `offset`, if its log is watched."""
        if log_id not in self.watched:
            return
        tail = self._tail_at(log_id, offset)
        self._size -= tail.size
        tail.add(append)
        self._size += tail.size
        if self._size > GUARDS_SIZE_MAX:  # this also ends the watch of logs that no longer get guards
            self.watched.clear()
            self._size = 0

    def _may_have(self, log_id: int, key: bytes, offset: int, end: int) -> bool:
        tail = self._tail_at(log_id, end)
        self._size -= tail.size
        may_have = tail.may_have(key, offset)
        self._size += tail.size
        return may_have

    def _tail_at(self, log_id: int, end: int) -> _Tail:
        """The tail that ends here. It begins again after a failed commit, or after another broker has led the log."""
        tail = self.watched.get(log_id)
        if tail is None or tail.end != end:
            self._size -= 0 if tail is None else tail.size
            tail = self.watched[log_id] = _Tail(end)
        return tail
