"""Fetches for a table, and notices when what it has read is no longer a part of its topic."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any

from logmq.api.arguments.positions import ends_of_epoch
from logmq.api.kafka.batches import RecordOrigin, decode_batches
from logmq.api.kafka.cluster import ClusterClient, Layout
from logmq.api.kafka.fetch import FetchResult
from logmq.api.kafka.fetcher import Fetcher
from logmq.api.kafka.link import Links
from logmq.api.kafka.requests import Code, check
from logmq.api.record import Record
from logmq.client.address import Address
from logmq.limits import MIB
from logmq.records.batches import headers

_FETCH_SIZE = MIB
TURN_RECORD_COUNT = 2_000
"""Records that are handled before other tasks get their turn, in a few milliseconds."""


class Diverged(Exception):
    """What was read cannot be continued, so the topic has to be loaded again. The message says why."""


class Fetched:
    """What one fetch has brought for a partition, from `offset` on."""

    def __init__(self, origin: RecordOrigin, offset: int, result: FetchResult) -> None:
        self._origin = origin
        self._result = result
        self._headers = [header for _, header in headers(result.records)]
        self.partition = origin.partition
        self.offset = offset
        self.next_offset = self._headers[-1].next_offset if self._headers else offset
        self.start_offset = result.start_offset
        self.stable_end = result.stable_end
        """The end of the partition at some moment after the request was sent."""

    @property
    def has_gaps(self) -> bool:
        """Whether compaction has removed any of the records that it covers."""
        first_offset = min(self.offset, self._headers[0].base_offset) if self._headers else self.offset
        return self.count_before(self.next_offset) < self.next_offset - first_offset

    def count_before(self, end: int) -> int:
        """The number of stored records in the batches that begin before an offset, whether committed or not."""
        return sum([header.record_count for header in self._headers if header.base_offset < end])

    async def records(self) -> AsyncIterator[list[Record[Any]]]:
        """The committed records, in portions between which other tasks run. Raises: Damaged, UnreadableBatch."""
        portion: list[Record[Any]] = []
        for records, _ in decode_batches(self._result.records, self._result.aborted, self._origin):
            portion += [one for one in records if one.offset >= self.offset]
            if len(portion) >= TURN_RECORD_COUNT:
                yield portion
                portion = []
                await asyncio.sleep(0)
        if portion:
            yield portion


class Source:
    """A topic with the layout in which a table's offsets are valid. Each method makes one attempt."""

    def __init__(self, cluster: ClusterClient, topic: str, layout: Layout) -> None:
        self._cluster = cluster
        self._topic = topic
        self.layout = layout

    def by_leader(self, partitions: Iterable[int]) -> list[list[int]]:
        """These partitions, in groups that can share a fetch."""
        groups: dict[Address | None, list[int]] = {}
        for partition in partitions:
            groups.setdefault(self.layout.leaders[partition], []).append(partition)
        return list(groups.values())

    async def adopt(self, layout: Layout, positions: Mapping[int, int], timeout_s: float) -> None:
        """Continue with a newer layout, after reading up to `positions`. No fetch may be under way.

        Raises: Diverged.
        """
        known = self.layout
        if layout.id != known.id:
            raise Diverged("the topic was created again")
        if layout.epoch != known.epoch:
            ends = await ends_of_epoch(self._cluster, self._topic, known, layout, timeout_s) or {}
            has_lost = any(position > ends.get(partition, 0) for partition, position in positions.items())
            if has_lost or len(layout.leaders) < len(known.leaders):
                raise Diverged("the broker has lost messages, as in a restore")
        if not self.is_ahead_of(layout):
            self.layout = layout

    def is_ahead_of(self, layout: Layout) -> bool:
        """Whether a layout is from a broker that has not heard of added partitions yet."""
        known = self.layout
        return (layout.id, layout.epoch) == (known.id, known.epoch) and len(layout.leaders) < len(known.leaders)

    async def fetch(
        self, links: Links, offsets: Sequence[tuple[int, int]], wait_s: float, timeout_s: float
    ) -> list[Fetched]:
        """Fetch from partitions with the same leader. The first may use up the whole response. Raises: Diverged."""
        by_partition = dict(offsets)
        fetch = self.series(links, list(by_partition), by_partition.__getitem__, wants_session=False)
        return await fetch(wait_s, timeout_s)

    def series(
        self, links: Links, partitions: Sequence[int], offset_of: Callable[[int], int], *, wants_session: bool
    ) -> Callable[[float, float], Awaitable[list[Fetched]]]:
        """A function like `fetch`, of the wait and the timeout. With a session it omits partitions without news."""
        fetcher = Fetcher(links, self._topic, partitions, offset_of, _FETCH_SIZE, wants_session=wants_session)

        async def fetch(wait_s: float, timeout_s: float) -> list[Fetched]:
            results = await fetcher.fetch(self.layout, wait_s, timeout_s)
            return [self._checked(partition, offset_of(partition), result) for partition, result in results.items()]

        return fetch

    def _checked(self, partition: int, offset: int, result: FetchResult) -> Fetched:
        if result.code == Code.OFFSET_OUT_OF_RANGE:
            raise Diverged("messages were deleted before it had read them")
        check(result.code, f"partition {self._topic}/{partition}")
        return Fetched(RecordOrigin(self._topic, partition, 0), offset, result)
