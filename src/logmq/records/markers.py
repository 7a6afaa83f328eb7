"""The markers that end transactions: control batches of one record, written by the broker alone.

    key      version i16 = 0 | kind i16: 0 abort, 1 commit
    value    version i16 = 0 | coordinator epoch i32

Source: KIP-98.
"""

import struct

from logmq.model import Octets
from logmq.records.batches import CONTROL, TRANSACTIONAL, CorruptBatch, header_at
from logmq.records.records import batch_of, decode, encode_fields

_KEY = struct.Struct(">hh")
_VALUE = struct.Struct(">hi")
_ABORT, _COMMIT = 0, 1
_SIZE_MAX = 1024
NO_SEQUENCE = -1


def encode_marker(producer_id: int, epoch: int, now_ms: int, *, commit: bool, coordinator_epoch: int = 0) -> bytes:
    """The marker that commits or aborts the transaction of a producer."""
    key = _KEY.pack(0, _COMMIT if commit else _ABORT)
    value = _VALUE.pack(0, coordinator_epoch)
    return batch_of(
        body=encode_fields([key], [value], [()], [0], [0]),
        base_offset=0,
        last_offset_delta=0,
        record_count=1,
        base_timestamp_ms=now_ms,
        max_timestamp_ms=now_ms,
        attributes=TRANSACTIONAL | CONTROL,
        producer=(producer_id, epoch, NO_SEQUENCE),
    )


def is_commit(data: Octets, position: int) -> bool:
    """Whether the marker at `position` commits a transaction; otherwise it aborts one. Raises: CorruptBatch."""
    size = header_at(data, position).size
    (record,) = decode(bytes(data[position : position + size]), _SIZE_MAX)
    if record.key is None or len(record.key) < _KEY.size:
        raise CorruptBatch("a control batch does not say what it is")
    return bool(_KEY.unpack_from(record.key)[1] == _COMMIT)
