"""The columns of a CSV file: which JSON type each has, and its cells as JSON.

A column is of numbers or booleans only if all of its cells are, so that a field has the same type in every message.

    7   -12.50   1,234.5   1.5E+10     numbers with a decimal point
    7   -12,50   1.234,5   1,5E+10     numbers with a decimal comma
    TRUE   false                       booleans
    007   +4930123   1234567890123456  text: a number would lose zeros, the plus sign or (in most readers) digits
    192.168.100.101   101,102,103      text: an address; a list, unless the column shows that these are thousands

An empty cell is null, and so is NA, NULL or the like among numbers and booleans.
"""

import re
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple, NoReturn

import msgspec

from logmq.cli.producing.input_file import UnusableInput

POINT, COMMA, BOOLEAN = ".", ",", "boolean"
_MISSING = frozenset({"", "NA", "N/A", "n/a", "#N/A", "NULL", "null", "NaN", "nan", "\\N"})
_MINUS = "\N{MINUS SIGN}"
_GROUPING = "'\N{RIGHT SINGLE QUOTATION MARK}\N{NO-BREAK SPACE}\N{NARROW NO-BREAK SPACE}"
"""What separates thousands, besides points and commas. A plain space also does so in telephone numbers."""


_ADDRESS = r"[1-9][0-9]{0,2}(?:\.(?:1[0-9][0-9]|2[0-5][0-9])){3}$"
_AMOUNT = re.compile(r".*,[0-9]{2}")
_GROUP_WITH_ZERO = re.compile(r",0[0-9]{2}")
"""No list of ids has such an item."""
_NAME_OF_TEXT = re.compile(r"(?i:version|release)s?$|(?:\b|_)(?i:ids)$|[a-z]I[Dd]s$")
"""Columns in which 1.10 or 7,12 is not a number."""


def _number(mark: str, grouping: str) -> re.Pattern[str]:
    whole = rf"0|[1-9][0-9]{{0,14}}|[1-9][0-9]{{0,2}}(?:[{grouping}{_GROUPING}][0-9]{{3}}){{1,4}}"
    fraction = rf"[{mark}][0-9]+(?:[eE][+-]?[0-9]{{1,2}}|[eE]-[0-9]{{3}})?"
    return re.compile(rf"(?!{_ADDRESS})[-{_MINUS}]?(?:(?:{whole})(?:{fraction}|[eE][+-][0-9]{{1,2}})?|{fraction})")


_FORMS = {POINT: _number(".", ","), COMMA: _number(",", "."), BOOLEAN: re.compile("true|false", re.I | re.ASCII)}
_TO_JSON = {
    POINT: str.maketrans(_MINUS, "-", f",{_GROUPING}"),
    COMMA: str.maketrans(f"{_MINUS},", "-.", f".{_GROUPING}"),
}
_encode_json = msgspec.json.Encoder().encode


class Cell(NamedTuple):
    """A cell and its line number, for error messages."""

    line: int
    text: str


def is_number(cell: str) -> bool:
    """Whether a cell is a number, with either decimal mark."""
    return any(_FORMS[mark].fullmatch(cell.strip()) for mark in (POINT, COMMA))


def _likely_mark(written: str, proven: Collection[str], delimiter: str) -> str | None:
    """The decimal mark of numbers such as 1.234 or 1,234, which have the `written` mark. None if it is uncertain."""
    if COMMA in proven:
        return None if POINT in proven else COMMA
    if written == POINT:
        return POINT if proven or delimiter == "," else None
    return POINT if proven and delimiter != ";" else None  # semicolons come from countries with a decimal comma


