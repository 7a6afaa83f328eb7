"""A message as a search for a text sees it: without the notes that LogMQ has added for its own use.

The names of a task's parameters are in each of its jobs, so they would make a search for `email` find them all. A new
field or header that the sender has not asked for belongs here too.
"""

import re

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from logmq.records.job_headers import LINE
from logmq.records.records import BatchRecord
from logmq.wire.celery_messages import CELERY_HEADER, HIDES_ARGUMENTS
from logmq.wire.http.schedules import is_tick
from logmq.wire.job_records import as_uuid

_NAMES = b',"names":'
_MARKS = (b',"remote":true}', b',"strict":true}')
"""The last fields of a call besides its names, from the end."""
_TICK_UUID = re.compile(rb'\{"id":"([0-9a-f]{32})",')
_PART_OF_UUID = re.compile(r"[0-9a-fA-F-]{8}")
_CELERY_NOTE = re.compile(rf', "{HIDES_ARGUMENTS}": (?:true|false)(?=, "properties": )'.encode())


class _Call(Struct, gc=False):
    task: str
    args: Raw
    names: Raw
    id: str = ""


_decode_call = msgspec.json.Decoder(_Call).decode


def without_notes(message: BatchRecord, sought: str) -> BatchRecord:
    """A message as the search for `sought` sees it. All else keeps its bytes, so a text may span several fields."""
    headers = [
        (name, _CELERY_NOTE.sub(b"", value) if name == CELERY_HEADER and value else value)
        for name, value in message.headers
        if name != LINE
    ]
    value = _value_without_names(message)
    for mark in _MARKS:
        if value and value.endswith(mark):
            value = value.removesuffix(mark) + b"}"
    if value and is_tick(message.headers):
        value = _value_of_tick(value, sought)
    return replace(message, value=value, headers=tuple(headers))


def _value_of_tick(value: bytes, sought: str) -> bytes:
    """Show a tick's uuid only to a search that cannot match it by chance, and with hyphens if that has any."""
    if (field := _TICK_UUID.match(value)) is None:
        return value
    if not _PART_OF_UUID.search(sought):
        return b"{" + value[field.end() :]
    if "-" in sought and (uuid := as_uuid(field[1].decode())):
        return value.replace(field[1], uuid.encode(), 1)
    return value


def _value_without_names(message: BatchRecord) -> bytes | None:
    value = message.value
    if value is None or _NAMES not in value:
        return value
    try:
        call = _decode_call(value)
    except ValueError, RecursionError:
        return value

    # An application's own JSON can have such fields too.
    is_call = as_uuid(call.id) is not None or is_tick(message.headers)
    ending = _NAMES + bytes(call.names) + b"}"
    if is_call and value.endswith(ending):
        return value.removesuffix(ending) + b"}"
    return value
