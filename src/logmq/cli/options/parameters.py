"""Option types, and the options that several commands share.

This module imports neither the client nor the settings. Options that need those are in broker.py and storage.py.
"""

import os
import re
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from enum import StrEnum
from functools import partial
from math import inf
from pathlib import Path
from typing import Any

import click

from logmq.cli.exits import ExitCode
from logmq.limits import JOB_PRIORITY_MAX
from logmq.values.signatures import signature_of

# -- formats -----------------------------------------------------------------------------------------------------------


class OutputFormat(StrEnum):
    """The format of standard output."""

    TEXT = "text"
    """Human-readable text and tables."""
    JSON = "json"
    """One document, or one object per line, for programs."""


class MessageFormat(StrEnum):
    """The format of the messages that `logmq produce` reads."""

    RAW = "raw"
    """The bytes of a value and a newline."""
    JSON = "json"
    """One object per line, with all fields of a record."""
    JSONL = "jsonl"
    """One JSON value per line, which is the message."""
    CSV = "csv"
    """A table, of which each row becomes a JSON object."""
    ARRAY = "array"
    """One JSON array, of which each element is a message."""
    WHOLE = "whole"
    """All of the input is one message."""


def show_time(ms: int) -> str:
    """Format milliseconds since 1970 as a UTC time, to the second."""
    return datetime.fromtimestamp(ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


# -- option types, and the options that several commands share ---------------------------------------------------------


PATH = click.Path(path_type=Path)
_ESCAPES = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"\\": b"\\"}


def argument[F: Callable[..., Any]](*names: str, **attributes: Any) -> Callable[[F], F]:
    """Declare a command's argument, leaving out `help` for the releases of click that cannot show it."""
    if "help" not in signature_of(click.Argument).parameters:
        attributes.pop("help", None)
    return click.argument(*names, **attributes)


def stacked[F: Callable[..., Any]](*decorators: Callable[[Any], Any]) -> Callable[[F], F]:
    """One decorator that adds several options and arguments to a command, in this order."""

    def decorate(command: F) -> F:
        for decorator in reversed(decorators):
            command = decorator(command)
        return command

    return decorate


class OneOf(click.Choice):
    """A member of an enumeration, by its value; click would use its Python name."""

    def __init__(self, members: Iterable[StrEnum]) -> None:
        self._members = {member.value: member for member in members}
        super().__init__(list(self._members))

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> StrEnum:
        """Look the value up. Raises: BadParameter."""
        return self._members[super().convert(str(value), param, ctx)]


class CountParameter(click.IntRange):
    """A whole number. Also accepts 10.0, which scripts produce after a division."""

    name = "count"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse the value. Raises: BadParameter."""
        whole, point, zeros = str(value).partition(".")
        if point and not zeros.strip("0"):
            value = whole
        return super().convert(value, param, ctx)


class CountOrAuto(click.ParamType):
    """A whole number from 0, or `auto`."""

    name = "count|auto"

    def __init__(self, count_max: int | None = None) -> None:
        self._count = CountParameter(0, count_max)
        self._count.name = "count, nor auto"  # as in "'x' is not a valid ..."

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | str:
        """Parse the value. Raises: BadParameter."""
        return "auto" if value == "auto" else self._count.convert(value, param, ctx)


class NameAndValue(click.ParamType):
    """`NAME=VALUE`. Either side may be empty only with `may_be_empty`."""

    name = "name=value"

    def __init__(self, example: str, *, may_be_empty: bool = False) -> None:
        self._example = example
        self._may_be_empty = may_be_empty

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> tuple[str, str]:
        """Split the name from the value. Raises: BadParameter."""
        name, equals, text = value.partition("=")
        if not equals or not (self._may_be_empty or (name and text)):
            raise click.BadParameter(f"{value!r}: write it as NAME=VALUE, such as {self._example}")
        return name, text


class Separator(click.ParamType):
    r"""Text that separates fields, in which `\t`, `\n`, `\r` and `\x1f` stand for characters that are hard to type."""

    name = "text"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Replace the escapes."""
        data = re.sub(rb"\\([tnr]|x[0-9A-Fa-f]{2})", lambda found: unescaped(found[1]), os.fsencode(value))
        return os.fsdecode(data)


def unescaped(escape: bytes) -> bytes:
    r"""The byte that an escape stands for, given without its backslash: `t`, `n`, `r`, `\` or `x1f`."""
    return _ESCAPES.get(escape) or bytes.fromhex(escape[1:].decode())


format_option = click.option("output", "--format", type=OneOf(OutputFormat), default="text", help="Output format.")
priority_option = partial(
    click.option, "--priority", type=click.IntRange(-JOB_PRIORITY_MAX, JOB_PRIORITY_MAX), metavar="NUMBER"
)
headers_option = partial(
    click.option, "headers", "--header", type=NameAndValue("source=web", may_be_empty=True), multiple=True
)
yes_option = click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")


