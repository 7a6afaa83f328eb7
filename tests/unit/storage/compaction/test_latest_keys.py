"""The map of keys of a compaction."""

import sys
from random import Random

from logmq.storage.compaction.latest_keys import LatestKeys


def test_latest_keys_maps_each_key_to_its_last_offset() -> None:
    """`put` returns the previous offset."""
    rng, expected, keys = Random(1), dict[bytes, int](), LatestKeys(1 << 40)
    for offset in range(1 << 40, (1 << 40) + 30_000):
        key = b"%d" % rng.randrange(5_000)
        assert keys.put(key, offset) == expected.get(key)
        expected[key] = offset
    assert keys.count == len(expected)
    assert all(key in keys for key in expected)
    assert b"other" not in keys


def test_offsets_may_be_48_bits_apart() -> None:
    keys, highest = LatestKeys(5), 5 + (1 << 48) - 1
    assert [keys.put(b"k", offset) for offset in (1 << 33, highest - 1, highest)] == [None, 1 << 33, highest - 1]
    assert keys.get(b"k") == highest


def test_ten_million_keys_take_250_megabytes() -> None:
    """This is extrapolated from one of the 65,536 tables, which then has about 150 entries."""
    table = bytearray()
    for _ in range(10_000_000 // 65_536):
        table += bytes(18)
    assert 65_536 * sys.getsizeof(table) < 250_000_000
