"""Finds the records of one key in a large batch, by searching for the key's bytes instead of decoding every record.

    record    length | attributes | timestamp delta | offset delta | key length | key | value | headers
                                                    |---------- its signature --------|

Values and headers may contain the same bytes. So a match counts only if it is shown to be a record's own key.
"""

from logmq.records.batches import BatchHeader
from logmq.records.records import BatchRecord, MalformedRecord, decode_record, varint, varint_at

_ATTRIBUTES = 0
_TIMESTAMP_SIZE_MAX = 10


def by_signature(header: BatchHeader, body: bytes, offset: int, key: bytes) -> BatchRecord | None:
    """The record at an offset where this key is known to be. None if it has to be found by its position instead.

    The record exists unless compaction has thinned the batch. So if only one place has its signature, that is it.
    """
    if header.record_count <= header.last_offset_delta:
        return None
    signature = varint(offset - header.base_offset) + varint(len(key)) + key
    position = body.find(signature)
    if position < 0 or body.find(signature, position + 1) >= 0:
        return None

    # Go back over the timestamp: all bytes of a varint but the last have their highest bit set.
    start = position - 2
    while start > max(0, position - _TIMESTAMP_SIZE_MAX) and body[start] >= 0x80:
        start -= 1
    if start <= 0 or body[start] != _ATTRIBUTES:
        return None

    # A varint cannot be told from the bytes before it, so the record's length is found by trying each size.
    for length_size in range(1, min(start, 5) + 1):
        try:
            record, _ = decode_record(body, start - length_size, header)
        except MalformedRecord:
            continue
        if record.offset == offset and record.key == key:
            return record
    return None


def offsets_of(header: BatchHeader, body: bytes, key: bytes) -> list[int]:
    """The offsets of a key's records. Only those that contain its bytes are decoded. Raises: MalformedRecord."""
    offsets = []
    match = body.find(key)
    position = 0
    try:
        for _ in range(header.record_count):
            size, start = varint_at(body, position)
            end = start + size
            if size <= 0:
                raise MalformedRecord("a record is cut off")
            if 0 <= match < end:
                record, _ = decode_record(body, position, header)
                if record.key == key:
                    offsets.append(record.offset)
                match = body.find(key, end)
            position = end
    except IndexError:
        raise MalformedRecord("a record is cut off") from None
    if position != len(body):
        raise MalformedRecord("the records do not match the size of their batch")
    return offsets
