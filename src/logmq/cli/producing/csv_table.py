"""Reads a CSV file as spreadsheets save it, and turns each row into a JSON object.

    sep=;                    Excel's optional first line, which names the delimiter
    Orders in March;;        titles and empty rows above the header are skipped
    ;;
    id;customer;total        the header
    1;Müller;12,50           {"id":1,"customer":"Müller","total":12.50}

The file is read twice. The first pass checks every row and finds the type of each column (csv_columns.py), so nothing
is stored of a file that cannot be read.
"""

import csv
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from json.encoder import encode_basestring
from typing import NamedTuple

from logmq.cli.output.terminal import ProgressLine
from logmq.cli.producing.csv_columns import Column, is_number
from logmq.cli.producing.input_file import CHUNK_SIZE, InputFile, LineChunk, UnusableInput

_DELIMITERS = "\t;|,"
"""The delimiters to try. If several fit equally well, the first wins: cells contain the later ones more often."""
_SAMPLE_LINE_COUNT = 200
"""Lines in which the delimiter and the header are looked for."""
_CELL_SIZE_MAX = 64 * 1024 * 1024
"""Characters in a cell. After a quote that is never closed, the rest of the file would be one cell."""
_DELIMITER_LINE = re.compile(r'"?sep=(.)"?[,;\t]*\n')
_ADDRESS = re.compile(r"[^@\s]+@[^@\s]+\.\w+|https?://\S+|\d+(?:\.\d+){3}")
"""E-mail addresses, URLs and IP addresses, which are hardly the names of columns."""
_LONE_QUOTE = re.compile(r'(?:^|\t)"(?!(?:[^"\t]|"")*+"[\t\n])')
"""A cell between tabs that starts with a quote, but is not a quoted cell."""


@dataclass(frozen=True, slots=True)
class CsvOptions:
    """The user's options for the file. Everything else is detected."""

    delimiter: str | None = None
    decimal_mark: str | None = None
    header_line: int | None = None
    columns: tuple[str, ...] = ()
    """The names of the columns, if the file has no header."""
    text_columns: tuple[str, ...] = ()


class _Block(NamedTuple):
    size: int
    lines: list[int]
    columns: list[tuple[str, ...]]


