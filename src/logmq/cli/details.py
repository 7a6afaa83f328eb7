"""What `topic describe` and `group describe` fetch over HTTP: counts, lag in messages or bytes, and open transactions.

The text protocol does not provide these, so they are missing on a port without HTTP, and with earlier brokers.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TypeVar
from urllib.parse import quote

import click
import msgspec

from logmq.cli.interrupts import run
from logmq.cli.terminal import print_table
from logmq.client.address import Address
from logmq.client.connection import CONNECT_TIMEOUT_S
from logmq.client.http_link import HttpLink
from logmq.client.listings import NoListing, ask_http

T = TypeVar("T")

_YEAR_10000_MS = 253_402_214_400_000


class TransactionDetails(msgspec.Struct, frozen=True):
    """A transaction that holds back the readers of a partition."""

    topic: str
    partition: int
    first_offset: int
    producer_id: int
    transactional_id: str | None
    began_ms: int | None
    age_ms: int | None
    timeout_ms: int | None


class PartitionDetails(msgspec.Struct, frozen=True):
    """A partition of a topic."""

    partition: int
    log_start_offset: int
    last_stable_offset: int
    log_end_offset: int
    size_bytes: int
    segment_count: int
    record_count: int | None
    record_count_exact: bool


class TopicDetails(msgspec.Struct, frozen=True):
    """A topic."""

    compacted: bool | None
    partitions: list[PartitionDetails]
    open_transactions: list[TransactionDetails]


class OffsetDetails(msgspec.Struct, frozen=True):
    """A group's position in a partition; `offset` and `lag` are None if it has not committed one."""

    topic: str
    partition: int
    offset: int | None
    last_stable_offset: int
    log_end_offset: int
    lag: int | None
    lag_records: int | None
    lag_records_exact: bool
    lag_bytes: int | None


class GroupDetails(msgspec.Struct, frozen=True):
    """A group."""

    offsets: list[OffsetDetails]
    lag_records: int | None
    lag_records_exact: bool
    lag_bytes: int | None
    open_transactions: list[TransactionDetails]
    damage: str | None
    type: str = ""

    @property
    def has_queues(self) -> bool:
        """Whether it works on queues instead of reading logs."""
        return self.type == "share"


def topic_details(server: Address, name: str) -> TopicDetails | None:
    """The details, or None if the broker does not provide them. Raises: ClientError."""
    return _details(server, f"/topics/{name}", TopicDetails)


def group_details(server: Address, name: str) -> GroupDetails | None:
    """The details, or None if the broker does not provide them. Raises: ClientError."""
    return _details(server, f"/groups/{quote(name, safe='')}", GroupDetails)


def _details(server: Address, path: str, kind: type[T]) -> T | None:
    try:
        return msgspec.json.decode(request(server, path), type=kind)
    except (NoListing, msgspec.ValidationError):  # an earlier broker's answer lacks fields
        return None


def request(server: Address, path: str, method: str = "GET", body: bytes = b"") -> bytes:
    """Send one HTTP request and return the response body. Raises: NoListing: the port has no HTTP; ClientError."""

    async def ask() -> bytes:
        async with HttpLink(server, CONNECT_TIMEOUT_S) as link:
            return await ask_http(link, path, method, body)

    return run(ask())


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


def end_header(transactions: Sequence[TransactionDetails]) -> str:
    """The name of the offset at which readers stop."""
    return "LAST STABLE OFFSET" if transactions else "HIGH WATERMARK"


def print_transactions(transactions: Sequence[TransactionDetails]) -> None:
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


def _since(transaction: TransactionDetails) -> tuple[str, str]:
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
