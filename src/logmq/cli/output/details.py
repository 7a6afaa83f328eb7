"""What `topic describe` and `group describe` fetch over HTTP: counts, lag in messages or bytes, and open transactions.

The text protocol does not provide these, so they are missing on a port without HTTP, and with older brokers.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TypeVar

import click
from msgspec import Raw

from logmq.cli.output.terminal import print_table
from logmq.client.address import Address
from logmq.client.listings import NoListing
from logmq.remote.calls import call
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.topics import OpenTransactionAnswer

T = TypeVar("T")

_YEAR_10000_MS = 253_402_214_400_000


def details_of(server: Address, describe: HttpRequest[T]) -> T | None:
    """Describe a topic or a group over HTTP; None if the broker does not provide the details. Raises: ClientError."""
    try:
        document = call(server, describe.with_answer(Raw))
    except NoListing:
        return None
    if describe.answer is None or "open_transactions" not in decode_answer(document, dict[str, Raw]):
        return None  # the counts were added together with this field
    return decode_answer(document, describe.answer)


# -- output ------------------------------------------------------------------------------------------------------------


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
