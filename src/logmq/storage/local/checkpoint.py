"""The checkpoint: the start and end of each log at a commit up to which all bytes are synced in the logs' own files.

Recovery follows the journal from there on, so older journal files can be reused. Numbers are little-endian:

    header   magic "LMQCHKPT" | version u32 | log count u32 | commit u64 | timestamp ms u64
    log      log id u64 | log start offset u64 | base offset of the last segment u64 | end offset u64
             | end position in that segment u64 | timestamp ms of the last append u64 | producer count u64
             then the producers of each log
    producer producer id i64 | epoch i16 | batch count u16, then for each of its last batches
             base sequence i32 | last sequence i32 | first offset u64 | next offset u64 | timestamp ms u64
    then, for each log with transactions
             log id u64 | next offset u64 | visible end u64 | undecided count u32 | aborted count u32, then
             for each undecided one   producer id u64 | first offset u64 | next offset u64
             for each aborted one     marker offset u64 | first offset u64 | producer id u64 | stable offset u64
    trailer  crc32c u32 of everything before

The version is 3. A stored checkpoint of version 2 has the same layout, without transactions.

A new checkpoint is written beside the old one and renamed over it, so there is always a complete one. If it is damaged
nevertheless, the ends of the logs are read from their indexes, which have an entry for every checkpoint.
"""

import struct
from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

from logmq.records.checksum import crc32c
from logmq.storage.engine import Appended
from logmq.storage.local.files import Files
from logmq.storage.local.names import CHECKPOINT, CHECKPOINT_NEW
from logmq.storage.producers import Remembered
from logmq.storage.transactions import AbortEntry, LogTransactions, Undecided

_HEADER = struct.Struct("<8sIIQQ")
MAGIC = b"LMQCHKPT"
_VERSION = 3
_READABLE_VERSIONS = (2, _VERSION)
_LOG = struct.Struct("<QQQQQQQ")
_PRODUCER = struct.Struct("<qhH")
_BATCH = struct.Struct("<iiQQQ")
_TRANSACTIONS = struct.Struct("<QQQII")
_UNDECIDED = struct.Struct("<QQQ")
_ABORTED = struct.Struct("<QQQQ")
_TRAILER = struct.Struct("<I")
assert _HEADER.size == 32
assert _LOG.size == 56


class LogCheckpoint(NamedTuple):
    """The start and end of one log."""

    log_start_offset: int
    base_offset: int
    end_offset: int
    end_position: int
    last_append_ms: int
    producers: tuple[tuple[int, int, tuple[Remembered, ...]], ...] = ()
    """Producer id, epoch and last batches."""
    transactions: LogTransactions | None = None


class Checkpoint(Struct, frozen=True):
    """All logs, by log id, as they were at `commit`."""

    commit: int
    timestamp_ms: int
    logs: Mapping[int, LogCheckpoint]


EMPTY = Checkpoint(0, 0, {})


def encode(checkpoint: Checkpoint) -> bytes:
    """The bytes of a checkpoint file."""
    transactions = [
        _encode_transactions(log_id, log.transactions)
        for log_id, log in checkpoint.logs.items()
        if log.transactions is not None
    ]
    header = _HEADER.pack(MAGIC, _VERSION, len(checkpoint.logs), checkpoint.commit, checkpoint.timestamp_ms)
    logs = [_LOG.pack(log_id, *log[:5], len(log.producers)) for log_id, log in checkpoint.logs.items()]
    producers = [_encode_producer(*producer) for log in checkpoint.logs.values() for producer in log.producers]
    body = b"".join((header, *logs, *producers, *transactions))
    return body + _TRAILER.pack(crc32c(body))


def _encode_producer(producer_id: int, epoch: int, batches: tuple[Remembered, ...]) -> bytes:
    remembered = [_BATCH.pack(first, last, *appended) for first, last, appended in batches]
    return b"".join((_PRODUCER.pack(producer_id, epoch, len(batches)), *remembered))


