"""Messages that arrive over HTTP."""

from typing import Any

from logmq.api.record import Record
from logmq.wire.conditions import SeenOffsets
from logmq.wire.http.records import KeyRecordsAnswer, RecordAnswer, bytes_of, seen_by, seen_suffix


def record_of(topic: str, found: RecordAnswer) -> Record[Any]:
    """A record that came over HTTP, with bytes as its value."""
    headers = tuple([(one.name, bytes_of(one.value)) for one in found.headers])
    value = bytes_of(found.value)
    key = bytes_of(found.key)
    return Record(topic, found.partition, found.offset, value, key, headers, found.timestamp_ms, found.offset + 1)


def history_of(topic: str, page: KeyRecordsAnswer) -> list[Record[Any]]:
    """The records of a page of a key's history."""
    records = [record_of(topic, found) for found in page.records]
    note_seen(records, seen_by(page))
    return records


def note_seen(records: list[Record[Any]], seen: SeenOffsets) -> None:
    """Let the records of a key remember how far their reader has come in each partition, for `if_last` and `after`."""
    suffix = seen_suffix(seen)
    for record in records:
        record._cursor_id = suffix
