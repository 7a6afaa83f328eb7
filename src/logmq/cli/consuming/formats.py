"""The output formats of `logmq consume`: raw, text, JSON, CSV and patterns. JSON Lines is in flat_json.py."""

import base64
import csv
import io
import os
import re
import sys
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from itertools import repeat
from json.encoder import encode_basestring
from typing import NamedTuple

import click

from logmq.cli.consuming.flat_json import as_flat_json
from logmq.cli.consuming.messages import YEAR_10000_MS, headers, times_ms, values
from logmq.cli.options.parameters import unescaped
from logmq.cli.output.terminal import visible
from logmq.client.replies import Message
from logmq.remote.reading import Messages, RawRecord, keys

type Render = Callable[[int, Messages], bytes]
"""The bytes to print for messages of a partition."""


class Rendering(NamedTuple):
    """An output format."""

    render: Render
    whole: bool = True
    """Whether it needs whole records. The text protocol provides only offsets and values."""
    can_omit: bool = False
    """Whether it also works without keys, headers and timestamps."""
    head: bytes = b""
    """What comes before the first message."""


def raw(_: int, messages: Messages) -> bytes:
    """Each value and a newline."""
    return b"\n".join([*[value or b"" for value in values(messages)], b""])


def text(_: int, messages: Messages) -> bytes:
    """Each value and a newline, with control characters escaped."""
    return visible(raw(_, messages))


def keyed(separator: str, render: Render) -> Render:
    """A format with the key and a separator before each value. `render` is `raw` or `text`."""
    between = os.fsencode(separator)

    def render_keyed(partition: int, messages: Messages) -> bytes:
        pairs = zip(keys(messages), values(messages), strict=True)
        lines = b"".join([b"%b%b%b\n" % (key or b"", between, value or b"") for key, value in pairs])
        return visible(lines) if render is text else lines

    return render_keyed


# -- JSON --------------------------------------------------------------------------------------------------------------


def as_json(partition: int, messages: Messages) -> bytes:
    """All fields of each message, as one JSON object per line.

    The lines are those of `json.dumps`, which takes several times as long as filling in this template.
    """
    lines = [
        f'{{"offset": {each.offset}, "partition": {partition}, {_value(each.payload)}}}\n'
        if isinstance(each, Message)
        else f'{{"offset": {each.offset}, "partition": {partition}, '
        f'"timestamp_ms": {"null" if each.timestamp_ms is None else each.timestamp_ms}, "key": {_field(each.raw_key)}, '
        f'"headers": [{_headers(each) if each.raw_headers else ""}], {_value(each.value)}}}\n'
        for each in messages
    ]
    return "".join(lines).encode()


def _headers(record: RawRecord) -> str:
    pairs = record.raw_headers
    return ", ".join([f'{{"name": {encode_basestring(name)}, "value": {_field(data)}}}' for name, data in pairs])


def _value(value: bytes | None) -> str:
    if value is None:
        return '"value": null'
    try:
        return f'"value": {encode_basestring(value.decode())}'
    except UnicodeDecodeError:
        return _encoded(value)


def _field(field: bytes | None) -> str:
    if field is None:
        return "null"
    try:
        return encode_basestring(field.decode())
    except UnicodeDecodeError:
        return f"{{{_encoded(field)}}}"


def _encoded(data: bytes) -> str:
    return f'"base64": "{base64.b64encode(data).decode()}"'


# -- CSV ---------------------------------------------------------------------------------------------------------------

CSV_HEAD = b"partition,offset,time_utc,key,value,headers\n"
_FORMULA = re.compile(r"[=+\-@\t\r]")
_NUMBER = re.compile(r"[+-]?[0-9]+([.,][0-9]+)?([eE][+-]?[0-9]+)?")


def as_csv(partition: int, messages: Messages) -> bytes:
    """A row for each message, for spreadsheets."""
    written = io.StringIO()
    csv.writer(written, lineterminator="\n").writerows(
        (partition, message.offset, _time(time_ms), _cell(key), _cell(value), _cell(pairs))
        for message, time_ms, key, value, pairs in zip(
            messages, times_ms(messages), keys(messages), values(messages), headers(messages), strict=True
        )
    )
    return written.getvalue().encode()


def _cell(data: bytes | None) -> str:
    """A cell that spreadsheets do not evaluate: text that looks like a formula gets a leading apostrophe."""
    shown = visible(data or b"").decode()
    return f"'{shown}" if _FORMULA.match(shown) and not _NUMBER.fullmatch(shown) else shown


def _time(ms: int) -> str:
    """A time as spreadsheets read it."""
    if not 0 <= ms < YEAR_10000_MS:
        return ""
    return datetime.fromtimestamp(ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3]


# -- patterns such as '%k %v\n', with the tokens of kcat and rpk -------------------------------------------------------