class CsvTable:
    """The rows of a file that can be read more than once."""

    def __init__(self, file: InputFile, options: CsvOptions, progress: ProgressLine) -> None:
        """Check the whole file. Raises: UnusableInput."""
        csv.field_size_limit(_CELL_SIZE_MAX)
        self._file = file
        self._read_size = 0
        self._has_quoting = True
        self._first_short_line: int | None = None
        sample = list(islice(self._lines(), (options.header_line or 0) + _SAMPLE_LINE_COUNT))
        named = _DELIMITER_LINE.fullmatch(sample[0]) if sample else None
        self._skipped_count = options.header_line - 1 if options.header_line else int(bool(named))
        sample = sample[self._skipped_count :]
        self._delimiter = options.delimiter or (named[1] if named else _delimiter_of(sample))
        self._is_spaced = _is_spaced(sample, self._delimiter)
        self.notes: list[str] = []
        """What was detected, for the user to check."""
        names = list(options.columns) or self._read_header(sample, is_first=options.header_line is not None)
        self._columns = _columns_of(self._distinct(names), options.text_columns)
        self._is_named = list(map(bool, names))
        self._has_quoting = self._delimiter != "\t" or not self._has_lone_quotes()
        for block in self._blocks():
            for column, cells in zip(self._columns, block.columns, strict=True):
                column.observe(cells, block.lines)
            progress.advance(block.size, len(block.lines))
        self._checked_size = self._read_size
        self._kept = [bool(name) or column.has_cells for name, column in zip(names, self._columns, strict=True)]
        self._settle_types(options.decimal_mark)
        if self._first_short_line is not None:
            self.notes.append(f"line {self._first_short_line:,} has fewer cells than the header; the rest are null")
        if not (options.columns or options.header_line) and {column.type for column in self.columns} == {"text"}:
            self.notes.append("the first row is taken as the header; if it is data, name the columns with --columns")

    @property
    def columns(self) -> list[Column]:
        """The columns, without those that have neither a name nor a value."""
        return [column for column, is_kept in zip(self._columns, self._kept, strict=True) if is_kept]

    def runs(self) -> Iterator[LineChunk]:
        """Each row as a JSON object, with the number of its first line. Raises: UnusableInput."""
        names = [encode_basestring(column.name).replace("%", "%%") for column in self.columns]
        template = ("{" + ",".join([f"{name}:%b" for name in names]) + "}").encode()
        for block in self._blocks():
            if self._read_size > self._checked_size:
                first = block.lines[0]
                raise UnusableInput(f"{self._file.name} is growing; the rows from line {first:,} on are not stored")
            cells = zip(self._columns, block.columns, self._kept, strict=True)
            rows = zip(*[column.as_json(each) for column, each, is_kept in cells if is_kept], strict=True)
            yield LineChunk(block.size, block.lines, [template % row for row in rows])

    def _lines(self) -> Iterator[str]:
        self._read_size = 0
        for run in self._file.runs():
            self._read_size += run.size
            for line in run.lines:
                yield line.decode() + "\n"

    def _rows(self, lines: Iterable[str], *, strict: bool = True) -> Iterator[tuple[int, list[str]]]:
        """The rows in the lines after the skipped ones, each with the number of its first line."""
        quote = '"' if self._has_quoting else None
        reader = csv.reader(
            lines, delimiter=self._delimiter, quotechar=quote, skipinitialspace=self._is_spaced, strict=strict
        )
        first = number = self._skipped_count + 1
        try:
            for row in reader:
                yield number, row
                number = first + reader.line_num
        except csv.Error as error:
            raise UnusableInput(
                f"line {number:,}: a quoted cell is not closed properly ({error}); a quote inside it must be doubled"
            ) from None

    def _has_lone_quotes(self) -> bool:
        """Whether each line is a whole row, and some quotes are not CSV's. Many programs separate by tabs like this."""
        tab_counts, has_lone_quote = set(), False
        for line in filter(str.strip, islice(self._lines(), self._skipped_count, None)):
            tab_counts.add(line.count("\t"))
            has_lone_quote = has_lone_quote or ('"' in line and _LONE_QUOTE.search(line) is not None)
        if is_found := has_lone_quote and tab_counts == {len(self._columns) - 1}:
            self.notes.append("quotes are stored as part of the text, since they do not enclose whole cells")
        return is_found

    def _blocks(self) -> Iterator[_Block]:
        """The rows that are not empty, column by column, in blocks that make about CHUNK_SIZE bytes of JSON."""
        width, names_size = len(self._columns), sum(len(column.name) + 8 for column in self._columns)
        lines, rows, size, reported_size = list[int](), list[list[str]](), 0, 0
        for number, row in self._rows(islice(self._lines(), self._skipped_count, None)):
            text = "".join(row)
            if not text.strip(" \t\x1a"):  # old programs end a file with Ctrl-Z
                continue
            lines.append(number)
            rows.append(row if len(row) == width else self._padded(row, number))
            size += len(text) + names_size
            if size >= CHUNK_SIZE:
                yield _Block(self._read_size - reported_size, lines, list(zip(*rows, strict=True)))
                lines, rows, size, reported_size = [], [], 0, self._read_size
        if rows:
            yield _Block(self._read_size - reported_size, lines, list(zip(*rows, strict=True)))

    def _padded(self, row: list[str], number: int) -> list[str]:
        """A row with a cell for each column. Spreadsheets add or omit empty cells at the end."""
        width = len(self._columns)
        if _filled(row[width:]):
            raise UnusableInput(
                f"line {number:,} has {len(row)} cells, but the header has {width}; put quotes around cells that"
                f" contain {self._delimiter!r}, or correct what was detected with --delimiter or --header-line"
            )
        if any(self._is_named[len(row) :]):
            if self._file.lacks_last_line_end:
                raise UnusableInput(
                    f"the file seems to be cut off: line {number:,} has {len(row)} of {width} cells and no line end;"
                    " if it is complete, add a line end"
                )
            self._first_short_line = self._first_short_line or number
        return [*row, *[""] * width][:width]

    def _read_header(self, sample: Sequence[str], *, is_first: bool) -> list[str]:
        """Find the names of the columns, and skip the lines up to there from now on."""
        rows = list(self._rows(sample, strict=False))
        index = 0 if is_first else _header_index([row for _, row in rows])
        if index >= len(rows):
            if is_first:
                raise UnusableInput(f"{self._file.name} has no line {self._skipped_count + 1:,}")
            return []
        number, header = rows[index]
        if not is_first and _has_data(header):
            raise UnusableInput(
                f"line {number:,} has numbers or addresses, so it does not look like a header; name the columns"
                f" with --columns id,name,total, or use --header-line {number} if these are their names"
            )
        if any(_filled(row) for _, row in rows[:index]):
            self.notes.append(f"the header is in line {number:,}; the lines above it are skipped")
        self._skipped_count = number + sum(cell.count("\n") for cell in header)
        return [cell.strip() for cell in header]

    def _distinct(self, names: Sequence[str]) -> list[str]:
        """A unique name for each column. Missing and repeated names get the number of their column."""
        given, distinct = set(names), dict[str, None]()
        for number, name in enumerate(names, 1):
            own = name
            if not name or name in distinct:
                own = f"{name}_{number}" if name else f"column{number}"
                while own in given or own in distinct:
                    own += "_"
                if name:
                    self.notes.append(f"column {number} is stored as {own!r}, since another one is named {name!r}")
            distinct[own] = None
        return list(distinct)

    def _settle_types(self, given_mark: str | None) -> None:
        """Choose the decimal mark of each column, and say why a column that began with numbers is text."""
        for column in self._columns:
            if given_mark is None:
                column.keep_doubtful_as_text(self._delimiter)
            else:
                column.use_mark(given_mark)
        proven = {mark for column in self._columns if (mark := column.decimal_mark) is not None}
        for column in self._columns:
            column.detect_mark(proven, self._delimiter)
            if column.first_text_cell is not None:
                line, text = column.first_text_cell
                hint = "; if that is a number, use --decimal-mark" if column.is_doubtful else ""
                self.notes.append(
                    f"column {column.name!r} is stored as text because line {line:,} has {text[:40]!r}{hint}"
                )


