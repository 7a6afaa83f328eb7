"""`logmq consume --format jsonl`: one flat JSON object per message, which data frame libraries read as columns.

    {"_partition":0,"_offset":7,"_time":"2026-01-01T00:00:00.000Z","_key":"k","id":1,"total":12.50}

The fields of a value that is a JSON object follow those of the record, exactly as they were written. Any other value is
in `_value`, as JSON or else as a string, and bytes that are not UTF-8 are in `_base64`.
"""

import base64
import json
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from json.encoder import encode_basestring

import msgspec

from logmq.cli.consuming.messages import YEAR_10000_MS, header_pairs, times_ms, values
from logmq.remote.reading import Messages, keys

_OWN_FIELDS = frozenset({"_partition", "_offset", "_time", "_key", "_headers", "_value", "_base64"})
_EPOCH = datetime.fromtimestamp(0, UTC)
_FIELDS = msgspec.json.Decoder(dict[str, msgspec.Raw])
_ANY = msgspec.json.Decoder(msgspec.Raw)


def as_flat_json(partition: int, messages: Messages) -> bytes:
    """A line for each message."""
    columns = zip(messages, times_ms(messages), keys(messages), values(messages), strict=True)
    lines = [
        f'{{"_partition":{partition},"_offset":{message.offset},"_time":{_time(time_ms)},"_key":{_text(key)}'
        f"{_headers(header_pairs(message))}{_value(value)}}}\n"
        for message, time_ms, key, value in columns
    ]
    return "".join(lines).encode()


@lru_cache(maxsize=64)
def _time(ms: int) -> str:
    if not 0 <= ms < YEAR_10000_MS:
        return "null"
    return f'"{_EPOCH + timedelta(milliseconds=ms):%Y-%m-%dT%H:%M:%S}.{ms % 1000:03}Z"'


def _text(data: bytes | None) -> str:
    r"""The bytes as a JSON string or null, so that the column has one type. Invalid UTF-8 is shown as `\xff`."""
    return "null" if data is None else encode_basestring(data.decode(errors="backslashreplace"))


def _headers(pairs: Sequence[tuple[str, bytes | None]]) -> str:
    if not pairs:
        return ""
    last = dict(pairs)
    return ',"_headers":{' + ",".join([f"{encode_basestring(name)}:{_text(data)}" for name, data in last.items()]) + "}"


def _value(value: bytes | None) -> str:
    """The fields for a value, each after a comma."""
    if value is None:
        return ',"_value":null'
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return f',"_base64":"{base64.b64encode(value).decode()}"'
    try:
        return _json_fields(text.strip(" \t\r\n"))
    except ValueError, RecursionError:
        return f',"_value":{encode_basestring(text)}'


def _json_fields(text: str) -> str:
    """A JSON value as the further fields of a line. Raises: ValueError, RecursionError: the text is not JSON."""
    if not text.startswith("{"):
        _ANY.decode(text)
        return f',"_value":{_on_one_line(text)}'
    try:
        fields = _FIELDS.decode(text)
    except msgspec.DecodeError:  # Python's json.dumps writes NaN, which is a missing value in a table
        text = msgspec.json.encode(json.loads(text)).decode()
        fields = _FIELDS.decode(text)
    if not _OWN_FIELDS.isdisjoint(fields):
        text = msgspec.json.encode({_free_name(name, fields): field for name, field in fields.items()}).decode()
    return f",{_on_one_line(text)[1:-1]}" if fields else ""


def _free_name(name: str, fields: dict[str, msgspec.Raw]) -> str:
    """The name for a value's field: `value_key` instead of `_key`, which the record has."""
    if name not in _OWN_FIELDS:
        return name
    name = f"value{name}"
    while name in fields:
        name += "_"
    return name


def _on_one_line(text: str) -> str:
    return msgspec.json.format(text, indent=-1) if "\n" in text or "\r" in text else text
