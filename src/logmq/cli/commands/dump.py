"""`logmq dump`: shows the contents of a data directory's files, without a broker and without changing anything.

A broker may be running on it; what it is writing may then look incomplete.
"""

import json
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

import click
import msgspec

from logmq.broker.consuming.index.entries import DIGEST_SIZE, ENTRY_SIZE, Hit, hits_in
from logmq.broker.consuming.index.runs import Run, RunDamaged, RunName
from logmq.cli.exits import ExitCode
from logmq.cli.options.parameters import PATH, CountParameter, OutputFormat, argument, format_option
from logmq.cli.options.storage import DATA_DIR
from logmq.cli.output.terminal import print_table
from logmq.errors import LogMQError, RequestError
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.model import QUEUES_TOPIC
from logmq.records import batches, frames
from logmq.records.markers import is_commit
from logmq.records.records import decode
from logmq.storage.local import checkpoint
from logmq.storage.local.index import salvage_entries
from logmq.storage.local.journal import HEADER_SIZE, decode_header, find_record
from logmq.storage.local.names import CHECKPOINT, DATE, DATE_JUMPS, SegmentName, parse_journal, parse_segment
from logmq.storage.transactions import LogTransactions

type Row = dict[str, Any]

_KINDS_OF_FILES = {"log": "segment", "index": "index", "torn": "set-aside bytes"}
_PREVIEW_SIZE = 60
_BLOCK_SIZE = 1 << 20


@dataclass(frozen=True, slots=True)
class FileKind:
    """A kind of file, and the columns shown for it."""

    name: str
    columns: tuple[str, ...]


LOG = FileKind("segment", ("offset", "length", "payload"))
BATCHES = FileKind("segment", ("offset", "timestamp_ms", "key", "value", "headers", "batch", "producer"))
QUEUE_ROWS = FileKind("segment", ("offset", "change", "queue", "fields"))
INDEX = FileKind("index", ("number", "offset", "position", "timestamp_ms", "crc32c"))
KEYS = FileKind("index of keys", ("digest", *Hit._fields))
JOURNAL = FileKind(
    "journal", ("commit", "synced", "timestamp_ms", "log_id", "kind", "position", "first_offset", "size")
)
CHECKPOINT_KIND = FileKind("checkpoint", ("log_id", *checkpoint.LogCheckpoint._fields))
DIRECTORY = FileKind("directory", ("file", "kind", "bytes"))


@click.command()
@argument("path", type=PATH, default=DATA_DIR, help=f"A data directory, or a file in one.  [default: {DATA_DIR}]")
@click.option("--limit", type=CountParameter(min=1), default=1000, help="Maximum number of rows to show.")
@format_option
def dump(path: Path, limit: int, output: OutputFormat) -> None:
    """Show the contents of a segment, index, journal file or checkpoint, or list a data directory."""
    kind, rows = _open(path)
    table: list[list[str | int]] = []
    is_damaged = False
    for row in islice(rows, min(limit, sys.maxsize)):
        is_damaged = is_damaged or "damaged" in row
        if output is OutputFormat.JSON:
            click.echo(json.dumps(row, default=Shown.text))
        else:
            table.append([_cell(row[column]) for column in kind.columns])
    if output is OutputFormat.TEXT:
        print_table(kind.columns, table, exact=kind.columns)
    if next(rows, None) is not None:
        click.echo(f"... stopped after {limit} rows; raise --limit to see more", err=True)
    if is_damaged:
        click.echo("the file contains damaged data", err=True)
        raise SystemExit(ExitCode.REFUSED)


def _open(path: Path) -> tuple[FileKind, Iterator[Row]]:
    if not path.exists():
        raise RequestError(f"{path} does not exist: name a data directory or a file in one")
    if path.is_dir():
        return DIRECTORY, _directory(path)
    segment = parse_segment(path.name)
    if segment is not None:
        return _open_segment(path, segment)
    if parse_journal(path.name) is not None:
        return JOURNAL, _commits(path)
    if (run := RunName.parse(path.name)) is not None:
        return KEYS, _key_entries(path, run)
    if path.name == CHECKPOINT:
        return CHECKPOINT_KIND, _checkpoint(path)
    raise RequestError(f"{path} is not a file that LogMQ writes: try a .log, an .index, journal.1 or checkpoint")


def _open_segment(path: Path, segment: SegmentName) -> tuple[FileKind, Iterator[Row]]:
    if segment.kind == "index":
        return INDEX, _entries(path)
    if _holds_batches(path, segment.base_offset):
        return BATCHES, _records(path)
    if segment.stored.topic == QUEUES_TOPIC:
        return QUEUE_ROWS, map(_queue_row, _frames(path, segment.base_offset))
    return LOG, _frames(path, segment.base_offset)


