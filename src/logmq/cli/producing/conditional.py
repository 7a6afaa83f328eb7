"""`logmq produce --if-last` and `--if-end`: all messages go in one request, and are stored together or not at all.

The condition is a parameter of the request and not a header, because an older broker rejects an unknown parameter.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import click

from logmq.cli.producing.input_file import LineChunk, UnusableInput
from logmq.cli.producing.new_records import Recipe, RecordMaker, UnusableLine
from logmq.client.address import Address
from logmq.client.errors import too_old
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.client.records import key_in_base64, newest_record
from logmq.limits import HTTP_RECORDS_MAX
from logmq.wire.features import Feature
from logmq.wire.http.broker import DESCRIBE_BROKER
from logmq.wire.http.producing import NO_RECORD, PRODUCE_RECORDS, NewRecords, Placed, ProduceQuery
from logmq.wire.http.records import KeyQuery


@dataclass(frozen=True, slots=True)
class ConditionOptions:
    """The values of --if-last and --if-end."""

    if_last: str | None
    if_end: int | None

    def check(self, recipe: Recipe) -> None:
        """Refuse options that cannot be used together. Raises: click.UsageError."""
        if self.if_last is not None and self.if_end is not None:
            raise click.UsageError("use either --if-last or --if-end, not both")
        if recipe.spreads:
            raise click.UsageError("--spread cannot be used with --if-last or --if-end")
        if self.if_last is None:
            return
        if recipe.key is None:
            raise click.UsageError("--if-last needs --key; for a condition on the end of a partition, use --if-end")
        if self.if_last != NO_RECORD and not (self.if_last.isascii() and self.if_last.isdigit()):
            raise click.UsageError(f"--if-last must be an offset or {NO_RECORD}, not {self.if_last!r}")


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


async def store_if(
    server: Address, topic: str, recipe: Recipe, records: list[object], options: ConditionOptions
) -> list[Placed]:
    """Store records, at least one, if the condition holds. Raises: ServerError, CannotConnect, ConnectionLost."""
    async with HttpLink(server) as link:
        if_last = options.if_last
        if if_last is not None and if_last != NO_RECORD:
            if_last = f"{await _partition_of_key(link, topic, recipe)}-{if_last}"
        query = ProduceQuery(if_last=if_last, if_end=options.if_end)
        body = NewRecords(records=records)  # type: ignore[arg-type]  # they have the same fields
        try:
            return (await link.call(PRODUCE_RECORDS(query, body, topic=topic))).offsets
        except RequestRefused as error:
            if error.field in {"if_last", "if_end"} and await _is_older(link):
                raise too_old("check --if-last or --if-end") from None
            raise


async def _partition_of_key(link: HttpLink, topic: str, recipe: Recipe) -> int:
    """The partition in which the offset of --if-last counts. If the key has no message, any gives a conflict."""
    if recipe.partition is not None:
        return recipe.partition
    found = await newest_record(link, topic, key_in_base64(recipe.key or b""), KeyQuery(base64=True))
    return 0 if found is None else found.partition


async def _is_older(link: HttpLink) -> bool:
    return Feature.CONDITIONAL_APPENDS not in (await link.call(DESCRIBE_BROKER())).features
