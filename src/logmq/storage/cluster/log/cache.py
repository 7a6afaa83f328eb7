"""A cache of the extents that were last appended or read.

An extent is *spare* once all recent readers of its log have passed it, or nobody has used it for a while. Spare extents
share a small part of the cache, so a broker whose consumers keep up needs little memory.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Iterable

from logmq.limits import CLUSTER_CACHE_SIZE_MAX, CLUSTER_OUTLINE_PARTS_MAX, CLUSTER_SMALL_EXTENT_SIZE, MIB
from logmq.model import Format
from logmq.records.codec import CODECS
from logmq.storage.cluster.formats import WAL, Extent
from logmq.storage.cluster.log.buffers import Buffers
from logmq.storage.cluster.log.outlines import Outlines

_ENTRY_SIZE = 600
"""Memory for an entry besides its bytes, which is most of it if each commit has one small message."""
_SPARE_SIZE_MAX = 16 * MIB
_UNUSED_S = 60.0
"""An unused extent is spare so long after the checkpoint that should have merged it."""
_READER_SILENCE_S = 10.0
_READERS_MAX = 64
"""For each log. Beyond that, the one that has been silent for the longest time is forgotten."""

type _Key = tuple[str, int]


class CachedExtent:
    """The bytes of an extent, and the starts of its frames or batches, which are found when first needed."""

    __slots__ = ("_buffers", "_offsets", "_starts", "extent", "is_passed", "used_s", "was_read")

    def __init__(self, extent: Extent, buffers: Buffers) -> None:
        self.extent = extent
        self.is_passed = False
        self.was_read = False
        self.used_s = 0.0
        self._buffers = buffers
        self._starts: array[int] | None = None
        self._offsets: array[int] | None = None

    @property
    def data(self) -> bytes:
        """The extent's bytes, joined into one object."""
        return self._buffers.joined()

    def start_of(self, format: Format, offset: int) -> tuple[int, int]:
        """Position and offset of the frame or batch with the first record at or after `offset`, or of the end."""
        if offset <= self.extent.first_offset:
            return 0, self.extent.first_offset
        starts, offsets = self._boundaries(format)
        relative = offset - self.extent.first_offset
        if format is Format.PLAIN:
            index = bisect_left(offsets, relative)
        else:
            index = bisect_right(offsets, relative) - 1 if offset < self.extent.next_offset else len(offsets)
        if index == len(starts):
            return len(self.data), self.extent.next_offset
        return starts[index], self.extent.first_offset + offsets[index]

    def end_before(self, format: Format, start: int, size_max: int) -> tuple[int, int]:
        """Position and offset at which to end a read from `start`, after `size_max` bytes or one frame or batch."""
        if len(self.data) - start <= size_max:
            return len(self.data), self.extent.next_offset
        starts, offsets = self._boundaries(format)
        index = max(bisect_right(starts, start + size_max) - 1, bisect_right(starts, start))
        if index >= len(starts):
            return len(self.data), self.extent.next_offset
        return starts[index], self.extent.first_offset + offsets[index]

    def _boundaries(self, format: Format) -> tuple[array[int], array[int]]:
        """Return the positions and relative offsets of the extent's frames or batches. The first call finds them."""
        if self._starts is None or self._offsets is None:
            found = CODECS[format].walk(self.data)
            self._starts, self._offsets = array("q", found.starts), array("q", found.offsets)
        return self._starts, self._offsets


