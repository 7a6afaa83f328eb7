"""Appends whose commits are awaited later: enough of them to hide the latency of a disk or an object store."""

from collections import deque
from collections.abc import Sequence

from logmq.storage.calls import all_stored, wait_for_capacity
from logmq.storage.engine import Append, Appending, RecordStore

WINDOW_SIZE = 16 * 1024 * 1024
"""Bytes appended but not committed yet."""


class AppendWindow:
    """Appends in progress, of `WINDOW_SIZE` bytes at most, apart from the last."""

    def __init__(self, records: RecordStore) -> None:
        self._records = records
        self._waiting: deque[tuple[Appending, int]] = deque()
        self._waiting_size = 0

    async def add(self, appends: Sequence[Append]) -> int:
        """Begin to append, and return the bytes that were committed meanwhile. Raises: as `drain`."""
        await wait_for_capacity(self._records)
        size = sum([len(append.data) for append in appends])
        self._waiting.append((self._records.append(appends), size))
        self._waiting_size += size
        return await self.drain(WINDOW_SIZE)

    async def drain(self, size_max: int = 0) -> int:
        """Wait until at most `size_max` bytes are uncommitted, and return the bytes that were committed meanwhile.

        Raises: LogMQError: an append failed. Later ones may have been stored.
        """
        committed = 0
        while self._waiting and self._waiting_size > size_max:
            appending, size = self._waiting.popleft()
            all_stored(await appending)
            self._waiting_size -= size
            committed += size
        return committed