def _columns_of(names: Sequence[str], text_columns: Sequence[str]) -> list[Column]:
    """A column for each name. Raises: UnusableInput."""
    for name in text_columns:
        if name not in names:
            raise UnusableInput(f"there is no column {name!r}, only {', '.join(map(repr, names))}")
    return [Column(name, is_text=name in text_columns) for name in names]


def _filled(row: Sequence[str]) -> int:
    return sum(bool(cell.strip()) for cell in row)


def _has_data(row: Sequence[str]) -> bool:
    return any(is_number(cell) or _ADDRESS.fullmatch(cell.strip()) for cell in row)


def _delimiter_of(sample: Sequence[str]) -> str:
    """The delimiter that gives the most rows the same number of cells; a comma if the rows have only one."""

    def score(delimiter: str) -> tuple[int, int]:
        widths = Counter(len(row) for row in csv.reader(sample, delimiter=delimiter) if _filled(row))
        count, width = max([(count, width) for width, count in widths.items() if width > 1], default=(0, 0))
        return (count, width) if widths.total() - widths[1] >= widths[1] else (0, 0)

    best = max(_DELIMITERS, key=score)
    return best if any(score(best)) else ","


def _is_spaced(sample: Sequence[str], delimiter: str) -> bool:
    """Whether the table was typed with a space after each delimiter."""
    first = next((line for line in sample if delimiter in line), "")
    return 0 < first.count(delimiter) == first.count(f"{delimiter} ")


def _header_index(rows: Sequence[list[str]]) -> int:
    """The first row that is neither empty nor a title; `len(rows)` if there is none.

    A title starts in the first column and has fewer values than the rows of the table. An empty row follows it, or it
    is a comment, or most of its cells are there but empty, or it is as wide as a header further down.
    """
    width = max(map(_filled, rows), default=0)
    first_full = next((index for index, row in enumerate(rows) if _filled(row) == width), 0)
    header_first = [_has_data(row) for row in rows[first_full : first_full + 2]] == [False, True]
    for index, (row, following) in enumerate(zip(rows, chain(rows[1:], [[]]), strict=False)):
        if not _filled(row):
            continue
        is_set_apart = not _filled(following) or row[0].startswith("#") or _filled(row) * 2 <= len(row)
        is_above_header = header_first and len(row) >= width and not row[width - 1].strip()
        if not (row[0].strip() and _filled(row) < width and (is_set_apart or is_above_header)):
            return index
    return len(rows)
