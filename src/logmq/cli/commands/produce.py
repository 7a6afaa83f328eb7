"""`logmq produce`: one message from the command line, or the contents of a file or of standard input."""

import os
import shlex
import sys
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import click

from logmq.cli.options.broker import Target, server_option, target_argument
from logmq.cli.options.parameters import (
    CountParameter,
    MessageFormat,
    OneOf,
    Quantity,
    Separator,
    argument,
    headers_option,
    parse_seconds,
    priority_option,
)
from logmq.cli.options.typed_names import suggest_before_creating
from logmq.cli.output.terminal import ProgressLine, visible_text
from logmq.cli.producing.conditional import condition_of, records_of
from logmq.cli.producing.csv_table import CsvOptions, CsvTable
from logmq.cli.producing.input_file import (
    BYTES,
    InputFile,
    LineChunk,
    UnusableInput,
    format_advice,
)
from logmq.cli.producing.new_records import Recipe, RecordSender, is_exported_record
from logmq.client.address import Address
from logmq.client.errors import CannotConnect, ConnectionLost, ProduceError, TimedOut
from logmq.model import TopicPartition
from logmq.remote.calls import over_http
from logmq.remote.writing import ValueWriter, store_if
from logmq.wire.http.producing import Placed, ProduceQuery

_FORMATS = {
    **dict.fromkeys((".csv", ".tsv"), MessageFormat.CSV),
    **dict.fromkeys((".jsonl", ".ndjson", ".json"), MessageFormat.JSONL),
}
"""The format of a file by its extension."""


