"""Reads one key's records across partitions, in the order that ../generations.py gives them."""

from collections.abc import AsyncGenerator, Mapping
from contextlib import AsyncExitStack, aclosing
from typing import NamedTuple

from logmq.broker.consuming.history import KeyHistory
from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.late_writes import LateWrites
from logmq.broker.consuming.newest import KeyLookup, record_at
from logmq.broker.consuming.records import size_of
from logmq.broker.generations import Generations, Place, Stage
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, UnreadableBatch
from logmq.limits import HTTP_READ_COUNT_MAX, READ_SIZE
from logmq.model import Bounds, TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.turns import in_turns
from logmq.wire.conditions import LastIs, SeenOffsets
from logmq.wire.key_layouts import Span, broken_history, lost_message, unseen_write

type _Records = AsyncGenerator[tuple[int, BatchRecord]]
"""Each with its partition."""


class OrderedPage(NamedTuple):
    """Runs of a key's records with their partitions, oldest first, and where to continue; None at the end."""

    runs: list[tuple[int, list[BatchRecord]]]
    next: Place | None


class UnseenPage(NamedTuple):
    """Runs of records that are new to a follower."""

    runs: list[tuple[int, list[BatchRecord]]]
    is_caught_up: bool
    """False if the page is full, or an open transaction hides the next record."""


def size_of_page(page: OrderedPage | UnseenPage | None) -> int:
    """The bytes of a page's keys, values and headers."""
    return 0 if page is None else sum([size_of(record) for _, records in page.runs for record in records])