def _encode_transactions(log_id: int, known: LogTransactions) -> bytes:
    undecided = [_UNDECIDED.pack(producer_id, *one) for producer_id, one in known.undecided.items()]
    aborted = [_ABORTED.pack(*one) for one in known.aborted[: known.aborted_count]]
    head = _TRANSACTIONS.pack(log_id, known.next_offset, known.visible_end, len(undecided), len(aborted))
    return b"".join((head, *undecided, *aborted))


def decode(data: bytes) -> Checkpoint | None:
    """The checkpoint in a file's bytes; None if they are damaged."""
    body = data[: -_TRAILER.size]
    if len(body) < _HEADER.size or crc32c(body) != _TRAILER.unpack_from(data, len(body))[0]:
        return None
    magic, version, log_count, commit, timestamp_ms = _HEADER.unpack_from(body)
    position = _HEADER.size + log_count * _LOG.size
    if magic != MAGIC or version not in _READABLE_VERSIONS or len(body) < position:
        return None
    try:
        logs, position = _decode_logs(body, position)
        while version == _VERSION and position < len(body):
            log_id, transactions, position = _decode_transactions(body, position)
            logs[log_id] = logs[log_id]._replace(transactions=transactions)
    except KeyError, struct.error:  # less than the logs say
        return None
    return Checkpoint(commit, timestamp_ms, logs)


def _decode_logs(body: bytes, position: int) -> tuple[dict[int, LogCheckpoint], int]:
    """The logs, whose producers begin at `position`, and where those end. Raises: struct.error."""
    logs: dict[int, LogCheckpoint] = {}
    for log_id, *fields, producer_count in _LOG.iter_unpack(body[_HEADER.size : position]):
        producers = []
        for _ in range(producer_count):
            producer, position = _decode_producer(body, position)
            producers.append(producer)
        logs[log_id] = LogCheckpoint._make((*fields, tuple(producers), None))
    return logs, position


def _decode_producer(body: bytes, position: int) -> tuple[tuple[int, int, tuple[Remembered, ...]], int]:
    producer_id, epoch, batch_count = _PRODUCER.unpack_from(body, position)
    position += _PRODUCER.size
    end = position + batch_count * _BATCH.size
    batches = [
        Remembered(first, last, Appended(*appended))
        for first, last, *appended in _BATCH.iter_unpack(body[position:end])
    ]
    return (producer_id, epoch, tuple(batches)), end


def _decode_transactions(body: bytes, position: int) -> tuple[int, LogTransactions, int]:
    """The id of a log, its transactions, and the position after them. Raises: struct.error."""
    log_id, next_offset, visible_end, undecided_count, aborted_count = _TRANSACTIONS.unpack_from(body, position)
    position += _TRANSACTIONS.size
    middle = position + undecided_count * _UNDECIDED.size
    end = middle + aborted_count * _ABORTED.size
    if end > len(body):
        raise struct.error("a log has fewer transactions than it says")
    undecided = {number: Undecided(*one) for number, *one in _UNDECIDED.iter_unpack(body[position:middle])}
    aborted = [AbortEntry(*one) for one in _ABORTED.iter_unpack(body[middle:end])]
    return log_id, LogTransactions(undecided, aborted, len(aborted), next_offset, visible_end), end


def write(files: Files, checkpoint: Checkpoint) -> None:
    """Replace the checkpoint. Durability: a power cut leaves the old one or the new one; the new one once this returns.

    Raises: OSError (the old one is still there), SyncFailed.
    """
    file = files.create(CHECKPOINT_NEW)
    data = encode(checkpoint)
    file.truncate(0)
    file.write_at(0, [data])
    file.sync()
    files.rename(CHECKPOINT_NEW, CHECKPOINT)
    files.sync_names()


def read(files: Files) -> Checkpoint | None:
    """The checkpoint: `EMPTY` if there never was one, None if it is damaged. Raises: OSError."""
    try:
        file = files.open(CHECKPOINT)
    except FileNotFoundError:
        return EMPTY
    return decode(file.read_at(0, file.size()))
