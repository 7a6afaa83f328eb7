"""A hash table that takes hardly more memory than its keys and values, for the uuids of millions of roots.

A dictionary would add over a hundred bytes to each entry. Here, all keys have one size and so have all values, and the
entries of a *bucket* are joined into one string of bytes, which is searched for a key:

    bucket 17:  | key | value | key | value | key | value |
"""

from collections.abc import Callable, Iterator
from itertools import batched
from struct import Struct

_BUCKET_COUNT = 8192
"""With a million entries, a search then takes a few microseconds."""
_BUCKETS_PER_STEP = 128


def _bucket_by_hash(key: bytes) -> int:
    """The number of a key's bucket. Python's hash is salted, so that a client cannot aim its keys at one bucket."""
    return hash(key) % _BUCKET_COUNT


class PackedTable:
    """A map from bytes to bytes. Not thread-safe."""

    __slots__ = ("_bucket_of", "_entry_size", "_key_size", "buckets")

    def __init__(self, *, key_size: int, value_size: int, bucket_of: Callable[[bytes], int] = _bucket_by_hash) -> None:
        """`bucket_of` returns the number of a key's bucket."""
        self.buckets: dict[int, bytes] = {}
        """The buckets that are not empty, by number."""
        self._bucket_of = bucket_of
        self._key_size = key_size
        self._entry_size = key_size + value_size

    def __bool__(self) -> bool:
        return bool(self.buckets)

    def get(self, key: bytes) -> bytes | None:
        """The value of a key, if it has one."""
        bucket = self.buckets.get(self._bucket_of(key), b"")
        position = self._position_in(bucket, key)
        # For an unknown key, the position is the bucket's end, and so the slice is empty.
        return bucket[position + self._key_size : position + self._entry_size] or None

    def put(self, key: bytes, value: bytes) -> None:
        """Add a key with its value, or replace the value that it has."""
        self._replace_entry(key, key + value)

    def remove(self, key: bytes) -> None:
        """Remove a key, if the table has it."""
        self._replace_entry(key, b"")

    def keys_in_steps(self) -> Iterator[list[bytes]]:
        """Yield the keys that the table has at the first step, in no order, and a few buckets at a time."""
        entry = Struct(f"{self._key_size}s{self._entry_size - self._key_size}x")
        for buckets in batched(list(self.buckets.values()), _BUCKETS_PER_STEP, strict=False):
            yield [key for (key,) in entry.iter_unpack(b"".join(buckets))]

    def _replace_entry(self, key: bytes, entry: bytes) -> None:
        """Put `entry`, which may be empty, in the place of a key's entry. A new key's place is the bucket's end."""
        number = self._bucket_of(key)
        bucket = self.buckets.get(number, b"")
        position = self._position_in(bucket, key)

        bucket = bucket[:position] + entry + bucket[position + self._entry_size :]
        if bucket:
            self.buckets[number] = bucket
        else:
            self.buckets.pop(number, None)

    def _position_in(self, bucket: bytes, key: bytes) -> int:
        """Where a key's entry starts in its bucket; the bucket's end if there is none."""
        position = bucket.find(key)
        while position > 0 and position % self._entry_size:  # the same bytes, but not at the start of an entry
            position = bucket.find(key, position + 1)
        return len(bucket) if position < 0 else position