class DueTime(click.ParamType):
    """A date with or without a time, in milliseconds since 1970. Without a time zone it is local."""

    name = "time"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse the value. Raises: BadParameter."""
        with suppress(ValueError, OverflowError, OSError):  # years that the system does not know
            if not value.isdigit():
                return round(datetime.fromisoformat(value).timestamp() * 1000)
        raise click.BadParameter(f"{value!r} is not a time such as 2030-01-31T09:00; for a duration, use --delay")


@click.command()
@target_argument
@argument(
    "message", required=False, help="The message to send. If omitted, messages are read from --file or standard input."
)
@click.option(
    "--file", type=click.Path(exists=True, dir_okay=False, allow_dash=True), help="Read messages from a file."
)
@click.option(
    "form",
    "--format",
    type=OneOf(MessageFormat),
    help="raw: each line is a value; jsonl: a JSON value; csv: each row becomes a JSON object; json: each line is a"
    " record as `consume` prints it; array: each element of a JSON array is a value; whole: all of the input is one"
    " value. By default, the file's extension decides, or else it is raw.",
)
@click.option("--key", "-k", metavar="KEY", help="Key for every message. The key determines the partition.")
@click.option("--key-field", metavar="NAME", help="Take each key from this CSV column or JSON field.")
@click.option("--key-separator", type=Separator(), help="Separator between the key and the value in each line.")
@headers_option(help="Header for every message; can be repeated.")
@click.option(
    "delay_ms",
    "--delay",
    type=Quantity("time", parse_seconds, "90s, 10m or 7d"),
    help="Let queues hand out the messages only after this time, such as 10m.",
)
@click.option("due_ms", "--due", type=DueTime(), help="The same for a local time, such as 2030-01-31T09:00.")
@click.option("--dedup-id", metavar="ID", help="Let queues skip the message if a recent one had this id.")
@priority_option(help="Let queues hand out the messages before those with a lower priority.")
@click.option(
    "--if-last",
    metavar="OFFSET",
    help="Store the messages only if the newest one with --key has this offset; none means that it has no value.",
)
@click.option(
    "--if-end",
    type=CountParameter(min=0),
    metavar="OFFSET",
    help="Store the messages only if the partition ends at this offset.",
)
@click.option("--spread", is_flag=True, help="Use all partitions: by key, or round-robin without one.")
@click.option(
    "--encoding",
    metavar="NAME",
    help="Encoding of the input if it is not UTF-8, such as utf-16 or cp1252; bytes leaves it unchanged.",
)
@click.option("--delimiter", type=Separator(), help="CSV: the character between cells; detected by default.")
@click.option("--decimal-mark", type=click.Choice([".", ","]), help="CSV: the decimal mark; detected by default.")
@click.option(
    "--header-line", type=CountParameter(min=1), metavar="NUMBER", help="CSV: the line with the column names."
)
@click.option("--columns", metavar="NAME,...", help="CSV: the column names, if the file has no header.")
@click.option("text_columns", "--text-column", metavar="NAME", multiple=True, help="CSV: keep this column as text.")
@click.option("--offsets", is_flag=True, help="Print the offset of each line.")
@click.option("--quiet", "-q", is_flag=True, help="Print only errors.")
@server_option
def produce(
    target: Target,
    message: str | None,
    file: str | None,
    form: MessageFormat | None,
    key: str | None,
    key_field: str | None,
    key_separator: str | None,
    headers: tuple[tuple[str, str], ...],
    delay_ms: int | None,
    due_ms: int | None,
    dedup_id: str | None,
    priority: int | None,
    if_last: str | None,
    if_end: int | None,
    spread: bool,
    encoding: str | None,
    delimiter: str | None,
    decimal_mark: str | None,
    header_line: int | None,
    columns: str | None,
    text_columns: tuple[str, ...],
    offsets: bool,
    quiet: bool,
    server: Address,
) -> None:
    """Send messages, and wait until all of them are durable.

    With a MESSAGE, its offset is printed. Without one, each line of --file or standard input is a message,
    converted to UTF-8 and without its line end or byte-order mark. Each row of a CSV file becomes a JSON object.
    Use --format whole for a picture or a document, and --format array for a JSON array.

    Messages without a key go to partition 0, unless TOPIC names another one or --spread is given.

    With --if-last or --if-end, all messages are stored or none. If the condition does not hold, the exit code is 4.
    """
    names = () if columns is None else tuple(name.strip() for name in columns.split(","))
    table = CsvOptions(delimiter, decimal_mark, header_line, names, text_columns)
    is_single = message is not None or form is MessageFormat.WHOLE
    recipe = Recipe(
        form or _default_format(file, table, key_field, key_separator),
        None if key is None else os.fsencode(key),
        headers + _job_headers(delay_ms, due_ms, dedup_id, priority, is_single=is_single),
        None if key_separator is None else os.fsencode(key_separator),
        target.index,
        spread,
        key_field,
    )
    _check(recipe)
    _check_input(recipe.form, table, encoding)
    suggest_before_creating()
    job = ProduceJob(server, target.partition, recipe, offsets, quiet, condition_of(if_last, if_end, recipe))
    if message is not None:
        _check_message(message, file, recipe)
        job.store_message(message)
        return
    with _opened(file, encoding, is_text=recipe.form is not MessageFormat.WHOLE) as source:
        if recipe.form is MessageFormat.WHOLE:
            job.store(source, [source.whole()])
        elif recipe.form is MessageFormat.ARRAY:
            job.store(source, [source.elements()])
        elif recipe.form is MessageFormat.CSV:
            job.store_table(source, table)
        else:
            job.store_lines(source, is_format_guessed=form is None)


def _job_headers(
    delay_ms: int | None, due_ms: int | None, dedup_id: str | None, priority: int | None, *, is_single: bool
) -> tuple[tuple[str, str], ...]:
    """The headers for the options that concern queues. Raises: click.UsageError."""
    if delay_ms is None and due_ms is None and dedup_id is None and not priority:
        return ()
    from logmq.records.job_headers import DEDUP_ID, DELAY, DUE, PRIORITY  # noqa: PLC0415 - it loads the settings

    if delay_ms is not None and due_ms is not None:
        raise click.UsageError("use either --delay or --due, not both")
    if dedup_id is not None and not is_single:
        raise click.UsageError(
            "--dedup-id needs a MESSAGE or --format whole: with one id for all lines, only one would be a job"
        )
    delay = None if delay_ms is None else f"{delay_ms}ms"
    values = {DELAY: delay, DUE: due_ms, DEDUP_ID: dedup_id, PRIORITY: priority or None}
    return tuple([(name, str(value)) for name, value in values.items() if value is not None])


def _default_format(
    file: str | None, table: CsvOptions, key_field: str | None, key_separator: str | None
) -> MessageFormat:
    """The format that the other options or the file's extension imply."""
    if key_separator is not None:
        return MessageFormat.RAW
    if table != CsvOptions():
        return MessageFormat.CSV
    return _FORMATS.get(Path(file or "").suffix.lower(), MessageFormat.JSONL if key_field else MessageFormat.RAW)


