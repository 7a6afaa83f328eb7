"""Follows one key for a stream or a long poll. Records always come from the index; the topic's feed only says when.

A follower's position has the last record that it got from each partition, as PARTITION-OFFSET-TIMESTAMP:

    earliest                                    it has got none
    1-40-1798761600000,2-7-1798761660000        the key has moved from partition 1 to 2

The last record alone would not do, since a late write can take its place in the history before that one.
"""

import asyncio
import base64
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress

from msgspec.structs import replace

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.key_feeds import KeyFeed
from logmq.broker.consuming.key_path import KeyPath, UnseenPage, size_of_page
from logmq.broker.consuming.newest import check_keyed
from logmq.broker.generations import Generations
from logmq.errors import shown
from logmq.limits import LIVE_CHECK_INTERVAL_S
from logmq.model import Format
from logmq.protocols.http.problems import InvalidInput
from logmq.records.records import BatchRecord
from logmq.runtime.transit import Share
from logmq.wire.conditions import LastIs
from logmq.wire.http.records import split_seen, tag_of
from logmq.wire.key_layouts import lost_message

_TAG = re.compile(r"[0-9]{1,9}-[0-9]{1,18}(-[0-9]{1,19})?")


def key_of(text: str, *, is_base64: bool) -> bytes:
    """The key that a request names. Raises: InvalidInput."""
    if not is_base64:
        return text.encode()
    digits = text.rstrip("=")  # padding is optional, and all there is of an empty key
    try:
        return base64.b64decode(digits + "=" * (-len(digits) % 4), altchars=b"-_", validate=True)
    except ValueError:
        raise InvalidInput(f"{shown(text)} is not base64", "key") from None


def tagged_record(key: bytes, tag: str) -> LastIs:
    """Parse a tag from `tag_of` into the place of the key's record that the client has seen."""
    head, seen = split_seen(tag)
    partition, offset, *time = map(int, head.split("-"))
    return LastIs(key, partition, offset, time[0] if time else None, seen)


async def read_path[T](broker: BrokerCore, name: str, key: bytes, read: Callable[[KeyPath], Awaitable[T]]) -> T | None:
    """Repeat `read` until no keys have moved during it. None if the topic still waits for its first message.

    Raises: UnknownTopic, ValuesOnly, Throttled, and as `read`.
    """
    while True:
        topic = await broker.key_layouts.resumed(name)
        await check_keyed(broker, topic)
        if topic.format is Format.PLAIN:
            return None

        generations = Generations(topic, broker.epochs)
        if topic.key_layout.key_hash is None and topic.settings.key_hash == "auto" and generations.growths:
            sampled_hash = await broker.key_placement.hash_of(topic)  # only our own producers store one
            generations = Generations(topic, broker.epochs, sampled_hash)
        result = await read(KeyPath(broker, broker.key_indexes, broker.late_writes, generations, key))
        if (await broker.key_layouts.resumed(name)).layout_version == topic.layout_version:
            return result


class KeyFollower:
    """One client's position in the history of a key. Close it after use. Its coroutines raise as `read_path`."""

    def __init__(self, broker: BrokerCore, topic: str, key: bytes) -> None:
        self._broker = broker
        self.topic = topic
        self._key = key
        self._seen: dict[int, LastIs] = {}
        self._feed: KeyFeed | None = None
        self._has_news = asyncio.Event()
        self._is_held_back = False

    @property
    def position(self) -> str:
        """What `seek` needs to continue from here."""
        return ",".join(map(tag_of, self._seen.values())) or "earliest"

    async def seek(self, position: str, field: str) -> None:
        """Go to `earliest`, `latest` or an earlier `position`. Raises also InvalidInput, which names `field`."""
        self._seen = {}
        if position == "latest":
            await self._skip(KeyPath.lasts)
        elif position != "earliest":
            for tag in position.split(","):
                if not _TAG.fullmatch(tag):
                    raise InvalidInput(f"{shown(position)} is not earliest, latest or a position of a key", field)
                last = tagged_record(self._key, tag)
                self._seen[last.partition] = last

    async def seek_after(self, last: LastIs) -> None:
        """Skip the history up to and including a record. Raises also Conflict, if that would skip a late write."""
        await self._skip(lambda path: path.lasts_before(last))
        # A bare place is all that some followers keep, such as a browser.
        if last.timestamp_ms is not None and last.seen is not None:
            await read_path(self._broker, self.topic, self._key, lambda path: path.check_seen(last))
        self._seen[last.partition] = replace(last, seen=None)

    async def _skip(self, find: Callable[[KeyPath], Awaitable[dict[int, BatchRecord]]]) -> None:
        lasts = await read_path(self._broker, self.topic, self._key, find) or {}
        for partition, record in lasts.items():
            self.advance(partition, record)

    def advance(self, partition: int, record: BatchRecord) -> None:
        """Move past a record."""
        self._seen[partition] = LastIs(self._key, partition, record.offset, record.timestamp_ms)

    async def read(self, count: int, size: int) -> UnseenPage:
        """The next records, without moving past them. Raises also Conflict, if one in the position was lost."""

        async def read_page(size_max: int) -> UnseenPage | None:
            self._has_news.clear()
            return await read_path(
                self._broker, self.topic, self._key, lambda path: path.unseen(self._seen, count, size_max)
            )

        with Share(self._broker.transit.answers) as share:
            page = await share.load(read_page, size_of_page, size, topic=self.topic)
        if page is None:
            for last in self._seen.values():
                raise lost_message(self.topic, last.partition, last.offset)
            page = UnseenPage([], is_caught_up=True)

        self._is_held_back = not page.is_caught_up and not page.runs
        if page.runs and not page.is_caught_up:
            self._has_news.set()
        return page

    async def wait(self, timeout_s: float) -> bool:
        """Wait until another `read` may find something. Returns False if the time has run out first."""
        if self._feed is None:
            topic = self._broker.topics.get(self.topic)
            self._feed = self._broker.key_feeds.add(topic, self._key, self._wake, is_follower=True)
            if self._feed is not None:
                await self._feed.has_begun.wait()
                return True  # the feed lacks what has arrived since the last read
        elif self._feed.has_ended:
            self.close()

        must_poll = self._feed is None or self._is_held_back  # no feed reports that a transaction was aborted
        with suppress(TimeoutError):
            async with asyncio.timeout(min(timeout_s, LIVE_CHECK_INTERVAL_S) if must_poll else timeout_s):
                await self._has_news.wait()
        return must_poll or self._has_news.is_set()

    def _wake(self, _: object) -> None:
        self._has_news.set()

    def close(self) -> None:
        """Leave the topic's feed."""
        if self._feed is not None:
            self._broker.key_feeds.remove(self._feed, self._key, self._wake, is_follower=True)
            self._feed = None
