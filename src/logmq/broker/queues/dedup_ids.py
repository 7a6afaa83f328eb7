"""The deduplication ids that a queue has seen lately, each with the time of its message.

They are spread over several dictionaries, because growing one with a million entries holds the event loop for 0.1 s.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Mapping
from zlib import crc32

_SHARD_COUNT = 32


class DedupIds:
    """A map from ids to times. Not thread-safe."""

    __slots__ = ("shards",)

    def __init__(self) -> None:
        self.shards: defaultdict[int, OrderedDict[bytes, int]] = defaultdict(OrderedDict)
        """Each is in the order in which its ids were added."""

    def __len__(self) -> int:
        return sum(map(len, self.shards.values()))

    def get(self, dedup_id: bytes) -> int | None:
        """The time of an id, if it is known."""
        return self.shards[crc32(dedup_id) % _SHARD_COUNT].get(dedup_id)

    def update(self, ids: Mapping[bytes, int]) -> None:
        """Add ids, or give them a new time."""
        for dedup_id, time_ms in ids.items():
            shard = self.shards[crc32(dedup_id) % _SHARD_COUNT]
            shard.pop(dedup_id, None)  # unlike `move_to_end`, this keeps the underlying dict in order, too
            shard[dedup_id] = time_ms

    def forget(self, until_ms: int, count_max: int) -> None:
        """Forget the oldest ids, up to and including this time, and at most about `count_max` of them."""
        for number, shard in list(self.shards.items()):
            for _ in range(min(len(shard), 1 + count_max // _SHARD_COUNT)):
                if next(iter(shard.values())) > until_ms:
                    break
                shard.popitem(last=False)
            if not shard:
                del self.shards[number]
