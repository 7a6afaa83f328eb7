"""Reads the messages with one key, over HTTP. With `decodes`, the broker decodes them if it can."""

import asyncio
from collections.abc import AsyncGenerator, Iterator
from itertools import groupby

from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink
from logmq.client.records import followed_page, history_page, newest_record, partition_count
from logmq.errors import LogMQError
from logmq.remote.reading import Batch, from_http
from logmq.remote.retries import Outage, report, retried
from logmq.runtime.liveness import POLL_S
from logmq.wire.http.records import KeyQuery, KeyRecordsAnswer, KeyRecordsQuery

_MISSING_INTERVAL_S = 0.5


async def newest(server: Address, topic: str, partition: int | None, key: str, *, decodes: bool) -> Batch:
    """The newest message with a key. Raises: ServerError: there is none."""
    async with HttpLink(server) as link:
        found = await newest_record(link, topic, key, KeyQuery(partition, decode=decodes))
    if found is None:
        raise ServerError("NO_RECORD", f"there is no message with this key in {topic}")
    return found.partition, [from_http(topic, found)]


async def history(
    server: Address, topic: str, partition: int | None, key: bytes, *, decodes: bool
) -> AsyncGenerator[Batch]:
    """All messages with a key, the oldest first."""
    async with HttpLink(server) as link:
        cursor = None
        while True:
            page = await history_page(link, topic, key, KeyRecordsQuery(partition, cursor, decode=decodes))
            for batch in _batches(topic, page):
                yield batch
            if (cursor := page.next_cursor) is None:
                return


async def follow(
    server: Address, topic: str, key: bytes, position: str | None, retry_s: float, *, decodes: bool
) -> AsyncGenerator[Batch]:
    """The messages with a key from a position on, as they arrive. A missing topic is awaited, and read in full."""
    action = f"follow a key in {topic}"
    async with HttpLink(server) as link:
        if await partition_count(link, topic) is None:
            report(f"logmq: topic {topic} does not exist; waiting for it")
            while await retried(action, retry_s, lambda: partition_count(link, topic)) is None:  # noqa: ASYNC110
                await asyncio.sleep(_MISSING_INTERVAL_S)
            position = "earliest"

        outage = Outage(action, retry_s)
        wait_ms = 0  # a prompt answer fixes where `latest` is, and ends an outage
        while True:
            query = KeyRecordsQuery(position=position, timeout_ms=wait_ms, decode=decodes)
            try:
                page = await followed_page(link, topic, key, query)
            except LogMQError as error:
                await outage.wait(error)
                wait_ms = 0
                continue

            outage.end()
            position = page.position
            wait_ms = round(1000 * POLL_S)
            for batch in _batches(topic, page):
                yield batch


def _batches(topic: str, page: KeyRecordsAnswer) -> Iterator[Batch]:
    for partition, found in groupby(page.records, lambda one: one.partition):
        yield partition, [from_http(topic, one) for one in found]