def _directory(path: Path) -> Iterator[Row]:
    for file in sorted(path.iterdir()):
        segment = parse_segment(file.name)
        kind = "-"
        if segment is not None:
            kind = f"{_KINDS_OF_FILES[segment.kind]} of {segment.stored}"
        elif parse_journal(file.name) is not None or file.name == CHECKPOINT:
            kind = file.name.partition(".")[0]
        elif RunName.parse(file.name) is not None:
            kind = KEYS.name
        elif file.name in {DATE, DATE_JUMPS}:
            kind = "note of the date"
        elif file.name.startswith("meta.sqlite"):
            kind = "topics and settings"
        yield {"file": file.name, "kind": kind, "bytes": file.stat().st_size}


def _key_entries(path: Path, name: RunName) -> Iterator[Row]:
    data = path.read_bytes()
    try:
        run = Run.decode(name, data[: name.header_size])
        entries = data[name.header_size + run.filter_size :]
        run.check(run.blocks, entries)
    except RunDamaged as error:
        raise RequestError(f"{path} cannot be read: {error}; the broker rebuilds it when it is needed") from None
    for start in range(0, len(entries), ENTRY_SIZE):
        (hit,) = hits_in(entries[start : start + ENTRY_SIZE])
        yield {"digest": entries[start : start + DIGEST_SIZE].hex(), **hit._asdict()}


def _frames(path: Path, base_offset: int) -> Iterator[Row]:
    with path.open("rb") as file:
        data, offset = b"", base_offset
        while block := file.read(_BLOCK_SIZE):
            data += block
            starts, end = frames.walk(data)
            for start, payload in zip(starts, frames.cut(data, starts, end), strict=True):
                yield {"offset": offset + start, "length": len(payload), "payload": _preview(payload)}
            data, offset = data[end:], offset + end
        if data:
            yield {"offset": offset, "length": len(data), "payload": "(not a whole frame)", "damaged": True}


def _queue_row(frame: Row) -> Row:
    """A frame of `__share_group_state` as the change that it stores. A `Created` row gives a queue its number."""
    from logmq.broker.queues.storing.log_format import decode_row  # noqa: PLC0415 - other files do not need the broker

    unreadable = {"offset": frame["offset"], "change": "?", "queue": "", "damaged": True}
    if "damaged" in frame:
        return {**unreadable, "fields": frame["payload"]}
    try:
        change = decode_row(frame["payload"].fields[0][1])
        fields = _readable(change)
    except ValueError as error:
        return {**unreadable, "fields": f"({error})"}
    queue = fields.pop("queue", "")
    return {"offset": frame["offset"], "change": type(change).__name__, "queue": queue, "fields": fields}


_NOT_PACKED = frozenset({"json", "key", "value", "moved_results", "uuid_gaps", "id_gaps"})
"""The fields of a queue's rows whose bytes are not packed jobs."""


def _readable(value: Any, field: object = None) -> Any:
    """A part of a queue's row as JSON values. Packed jobs become lists of an offset, a value and the attempts."""
    from logmq.broker.queues.state.job_list import Columns  # noqa: PLC0415

    if isinstance(value, bytes):
        return _text_of(value, None) if field in _NOT_PACKED else list(map(list, Columns.unpack(value).entries()))
    if isinstance(value, msgspec.Struct):
        return _readable(msgspec.structs.asdict(value))
    if hasattr(value, "_asdict"):
        return _readable(value._asdict())
    if isinstance(value, list | tuple):
        return [_readable(one, field) for one in value]
    if isinstance(value, dict):
        return {
            _text_of(key, None) if isinstance(key, bytes) else key: _readable(one, key) for key, one in value.items()
        }
    return value


def _holds_batches(path: Path, base_offset: int) -> bool:
    """Whether a segment begins with a batch. A plain log's frames never look like one, down to the checksum."""
    with path.open("rb") as file:
        data = file.read(batches.HEADER_SIZE)
        if len(data) < batches.HEADER_SIZE:
            return False
        header = batches.header_at(data, 0)
        if header.magic != batches.MAGIC or header.base_offset != base_offset or header.length < 0:
            return False
        data += file.read(header.size - len(data))
    return batches.matches_checksum(data, 0)


def _records(path: Path) -> Iterator[Row]:
    """A row for each record, for each batch without readable records, and for each damaged part."""
    with path.open("rb") as file:
        data, position = b"", 0
        while block := file.read(_BLOCK_SIZE):
            data += block
            end = 0
            for start, header in batches.headers(data):
                yield from _records_of(data[start : start + header.size], header)
                end = start + header.size
            data, position = data[end:], position + end
        if data:
            yield _damaged_batch(f"at position {position}", f"({len(data)} bytes that are not a whole batch)")


