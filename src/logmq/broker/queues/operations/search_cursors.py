"""The cursor of a search, which has the place that each log has reached.

A place is a position in a log, as one or more numbers. The cursor is URL-safe Base64 of one entry for each number:

    CRC-32 of the log's topic and number (u32) | the number (i64)
"""

import struct
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Collection
from itertools import groupby
from operator import itemgetter
from zlib import crc32

from logmq.broker.queues.tools.search_logs import Place, SearchedLog
from logmq.errors import InvalidJobRequest
from logmq.limits import JOB_SEARCH_LOGS_MAX

_ENTRY = struct.Struct(">Iq")
_PART_LENGTH = JOB_SEARCH_LOGS_MAX * _ENTRY.size * 4 // 3
"""The characters of a cursor that one page of a change covers. There, the place of each log is a single number.

An entry's 12 bytes are exactly 16 characters of Base64, so cursors can be cut between entries, and concatenated."""


def key_of(log: SearchedLog) -> int:
    """The number by which a cursor names a log."""
    return crc32(f"{log.served.queue.state.topic} {log.number}".encode())


def cursor_of(logs: Collection[SearchedLog]) -> str:
    """Encode the places at which these logs continue."""
    entries = [_ENTRY.pack(key_of(log), number) for log in logs for number in log.place]
    return urlsafe_b64encode(b"".join(entries)).decode()


def parts_of(cursor: str) -> list[str]:
    """Divide the cursor of a change into cursors that each have no more logs than a search covers."""
    return [cursor[start : start + _PART_LENGTH] for start in range(0, len(cursor), _PART_LENGTH)]


def places_in(cursor: str) -> dict[int, Place]:
    """Decode a cursor into the place at which each log continues, by the log's key. Raises: InvalidJobRequest."""
    try:
        entries = list(_ENTRY.iter_unpack(urlsafe_b64decode(cursor)))
    except ValueError, struct.error:
        entries = []
    if not entries:
        raise InvalidJobRequest("the cursor is not valid; pass the `next` of the previous page as `after`")

    places = {}
    for key, of_log in groupby(entries, itemgetter(0)):
        places[key] = tuple(number for _, number in of_log)
    return places
