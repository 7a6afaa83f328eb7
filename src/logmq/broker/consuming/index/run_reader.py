"""Finds a key's entries in a run. All runs of a broker share one cache of filters and blocks."""

from collections import OrderedDict

from logmq.broker.consuming.index.entries import ENTRY_SIZE, OFFSET_END, Hit, hits_in, sort_key
from logmq.broker.consuming.index.runs import FINGERPRINT_SIZE, Run, RunDamaged, RunName, count_below
from logmq.config import Config
from logmq.limits import KEY_INDEX_CACHE_SIZE_MAX
from logmq.records.checksum import crc32c
from logmq.storage.key_storage import KeyStorage

type _Part = tuple[RunName, range | None]
"""Some blocks of a run, or its filter."""

_OVERHEAD_SIZE = 400
"""Of an item in the cache."""


class Search:
    """Asks for a key's first `count` entries from offset `start` on, or for its last one if `count` is None."""

    __slots__ = ("count", "digest", "high", "low")

    def __init__(self, digest: bytes, start: int = 0, count: int | None = None) -> None:
        self.digest = digest
        self.count = count
        self.low = sort_key(digest, start)
        self.high = sort_key(digest, OFFSET_END)

    def choose(self, matches: range) -> range:
        """The matching entries that are asked for."""
        return matches[-1:] if self.count is None else matches[: self.count]


class RunReader:
    """Its coroutines raise RunDamaged and KeyStorageFailed."""

    def __init__(self, storage: KeyStorage, config: Config, *, caches_blocks: bool) -> None:
        self._storage = storage
        self._caches_blocks = caches_blocks
        self._cache: OrderedDict[_Part, bytes] = OrderedDict()
        self._cached_size = 0
        self._cached_size_max = config.scaled(KEY_INDEX_CACHE_SIZE_MAX)

    def may_have(self, run: Run, search: Search) -> bool:
        """False if what is in memory shows that a run has no match."""
        fingerprints = self._filter(run)
        if fingerprints is None:
            return True
        blocks = run.blocks_between(search.low, search.high)
        size = run.header.block_size // ENTRY_SIZE * FINGERPRINT_SIZE
        return fingerprints.find(search.digest[-FINGERPRINT_SIZE:], blocks.start * size, blocks.stop * size) >= 0

    async def find(self, run: Run, search: Search) -> list[Hit]:
        """The matches in a run, in the order of the log."""
        blocks = run.blocks_between(search.low, search.high)
        if search.count is None:
            blocks = blocks[-1:]
        else:  # the first block may have no match, and the last one may be needed in part
            blocks = blocks[: search.count * ENTRY_SIZE // run.header.block_size + 2]

        data = self._cached((run.name, blocks))
        if data is None:
            data = await self.read(run, blocks)
            if self._caches_blocks:
                self._keep((run.name, blocks), data)

        if search.digest not in data:
            await self._note_waste(run)
            return []
        chosen = search.choose(range(count_below(data, search.low), count_below(data, search.high)))
        return hits_in(data[chosen.start * ENTRY_SIZE : chosen.stop * ENTRY_SIZE])

    async def read(self, run: Run, blocks: range) -> bytes:
        """The entries of some blocks."""
        if not blocks:
            return b""
        start = blocks.start * run.header.block_size
        end = min(blocks.stop * run.header.block_size, run.header.count * ENTRY_SIZE)
        if run.parts is not None:
            return run.parts.entries[start:end]
        data = await self._storage.read(str(run.name), run.name.header_size + run.filter_size + start, end - start)
        run.check(blocks, data)
        return data

    async def _note_waste(self, run: Run) -> None:
        """Load a filter once its absence has cost as much as that, so that a few lookups download little."""
        if self._filter(run) is not None:
            return
        run.wasted_size += run.header.block_size
        if run.wasted_size > run.filter_size:
            run.wasted_size = 0
            fingerprints = await self._storage.read(str(run.name), run.name.header_size, run.filter_size)
            if crc32c(fingerprints) != run.header.filter_crc:
                raise RunDamaged("its filter is missing or damaged")
            self._keep((run.name, None), fingerprints)

    def _filter(self, run: Run) -> bytes | None:
        if run.parts is not None:
            return run.parts.filter
        return self._cached((run.name, None)) if run.filter_size else b""

    def _cached(self, part: _Part) -> bytes | None:
        data = self._cache.get(part)
        if data is not None:
            self._cache.move_to_end(part)
        return data

    def _keep(self, part: _Part, data: bytes) -> None:
        if part not in self._cache:
            self._cache[part] = data
            self._cached_size += len(data) + _OVERHEAD_SIZE
        while self._cached_size > self._cached_size_max:
            _, dropped = self._cache.popitem(last=False)
            self._cached_size -= len(dropped) + _OVERHEAD_SIZE