class Column:
    """Learns the type of a column from all of its cells, and then converts them."""

    def __init__(self, name: str, *, is_text: bool = False) -> None:
        self.name = name
        self.has_cells = False
        self.first_text_cell: Cell | None = None
        """The cell that made it a column of text, after others that were numbers or booleans."""
        self.is_doubtful = False
        """Whether it is text only because its cells do not prove that they are numbers."""
        self._forms = [] if is_text else list(_FORMS)
        """The forms that all cells so far have."""
        self._has_values = False
        self._marked: dict[str, Cell] = {}
        """A cell with a point, and one with a comma."""
        self._has_only_amounts = True
        """Whether all numbers have a comma and two decimal places."""
        self._has_group_with_zero = False

    @property
    def type(self) -> str:
        """The name of its type, once the decimal mark is settled."""
        if not (self._forms and self._has_values):
            return "text"
        return BOOLEAN if self._forms == [BOOLEAN] else "number"

    @property
    def decimal_mark(self) -> str | None:
        """The decimal mark that the column's numbers show without doubt; None if they are ambiguous."""
        return self._forms[0] if len(self._forms) == 1 and self._forms[0] in self._marked else None

    def observe(self, cells: Sequence[str], lines: Sequence[int]) -> None:
        """Learn from more cells, which are in these lines."""
        self.has_cells = self.has_cells or any(map(str.strip, cells))
        values = set(map(str.strip, cells)) - _MISSING if self._forms else None
        if not values:
            return
        forms = [form for form in self._forms if all(map(_FORMS[form].fullmatch, values))]
        if not forms:
            self.first_text_cell = self._find_text_cell(cells, lines)
        else:
            for mark in {POINT, COMMA}.intersection("".join(values)) - self._marked.keys():
                self._marked[mark] = next(Cell(*each) for each in zip(lines, cells, strict=True) if mark in each[1])
            self._has_only_amounts = self._has_only_amounts and all(map(_AMOUNT.fullmatch, values))
            self._has_group_with_zero = self._has_group_with_zero or bool(_GROUP_WITH_ZERO.search(" ".join(values)))
        self._forms, self._has_values = forms, True

    def _find_text_cell(self, cells: Sequence[str], lines: Sequence[int]) -> Cell | None:
        forms, has_values = self._forms, self._has_values
        for line, cell in zip(lines, cells, strict=True):
            if cell.strip() not in _MISSING:
                forms = [form for form in forms if _FORMS[form].fullmatch(cell.strip())]
                if not forms:
                    return Cell(line, cell) if has_values else None
                has_values = True
        return None

    def use_mark(self, mark: str) -> None:
        """Read numbers with the decimal mark that the user has named. The column is text if they have the other."""
        if not self._marked or not self._forms:
            return
        if mark in self._forms:
            self._forms = [mark]
        else:
            self._keep_as_text()

    def keep_doubtful_as_text(self, delimiter: str) -> None:
        """Make it a column of text if its cells only look like numbers."""
        if self._marked and self._forms and self._may_be_text(delimiter):
            self.is_doubtful = True
            self._keep_as_text()

    def detect_mark(self, proven: Collection[str], delimiter: str) -> None:
        """Choose the decimal mark, if the cells allow both, by the marks that the file's other columns prove.

        Raises: UnusableInput: they do not decide it.
        """
        if self._marked and len(self._forms) > 1:
            written = min(self._marked, key=self._marked.__getitem__)
            self._forms = [_likely_mark(written, proven, delimiter) or self._refuse(self._marked[written])]

    def _may_be_text(self, delimiter: str) -> bool:
        """Whether the cells may as well be versions, or lists such as 101,102,103 and 7,12."""
        if _NAME_OF_TEXT.search(self.name):
            return True
        if len(self._forms) == 1 and self.decimal_mark is None:  # only thousands separators, several in a cell
            return not self._has_group_with_zero
        return self.decimal_mark == COMMA == delimiter and not self._has_only_amounts

    def _keep_as_text(self) -> None:
        self._forms, self.first_text_cell = [], self._marked.get(self._forms[0]) or min(self._marked.values())

    def _refuse(self, example: Cell) -> NoReturn:
        raise UnusableInput(
            f"line {example.line:,}: {example.text!r} in column {self.name!r} may have a decimal mark or a thousands"
            " separator; choose with --decimal-mark . or --decimal-mark , or keep it with --text-column"
        )

    def as_json(self, cells: Sequence[str]) -> list[bytes]:
        """The JSON of each cell. Numbers keep their digits."""
        if self.type == "text":
            return [_encode_json(cell) if cell else b"null" for cell in cells]
        convert: Callable[[str], str] = str.lower if self.type == BOOLEAN else self._as_number
        return [b"null" if cell in _MISSING else convert(cell).encode() for cell in map(str.strip, cells)]

    def _as_number(self, cell: str) -> str:
        if cell.isdigit():
            return cell
        number = cell.translate(_TO_JSON[self._forms[0]])
        return number.replace(".", "0.") if number.startswith((".", "-.")) else number
