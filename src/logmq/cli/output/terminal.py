"""Output for people: escaped text, tables and progress bars.

On a terminal, Rich draws the tables and progress bars. Otherwise tables are plain columns, no progress is shown, and
Rich is never imported.
"""

from __future__ import annotations

import json
import shutil
import sys
import time
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

import click
import msgspec

from logmq.cli.options.parameters import OutputFormat
from logmq.values.escaping import visible_line
from logmq.values.escaping import visible_text as visible_text  # noqa: PLC0414 - commands get all they print with from here

if TYPE_CHECKING:
    from rich.progress import Progress as RichProgress
    from rich.progress import TaskID

# -- escaping: stored text must not be able to control the terminal ----------------------------------------------------


def text_of(data: bytes) -> str:
    """Bytes as text; those that are not UTF-8 become surrogates, as in Python's file names."""
    return data.decode("utf-8", "surrogateescape")


def visible(data: bytes) -> bytes:
    """Escape the control characters and the invalid UTF-8 in some bytes."""
    return visible_text(text_of(data)).encode()


# -- tables ------------------------------------------------------------------------------------------------------------

type Cell = str | int | None
"""A value in a table. None means unknown, and is shown as `-`."""
type Rows = Collection[Sequence[Cell]]


def print_table(headers: Sequence[str], rows: Rows, *, exact: Collection[str] = ()) -> None:
    """Print rows in columns under `headers`, with numbers aligned to the right.

    On a terminal thousands are separated, except in the columns `exact`: offsets are copied into the next command.
    """
    numeric = [all(isinstance(row[i], int | None) for row in rows) for i in range(len(headers))]
    if sys.stdout.isatty():
        _print_rich(headers, rows, numeric, exact)
    else:
        for line in _plain_lines(headers, rows, numeric):
            click.echo(line)


def is_too_wide(headers: Sequence[str], rows: Rows) -> bool:
    """Whether a table goes to a terminal that would have to fold its cells."""
    if not sys.stdout.isatty():
        return False
    lines = _plain_lines(headers, rows, [False] * len(headers))
    return max(map(len, lines)) > shutil.get_terminal_size().columns


def _plain_lines(headers: Sequence[str], rows: Rows, numeric: Sequence[bool]) -> list[str]:
    """The table as lines of columns two spaces apart."""
    texts = [list(headers), *([_text_of(cell) for cell in row] for row in rows)]
    widths = [max(map(len, column)) for column in zip(*texts, strict=True)]
    lines = []
    for row in texts:
        cells = [
            cell.rjust(width) if right else cell.ljust(width)
            for cell, width, right in zip(row, widths, numeric, strict=True)
        ]
        lines.append("  ".join(cells).rstrip())
    return lines


def _text_of(cell: Cell) -> str:
    return "-" if cell is None else visible_line(str(cell))


def _print_rich(headers: Sequence[str], rows: Rows, numeric: Sequence[bool], exact: Collection[str]) -> None:
    from rich.console import Console  # noqa: PLC0415 - needed only on a terminal
    from rich.table import Table  # noqa: PLC0415

    table = Table(box=None, pad_edge=False, header_style="bold")
    for header, right in zip(headers, numeric, strict=True):
        table.add_column(header, justify="right" if right else "left", overflow="fold")
    for row in rows:
        cells = zip(headers, row, strict=True)
        table.add_row(
            *(
                f"{cell:,}" if isinstance(cell, int) and header not in exact else _text_of(cell)
                for header, cell in cells
            )
        )
    Console(highlight=False, markup=False).print(table)


def print_json(document: object) -> None:
    """Print a JSON document, which may contain structs and dataclasses."""
    click.echo(json.dumps(document, indent=2, default=msgspec.to_builtins))


def print_list(output: OutputFormat, items: object, headers: Sequence[str], rows: Rows, if_empty: str) -> None:
    """Print `items` as JSON, or their `rows` as a table. Without rows, `if_empty` goes to standard error."""
    if output is OutputFormat.JSON:
        print_json(items)
    elif rows:
        print_table(headers, rows)
    else:
        click.echo(if_empty, err=True)


# -- progress bars -----------------------------------------------------------------------------------------------------

_SHOW_AFTER_S = 0.5
"""Shorter work shows no progress and does not load Rich."""


class ProgressLine:
    """A bar (if the total is known), a count and a rate, shown on a terminal once the work has taken half a second."""

    def __init__(self, label: str, total: int | None, *, enabled: bool = True, unit: str = "messages") -> None:
        """`total` is the amount of work, or None if it is unknown. `unit` names what is counted beside the bar."""
        self._is_enabled = enabled and sys.stderr.isatty()
        self._label = label
        self._unit = unit
        self._total = total
        self._started = time.monotonic()
        self._done = 0
        self._messages = 0
        self._shown: tuple[RichProgress, TaskID] | None = None

    def __enter__(self) -> ProgressLine:
        return self

    def __exit__(self, *_: object) -> None:
        if self._shown is not None:
            self._shown[0].stop()

    def advance(self, done: int, messages: int | None = None) -> None:
        """Report `done` more of the total, and more `messages` if those are counted in another unit."""
        self._done += done
        self._messages += done if messages is None else messages
        if self._is_enabled and self._shown is None and time.monotonic() - self._started > _SHOW_AFTER_S:
            self._shown = self._show()
        if self._shown is not None:
            rich, task = self._shown
            rate = self._messages / (time.monotonic() - self._started)
            count = f"{self._messages:,} {self._unit}, {rate:,.0f}/s"
            rich.update(task, completed=self._done, count=count)

    def _show(self) -> tuple[RichProgress, TaskID]:
        from rich.console import Console  # noqa: PLC0415 - only work that takes a while loads it
        from rich.progress import BarColumn, SpinnerColumn, TextColumn, TimeRemainingColumn  # noqa: PLC0415
        from rich.progress import Progress as RichProgress  # noqa: PLC0415

        known = [BarColumn(), TextColumn("{task.percentage:3.0f} %"), TimeRemainingColumn()] if self._total else []
        rich = RichProgress(
            SpinnerColumn(),
            TextColumn("{task.description}"),
            *known,
            TextColumn("{task.fields[count]}"),
            console=Console(stderr=True),
            transient=True,
        )
        task = rich.add_task(self._label, total=self._total, count="")
        rich.start()
        return rich, task
