"""Sends records made from lines, and says which line is at fault if they are refused."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from types import TracebackType
from typing import Self

import click

from logmq.cli.exits import ExitCode
from logmq.cli.new_records import Fields, Recipe, RecordMaker, UnusableLine
from logmq.cli.output import MessageFormat
from logmq.client.address import Address
from logmq.client.connection import CONNECT_TIMEOUT_S
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.client.records import Place, partition_count, produce_records

_COUNT_MAX = 10_000
"""Records in one request, which stores all of them or none."""
_FIELD = re.compile(r"records\[(\d+)\]\.?(.*)")


class RecordSender:
    """Stores lines as records of a topic. Blocks, so that standard input can be read in between."""

    def __init__(self, server: Address, topic: str, recipe: Recipe) -> None:
        self._runner = asyncio.Runner()
        self._link = HttpLink(server, CONNECT_TIMEOUT_S)
        self._topic = topic
        self._recipe = recipe
        self._maker: RecordMaker | None = None
        self._line_count = 0
        self._creates = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._runner.run(self._link.close())
        self._runner.close()

    def send(self, lines: Sequence[bytes]) -> list[Place]:
        """Store the lines durably, in order; returns their places. Raises: SystemExit, after an explanation."""
        places: list[Place] = []
        numbered = [(self._line_count + n, line) for n, line in enumerate(lines, 1)]
        self._line_count += len(lines)
        if self._recipe.form is MessageFormat.JSON:
            numbered = [(number, line) for number, line in numbered if line.strip()]
        while numbered:
            batch = numbered[: 1 if self._maker is None and self._recipe.spreads else _COUNT_MAX]
            places += self._send(batch)
            numbered = numbered[len(batch) :]
        return places

    def _send(self, lines: Sequence[tuple[int, bytes]]) -> list[Place]:
        maker = self._maker or self._new_maker()
        records: list[Fields] = []
        first = lines[0][0]
        for number, line in lines:
            try:
                records.append(maker.record_of(line))
            except UnusableLine as error:
                raise _refused(number, first, str(error)) from None
        try:
            return self._runner.run(produce_records(self._link, self._topic, records))
        except RequestRefused as error:
            at_fault = _FIELD.fullmatch(error.field)
            number, field = (first, "") if at_fault is None else (lines[int(at_fault[1])][0], at_fault[2])
            reason = f"{field}: {error}" if field else str(error)
            if error.code == "UNKNOWN_PARTITION" and self._recipe.partition is None:
                reason += "; add partitions, or choose among the existing ones with --spread"
            raise _refused(number, first, reason) from None

    def _new_maker(self) -> RecordMaker:
        """Learn how many partitions there are, if that matters. The first record may have to create the topic."""
        if not self._recipe.spreads:
            self._maker = RecordMaker(self._recipe, 1)
            return self._maker
        count = self._runner.run(partition_count(self._link, self._topic))
        if count is None:
            self._creates = True
            return RecordMaker(self._recipe, 1)
        self._maker = RecordMaker(self._recipe, count, first_turn=int(self._creates))
        return self._maker


def _refused(number: int, first: int, reason: str) -> SystemExit:
    """Say which line cannot be stored and what became of the others."""
    click.echo(f"logmq: line {number:,} was refused: {reason}", err=True)
    stored = f"the lines before line {first:,} are stored" if first > 1 else "no line is stored"
    click.echo(f"logmq: {stored}, later ones were not sent", err=True)
    return SystemExit(ExitCode.REFUSED)