def _check(recipe: Recipe) -> None:
    """Refuse options that exclude each other. Raises: click.UsageError."""
    key_options = [each for each in (recipe.key, recipe.key_separator, recipe.key_field) if each is not None]
    if recipe.form is MessageFormat.JSON and (key_options or recipe.headers):
        raise click.UsageError(
            "with --format json, keys, headers and delays are fields of each line; for plain values, use --format jsonl"
        )
    if len(key_options) > 1:
        raise click.UsageError("use only one of --key, --key-field and --key-separator")
    if recipe.key_separator == b"":
        raise click.UsageError("--key-separator needs at least one character")
    if recipe.key_separator is not None and recipe.form is not MessageFormat.RAW:
        raise click.UsageError(f"with --format {recipe.form}, name the key with --key-field instead of --key-separator")
    if recipe.key_field is not None and recipe.form is MessageFormat.RAW:
        raise click.UsageError("--key-field needs --format csv or --format jsonl")
    if recipe.spreads and recipe.partition is not None:
        raise click.UsageError("--spread cannot be used with a single partition; name only the topic")


def _check_input(form: MessageFormat, table: CsvOptions, encoding: str | None) -> None:
    """Refuse options that cannot describe the input. Raises: click.UsageError."""
    try:
        if encoding is not None and encoding != BYTES:
            b"-".decode(encoding, "replace")  # also refuses the codecs that are not for text, such as hex
    except LookupError:
        raise click.UsageError(f"there is no encoding {encoding!r}: use a name such as cp1252, or {BYTES}") from None
    if encoding == BYTES and form is MessageFormat.CSV:
        raise click.UsageError(f"CSV is text: name its encoding, such as cp1252, instead of {BYTES}")
    if table != CsvOptions() and form is not MessageFormat.CSV:
        raise click.UsageError(f"the options for CSV cannot be used with --format {form}")
    if table.delimiter is not None and (len(table.delimiter) != 1 or table.delimiter in '"\r\n'):
        raise click.UsageError(r"--delimiter must be one character, such as ';' or '\t', and not a quote or line end")
    if table.columns and table.header_line is not None:
        raise click.UsageError("--columns is for a file without a header: use it without --header-line")


def _check_message(message: str, file: str | None, recipe: Recipe) -> None:
    """Refuse a message together with options for files. Raises: click.UsageError."""
    if file is not None:
        raise click.UsageError("give either a MESSAGE or --file, not both")
    needs_file = recipe.form in {MessageFormat.CSV, MessageFormat.ARRAY, MessageFormat.WHOLE}
    if needs_file or (recipe.form is MessageFormat.JSONL and _is_file_name(message)):
        raise click.UsageError(f"to read a file, use --file {shlex.quote(message)}")


def _is_file_name(message: str) -> bool:
    """Whether a message is probably the name of a file that the user wants to store."""
    has_extension = message.lower().endswith(tuple(_FORMATS))
    exists = os.path.isfile(message)  # noqa: PTH113 - Path.is_file raises an error for a long message
    return exists or (has_extension and len(message.split()) == 1 and "://" not in message)


