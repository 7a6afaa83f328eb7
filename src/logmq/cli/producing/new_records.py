"""Turns input lines into records with keys, headers, partitions and timestamps, and sends them.

If a record is rejected, the error names the line that it came from.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import compress, count
from types import TracebackType
from typing import Any, Self

import click
import msgspec
from msgspec import Raw

from logmq.cli.exits import ExitCode
from logmq.cli.options.parameters import MessageFormat
from logmq.cli.producing.input_file import USE_ARRAY, USE_WHOLE
from logmq.cli.producing.split_keys import SplitKeys
from logmq.client.address import Address
from logmq.client.records import partition_count
from logmq.errors import LogMQError
from logmq.records.json_input import syntax_problem
from logmq.remote.writing import RecordRefused, RecordWriter
from logmq.wire.http.producing import NewRecord, Placed

type Fields = dict[str, object]

_NULL = Raw(b"null")


class UnusableLine(ValueError):
    """A line cannot be a record."""

    index = 0
    """Which of the lines it is."""


@dataclass(frozen=True, slots=True)
class Recipe:
    """How a line becomes a record."""

    form: MessageFormat = MessageFormat.RAW
    key: bytes | None = None
    headers: tuple[tuple[str, str], ...] = ()
    key_separator: bytes | None = None
    partition: int | None = None
    """The partition for all records; None if it was not named."""
    spreads: bool = False
    """Whether to ignore the input's partitions and choose by key, or round-robin without one."""
    key_field: str | None = None
    """The field of each JSON value that is its key."""

    @property
    def is_plain(self) -> bool:
        """Whether records consist of only a value, in a partition that is known."""
        return self == Recipe(partition=self.partition)

    @property
    def has_keys(self) -> bool:
        """Whether an option gives the records keys."""
        return (self.key, self.key_separator, self.key_field) != (None, None, None)

    @property
    def unit(self) -> str:
        """What the parts of the input are called."""
        return "element" if self.form is MessageFormat.ARRAY else "line"

    @property
    def skips_blank_lines(self) -> bool:
        """Whether lines have a structure, so that a blank one cannot be a message."""
        return self.form not in {MessageFormat.RAW, MessageFormat.WHOLE} or self.key_separator is not None


class _Head(msgspec.Struct, gc=False):
    """What this command needs to know of a record in JSON. Most lines are then passed on as they are."""

    key: Raw = _NULL
    partition: Any = None
    timestamp_ms: Any = None
    offset: Raw = _NULL


class RecordMaker:
    """Makes the records of one run of the command."""

    def __init__(self, recipe: Recipe, partition_count: int, first_turn: int = 0) -> None:
        """`partition_count` and `first_turn` matter only if the recipe spreads records over the partitions."""
        self._recipe = recipe
        self._turns = (number % partition_count for number in count(first_turn))
        self._headers = [{"name": name, "value": text} for name, text in recipe.headers]
        self.split_keys = SplitKeys(keeps_partitions=recipe.partition is None and not recipe.spreads)
        self.warning: str | None = None
        """A warning about the order of the records so far."""

    def records_of(self, lines: Sequence[bytes]) -> Sequence[Any]:
        """The record of each line, as its fields or as JSON. Raises: UnusableLine."""
        if self._recipe.form is not MessageFormat.JSON:
            return _each(self._record_for, lines)
        heads = _heads_of(lines)
        self.warning = self.warning or self._order_warning(heads)
        if self._recipe.partition is not None or self._recipe.spreads:
            return [self._placed(_fields_in(line)) for line in lines]
        return [
            self._placed(_fields_in(line)) if head.partition is None and head.key == _NULL else Raw(line)
            for line, head in zip(lines, heads, strict=True)
        ]

    def _order_warning(self, heads: Sequence[_Head]) -> str | None:
        for head in heads:
            if head.partition is None or head.key == _NULL:
                continue
            key = bytes(head.key)
            if head.offset != _NULL and self._recipe.partition is None:
                self.split_keys.note_exported(key, head.partition)
            if warning := self.split_keys.warning(key, head.partition, head.timestamp_ms):
                return warning
        return None

    def _placed(self, fields: Fields) -> Fields:
        """The record with its partition, unless the broker chooses that by the key."""
        recipe = self._recipe
        if recipe.partition is not None:
            fields["partition"] = recipe.partition
            return fields
        if recipe.spreads:
            fields.pop("partition", None)
        if fields.get("key", _NULL) == _NULL and fields.get("partition", _NULL) == _NULL:
            fields["partition"] = next(self._turns) if recipe.spreads else 0
        return fields

    def _record_for(self, line: bytes) -> Fields:
        """The record whose value is the line, or the part of it after the key."""
        recipe = self._recipe
        key, value = recipe.key, line
        if recipe.key_separator is not None:
            before, separator, value = line.partition(recipe.key_separator)
            if not separator:
                shown = recipe.key_separator.decode(errors="backslashreplace")
                raise UnusableLine(f"there is no {shown!r} between a key and a value")
            key = before or None
        elif recipe.key_field is not None:
            key = _key_in(_object_in(line, "only a JSON object has a field for the key"), recipe.key_field)
        elif recipe.form in {MessageFormat.JSONL, MessageFormat.CSV}:
            _check_json(line)
        fields: Fields = {"value": _text_or_base64(value)}
        if key is not None:
            fields["key"] = _text_or_base64(key)
        if self._headers:
            fields["headers"] = self._headers
        return self._placed(fields)