class ExtentCache:
    """Extents by object and position. Spare ones are dropped first, and then the least recently used."""

    def __init__(self, size_max: int = CLUSTER_CACHE_SIZE_MAX, now_s: float = 0.0) -> None:
        self.size_max = size_max
        self.size = 0
        """In bytes."""
        self.hits = 0
        """How often readers found an extent here; `misses` counts how often they did not."""
        self.misses = 0
        self.outlines = Outlines(CLUSTER_OUTLINE_PARTS_MAX * size_max // CLUSTER_CACHE_SIZE_MAX)
        self._wanted: OrderedDict[_Key, CachedExtent] = OrderedDict()
        self._spare: OrderedDict[_Key, CachedExtent] = OrderedDict()
        self._spare_size = 0
        """With the memory for the entries."""
        self._spare_size_max = min(_SPARE_SIZE_MAX, size_max // 4)
        self._readers: dict[int, dict[int, float]] = {}
        """By log id, the offsets at which reads have ended and no other has continued, with their times."""
        self._now_s = now_s

    def get(self, extent: Extent) -> CachedExtent | None:
        """Return an extent's cached bytes and mark them as recently used. Returns None if the extent is not cached."""
        key = extent.object, extent.position
        if (held := self._wanted.get(key)) is not None:
            self._wanted.move_to_end(key)
            held.used_s = self._now_s
        elif (held := self._spare.get(key)) is not None:
            self._spare.move_to_end(key)
        return held

    def put(self, extent: Extent, buffers: Buffers) -> CachedExtent:
        """Cache an extent's bytes, and return the entry. If the cache is then too large, evict other extents."""
        key = extent.object, extent.position
        held = self._wanted.get(key) or self._spare.get(key)
        if held is None:
            held = self._wanted[key] = CachedExtent(extent, buffers)
            held.used_s = self._now_s
            self.size += extent.size
            while (count := len(self._wanted) + len(self._spare)) > 1:
                if self.size + count * _ENTRY_SIZE <= self.size_max:
                    break
                self._remove(next(iter(self._spare or self._wanted)))
        return held

    def is_unread(self, extent: Extent) -> bool:
        """Whether an extent is in the cache and still waits for its first reader."""
        held = self._wanted.get((extent.object, extent.position))
        return held is not None and not held.was_read

    def continues_read(self, log_id: int, offset: int) -> bool:
        """Whether a recent read has ended at this offset, so that whoever reads from there is going forward."""
        return offset in self._readers.get(log_id, ())

    def note_read(self, log_id: int, start: int, end: int, read: Iterable[CachedExtent]) -> None:
        """Note that a reader has got the offsets `[start, end)` from these extents."""
        readers = self._readers.setdefault(log_id, {})
        readers.pop(start, None)
        readers[end] = self._now_s
        if len(readers) > _READERS_MAX:
            del readers[next(iter(readers))]

        slowest = min(readers)
        for held in read:
            extent = held.extent
            held.was_read = True
            held.is_passed = extent.next_offset <= slowest
            awaits_merge = extent.size < CLUSTER_SMALL_EXTENT_SIZE and extent.object.startswith(WAL)
            if held.is_passed and not awaits_merge:
                self._make_spare(extent)

    def move(self, run: Iterable[Extent], moved: Iterable[tuple[Extent, bytes]]) -> None:
        """Replace the extents of `run` by those that their records have moved to.

        Only records that were cached before, and later ones, are cached again.
        """
        here = [held for extent in run if (held := self._remove((extent.object, extent.position))) is not None]
        if not here:
            return

        first = min(held.extent.first_offset for held in here)
        passed_end = max([held.extent.next_offset for held in here if held.is_passed], default=0)
        for extent, data in moved:
            if extent.next_offset > first:
                self.put(extent, Buffers([data]))
                if extent.next_offset <= passed_end:
                    self._make_spare(extent)

    def expire(self, now_s: float, checkpoint_interval_s: float) -> None:
        """Forget silent readers, and make unused extents spare; to be called every second or so."""
        self._now_s = now_s
        for log_id, readers in list(self._readers.items()):
            if recent := {offset: at_s for offset, at_s in readers.items() if now_s - at_s < _READER_SILENCE_S}:
                self._readers[log_id] = recent
            else:
                del self._readers[log_id]

        while self._wanted:
            oldest = next(iter(self._wanted.values()))
            if now_s - oldest.used_s < checkpoint_interval_s + _UNUSED_S:
                break
            self._make_spare(oldest.extent)

    def _make_spare(self, extent: Extent) -> None:
        """Mark an extent as spare, and evict the oldest spare extents while those exceed their share of the cache."""
        key = extent.object, extent.position
        if (held := self._wanted.pop(key, None)) is not None:
            self._spare[key] = held
            self._spare_size += held.extent.size + _ENTRY_SIZE
            while self._spare_size > self._spare_size_max:
                self._remove(next(iter(self._spare)))

    def _remove(self, key: _Key) -> CachedExtent | None:
        """Remove an extent from the cache, and return its entry, or None if the extent was not cached."""
        if (held := self._spare.pop(key, None)) is not None:
            self._spare_size -= held.extent.size + _ENTRY_SIZE
        elif (held := self._wanted.pop(key, None)) is None:
            return None
        self.size -= held.extent.size
        return held