@contextmanager
def _opened(file: str | None, encoding: str | None, *, is_text: bool) -> Iterator[InputFile]:
    if file is None or file == "-":
        yield InputFile(sys.stdin.fileno(), "standard input", encoding)
        return
    with Path(file).open("rb", buffering=0) as opened:
        source = InputFile(opened.fileno(), file, encoding)
        if is_text:
            source.check_is_text()
        yield source


@dataclass(frozen=True, slots=True)
class ProduceJob:
    """Where the messages go, and what is printed about them."""

    server: Address
    target: TopicPartition
    recipe: Recipe
    prints_offsets: bool
    quiet: bool
    condition: ProduceQuery | None = None

    def store_message(self, message: str) -> None:
        """Store one message, and print its offset."""
        value, names_file = os.fsencode(message), _is_file_name(message)
        hint = f"to store the contents of the file, use --file {shlex.quote(message)}"
        if names_file and self.recipe.form is MessageFormat.JSON:
            raise UnusableInput(f"{message!r} is not JSON; {hint}")
        if self.condition is not None:
            for place in self._store_if([LineChunk(len(value), [1], [value])], self.condition):
                click.echo(place.offset)
        elif self.recipe.is_plain:
            with closing(ValueWriter(self.server, self.target)) as writer:
                click.echo(writer.store_only(value))
        else:
            with RecordSender(self.server, self.target.topic, self.recipe, quiet=self.quiet) as sender:
                for place in sender.send([1], [value]):
                    click.echo(place.offset)
        if names_file:
            self._say(f"logmq: stored the text {message!r} as one message; {hint}")

    def store_lines(self, source: InputFile, *, is_format_guessed: bool) -> None:
        """Store each line as it arrives."""
        if source.is_terminal:
            self._say("type one message per line; press Ctrl-D to finish")
        source.check_encoding()
        self.store(source, self._lines_of(source, is_format_guessed=is_format_guessed))

    def _lines_of(self, source: InputFile, *, is_format_guessed: bool) -> Iterator[LineChunk]:
        """The lines of the input. If a pipe turns out not to be text, the error says which lines are stored."""
        stored_count = 0
        try:
            for run in source.runs():
                if is_format_guessed and 1 in run.numbers:
                    self._check_guess(source, run)
                yield run
                stored_count += len(run.lines) if self.condition is None else 0
        except UnusableInput as error:
            if not stored_count:
                raise
            raise UnusableInput(f"{error}. The lines before line {stored_count + 1:,} are stored") from None

    def _check_guess(self, source: InputFile, first: LineChunk) -> None:
        """Refuse an input whose first lines plainly lack the format that was guessed. Raises: UnusableInput."""
        form = self.recipe.form
        if form is MessageFormat.JSONL and is_exported_record(first.lines[0]):
            raise UnusableInput(
                f"{source.name} looks like the output of logmq consume: use --format json to restore its records,"
                " or --format jsonl to store each line as a value"
            )
        if form is MessageFormat.RAW and source.encoding != BYTES and (advice := format_advice(first.lines)):
            raise UnusableInput(f"{source.name} {advice}")

    def store_table(self, source: InputFile, options: CsvOptions) -> None:
        """Check a whole CSV file, say how it is understood, and store its rows."""
        with source.rereadable() as file:
            file.check_is_text()
            with ProgressLine(f"checking {file.name}", file.size, enabled=not self.quiet, unit="rows") as shown:
                table = CsvTable(file, options, shown)
            if table.columns:
                self._say("columns: " + ", ".join([f"{column.name} ({column.type})" for column in table.columns]))
            for note in table.notes:
                self._say(note)
            self.store(file, table.runs())

    def store(self, source: InputFile, runs: Iterable[LineChunk]) -> None:
        """Store the messages that were read from `source`, and print a summary."""
        if self.condition is not None:
            places = self._store_if(runs, self.condition)
            self._print_places(places)
            self._say(f"{_messages(len(places))} stored in {self.target.topic}")
            return
        has_bar = not (self.quiet or source.is_terminal)
        with ProgressLine(f"to {self.target.topic}", source.size, enabled=has_bar) as shown:
            store = self._store_values if self.recipe.is_plain else self._store_records
            summary = store(runs, shown, is_piped=source.size is None)
        self._say(summary)

    def _store_values(self, runs: Iterable[LineChunk], shown: ProgressLine, *, is_piped: bool) -> str:
        """Store messages that are only a value, in a known partition; returns a summary."""
        count, first, last = 0, None, None
        with closing(ValueWriter(self.server, self.target, is_piped=is_piped)) as writer:
            for size, _, lines in runs:
                try:
                    with _reporting_loss(count + 1, count + len(lines)):
                        stored = writer.store(lines) if lines else []
                except ProduceError as error:
                    _report(error, writer.stored_count)
                    raise SystemExit(1) from None
                if self.prints_offsets and stored:
                    click.echo("\n".join(map(str, stored)))
                if stored:
                    first = stored[0] if first is None else first
                    last = stored[-1]
                count += len(lines)
                shown.advance(size, len(lines))
        where = f", offsets {first} to {last}" if count > 1 else f", offset {first}" if count else ""
        return f"{_messages(count)} stored in {self.target}{where}"

    def _store_records(self, runs: Iterable[LineChunk], shown: ProgressLine, *, is_piped: bool) -> str:
        """Store messages that need more than the text protocol, such as keys or headers; returns a summary."""
        count = 0
        with RecordSender(self.server, self.target.topic, self.recipe, quiet=self.quiet, is_piped=is_piped) as sender:
            for size, numbers, lines in runs:
                has_lines = lines and self.recipe.form is not MessageFormat.WHOLE
                with _reporting_loss(numbers[0], numbers[-1], self.recipe.unit) if has_lines else nullcontext():
                    places = sender.send(numbers, lines)
                self._print_places(places)
                count += len(places)
                shown.advance(size, len(places))
        return f"{_messages(count)} stored in {self.target.topic}"

    def _store_if(self, runs: Iterable[LineChunk], condition: ProduceQuery) -> list[Placed]:
        records = records_of(runs, self.recipe)
        if not records:
            return []
        place = self.target.topic, self.recipe.partition, self.recipe.key
        return over_http(self.server, lambda link: store_if(link, *place, records, condition))

    def _print_places(self, places: list[Placed]) -> None:
        if self.prints_offsets and places:
            click.echo("\n".join([f"{place.partition}/{place.offset}" for place in places]))

    def _say(self, note: str) -> None:
        if not self.quiet:
            click.echo(visible_text(note), err=True)


