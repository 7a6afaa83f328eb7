"""The tables of job_index.py that were used last, for all queues of a broker."""

from collections import OrderedDict
from collections.abc import Hashable

from logmq.config import Config
from logmq.limits import JOB_INDEX_CACHE_SIZE


class IndexTables:
    """A cache of limited size. Not thread-safe."""

    def __init__(self, config: Config) -> None:
        self._size_max = config.scaled(JOB_INDEX_CACHE_SIZE)
        self._tables: OrderedDict[Hashable, bytes] = OrderedDict()
        self._size = 0

    def get(self, key: Hashable) -> bytes | None:
        """A table, if it is still there."""
        table = self._tables.get(key)
        if table is not None:
            self._tables.move_to_end(key)
        return table

    def put(self, key: Hashable, table: bytes) -> None:
        """Keep a table. If the cache is then too large, drop the tables that were not used for the longest time."""
        replaced = self._tables.pop(key, b"")
        self._size += len(table) - len(replaced)
        self._tables[key] = table
        while self._size > self._size_max:
            _, oldest = self._tables.popitem(last=False)
            self._size -= len(oldest)
