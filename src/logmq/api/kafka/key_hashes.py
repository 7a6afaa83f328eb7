"""The partitions of many keys at once, as wire/partitioner.py finds that of one.

In Python, murmur2 of one key takes longer than all the rest of sending a message. So keys of equal length are hashed
together: each gets a field of 64 bits in one large integer, and every step of the hash is one operation on it. The
upper half of a field takes the overflow of a multiplication, and the bits that a shift brings from the next field.
"""

from __future__ import annotations

import struct
from array import array
from collections import defaultdict
from collections.abc import Sequence

from logmq.model import KeyHash
from logmq.wire.partitioner import PARTITIONERS

_SEED = 0x9747B28C
_MULTIPLIER = 0x5BD1E995
_FIELD_OF_ONE = (1).to_bytes(8, "little")
_TOGETHER_MIN = 6
"""Fewer keys are hashed faster one by one."""


def partitions_of(keys: Sequence[bytes], partition_count: int, key_hash: KeyHash) -> Sequence[int]:
    """The partition of each key."""
    if key_hash != "murmur2" or len(keys) < _TOGETHER_MIN:
        partition_of = PARTITIONERS[key_hash]
        return [partition_of(key, partition_count) for key in keys]
    if len(set(map(len, keys))) == 1:
        return [hashed % partition_count for hashed in _murmur2_of_equal_size(keys)]
    by_size: dict[int, list[bytes]] = defaultdict(list)
    for key in keys:
        by_size[len(key)].append(key)
    found = {size: iter(partitions_of(those, partition_count, key_hash)) for size, those in by_size.items()}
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
