"""Formats counts, times and open transactions for the tables of several commands."""

from collections.abc import Sequence
from datetime import datetime

import click

from logmq.cli.output.terminal import print_table
from logmq.wire.http.topics import OpenTransactionAnswer

_YEAR_10000_MS = 253_402_214_400_000


class _AtMost(int):
    """An upper bound. Tables align it like any number, and show it as `<=200`."""

    def __format__(self, spec: str) -> str:
        return f"<={int(self):{spec}}"

    def __str__(self) -> str:
        return format(self)


def count_cell(count: int | None, *, exact: bool) -> int | None:
    """A number of messages for a table, marked if it is only an upper bound."""
    return count if count is None or exact else _AtMost(count)


def end_header(transactions: Sequence[OpenTransactionAnswer]) -> str:
    """The name of the offset at which readers stop."""
    return "LAST STABLE OFFSET" if transactions else "HIGH WATERMARK"


def print_transactions(transactions: Sequence[OpenTransactionAnswer]) -> None:
    """Print the open transactions, if there are any."""
    if not transactions:
        return
    click.echo("\nopen transactions; readers see nothing from their offsets on until they end:\n")
    rows = [
        (f"{one.topic}/{one.partition}", one.first_offset, one.transactional_id, one.producer_id, *_since(one))
        for one in transactions
    ]
    print_table(
        ["PARTITION", "OFFSET", "TRANSACTIONAL ID", "PRODUCER", "SINCE", "AGE"], rows, exact=("OFFSET", "PRODUCER")
    )
    if any(one.timeout_ms is None for one in transactions):
        click.echo("\nNo coordinator answered for some of them, so SINCE is the time of their first message.")


def _since(transaction: OpenTransactionAnswer) -> tuple[str, str]:
    """The local time at which it began, and its age."""
    began_ms, age_ms = transaction.began_ms, transaction.age_ms
    if began_ms is None or age_ms is None or began_ms >= _YEAR_10000_MS:
        return "-", "-"
    minutes, seconds = divmod(age_ms // 1000, 60)
    hours, minutes = divmod(minutes, 60)
    age = f"{hours}h{minutes:02}m" if hours else f"{minutes}m{seconds:02}s" if minutes else f"{seconds}s"
    return local_time(began_ms), age


def local_time(time_ms: int | None) -> str:
    """A time for a table, in the local time zone."""
    if time_ms is None:
        return "-"
    return f"{datetime.fromtimestamp(min(max(time_ms, 0), _YEAR_10000_MS) / 1000):%Y-%m-%d %H:%M:%S}"