# -- durations, sizes and rates ----------------------------------------------------------------------------------------


class Quantity(click.ParamType):
    """A number with a unit, at least `minimum`."""

    def __init__(self, name: str, parse: Callable[[str], int], examples: str, *, minimum: int = 0) -> None:
        self.name = name
        self._parse = parse
        self._examples = examples
        self._minimum = minimum

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse the value. Raises: BadParameter."""
        with suppress(ValueError):
            quantity = self._parse(value)
            if quantity >= self._minimum:
                return quantity
        raise click.BadParameter(f"{value!r} is not valid; use a value such as {self._examples}")


def parse_seconds(text: str) -> int:
    """A time in milliseconds, where a number without a unit is in seconds. Raises: ValueError."""
    from logmq.config import parse_duration  # noqa: PLC0415 - most commands do not load the settings

    return parse_duration(f"{text}s" if text[-1:].isdigit() else text)


class Rate(click.ParamType):
    """A rate per second; 0 means no limit."""

    name = "count"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Parse the value. Raises: BadParameter."""
        with suppress(ValueError):
            rate = float(value)
            if 0 <= rate < inf:
                return rate
        raise click.BadParameter(f"{value!r} is not a rate: use a number, or 0 for no limit")


# -- positions in a topic ----------------------------------------------------------------------------------------------


class Position(click.ParamType):
    """An offset, `earliest`, `latest`, `-10`, an age or a local time. The last two become `@` and milliseconds."""

    name = "position"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Convert the value to the broker's syntax. Raises: BadParameter."""
        if is_offset(value) or re.fullmatch(r"-[0-9]{1,19}", value):
            return value
        for time_of in (_before_now, _date_and_time):
            with suppress(ValueError, OverflowError, OSError):  # years that the system does not know
                return f"@{max(0, int(time_of(value).timestamp() * 1000))}"
        raise click.BadParameter(
            f"{value!r} is not a position: use an offset, earliest, latest, -10 for the last ten messages,"
            " 15m for the last 15 minutes, or a time such as 2026-01-31T08:00 or 'yesterday 14:00'"
        )


def is_offset(text: str) -> bool:
    """Whether a position can be used without searching the log."""
    return text in {"earliest", "latest"} or (text.isascii() and text.isdigit())


def _date_and_time(text: str) -> datetime:
    """A time in ISO 8601, or `today` or `yesterday` and a time of day. Raises: ValueError."""
    found = re.fullmatch(r"(today|yesterday) (?:at )?(.+)", text, re.IGNORECASE)
    if found is None:
        return datetime.fromisoformat(text)
    day = date.today() - timedelta(days=1 if found[1].lower() == "yesterday" else 0)
    clock = re.sub(r"^(?=[0-9]:)", "0", found[2])
    return datetime.fromisoformat(f"{day}T{clock}")


def _before_now(age: str) -> datetime:
    from logmq.config import parse_duration  # noqa: PLC0415 - only an age needs the settings

    if age.startswith("-"):
        raise ValueError(age)
    return datetime.fromtimestamp(time.time() - parse_duration(age) / 1000)


# -- options of `topic create`, `alter` and `copy` ---------------------------------------------------------------------


class _Setting(click.Option):
    """Lists the topic settings in `--help`, and imports them only for that."""

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        """The option and its help text."""
        from logmq.config import TOPIC_SETTINGS  # noqa: PLC0415

        self.help = f"Set a topic setting; can be repeated. The names are {', '.join(TOPIC_SETTINGS)}."
        return super().get_help_record(ctx)


class _SettingAndValue(NameAndValue):
    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> tuple[str, str]:
        """Split the name from the value, and check that a retention has its unit. Raises: BadParameter."""
        from logmq.config.quantities import check_retention_unit  # noqa: PLC0415

        name, text = super().convert(value, param, ctx)
        try:
            check_retention_unit(name, text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None
        return name, text


partitions_option = click.option("--partitions", "-p", type=CountParameter(min=1), help="Number of partitions.")
settings_option = click.option(
    "settings",
    "--set",
    "-s",
    cls=_Setting,
    type=_SettingAndValue("retention.ms=7d"),
    multiple=True,
    help="Set a topic setting.",
)


# -- confirmation ------------------------------------------------------------------------------------------------------


def ask_to_delete(what: str) -> None:
    """Ask the user whether to delete `what`; programs have to pass --yes.

    Raises: click.UsageError: there is no terminal. SystemExit: the answer is no.
    """
    if not sys.stdin.isatty():
        raise click.UsageError("cannot ask for confirmation without a terminal; pass --yes to go ahead")
    confirm_or_exit(f"Permanently delete {what}?", "nothing was deleted")


def confirm_or_exit(question: str, message_after_no: str) -> None:
    """Ask the person at the terminal whether to go on. Raises: SystemExit: the answer is no."""
    if not click.confirm(question, err=True):
        click.echo(message_after_no, err=True)
        raise SystemExit(ExitCode.REFUSED)
