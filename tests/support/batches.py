"""Record batches as Kafka clients send them."""

import struct

from crc32c import crc32c

from logmq.records.batches import TRANSACTIONAL

_CRC_POSITION = 17
_ATTRIBUTES_POSITION = 21
_PRODUCER_POSITION = 43


def with_producer(data: bytes | bytearray, producer_id: int, epoch: int, base_sequence: int) -> bytes:
    """A copy of one batch, as an idempotent producer sends it."""
    stamped = bytearray(data)
    struct.pack_into(">qhi", stamped, _PRODUCER_POSITION, producer_id, epoch, base_sequence)
    struct.pack_into(">I", stamped, _CRC_POSITION, crc32c(memoryview(stamped)[_ATTRIBUTES_POSITION:]))
    return bytes(stamped)


def in_transaction(data: bytes, producer_id: int, epoch: int, base_sequence: int) -> bytes:
    """A copy of one batch, as a producer with transactions sends it."""
    stamped = bytearray(data)
    stamped[_ATTRIBUTES_POSITION + 1] |= TRANSACTIONAL
    return with_producer(stamped, producer_id, epoch, base_sequence)