def _records_of(data: bytes, header: batches.BatchHeader) -> Iterator[Row]:
    if not batches.matches_checksum(data, 0):
        yield _damaged_batch(header.base_offset, "(wrong checksum)")
        return
    about = {"batch": _describe_batch(header), "producer": _describe_producer(header)}
    if not header.record_count:
        gap = {"offset": header.base_offset, "value": f"(compacted up to offset {header.next_offset - 1})"}
        yield {**dict.fromkeys(BATCHES.columns, ""), **gap, **about}
        return
    try:
        if header.attributes & batches.CONTROL:
            value = "(commits the transaction)" if is_commit(data, 0) else "(aborts the transaction)"
            marker = {"offset": header.base_offset, "timestamp_ms": header.max_timestamp_ms, "value": value}
            yield {**dict.fromkeys(BATCHES.columns, ""), **marker, **about}
            return
        for record in decode(data, DECOMPRESSED_SIZE_MAX):
            headers = Shown([(f"{key}=", value) for key, value in record.headers])
            yield {
                "offset": record.offset,
                "timestamp_ms": record.timestamp_ms,
                "key": _preview(record.key),
                "value": _preview(record.value),
                "headers": headers,
                **about,
            }
    except LogMQError as error:
        yield _damaged_batch(header.base_offset, f"({error})")


def _damaged_batch(offset: int | str, reason: str) -> Row:
    return {**dict.fromkeys(BATCHES.columns, ""), "offset": offset, "value": reason, "damaged": True}


def _describe_batch(header: batches.BatchHeader) -> str:
    """A summary of a batch, such as `0+3 zstd 120 bytes`: base offset, count, codec and size, followed by flags."""
    codec = header.compression
    words = [f"{header.base_offset}+{header.record_count}"]
    words.append(batches.Compression(codec).name.lower() if codec <= batches.Compression.ZSTD else f"codec {codec}")
    words.append(f"{header.size} bytes")
    flags = ((batches.LOG_APPEND_TIME, "append time"), (batches.TRANSACTIONAL, "transactional"))
    words += [word for flag, word in flags if header.attributes & flag]
    return " ".join(words)


def _describe_producer(header: batches.BatchHeader) -> str:
    if header.producer_id < 0:
        return ""
    return f"{header.producer_id} epoch {header.producer_epoch} sequence {header.base_sequence}"


@dataclass(frozen=True, slots=True)
class Shown:
    """Bytes to be shown as text, each with a prefix: complete in JSON, truncated in a table."""

    fields: Sequence[tuple[str, bytes | None]]

    def text(self, size_max: int | None = None) -> str:
        """The text, with at most `size_max` bytes of each field."""
        return " ".join([words + _text_of(data, size_max) for words, data in self.fields])


def _preview(field: bytes | None) -> Shown:
    return Shown([("", field)])


def _cell(value: object) -> str | int:
    if isinstance(value, Shown):
        return value.text(_PREVIEW_SIZE)
    if isinstance(value, dict):
        fields = [(f"{name}=", msgspec.json.encode(one)) for name, one in value.items()]
        return Shown(fields).text(3 * _PREVIEW_SIZE)
    return value if isinstance(value, int) else str(value)


def _text_of(data: bytes | None, size_max: int | None) -> str:
    if data is None:
        return "(null)"
    text = data[:size_max].decode("utf-8", "backslashreplace")
    shown = text if text.isprintable() else "".join([_printable(c) for c in text])
    return shown + ("..." if size_max is not None and len(data) > size_max else "")


def _printable(character: str) -> str:
    return character if character.isprintable() else character.encode("unicode_escape").decode()


def _entries(path: Path) -> Iterator[Row]:
    for number, entry in enumerate(salvage_entries(path.read_bytes())):
        if entry is None:
            damaged = dict.fromkeys(INDEX.columns, "?")
            yield {**damaged, "number": number, "crc32c": "(wrong checksum)", "damaged": True}
        else:
            offset, position, timestamp_ms, crc = entry
            fields = (number, offset, position, timestamp_ms, f"{crc:08x}")
            yield dict(zip(INDEX.columns, fields, strict=True))


def _commits(path: Path) -> Iterator[Row]:
    data = path.read_bytes()
    header = decode_header(data[:HEADER_SIZE])
    record = None if header is None else find_record(data, HEADER_SIZE, header.salt)
    while header is not None and record is not None:
        for part in record.parts:
            commit = (record.commit, record.synced, record.timestamp_ms)
            append = (part.log_id, part.kind.name.lower(), part.position, part.first_offset, part.size)
            yield dict(zip(JOURNAL.columns, commit + append, strict=True))
        record = find_record(data, record.end, header.salt)


def _checkpoint(path: Path) -> Iterator[Row]:
    found = checkpoint.decode(path.read_bytes())
    if found is None:
        yield {**dict.fromkeys(CHECKPOINT_KIND.columns, "?"), "log_id": "(wrong checksum)", "damaged": True}
        return
    for log_id, log in found.logs.items():
        counts = {"producers": len(log.producers), "transactions": _count_transactions(log.transactions)}
        yield {"log_id": log_id, **log._asdict(), **counts}


def _count_transactions(known: LogTransactions | None) -> str:
    """A summary of a log's transactions, such as `1 undecided, 2 aborted`; empty if it has none."""
    return "" if known is None else f"{len(known.undecided)} undecided, {known.aborted_count} aborted"