def is_exported_record(line: bytes) -> bool:
    """Whether a line looks like one that `logmq consume --format json` prints."""
    try:
        names = _OBJECT.decode(line).keys()
    except ValueError, RecursionError:
        return False
    return {"offset", "partition"} < names <= _EXPORTED_FIELDS


def _each[T](parse: Callable[[bytes], T], lines: Sequence[bytes]) -> list[T]:
    """What `parse` returns for each line. Raises: UnusableLine, with the index of the line."""
    parsed: list[T] = []
    try:
        parsed.extend(map(parse, lines))
    except UnusableLine as error:
        error.index = len(parsed)
        raise
    return parsed


def _heads_of(lines: Sequence[bytes]) -> list[_Head]:
    """Check that each line is a JSON object; the broker checks its fields. Raises: UnusableLine."""
    try:
        if not all(map(bytes.isascii, lines)):
            b"\n".join(lines).decode()
        return list(map(_HEAD.decode, lines))
    except (ValueError, RecursionError) as error:
        _each(_fields_in, lines)
        raise UnusableLine(f"a partition or timestamp in this line or a later one is invalid: {error}") from None


def _fields_in(line: bytes) -> Fields:
    return dict(_object_in(line, 'a record is an object, such as {"key": "k", "value": "text"}'))


def _object_in(line: bytes, if_no_object: str) -> dict[str, Raw]:
    try:
        if not line.isascii():
            line.decode()  # msgspec does not check the strings that it skips
        return _OBJECT.decode(line)
    except ValueError, RecursionError:
        _check_json(line)
        raise UnusableLine(if_no_object) from None


def _check_json(line: bytes) -> None:
    """Check that a line is one JSON value, and not a whole table. Raises: UnusableLine."""
    try:
        _ANY.decode(line.decode())
    except UnicodeDecodeError:
        raise UnusableLine("it is not UTF-8, as JSON has to be") from None
    except (msgspec.DecodeError, RecursionError) as error:
        if line.strip() == b"{":
            raise UnusableLine(
                f"each JSON value must be on one line; {USE_WHOLE}, or convert it with: jq -c . FILE"
            ) from None
        if not _ARRAY_OF_OBJECTS.match(line):
            raise UnusableLine(f"this is not JSON: {syntax_problem(line, error)}") from None
    if _ARRAY_OF_OBJECTS.match(line):
        raise UnusableLine(
            f"this is a JSON array, not one object per line; {USE_ARRAY}, or convert it with: jq -c '.[]' FILE"
        )


def _key_in(fields: dict[str, Raw], name: str) -> bytes | None:
    """A field as a key: the text of a string, None for null, and the JSON of anything else. Raises: UnusableLine."""
    outer, _, inner = name.partition(".")
    if name not in fields:
        if inner and outer in fields:
            return _key_in(_object_in(bytes(fields[outer]), f"the field {outer!r} is not an object"), inner)
        known = ", ".join(map(repr, list(fields)[:_FIELDS_SHOWN])) or "none"
        raise UnusableLine(f"there is no field {name!r} for the key; the fields are {known}")
    text = bytes(fields[name])
    if text.startswith(b'"'):
        return _STRING.decode(text).encode()
    if whole := _WHOLE_FLOAT.fullmatch(text):  # pandas writes 7.0 for the id 7 if any row lacks an id
        return whole[1]
    return None if text == b"null" else text


def _text_or_base64(data: bytes) -> object:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": data}


