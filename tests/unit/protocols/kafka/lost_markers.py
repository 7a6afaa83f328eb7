"""Makes a partition lose the marker of a transaction."""

from pathlib import Path

from tests.contract.transactions import data
from tests.unit.protocols.kafka.admin_session import admin_session
from tests.unit.protocols.kafka.transaction_requests import (
    ORDERS,
    begin,
    end,
    produce,
)

from logmq.records import batches


async def lose_marker(directory: Path, *, commit: bool) -> None:
    """Write a transaction and a record after it. Then damage the marker, and lose the checkpoint, which knows it."""
    async with admin_session(directory) as client:
        await client.make("orders")
        producer = await begin(client)
        await produce(client, producer, "ab")
    async with admin_session(directory) as client:  # each stop puts a boundary into the index
        await end(client, producer, commit=commit)
    async with admin_session(directory) as client:
        await client.store.append([data("c", partition=ORDERS)])
    found = bytearray((directory / "orders.log").read_bytes())
    _, (position, marker), _ = batches.headers(bytes(found))
    found[position + marker.size - 1] ^= 1
    (directory / "orders.log").write_bytes(found)
    (directory / "checkpoint").unlink()
    (directory / "journal.1").unlink()
