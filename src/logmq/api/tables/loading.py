"""Reads a whole topic, although compaction removes records meanwhile. It needs neither a clock nor the settings.

Compaction can spoil a read in two ways. Both leave gaps in the offsets, so a read without gaps is right as it is.

    a key is missing     Its record was removed in favour of one beyond the end at which the read stops. So after each
                         gap, the read asks for the ends again, and goes on to those.
    a key is left over   Its value was read, and then removed together with its tombstone. So the records are counted
                         again, which needs no decoding, and a partition that has lost any is read again.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from logmq.api.arguments.positions import ReadRange
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.fetcher import rotated
from logmq.api.kafka.link import Links
from logmq.api.record import Record
from logmq.api.tables.contents import Contents, portions
from logmq.api.tables.source import Fetched, Source
from logmq.runtime.clock import monotonic


@dataclass(slots=True)
class PartitionRead:
    """What has been read of a partition."""

    start_offset: int
    position: int
    records: dict[bytes | None, Record[Any]] = field(default_factory=dict)
    """The last one of each key."""
    count: int = 0
    """How many records are stored before `position`."""


class Load:
    """One attempt to read a topic. Each of its steps is retried until the client's timeout."""

    def __init__(self, cluster: ClusterClient, links: Links, extent: ReadRange) -> None:
        self._cluster = cluster
        self._links = links
        self._topic = extent.topic
        self._turn = 0
        self._has_seen_gaps = False
        self.source = Source(cluster, extent.topic, extent.layout)
        self.reads = {partition: PartitionRead(start, start) for partition, start in extent.starts.items()}
        self.current_s = monotonic()
        """The load has everything that was stored before this time."""

    async def run(self) -> Contents:
        """The contents of the topic. Raises: Diverged, TimedOut, and what the broker refuses."""
        await self._read_to_the_ends()
        while self._has_seen_gaps and (changed := await self._changed_partitions()):
            for partition, start_offset in changed.items():
                self.reads[partition] = PartitionRead(start_offset, start_offset)
            await self._read_to_the_ends()

        contents = Contents()
        for read in self.reads.values():
            async for records in portions(read.records.values()):
                contents.apply([one for one in records if one.offset >= read.start_offset], len(self.reads))
            read.records.clear()
        return contents

    async def _read_to_the_ends(self) -> None:
        ends: dict[int, int] = {}
        while True:
            if not ends:
                self.current_s = monotonic()
            has_gaps = False
            for fetched in await self._fetch({partition: read.position for partition, read in self.reads.items()}):
                await self._add(fetched)
                ends.setdefault(fetched.partition, fetched.stable_end)
                has_gaps |= fetched.has_gaps

            if has_gaps:  # in any partition, since a key may have moved to another
                self._has_seen_gaps = True
                ends.clear()
            elif all(self.reads[partition].position >= end for partition, end in ends.items()):
                await self._cluster.retry(f"load {self._topic}").run(self._look_up)
                if len(ends) == len(self.reads):  # no partition was added
                    return

    async def _add(self, fetched: Fetched) -> None:
        read = self.reads[fetched.partition]
        async for records in fetched.records():
            read.records.update({one.raw_key: one for one in records})
        read.start_offset = fetched.start_offset
        read.position = fetched.next_offset
        read.count += fetched.count_before(fetched.next_offset)

    async def _changed_partitions(self) -> dict[int, int]:
        """The partitions that no longer have all the records that were read, with their start offsets."""
        reads = dict(self.reads)
        counts = dict.fromkeys(reads, 0)
        offsets = {partition: read.start_offset for partition, read in reads.items()}
        while left := {partition: at for partition, at in offsets.items() if at < reads[partition].position}:
            for fetched in await self._fetch(left):
                counts[fetched.partition] += fetched.count_before(reads[fetched.partition].position)
                offsets[fetched.partition] = fetched.next_offset
        return {partition: read.start_offset for partition, read in reads.items() if read.count != counts[partition]}

    async def _fetch(self, offsets: Mapping[int, int]) -> list[Fetched]:
        """Fetch once from each leader of these partitions."""
        retry = self._cluster.retry(f"load {self._topic}")
        self._turn += 1

        async def attempt(timeout_s: float) -> list[Fetched]:
            if retry.error is not None:
                await self._look_up(timeout_s)
            groups = [rotated(partitions, self._turn) for partitions in self.source.by_leader(offsets)]
            requests = [[(partition, offsets[partition]) for partition in partitions] for partitions in groups]
            fetches = [self.source.fetch(self._links, request, 0, timeout_s) for request in requests]

            fetched: list[Fetched] = []
            for outcome in await asyncio.gather(*fetches, return_exceptions=True):  # none may be left running
                if isinstance(outcome, BaseException):
                    raise outcome
                fetched += outcome
            return fetched

        return await retry.run(attempt)

    async def _look_up(self, timeout_s: float) -> None:
        layout = await self._cluster.layout(self._topic, timeout_s)
        await self.source.adopt(layout, {partition: read.position for partition, read in self.reads.items()}, timeout_s)
        for partition in range(len(self.reads), len(layout.leaders)):
            self.reads[partition] = PartitionRead(0, 0)