_FIELDS_SHOWN = 20
_EXPORTED_FIELDS = {"offset", "partition", "timestamp_ms", "key", "headers", "value", "base64", "size_bytes"}
_ARRAY_OF_OBJECTS = re.compile(rb"\s*\[\s*(\{|$)")
_WHOLE_FLOAT = re.compile(rb"(-?[0-9]+)\.0+")
_HEAD = msgspec.json.Decoder(_Head)
_ANY = msgspec.json.Decoder(Raw)
_STRING = msgspec.json.Decoder(str)
_OBJECT = msgspec.json.Decoder(dict[str, Raw])


# -- sending -----------------------------------------------------------------------------------------------------------

_COUNT_MAX = 10_000
"""Records in one request, which stores all of them or none."""
_FIELD_NAMES = NewRecord.__struct_encode_fields__
_END_OF_NAME = re.compile(r"[.\[]")


class RecordSender:
    """Stores lines as records of a topic. Blocks, so that standard input can be read in between."""

    def __init__(self, server: Address, topic: str, recipe: Recipe, *, quiet: bool, is_piped: bool = False) -> None:
        partition = recipe.partition if recipe.has_keys or recipe.spreads else recipe.partition or 0
        can_repeat = is_piped and recipe.form is not MessageFormat.JSON  # only the broker understands those records
        self._writer = RecordWriter(server, topic, partition, is_piped=can_repeat)
        self._recipe = recipe
        self._maker: RecordMaker | None = None
        self._warns = not quiet
        self._creates = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None and self._warns and self._maker is not None:
            with suppress(LogMQError):  # the records are stored, even if the topic cannot be described
                self._warn(self._writer.ask(self._maker.split_keys.final_warning))
        self._writer.close()

    def send(self, numbers: Sequence[int], lines: Sequence[bytes]) -> list[Placed]:
        """Store the lines with these numbers durably, in order; returns their places.

        Raises: SystemExit, after an explanation.
        """
        if self._recipe.skips_blank_lines and not all(map(bytes.strip, lines)):
            separator = self._recipe.key_separator
            kept = [bool(line.strip()) or (separator is not None and separator in line) for line in lines]
            numbers, lines = list(compress(numbers, kept)), list(compress(lines, kept))
        places: list[Placed] = []
        while (start := len(places)) < len(lines):
            end = start + (1 if self._maker is None and self._recipe.spreads else _COUNT_MAX)
            places += self._send(numbers[start:end], lines[start:end])
        return places

    def _send(self, numbers: Sequence[int], lines: Sequence[bytes]) -> list[Placed]:
        maker = self._maker or self._new_maker()
        try:
            records = maker.records_of(lines)
        except UnusableLine as error:
            raise self._refused(numbers, error.index, str(error)) from None

        before = self._writer.stored_count
        try:
            places = self._writer.store(records)
        except RecordRefused as error:
            unstored = numbers[self._writer.stored_count - before :]
            raise self._refused(unstored, error.index, self._explained(error)) from None

        self._warn(maker.warning)
        return places

    def _warn(self, warning: str | None) -> None:
        if self._warns and warning is not None:
            self._warns = False
            click.echo(f"logmq: warning: {warning}", err=True)

    def _explained(self, error: RecordRefused) -> str:
        field = error.field
        reason = f"{field}: {error.reason}" if field else error.reason
        if error.code == "UNKNOWN_PARTITION" and self._recipe.partition is None:
            reason += "; add partitions, or choose among the existing ones with --spread"
        if error.code == "INVALID_INPUT" and field and _END_OF_NAME.split(field)[0] not in _FIELD_NAMES:
            reason += "; to store each line as it is, use --format jsonl"
        return reason

    def _refused(self, numbers: Sequence[int], index: int, reason: str) -> SystemExit:
        """Say which line cannot be stored and which lines were stored."""
        if self._recipe.form is MessageFormat.WHOLE:
            click.echo(f"logmq: the message was refused: {reason}", err=True)
            return SystemExit(ExitCode.REFUSED)

        unit = self._recipe.unit
        click.echo(f"logmq: {unit} {numbers[index]:,} was refused: {reason}", err=True)
        has_stored = self._writer.stored_count > 0
        stored = f"the {unit}s before {unit} {numbers[0]:,} are stored" if has_stored else f"no {unit} is stored"
        click.echo(f"logmq: {stored}, later ones were not sent", err=True)
        return SystemExit(ExitCode.REFUSED)

    def _new_maker(self) -> RecordMaker:
        """Fetch the partition count, if it is needed. The first record may have to create the topic."""
        if not self._recipe.spreads:
            self._maker = RecordMaker(self._recipe, 1)
            return self._maker
        count = self._writer.ask(partition_count)
        if count is None:
            self._creates = True
            return RecordMaker(self._recipe, 1)
        self._maker = RecordMaker(self._recipe, count, first_turn=int(self._creates))
        return self._maker
