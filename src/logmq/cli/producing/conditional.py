"""`logmq produce --if-last` and `--if-end`: all messages go in one request, and are stored together or not at all."""

from collections.abc import Iterable

import click

from logmq.cli.producing.input_file import LineChunk, UnusableInput
from logmq.cli.producing.new_records import Recipe, RecordMaker, UnusableLine
from logmq.limits import HTTP_RECORDS_MAX
from logmq.wire.http.producing import NO_RECORD, ProduceQuery


def condition_of(if_last: str | None, if_end: int | None, recipe: Recipe) -> ProduceQuery | None:
    """The condition that these options state, if any. Raises: click.UsageError: they cannot be used together."""
    if if_last is None and if_end is None:
        return None
    if if_last is not None and if_end is not None:
        raise click.UsageError("use either --if-last or --if-end, not both")
    if recipe.spreads:
        raise click.UsageError("--spread cannot be used with --if-last or --if-end")
    if if_last is not None and recipe.key is None:
        raise click.UsageError("--if-last needs --key; for a condition on the end of a partition, use --if-end")
    if if_last is not None and if_last != NO_RECORD and not (if_last.isascii() and if_last.isdigit()):
        raise click.UsageError(f"--if-last must be an offset or {NO_RECORD}, not {if_last!r}")
    return ProduceQuery(if_last=if_last, if_end=if_end)


def records_of(runs: Iterable[LineChunk], recipe: Recipe) -> list[object]:
    """The records for all of the input. Raises: UnusableInput."""
    maker = RecordMaker(recipe, 1)
    records: list[object] = []
    for _, numbers, lines in runs:
        for number, line in zip(numbers, lines, strict=True):
            if recipe.skips_blank_lines and not line.strip():
                continue
            try:
                records += maker.records_of([line])
            except UnusableLine as error:
                raise UnusableInput(f"line {number:,} was refused, so no line is stored: {error}") from None
        if len(records) > HTTP_RECORDS_MAX:
            raise UnusableInput(f"with a condition, at most {HTTP_RECORDS_MAX:,} messages can be sent at once")
    return records
