"""Messages that arrive over HTTP."""

from __future__ import annotations

from typing import Any

from logmq.api.record import Record
from logmq.wire.http.records import KeyRecordsAnswer, RecordAnswer, bytes_of, seen_by, seen_suffix


def record_of(topic: str, found: RecordAnswer) -> Record[Any]:
    """A record that came over HTTP, with bytes as its value."""
    headers = tuple([(one.name, bytes_of(one.value)) for one in found.headers])
    value = bytes_of(found.value)
    key = bytes_of(found.key)
    return Record(topic, found.partition, found.offset, value, key, headers, found.timestamp_ms, found.offset + 1)


def history_of(topic: str, page: KeyRecordsAnswer) -> list[Record[Any]]:
    """The records of a page of a key's history. Each remembers what the read has seen, for `if_last` and `after`."""
    records = [record_of(topic, found) for found in page.records]
    suffix = seen_suffix(seen_by(page))
    for record in records:
        record._cursor_id = suffix
    return records
