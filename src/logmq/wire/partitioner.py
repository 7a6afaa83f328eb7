"""The partition of a key, as Kafka's clients compute it.

Records with the same key stay in one partition, in order. Kafka's clients disagree on which one: the Java client,
kafka-python and aiokafka hash keys with murmur2, librdkafka (confluent-kafka, kcat) with CRC32, and Go's Sarama with
FNV-1a.

Source: Kafka's BuiltInPartitioner and Utils.murmur2; librdkafka's rd_kafka_msg_partitioner_consistent; Sarama's
hashPartitioner.
"""

import struct
import zlib
from collections.abc import Callable, Collection, Iterable, Mapping

from logmq.model import KeyHash

_SEED = 0x9747B28C
_MULTIPLIER = 0x5BD1E995
_MASK = 0xFFFFFFFF
_NOT_NEGATIVE = 0x7FFFFFFF
_FNV_BASIS = 0x811C9DC5
_FNV_PRIME = 0x01000193


def partition_of(key: bytes, partition_count: int) -> int:
    """The partition of a key by murmur2, as in Kafka's Java client."""
    return (murmur2(key) & _NOT_NEGATIVE) % partition_count


def crc32_partition_of(key: bytes, partition_count: int) -> int:
    """The partition of a key by CRC32, as in librdkafka."""
    return zlib.crc32(key) % partition_count


def fnv1a_partition_of(key: bytes, partition_count: int) -> int:
    """The partition of a key by FNV-1a, as in Sarama, which reads the hash as a signed number and drops its sign."""
    mixed = _FNV_BASIS
    for byte in key:
        mixed = (mixed ^ byte) * _FNV_PRIME & _MASK
    magnitude = mixed if mixed <= _NOT_NEGATIVE else _MASK + 1 - mixed
    return magnitude % partition_count


PARTITIONERS: Mapping[KeyHash, Callable[[bytes, int], int]] = {
    "murmur2": partition_of,
    "crc32": crc32_partition_of,
    "fnv1a": fnv1a_partition_of,
}

AUTOMATIC_HASHES: tuple[KeyHash, ...] = ("murmur2", "crc32")
"""The hashes that `key.hash=auto` prefers. It takes FNV-1a only if that explains its whole sample."""


def homes_of(key: bytes, partition_counts: Iterable[int], hashes: Collection[KeyHash] = AUTOMATIC_HASHES) -> set[int]:
    """The partitions into which any of these hashes puts a key with any of these numbers of partitions."""
    return {PARTITIONERS[name](key, count) for count in partition_counts for name in hashes}


def has_placed(key_hash: KeyHash, key: bytes, partition: int, partition_counts: Iterable[int]) -> bool:
    """Whether a hash puts a key into this partition with any of these numbers of partitions."""
    return any(PARTITIONERS[key_hash](key, count) == partition for count in partition_counts)


def recency(
    key: bytes, partition: int, partition_count: int, timestamp_ms: int | None
) -> tuple[int, tuple[bool, bool, int]]:
    """Orders the last records that a key has in several partitions. The greatest is the newest."""
    return -1 if timestamp_ms is None else timestamp_ms, precedence(key, partition, partition_count)


def precedence(key: bytes, partition: int, partition_count: int) -> tuple[bool, bool, int]:
    """Orders the records of a key that have the same timestamp in different partitions: the greatest is the newest."""
    is_home = partition == partition_of(key, partition_count)
    is_crc32_home = partition == crc32_partition_of(key, partition_count)
    return is_home, is_crc32_home, -partition


def murmur2(data: bytes) -> int:
    """The 32-bit MurmurHash2 of `data`, little-endian, with Kafka's seed; not negative."""
    size = len(data)
    mixed = _SEED ^ size
    whole = size & ~3
    for (word,) in struct.iter_unpack("<I", data[:whole]):
        scrambled = word * _MULTIPLIER & _MASK
        scrambled = (scrambled ^ scrambled >> 24) * _MULTIPLIER & _MASK
        mixed = mixed * _MULTIPLIER & _MASK ^ scrambled
    if whole < size:
        mixed = (mixed ^ int.from_bytes(data[whole:], "little")) * _MULTIPLIER & _MASK
    mixed = (mixed ^ mixed >> 13) * _MULTIPLIER & _MASK
    return mixed ^ mixed >> 15