def _messages(count: int) -> str:
    return f"{count:,} {'message' if count == 1 else 'messages'}"


def _report(error: ProduceError, before: int) -> None:
    """Say which line was refused and what became of the others, so that the user knows where to continue."""
    refused = before + error.first_refused + 1
    sent = before + len(error.results)
    count = sum(not isinstance(result, int) for result in error.results)
    others = "" if count == 1 else f", and {count - 1:,} more after it"
    click.echo(f"logmq: line {refused:,} was refused{others}: {error.reason} ({error.code})", err=True)
    stored = f"the other lines up to {sent:,} are stored" if sent > count else "no line is stored"
    click.echo(f"logmq: {stored}, later ones were not sent", err=True)


@contextmanager
def _reporting_loss(first_number: int, last_number: int, unit: str = "line") -> Iterator[None]:
    """If the broker is lost while the block sends these lines, say which are stored."""
    try:
        yield
    except (CannotConnect, ConnectionLost, TimedOut) as error:
        if first_number > 1 or not isinstance(error, CannotConnect):
            stored = f"the {unit}s before {unit} {first_number:,} are stored; " if first_number > 1 else ""
            is_one = first_number == last_number
            sent = f"{unit} {first_number:,}" if is_one else f"{unit}s {first_number:,} to {last_number:,}"
            click.echo(f"logmq: {stored}{sent} may or may not be stored, later ones were not sent", err=True)
        raise