class KeyPath:
    """One look at a key of a batch topic. Its methods raise as `KeyHistory.page`."""

    def __init__(
        self, logs: TopicLogs, indexes: KeyIndexes, late_writes: LateWrites, generations: Generations, key: bytes
    ) -> None:
        self._logs = logs
        self._late_writes = late_writes
        self._generations = generations
        self._topic = generations.topic
        self._key = key
        self._history = KeyHistory(logs, indexes, self._topic, key)
        self._lookup = KeyLookup(logs, key, indexes.ensure(self._topic))
        self._exhausted: dict[int, int] = {}
        """By partition, an offset from which on it was found not to have the key."""

    async def page(self, partition: int | None, start: Place | None, count_left: int, size_left: int) -> OrderedPage:
        """The records of one partition or of all from `start` on: at most so many, and about so many bytes."""
        if partition is not None or not self._generations.have_keys_moved:
            first = Place(partition or 0, 0)
            last = self._topic.partition_count - 1 if partition is None else partition
            page = await self._history.page(max(start or first, first), last, count_left, size_left)
            return OrderedPage(list(page.records.items()), page.next)

        return await _page_of(self._in_order(start, count_left + 1), count_left, size_left)

    async def page_after(self, last: LastIs, count: int, size: int) -> OrderedPage:
        """The key's records after one that a client has seen: at most `count`, and about `size` bytes.

        Raises: Conflict, if that record was lost or overtaken; and as `page`.
        """
        partition = TopicPartition(self._topic.name, last.partition)
        await self._logs.make_visible(partition, last.offset)
        # Begin at that record itself: the next offset may belong to a much later part of the history.
        page = await self.page(None, Place(last.partition, last.offset), count + 1, size)
        await self.check_seen(last)
        if page.runs:
            (index, (first, *others)), *later = page.runs
            is_at_its_place = (index, first.offset) == (last.partition, last.offset)
            if is_at_its_place and last.timestamp_ms in {None, first.timestamp_ms}:
                return OrderedPage([(index, others), *later] if others else later, page.next)

        if await self._has_lost(last):
            raise lost_message(self._topic.name, last.partition, last.offset)
        if sum([len(records) for _, records in page.runs]) > count:
            index, records = page.runs[-1]
            return OrderedPage(page.runs, Place(index, records.pop().offset))
        return page

    async def unseen(self, seen: Mapping[int, LastIs], count: int, size: int) -> UnseenPage:
        """The key's records that a client has not seen, given the last record that it has seen in each partition.

        The page has at most `count` records, and about `size` bytes. Raises: Conflict, if a seen record was lost.
        """
        async for last in in_turns(seen.values()):
            if await self._has_lost(last):
                raise lost_message(self._topic.name, last.partition, last.offset)

        bounds = await self._bounds()
        hiding: list[int] = []

        def rest_of(span: Span) -> Span:
            start = seen[span.partition].offset + 1 if span.partition in seen else 0
            end = bounds[span.partition].last_stable_offset  # the same for all stages, or one could overtake another
            return Span(span.partition, max(span.start, start), min(span.end, end))

        async def in_order() -> _Records:
            async for stage in in_turns(self._generations.stages(self._key, None)):
                hiding.extend(await self._hiding(stage, bounds))
                async with aclosing(self._merged(list(map(rest_of, stage)), hiding, count + 1)) as records:
                    async for found in records:
                        yield found
                if hiding:
                    return

        page = await _page_of(in_order(), count, size)
        return UnseenPage(page.runs, is_caught_up=page.next is None and not hiding)

    async def lasts(self) -> dict[int, BatchRecord]:
        """The last record in each partition that has the key."""
        partitions = self._topic.partitions()
        await self._logs.refresh_bounds(partitions)
        found = {one.index: await self._lookup.last_in(one) async for one in in_turns(partitions)}
        return {index: record for index, record in found.items() if record is not None}

    async def contested_lasts(self) -> SeenOffsets:
        """The last offsets of the key, if it was written to several partitions after its first boundary."""
        if not self._generations.boundaries:
            return ()
        try:
            places = [(index, record.offset) for index, record in (await self.lasts()).items()]
        except Damaged, UnreadableBatch:  # the pages before the damage can still be read
            return ()
        is_contested = sum([self._generations.of(*place) > 0 for place in places]) > 1
        return tuple(places) if is_contested else ()

    async def check_seen(self, last: LastIs) -> None:
        """Raise Conflict if a record that the client may not have seen sorts before this one."""
        if not self._generations.boundaries:
            return
        seen = dict(last.seen or ())
        for stage in self._generations.stages(self._key, Place(last.partition, last.offset))[:1]:
            others = [span for span in stage if span.partition != last.partition]
            unseen = [span._replace(start=max(span.start, seen.get(span.partition, -1) + 1)) for span in others]
            if not any([await self._first_in(span) for span in unseen]):
                return
            for index, record in (await self._merged_before(stage, last)).items():
                if record.offset > seen.get(index, -1):
                    raise broken_history(unseen_write(self._topic.name, index, record.offset), last.partition)

    async def lasts_before(self, last: LastIs) -> dict[int, BatchRecord]:
        """For each of the other partitions, the last record that comes before this one in the history."""
        lasts: dict[int, BatchRecord] = {}
        async for stage in in_turns(self._generations.stages(self._key, None)):
            if any(span.partition == last.partition and last.offset < span.end for span in stage):
                return lasts | await self._merged_before(stage, last)
            for span in stage:
                if span.partition != last.partition:
                    async for record in self._in(span, HTTP_READ_COUNT_MAX):
                        lasts[span.partition] = record
        return lasts

    async def _merged_before(self, stage: Stage, last: LastIs) -> dict[int, BatchRecord]:
        """Nothing if that record is gone, since the others may or may not have been read."""
        lasts: dict[int, BatchRecord] = {}
        if len(stage) > 1:
            async with aclosing(self._merged(stage, [], HTTP_READ_COUNT_MAX)) as records:
                async for index, record in records:
                    if index != last.partition:
                        lasts[index] = record
                    elif record.offset == last.offset:
                        return lasts
        return {}

    async def newest(self, lasts: Mapping[int, BatchRecord]) -> int:
        """The partition in which the history ends, given the last record in each. Raises: KeyInSeveralPartitions."""
        stage = self._generations.last_stage(self._key, lasts)
        if len(stage) == 1:
            return stage[0].partition

        times_ms = {span.partition: lasts[span.partition].timestamp_ms for span in stage}
        self._late_writes.report(self._topic, list(times_ms), min(times_ms.values()))
        likely = max(times_ms, key=times_ms.__getitem__)
        if await self._follows_others(stage, likely, lasts[likely]):  # so its partition need not be read
            return likely
        latest = [(await self._latest_ms(span), number, span.partition) for number, span in enumerate(stage)]
        return max(latest)[-1]

    async def _has_lost(self, expected: LastIs) -> bool:
        """Whether a record that a client has seen is gone, and neither retention nor compaction explains that.

        It may be the record of another key, which only marks a place. Without a timestamp, such a record cannot be told
        from a replacement of the key's own, so it counts as one if it was written after a loss.
        """
        if expected.partition >= self._topic.partition_count:
            return True
        partition = TopicPartition(self._topic.name, expected.partition)
        await self._logs.refresh_bounds([partition])
        bounds = self._logs.records.bounds(partition)
        if expected.offset >= bounds.high_watermark:  # with a sync interval, a receipt is ahead of what readers see
            return expected.offset >= await self._logs.key_layouts.end_of(partition)
        if expected.offset >= bounds.last_stable_offset:  # nothing after it is returned either, if it has the key
            is_hidden = await self._lookup.may_be_hidden(partition, bounds, expected.offset + 1)
            return not is_hidden and self._may_precede_loss(expected)

        record = await record_at(self._logs, partition, expected.offset)
        if record is not None:
            if expected.timestamp_ms is None:
                return record.key != self._key and self._may_precede_loss(expected)
            return expected.timestamp_ms != record.timestamp_ms

        await self._logs.refresh_bounds([partition])
        if expected.offset < self._logs.records.bounds(partition).log_start_offset:
            return False
        if not self._topic.settings.is_compacted and not self._logs.records.statistics(partition).was_compacted:
            return True
        # Compaction would have removed the key's earlier records too.
        has_earlier = await self._first_in(Span(partition.index, 0, expected.offset)) is not None
        return has_earlier and self._may_precede_loss(expected)

    def _may_precede_loss(self, expected: LastIs) -> bool:
        """Whether a record is dated before the last restore, or before its topic was created.

        For a record without a date: whether its offset was written after a loss.
        """
        epochs = self._logs.epochs
        if expected.timestamp_ms is None:
            return epochs.is_written_after_loss(expected.offset, self._topic, expected.partition)
        return expected.timestamp_ms < max(epochs.loss.time_ms, self._topic.created_ms)

    async def _in_order(self, start: Place | None, count: int) -> _Records:
        """It ends where an open transaction hides a record of the key, since what follows would leave a gap."""
        bounds = await self._bounds()  # first: the transaction may end meanwhile

        async for stage in in_turns(self._generations.stages(self._key, start)):
            hiding = await self._hiding(stage, bounds)
            async with aclosing(self._of_stage(stage, start, hiding, count)) as records:
                async for found in records:
                    yield found
            if hiding:
                return
            start = None

    async def _bounds(self) -> list[Bounds]:
        partitions = self._topic.partitions()
        await self._logs.refresh_bounds(partitions)
        return [self._logs.records.bounds(one) for one in partitions]

    async def _hiding(self, stage: Stage, bounds: list[Bounds]) -> list[int]:
        return [span.partition for span in stage if await self._hides_key(span, bounds[span.partition])]

    async def _hides_key(self, span: Span, bounds: Bounds) -> bool:
        return await self._lookup.may_be_hidden(TopicPartition(self._topic.name, span.partition), bounds, span.end)

    async def _of_stage(self, stage: Stage, start: Place | None, hiding: list[int], count: int) -> _Records:
        if start is not None and (rest := await self._rest_of(stage, start, hiding)) is not None:
            stage = rest
            start = None

        async with aclosing(self._merged(stage, hiding, count)) as records:
            async for index, record in records:
                if start is not None and index == start.partition and record.offset >= start.offset:
                    start = None
                if start is None:
                    yield index, record

    async def _merged(self, stage: Stage, hiding: list[int], count: int) -> _Records:
        """Each partition keeps its own order. Among equal timestamps, the earlier span comes first."""
        async with AsyncExitStack() as stack:
            sources = {one.partition: await stack.enter_async_context(aclosing(self._in(one, count))) for one in stage}
            heads = {index: head for index in sources if (head := await anext(sources[index], None)) is not None}
            if len(heads) > 1:
                self._late_writes.report(self._topic, list(heads), max([one.timestamp_ms for one in heads.values()]))

            while heads and heads.keys() >= set(hiding):  # or the next one may be hidden
                index = min(heads, key=lambda one: heads[one].timestamp_ms)
                yield index, heads[index]
                if (head := await anext(sources[index], None)) is None:
                    del heads[index]
                else:
                    heads[index] = head

    async def _rest_of(self, stage: Stage, start: Place, hiding: list[int]) -> Stage | None:
        """What is left of a stage from a place on; None if only merging all of it can tell."""
        (own,) = [span._replace(start=start.offset) for span in stage if span.partition == start.partition]
        if len(stage) == 1:
            return [own]
        first = await self._first_in(own)
        if first is None or first.offset != start.offset:  # it is gone, so the others may or may not have been read
            return [own if span.partition == own.partition else span for span in stage]
        if not hiding and await self._follows_others(stage, own.partition, first):
            return [own]
        return None

    async def _follows_others(self, stage: Stage, index: int, record: BatchRecord) -> bool:
        """Whether a record is dated later than all in the other partitions of its stage."""
        return all([await self._latest_ms(span) < record.timestamp_ms for span in stage if span.partition != index])

    async def _latest_ms(self, span: Span) -> float:
        latest_ms = float("-inf")
        async for record in self._in(span, HTTP_READ_COUNT_MAX):
            latest_ms = max(latest_ms, record.timestamp_ms)
        return latest_ms

    async def _first_in(self, span: Span) -> BatchRecord | None:
        async with aclosing(self._in(span, 1)) as records:
            return await anext(records, None)

    async def _in(self, span: Span, count: int) -> AsyncGenerator[BatchRecord]:
        """A page at a time, so that no scan is held open while another partition is read."""
        index = span.partition
        offset = span.start
        while offset < min(span.end, self._exhausted.get(index, span.end)):
            page = await self._history.page(Place(index, offset), index, count, READ_SIZE)
            if page.next is None and not page.records:
                self._exhausted[index] = offset
            for record in page.records.get(index, ()):
                if record.offset < span.end:
                    yield record
            offset = span.end if page.next is None else page.next.offset


async def _page_of(records: _Records, count_left: int, size_left: int) -> OrderedPage:
    runs: list[tuple[int, list[BatchRecord]]] = []
    async with aclosing(records):
        async for index, record in records:
            if count_left <= 0 or size_left <= 0:
                return OrderedPage(runs, Place(index, record.offset))
            if not runs or runs[-1][0] != index:
                runs.append((index, []))
            runs[-1][1].append(record)
            count_left -= 1
            size_left -= size_of(record)
    return OrderedPage(runs, None)
