"""Records with keys, headers and times. They travel over HTTP: the text protocol has only values."""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import AsyncGenerator, Iterable
from typing import TYPE_CHECKING

from msgspec.structs import replace

from logmq.client.http_link import Caller, HttpLink, RequestRefused
from logmq.runtime.liveness import POLL_S
from logmq.wire.conditions import LastIs
from logmq.wire.http.records import (
    READ_KEY,
    READ_KEY_RECORDS,
    READ_RECORDS,
    SHOW_PARTITIONER,
    KeyQuery,
    KeyRecordsAnswer,
    KeyRecordsQuery,
    ReadQuery,
    RecordAnswer,
    tag_of,
)
from logmq.wire.http.topics import DESCRIBE_TOPIC
from logmq.wire.key_layouts import broken_history

if TYPE_CHECKING:
    from logmq.client.streams import MessageStream

_PAGE_COUNT_MAX = 5_000


async def newest_record(caller: Caller, topic: str, key: str, query: KeyQuery) -> RecordAnswer | None:
    """The newest record of a key; None if there is none. Raises: RequestRefused, CannotConnect, ConnectionLost."""
    try:
        return await caller.call(READ_KEY(query, topic=topic, key=key))
    except RequestRefused as error:
        if error.code == "NO_RECORD":
            return None
        raise


def key_in_base64(key: bytes) -> str:
    """Any key as a part of a path, for a request with `base64=true`."""
    return (urlsafe_b64encode(key) or b"=").decode()


async def history_page(caller: Caller, topic: str, key: bytes, query: KeyRecordsQuery) -> KeyRecordsAnswer:
    """Some records of a key. Raises: as `newest_record`."""
    return await caller.call(READ_KEY_RECORDS(replace(query, base64=True), topic=topic, key=key_in_base64(key)))


async def history_after(caller: Caller, topic: str, last: LastIs, count: int) -> KeyRecordsAnswer:
    """Some records of a key that follow one. Raises: Conflict: it was lost or overtaken; and as `newest_record`."""
    try:
        return await history_page(caller, topic, last.key, KeyRecordsQuery(count=count, after=tag_of(last)))
    except RequestRefused as error:
        if error.code == "CONFLICT":
            raise broken_history(error.reason, last.partition) from None
        raise


async def followed_page(link: HttpLink, topic: str, key: bytes, query: KeyRecordsQuery) -> KeyRecordsAnswer:
    """The records of a key from `query.position` on. Raises: as `history_after`."""
    request = READ_KEY_RECORDS(replace(query, base64=True), topic=topic, key=key_in_base64(key))
    return await link.call(request, hold_s=query.timeout_ms / 1000)


async def boundaries_of(caller: Caller, topic: str) -> list[list[int]]:
    """Where the partitions of a topic ended each time that its keys moved. Raises: as `newest_record`."""
    return (await caller.call(SHOW_PARTITIONER(topic=topic))).boundaries


async def offset_at(link: HttpLink, topic: str, partition: int, position: str) -> int:
    """The offset of the first record at or after a position such as `-10` or `@<ms>`; the end if there is none.

    Raises: as `newest_record`.
    """
    page = await link.call(READ_RECORDS(ReadQuery(partition, position, count=1), topic=topic))
    return page.records[0].offset if page.records else page.next_offset


async def offsets_at(link: HttpLink, topic: str, partitions: Iterable[int], position: str) -> dict[int, int]:
    """The offset of a position such as `-10` or `@<ms>` in each partition. Raises: as `newest_record`."""
    return {partition: await offset_at(link, topic, partition, position) for partition in partitions}


async def read_records(
    link: HttpLink, topic: str, partition: int, offset: int, count: int
) -> tuple[list[RecordAnswer], int]:
    """Up to `count` records from `offset` on, fewer if they are large, and the offset from which to continue.

    Raises: as `newest_record`.
    """
    page = await link.call(READ_RECORDS(ReadQuery(partition, str(offset), count), topic=topic))
    return page.records, page.next_offset


async def partition_count(link: HttpLink, topic: str) -> int | None:
    """How many partitions a topic has; None if there is no such topic. Raises: as `newest_record`."""
    try:
        return len((await link.call(DESCRIBE_TOPIC(topic=topic))).partitions)
    except RequestRefused as error:
        if error.code == "UNKNOWN_TOPIC":
            return None
        raise


async def record_batches(stream: MessageStream, *, decodes: bool) -> AsyncGenerator[list[RecordAnswer]]:
    """Read what `stream.batches` would, but as whole records. With `decodes`, the broker decodes keys and values.

    Raises: CannotConnect, ConnectionLost; RequestRefused, such as for an offset that is no longer kept.
    """
    offset, left = stream.offset, stream.count
    async with HttpLink(stream.address, stream.timeout_s) as link:
        while left is None or left > 0:
            count = _PAGE_COUNT_MAX if left is None else min(left, _PAGE_COUNT_MAX)
            wait_s = POLL_S if stream.follows and offset != "latest" else 0  # which would move if it were repeated
            query = ReadQuery(stream.partition, str(offset), count, round(1000 * wait_s), decode=decodes)
            page = await link.call(READ_RECORDS(query, topic=stream.topic), hold_s=wait_s)
            if page.records:
                yield page.records
            if page.next_offset >= page.last_stable_offset and not stream.follows:
                return
            offset = page.next_offset
            left = None if left is None else left - len(page.records)
