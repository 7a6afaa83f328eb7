"""Reads a whole topic in the order of each key: all partitions up to where the topic grew, and then on from there."""

from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from itertools import islice

from logmq.api.arguments.positions import extent_of, resolve
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.reading.feed import PartitionCursor, ReadPlan, RecordFeed
from logmq.diagnostics.log_relay import logger
from logmq.runtime.background import Tasks
from logmq.wire.key_layouts import Boundaries, SharedKeys, Span, by_generation, hidden_generation, readable_count

_log = logger(__name__)

type ReadBoundaries = Callable[[], Awaitable[Boundaries]]


class GenerationFeed(RecordFeed):
    """Gives its base class one cursor at a time, for one generation of one partition (decision 44)."""

    def __init__(
        self, cluster: ClusterClient, plan: ReadPlan, opening: Tasks, open_feeds: set[RecordFeed], read: ReadBoundaries
    ) -> None:
        self._read_boundaries = read
        self._later: deque[PartitionCursor] = deque()
        self._shared_keys: dict[PartitionCursor, SharedKeys] = {}
        """For the unread cursors after a boundary, until it has warned."""
        super().__init__(cluster, plan, opening, open_feeds)

    async def _open(self) -> None:
        """Wait while a generation is incomplete. Ending early would leave out what queues and other readers see."""
        retry = self._cluster.retry(f"read {self.plan.topic} in key order")
        for generation, spans in enumerate(await retry.run(lambda _: self._spans())):
            cursors = [PartitionCursor(*span) for span in spans]
            self._later.extend(cursors)
            if generation > 0 and len(cursors) > 1:
                self._shared_keys |= dict.fromkeys(cursors, SharedKeys(len(cursors)))

    async def _spans(self) -> list[list[Span]]:
        """What to read in each generation. Raises: Throttled, if some of it follows an incomplete generation."""
        plan = self.plan
        assert plan.until is not None
        extent = await extent_of(self._cluster, plan.topic, plan.partition)
        self._layout = extent.layout
        starts = await resolve(self._cluster, extent, plan.start)
        ends = await resolve(self._cluster, extent, plan.until, exact=False)
        boundaries = await self._read_boundaries()  # last, so that none before the ends can be missed

        generations = by_generation([Span(index, starts[index], ends[index]) for index in starts], boundaries)
        if any(generations[readable_count(boundaries, extent.ends) :]):
            raise hidden_generation(plan.topic)
        return generations

    def _decode(self, cursor: PartitionCursor) -> None:
        known_count = len(cursor.records)
        super()._decode(cursor)
        if (shared_keys := self._shared_keys.get(cursor)) is None:
            return

        if shared_keys.are_among(cursor.partition, [one.raw_key for one in islice(cursor.records, known_count, None)]):
            self._shared_keys.clear()
            _log.warning(
                "keys of topic %s were written to several partitions after they had moved, so this read may return"
                " their messages out of order; read(key=...) orders them by timestamp",
                self.plan.topic,
            )
        elif cursor.decoded >= cursor.end:
            del self._shared_keys[cursor]

    def _unread(self) -> list[PartitionCursor]:
        while self._later and not self._cursors:
            cursor = self._later.popleft()
            if cursor.fetched < cursor.end:
                self._cursors[cursor.partition] = cursor
        return super()._unread()

    def _go_back_to(self, ends: Mapping[int, int], partition_count: int) -> None:
        super()._go_back_to(ends, partition_count)
        for cursor in self._later:
            cursor.end = min(cursor.end, ends.get(cursor.partition, 0))