type Clean = Callable[[bytes], bytes]


class MessageBatch(NamedTuple):
    """Messages, and where they are from."""

    topic: str
    partition: int
    messages: Messages


class FormatToken(NamedTuple):
    """A token of a pattern: how to get its values, and whether they need whole records."""

    column: Callable[[MessageBatch], Iterable[bytes | int | None]]
    whole: bool = False


def _sizes(fields: Iterable[bytes | None]) -> list[int]:
    return [-1 if field is None else len(field) for field in fields]


_VALUE = FormatToken(lambda batch: values(batch.messages))
_VALUE_SIZE = FormatToken(lambda batch: _sizes(values(batch.messages)), whole=True)

TOKENS = {
    b"s": _VALUE,
    b"v": _VALUE,
    b"S": _VALUE_SIZE,
    b"V": _VALUE_SIZE,
    b"k": FormatToken(lambda batch: keys(batch.messages), whole=True),
    b"K": FormatToken(lambda batch: _sizes(keys(batch.messages)), whole=True),
    b"R": FormatToken(
        lambda batch: [size.to_bytes(4, "big", signed=True) for size in _sizes(values(batch.messages))], whole=True
    ),
    b"h": FormatToken(lambda batch: headers(batch.messages), whole=True),
    b"T": FormatToken(lambda batch: times_ms(batch.messages), whole=True),
    b"o": FormatToken(lambda batch: [message.offset for message in batch.messages]),
    b"p": FormatToken(lambda batch: repeat(batch.partition)),
    b"t": FormatToken(lambda batch: repeat(batch.topic.encode())),
}
_PIECE = re.compile(rb"%(.?)|\\(x[0-9A-Fa-f]{2}|[nrt\\])", re.DOTALL)


def parse_pattern(pattern: str, topic: str, clean: Clean) -> Rendering:
    """Compile a pattern. `clean` is applied to the contents of messages. Raises: UsageError."""
    tokens: list[FormatToken] = []
    template, position, data = [], 0, os.fsencode(pattern)
    for piece in _PIECE.finditer(data):
        template.append(data[position : piece.start()])
        template.append(_template_of(piece, tokens))
        position = piece.end()
    template.append(data[position:])
    return Rendering(_render(b"".join(template), tokens, topic, clean), any(token.whole for token in tokens))


def _template_of(piece: re.Match[bytes], tokens: list[FormatToken]) -> bytes:
    """A token or an escape as a part of a template for `%`; a token is added to `tokens`."""
    if piece[2]:
        return unescaped(piece[2]).replace(b"%", b"%%")
    if piece[1] == b"%":
        return b"%%"
    if piece[1] not in TOKENS:
        known = " ".join(f"%{name.decode()}" for name in TOKENS)
        raise click.UsageError(f"{os.fsdecode(piece[0])!r} is not a known token: use {known}, or %% for a percent sign")
    tokens.append(TOKENS[piece[1]])
    return b"%b"


def _render(template: bytes, tokens: list[FormatToken], topic: str, clean: Clean) -> Render:
    def shown(field: bytes | int | None) -> bytes:
        return b"%d" % field if isinstance(field, int) else clean(field) if field else b""

    def render(partition: int, messages: Messages) -> bytes:
        batch = MessageBatch(topic, partition, messages)
        columns = [map(shown, token.column(batch)) for token in tokens]
        rows = zip(*columns, strict=False) if columns else repeat((), len(messages))
        return b"".join([template % row for row, _ in zip(rows, messages, strict=False)])

    return render


# -- choosing a format -------------------------------------------------------------------------------------------------

_LINES = {"raw": raw, "text": text}
_JSON = {"json": as_json, "jsonl": as_flat_json}


def rendering_of(form: str | None, key_separator: str | None, topic: str) -> Rendering:
    """Look up a format. The default is text on a terminal, and raw otherwise. Raises: UsageError."""
    on_terminal = sys.stdout.isatty()
    form = form or ("text" if on_terminal else "raw")
    if form in _LINES:
        render = _LINES[form]
        return Rendering(render, whole=False) if key_separator is None else Rendering(keyed(key_separator, render))
    if key_separator is not None:
        raise click.UsageError("--key-separator works only with --format raw or text")
    if form in _JSON:
        return Rendering(_visibly(_JSON[form]) if on_terminal else _JSON[form], can_omit=True)
    if form == "csv":
        return Rendering(as_csv, head=CSV_HEAD)
    if "%" in form:
        return parse_pattern(form, topic, visible if on_terminal else bytes)
    raise click.UsageError(
        rf"{form!r} is not a format: use raw, text, json, jsonl, csv, or a pattern with tokens such as '%k %v\n'"
    )


def _visibly(render: Render) -> Render:
    def render_visibly(partition: int, messages: Messages) -> bytes:
        return visible(render(partition, messages))

    return render_visibly
