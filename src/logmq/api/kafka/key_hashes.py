"""The partitions of many keys at once, as wire/partitioner.py finds that of one.

In Python, murmur2 of one key takes longer than all the rest of sending a message. So keys of equal length are hashed
together: each gets a field of 64 bits in one large integer, and every step of the hash is one operation on it. The
upper half of a field takes the overflow of a multiplication, and the bits that a shift brings from the next field.
"""

import struct
from array import array
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import filterfalse

from logmq.limits import MIB
from logmq.model import KeyHash
from logmq.wire.partitioner import PARTITIONERS

_SEED = 0x9747B28C
_MULTIPLIER = 0x5BD1E995
_FIELD_OF_ONE = (1).to_bytes(8, "little")
_TOGETHER_MIN = 6
"""Fewer keys are hashed faster one by one."""
_CACHED_COUNT_MIN = 100
"""Fewer keys at once are not remembered, so that only bulk traffic takes memory."""
_CACHE_COUNT_MAX = 2
_CACHE_SIZE_MAX = 2 * MIB
_CACHED_KEY_OVERHEAD = 100
"""The caches of a process, the memory of each, and what a key takes there besides its bytes."""
_PAUSE_COUNT = 1_000_000
"""A cache that has filled up is emptied, and then skipped for this many keys, since most lookups would be in vain."""


class _Cache:
    """Remembers the partitions of keys, since a lookup is several times faster than a hash.

    Threads may share it: a dict loses no key while a thread uses it, and the counts need not be exact.
    """

    def __init__(self, partition_count: int, key_hash: KeyHash) -> None:
        self._layout = partition_count, key_hash
        self._partitions: dict[bytes, int] = {}
        self._size = 0
        self._pause_count = 0

    def partitions_of(self, keys: Sequence[bytes]) -> Sequence[int]:
        """The partition of each key."""
        if self._pause_count > 0:
            self._pause_count -= len(keys)
            return _hashed(keys, *self._layout)

        known = self._partitions
        with suppress(KeyError):
            return list(map(known.__getitem__, keys))

        new = list(set(filterfalse(known.__contains__, keys)))
        known.update(zip(new, _hashed(new, *self._layout), strict=True))
        self._size += sum(map(len, new)) + len(new) * _CACHED_KEY_OVERHEAD
        if self._size >= _CACHE_SIZE_MAX:
            self._partitions = {}
            self._size = 0
            self._pause_count = _PAUSE_COUNT
        return list(map(known.__getitem__, keys))


_cache_for = lru_cache(_CACHE_COUNT_MAX)(_Cache)


def partitions_of(keys: Sequence[bytes], partition_count: int, key_hash: KeyHash) -> Sequence[int]:
    """The partition of each key. All topics with this number of partitions and this hash share a cache."""
    if len(keys) < _CACHED_COUNT_MIN:
        return _hashed(keys, partition_count, key_hash)
    return _cache_for(partition_count, key_hash).partitions_of(keys)


def _hashed(keys: Sequence[bytes], partition_count: int, key_hash: KeyHash) -> Sequence[int]:
    """The partition of each key, without a cache."""
    if key_hash != "murmur2" or len(keys) < _TOGETHER_MIN:
        partition_of = PARTITIONERS[key_hash]
        return [partition_of(key, partition_count) for key in keys]
    if len(set(map(len, keys))) == 1:
        return [hashed % partition_count for hashed in _murmur2_of_equal_size(keys)]
    by_size: dict[int, list[bytes]] = defaultdict(list)
    for key in keys:
        by_size[len(key)].append(key)
    found = {size: iter(_hashed(those, partition_count, key_hash)) for size, those in by_size.items()}
    return list(map(next, map(found.__getitem__, map(len, keys))))


def _murmur2_of_equal_size(keys: Sequence[bytes]) -> tuple[int, ...]:
    """The hashes without their sign bits."""
    count = len(keys)
    size = len(keys[0])
    padding = bytes(-size % 4)
    word_count = (size + 3) // 4
    words = array("I", padding.join(keys) + padding)
    fields = array("I", bytes(8 * count))
    ones = int.from_bytes(_FIELD_OF_ONE * count, "little")
    mask = ones * 0xFFFFFFFF
    mixed = ones * (_SEED ^ size)
    for index in range(word_count):
        fields[::2] = words[index::word_count]
        word = int.from_bytes(fields, "little")
        if index < size // 4:
            word = word * _MULTIPLIER & mask
            mixed = (mixed * _MULTIPLIER ^ (word ^ word >> 24 & mask) * _MULTIPLIER) & mask
        else:
            mixed = (mixed ^ word) * _MULTIPLIER & mask
    mixed = (mixed ^ mixed >> 13 & mask) * _MULTIPLIER & mask
    mixed = (mixed ^ mixed >> 15) & ones * 0x7FFFFFFF
    return struct.unpack(f"<{count}Q", mixed.to_bytes(8 * count, "little"))
