"""Watches keys in the client, for a broker that is too old to do that: reads all new records of their topic."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.reading.feed import ReadPlan, RecordFeed
from logmq.api.record import Record
from logmq.errors import LogMQError
from logmq.runtime.background import Tasks

Report = Callable[[Record[Any] | None], None]


class KeyTail:
    """Reports the new records of some keys of one topic. Not thread-safe."""

    def __init__(self, cluster: ClusterClient, topic: str) -> None:
        self.is_reading = False
        """Whether it reports every record that is stored from now on."""
        self._cluster = cluster
        self._topic = topic
        self._reports: dict[bytes, dict[int, Report]] = {}

    def add(self, id: int, key: bytes, report: Report) -> None:
        """Call `report` with each new record of a key, or with None for a tombstone."""
        self._reports.setdefault(key, {})[id] = report

    def remove(self, id: int, key: bytes) -> None:
        """Stop reporting a key's messages to the watch with this id."""
        del self._reports[key][id]
        if not self._reports[key]:
            del self._reports[key]

    def ids(self) -> Iterable[int]:
        """The ids that have been added."""
        return [id for reports in self._reports.values() for id in reports]

    async def run(self) -> None:
        """Read until that fails. Looking a key up then finds any lasting error."""
        with suppress(LogMQError):
            await self._cluster.layout(self._topic, self._cluster.timeout_s)  # a feed would wait for a missing topic
            feed = RecordFeed(self._cluster, ReadPlan(self._topic, None, "latest", None), Tasks(), set())
            try:
                await self._read(await feed.opened())
            except (LogMQError, asyncio.CancelledError):  # not GeneratorExit, for which the loop is closed
                await feed.close()
                raise

    async def _read(self, feed: RecordFeed) -> None:
        self.is_reading = True
        while (cursor := await feed.take()) is not None:
            for record in cursor.records:
                if record.raw_key in self._reports:
                    for report in self._reports[record.raw_key].values():
                        report(None if record.value is None else record)
            cursor.records.clear()
