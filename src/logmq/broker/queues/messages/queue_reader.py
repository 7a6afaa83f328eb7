"""The one reader of a queue's messages, which are in its topic or, if they are old, in its bundles.

A message counts as deleted only if the log says so, and no bundle can have a copy. Messages may be copied and deleted
while they are being read, so a read that misses any is repeated if the partition's bundles have changed meanwhile.

The stored state may lack the latest bundles: after a crash, a restore, or a loss of the state. So before the reader of
a loaded queue takes any message for deleted, it reads the bundles from `QueueState.bundles_end` on.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Callable
from itertools import groupby
from typing import NamedTuple

from logmq.broker.queue_topics import bundles_topic
from logmq.broker.queues.messages.bundle import Section
from logmq.broker.queues.messages.bundle_cache import BundleCache, LoadedBundle, read_bundle
from logmq.broker.queues.messages.reading import JobReader
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.messages.window import Window
from logmq.broker.queues.state.bundle_places import BundlePlaces, place_from, places_in
from logmq.broker.queues.state.changes import BundlesNoted, Change, MessagesCopied
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import BundlePlace, Range
from logmq.broker.topic_logs import TopicLogs
from logmq.broker.topics import may_have_had_id
from logmq.errors import Damaged, OffsetOutOfRange, PartitionUnreadable
from logmq.model import TopicMetadata, TopicPartition
from logmq.wire.jobs import records_of


class Merged(NamedTuple):
    """The messages of a range of offsets, which are all from the log or all from one bundle."""

    span: Range
    window: Window | None
    """None if the range has no messages. The window may have more messages than `span`, and those do not count."""
    is_copy: bool = False
    contradicts_copies: bool = False
    """Whether the log has other messages than a bundle at the same offsets, as after its files were replaced."""


class QueueReader:
    """Reads the messages of one queue. For other topics, it does what the broker's reader does. Not thread-safe."""

    def __init__(
        self,
        state: QueueState,
        apply: Callable[[Change], None],
        logs: TopicLogs,
        reader: JobReader,
        cache: BundleCache,
    ) -> None:
        """`apply` stores the places of the bundles that the state lacks."""
        self.bundles_partition = TopicPartition(bundles_topic(state.group, state.topic), 0)
        self.knows_all_bundles = self.bundles_partition.topic not in logs.topics.by_name
        """Whether the state has the place of every bundle that may be needed. See `find_bundles`."""

        # These concern only logs.
        self.idle_turns = reader.idle_turns
        self.gaps = reader.gaps
        self.read = reader.read
        self.select_cached = reader.select_cached
        self.cached_header = reader.cached_header
        self.keep = reader.keep

        self._state = state
        self._apply = apply
        self._logs = logs
        self._reader = reader
        self._cache = cache
        self._finding = asyncio.Lock()

    # -- what the state says -------------------------------------------------------------------------------------------

    def may_have_copies(self, index: int, offset: int) -> bool:
        """Whether any message of a partition from this offset on may be in a bundle."""
        places = self._places(index)
        return not self.knows_all_bundles or (bool(places) and offset < places[-1].end)

    def first_kept(self, index: int, log_start: int) -> int:
        """The offset before which a partition's messages are deleted for certain, if its log starts at `log_start`."""
        if not self.knows_all_bundles:
            return 0
        places = self._places(index)
        return min(log_start, places[0].start) if places else log_start

    def _places(self, index: int) -> BundlePlaces:
        jobs = self._state.partitions.get(index)
        return () if jobs is None else jobs.bundles

    # -- finding the bundles that the state lacks ----------------------------------------------------------------------

    async def find_bundles(self) -> None:
        """Enter the bundles that the state lacks, unless that has been done. Raises: Unavailable.

        If some of them are unreadable, `knows_all_bundles` stays False, and the next call tries again.
        """
        if self.knows_all_bundles:
            return
        async with self._finding:
            try:
                if not self.knows_all_bundles and self.bundles_partition.topic in self._logs.topics.by_name:
                    await self._read_unknown_bundles()
            except Damaged, PartitionUnreadable:
                return
            self.knows_all_bundles = True

    async def _read_unknown_bundles(self) -> None:
        """Enter the bundles from `bundles_end` on in their order. Each has had all that was needed in its range."""
        state = self._state
        topic = self._logs.topics.get(state.topic)
        await self._logs.refresh_bounds([self.bundles_partition])
        bounds = self._logs.records.bounds(self.bundles_partition)

        for offset in range(max(state.bundles_end, bounds.log_start_offset), bounds.high_watermark):
            loaded = await read_bundle(self._logs, self.bundles_partition, offset)
            if may_have_had_id(topic, loaded.bundle.topic_id):  # otherwise it is left from an earlier topic
                self._replace(loaded.bundle.partition, loaded.place, [loaded.place])
            self._apply(BundlesNoted(state.number, offset + 1, state.outdated_bundles_end))
            await asyncio.sleep(0)

        # Only a later state can have let retention delete a bundle. Its jobs had finished, or have newer bundles.
        for index in list(state.partitions):
            for place in self._places(index):
                if place.offset < bounds.log_start_offset:
                    self._replace(index, place, [])

    def _replace(self, index: int, place: BundlePlace, new: list[BundlePlace]) -> None:
        """Store that the range of a place has these bundles."""
        copied_end = self._state.partitions[index].copied_end
        self._apply(MessagesCopied(self._state.number, index, Range(place.start, place.end), new, copied_end))

    # -- reading messages by their offsets -----------------------------------------------------------------------------

    async def select(
        self, topic: TopicMetadata, index: int, offsets: list[int], size_max: int, *, needs_one: bool = True
    ) -> Selection:
        """Read the messages at ascending offsets, up to `size_max` bytes. Raises: UnknownTopic, Unavailable.

        With `needs_one`, the first message is included even if it is larger than that.
        """
        jobs = self._state.partitions.get(index)
        if jobs is None or not jobs.bundles:  # the usual case, in fewer steps
            selection = await self._reader.select(topic, index, offsets, size_max, needs_one=needs_one)
            if not selection.missing or not self.may_have_copies(index, selection.missing[0]):
                return selection
        return await self.select_into(Selection(size_max, needs_one), topic, index, offsets)

    async def select_into(
        self, selection: Selection, topic: TopicMetadata, index: int, offsets: list[int]
    ) -> Selection:
        """Add the messages at ascending offsets to an empty selection until it is full, and return the selection.

        Offsets without a readable message go to `missing`. Raises: as `select`.
        """
        if topic.name != self._state.topic:
            return await self._reader.select_into(selection, topic, index, offsets)

        while True:
            places = self._places(index)
            if places:
                await self._select_with_copies(selection, topic, index, offsets, places)
            else:
                await self._reader.select_into(selection, topic, index, offsets)
            if not selection.missing:
                return selection

            await self.find_bundles()
            if self._places(index) is places:
                break
            selection.clear()

        if not self.knows_all_bundles:
            selection.unproven.update(selection.missing)
        return selection

    async def _select_with_copies(
        self, into: Selection, topic: TopicMetadata, index: int, offsets: list[int], places: BundlePlaces
    ) -> None:
        """Add messages to an empty selection: from their bundles if they have any, and otherwise from the log."""
        while not into.is_full and (first := len(into.found) + len(into.missing)) < len(offsets):
            place = place_from(places, offsets[first])
            if place is None or offsets[first] < place.start:
                stop = bisect_left(offsets, NEVER if place is None else place.start, first)
                await self._reader.select_into(into, topic, index, offsets[first:stop])
                continue

            in_place = offsets[first : bisect_left(offsets, place.end, first)]
            loaded = await self._load(place)
            if loaded is not None:
                await self._select_from_section(into, topic, index, in_place, loaded)
                continue

            missing_count = len(into.missing)
            await self._reader.select_into(into, topic, index, in_place)  # the log may still have them
            if missing := into.missing[missing_count:]:
                into.unproven.update(missing)
                into.damaged.append(Range(place.start, place.end))

    async def _select_from_section(
        self, into: Selection, topic: TopicMetadata, index: int, offsets: list[int], loaded: LoadedBundle
    ) -> None:
        """Add the first of some messages in a bundle's range to a selection, as far as one section reaches."""
        section = loaded.bundle.sections[loaded.bundle.section_from(offsets[0])]
        reached = offsets[: bisect_left(offsets, section.offsets[-1] + 1)]
        copied = set(section.offsets_in(Range(reached[0], reached[-1] + 1)))

        for is_copied, group in groupby(reached, copied.__contains__):
            some = list(group)
            done_count = len(into.found) + len(into.missing)
            missing_count = len(into.missing)
            if is_copied:
                await loaded.window_on(section, topic).select(some, into)
                into.unproven.update(into.missing[missing_count:])
            else:  # these jobs were finished or buried when the bundle was written, which says nothing about the log
                await self._reader.select_into(into, topic, index, some)
            if into.is_full or len(into.found) + len(into.missing) < done_count + len(some):
                return

    async def _load(self, place: BundlePlace) -> LoadedBundle | None:
        return await self._cache.load(self._logs, self.bundles_partition, place)

    async def _require(self, index: int, place: BundlePlace) -> LoadedBundle:
        """The bundle at a place. Raises: Damaged, with the range of the bundle's messages; Unavailable."""
        loaded = await self._load(place)
        if loaded is None:
            partition = str(TopicPartition(self._state.topic, index))
            raise Damaged(partition, place.start, place.end, f"in its copy in {self.bundles_partition.topic}")
        return loaded

    # -- asking the bundles --------------------------------------------------------------------------------------------

    async def copied_offsets(self, index: int, span: Range) -> set[int]:
        """The offsets in a range whose messages are in readable bundles. Raises: Unavailable."""
        copied = set[int]()
        for place in places_in(self._places(index), span):
            if (loaded := await self._load(place)) is not None:
                both = Range(max(span.start, place.start), min(span.end, place.end))
                copied.update(*[section.offsets_in(both) for section in loaded.bundle.sections])
        return copied

    async def offsets_at(self, index: int, place: BundlePlace) -> list[int]:
        """The offsets of the copies at a place. Raises: Damaged, Unavailable."""
        sections = (await self._require(index, place)).bundle.sections
        return [offset for section in sections for offset in section.offsets_in(Range(place.start, place.end))]

    async def has_copies_before(self, place: BundlePlace, offset: int) -> bool:
        """Whether a bundle may have messages before an offset, even outside its place. Raises: Unavailable."""
        loaded = await self._load(place)
        return loaded is None or loaded.place.start < offset

    async def aborted_copies(self, index: int, offsets: list[int]) -> list[int]:
        """Find the copies of aborted transactions among these ascending offsets. Raises: Unavailable."""
        aborted = set[int]()
        while offsets:
            places = self._places(index)
            for place in places_in(places, Range(offsets[0], offsets[-1] + 1)):
                in_place = offsets[bisect_left(offsets, place.start) : bisect_left(offsets, place.end)]
                if in_place and (loaded := await self._load(place)) is not None:
                    aborted.update(set(loaded.bundle.aborted).intersection(in_place))
            if self._places(index) is places:
                break
        return sorted(aborted)

    async def try_to_read(self, topic: TopicMetadata, index: int, span: Range) -> None:
        """Check whether a range that was damaged can be read again. Raises: Damaged, OffsetOutOfRange, Unavailable."""
        await self.find_bundles()
        for place in places_in(self._places(index), span):
            await self._require(index, place)
        try:
            # With a size limit of 1 byte, this reads as little as it can.
            await self.read(topic, index, span.start, 1, uncommitted=True)
        except OffsetOutOfRange as error:
            is_among_copies = self.first_kept(index, error.log_start_offset) <= span.start < error.log_start_offset
            if not (self.knows_all_bundles and is_among_copies):
                raise

    # -- reading all messages in order ---------------------------------------------------------------------------------

    async def read_merged(
        self, topic: TopicMetadata, index: int, span: Range, size_max: int, *, uncommitted: bool
    ) -> Merged:
        """Read the first messages of a range from the log, or from a bundle if the log no longer has them.

        Raises: Damaged, Unavailable; OffsetOutOfRange, if the range begins after the last copy, and before the log.
        """
        await self.find_bundles()
        while True:
            places = self._places(index)
            try:
                found = await self._read_merged(topic, index, span, size_max, uncommitted=uncommitted)
            except Damaged, OffsetOutOfRange:
                if self._places(index) is places:
                    raise
            else:
                if self._places(index) is places:
                    return found

    async def _read_merged(
        self, topic: TopicMetadata, index: int, span: Range, size_max: int, *, uncommitted: bool
    ) -> Merged:
        """Make one attempt at `read_merged`, whose result counts only if the bundles have not changed meanwhile."""
        start = span.start
        copies, end = await self._copies_from(topic, index, span)
        try:
            window = await self.read(topic, index, start, size_max, uncommitted=uncommitted)
        except OffsetOutOfRange as error:
            log_start = error.log_start_offset
            if start < log_start and not self.knows_all_bundles:
                raise Damaged(str(TopicPartition(topic.name, index)), start, log_start) from None
            if start >= log_start or not self.may_have_copies(index, start):
                raise
            return Merged(Range(start, min(end, log_start)), None if copies is None else copies.window, is_copy=True)

        end = max(start, min(end, window.chunk.next_offset))
        if copies is None:
            return Merged(Range(start, end), window)

        # Compaction may have removed some of the copied messages from the log.
        in_log = Selection(NEVER)
        await window.select(copies.section.offsets_in(Range(start, end)), in_log)
        if in_log.missing and in_log.missing[0] == start:
            return Merged(Range(start, start + 1), copies.window, is_copy=True)

        in_bundle = Selection(NEVER)
        await copies.window.select(in_log.found, in_bundle)
        contradicts_copies = _contents_of(in_log) != _contents_of(in_bundle)
        return Merged(Range(start, min([end, *in_log.missing])), window, contradicts_copies=contradicts_copies)

    async def _copies_from(self, topic: TopicMetadata, index: int, span: Range) -> tuple[_Copies | None, int]:
        """The section with the first copies in a range, if the range begins at their place, and how far that holds.

        No other section has a message before the offset that is returned. Raises: Damaged, Unavailable.
        """
        place = place_from(self._places(index), span.start)
        if place is None:
            return None, span.end
        if span.start < place.start:
            return None, min(span.end, place.start)

        loaded = await self._require(index, place)
        section = loaded.bundle.sections[loaded.bundle.section_from(span.start)]
        return _Copies(section, loaded.window_on(section, topic)), min(span.end, place.end, section.offsets[-1] + 1)


def _contents_of(messages: Selection) -> list[tuple[object, ...]]:
    """The keys, values and headers of some messages. Times are left out, since a plain topic only estimates them."""
    return [(one.key, one.value, one.headers) for one in records_of(messages.data())]


class _Copies(NamedTuple):
    """A section of a bundle, and a window on it."""

    section: Section
    window: Window
