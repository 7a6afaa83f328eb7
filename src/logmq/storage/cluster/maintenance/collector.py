"""The garbage collection that brokers run, whose work follows what has changed. garbage.py says why it is safe.

It lists `wal/`, `packs/` and `checkpoints/`, which hold only recent objects. Segments and pages are too many for that,
so it looks at those that may have become garbage:

    a segment or page that         is found in                         which is deleted
    no checkpoint ever reached     a block with a marker (log/names.py)    when no more objects can come into the block
    a checkpoint once reached      that checkpoint, once superseded    after all that only it reaches

An object is always deleted before whatever leads to it, so a collection can stop anywhere, and any broker can continue.
What a collector remembers only saves it work. Segments of format 2 are in no block, so all segments are listed for as
long as a checkpoint of that format exists.
"""

from bisect import insort
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from logmq.limits import CLUSTER_COLLECTED_MAX, CLUSTER_MARKER_GRACE_S
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import (
    CHECKPOINTS,
    OLDEST_FORMAT,
    PACKS,
    SEGMENTS,
    UNSWEPT,
    WAL,
    Entry,
    Extent,
    LanesCheckpoint,
    MalformedObject,
    Page,
)
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.names import Place, block_of, place_of
from logmq.storage.cluster.log.pages import Pages, entries_from
from logmq.storage.cluster.maintenance import garbage
from logmq.storage.cluster.maintenance.garbage import Survey, UnknownNeeds
from logmq.storage.cluster.services.parallel import for_each
from logmq.storage.cluster.services.services import KVStore, ObjectMissing, Objects


@dataclass(slots=True)
class _Block:
    """What a collector remembers of a block with a marker."""

    needed: set[str] = field(default_factory=set)
    """Objects that a checkpoint has reached, and through which they will be found again."""
    closed_s: float | None = None
    """When it was first seen that nothing more can be committed in it."""


class Collector:
    """Deletes garbage, one collection at a time."""

    def __init__(self, kv: KVStore, objects: Objects, pages: Pages, clock: Clock) -> None:
        self.deleted_count = 0
        self.has_more = False
        """Whether the last collection stopped at its limit, so that the next should follow soon."""
        self._kv = kv
        self._objects = objects
        self._pages = pages
        self._clock = clock
        self._blocks: dict[str, _Block] = {}
        self._compared: dict[str, set[int]] = {}
        """The lanes of each checkpoint that lead to no more garbage."""

    async def collect(self) -> bool:
        """Delete garbage; returns False if some may be left. Raises: ServiceTimeout, ForeignObjects."""
        self.has_more = False
        survey = await garbage.survey(self._kv, self._objects, self._pages, (WAL, PACKS, CHECKPOINTS, UNSWEPT))
        if survey is None:
            return False
        await self._delete(survey.unnamed(WAL) + survey.unnamed(PACKS))
        are_checkpoints_swept = await self._sweep_checkpoints(survey)
        if self.has_more:
            return False  # blocks come last, as their unneeded pages may still lead to older garbage
        return await self._sweep_blocks(survey) and are_checkpoints_swept

    async def _sweep_blocks(self, survey: Survey) -> bool:
        self._blocks = {marker: self._blocks.get(marker, _Block()) for marker in survey.listed[UNSWEPT]}
        undecided: list[str] = []

        async def sweep(marker: str) -> None:
            try:
                await self._sweep_block(survey, marker)
            except UnknownNeeds:
                undecided.append(marker)

        await for_each(self._blocks, sweep)
        return not undecided

    async def _sweep_block(self, survey: Survey, marker: str) -> None:
        block = self._blocks[marker]
        found: list[str] = []
        for name in await self._objects.names(block_of(marker)):
            place = place_of(name)
            if place is None or name in block.needed or not survey.is_over(name):
                continue
            if await survey.needs(name, place):
                block.needed.add(name)
            else:
                found.append(name)
        await self._delete(found)

        if survey.is_over(marker):
            if block.closed_s is None:
                block.closed_s = self._clock.monotonic()
            if self._clock.monotonic() >= block.closed_s + CLUSTER_MARKER_GRACE_S:
                await self._objects.delete([marker])

    async def _sweep_checkpoints(self, survey: Survey) -> bool:
        headers = await _headers(survey)
        self._compared = {name: self._compared.get(name, set()) for name in headers}
        unfinished = await self._compare_all(survey, headers)

        older = {name for name, header in headers.items() if header.format == OLDEST_FORMAT}
        if older:
            segments = await garbage.find(self._kv, self._objects, kinds=(SEGMENTS,))
            if segments is None:
                unfinished |= older
            else:
                await self._delete(segments)

        await self._delete([name for name in survey.unnamed(CHECKPOINTS) if name not in unfinished])
        return not unfinished

    async def _compare_all(self, survey: Survey, headers: Mapping[str, LanesCheckpoint]) -> set[str]:
        """Compare the superseded lanes with the current ones; returns the checkpoints that may still lead to garbage.

        Each lane's oldest state comes first. A later one has the same pages, but ignores more of them as trimmed.
        """
        waiting: defaultdict[int, list[tuple[int, str]]] = defaultdict(list)
        for name, header in headers.items():
            for one in header.lanes:
                is_new = header.format > OLDEST_FORMAT and one.lane not in self._compared[name]
                if is_new and survey.is_superseded(name, one):
                    insort(waiting[one.lane], (one.term, name))

        unfinished: set[str] = set()
        while any(waiting.values()):
            oldest: defaultdict[str, set[int]] = defaultdict(set)
            for lane, states in waiting.items():
                if states:
                    _, name = states.pop(0)
                    oldest[name].add(lane)
            for name, lanes in oldest.items():
                if self.has_more or not await self._compare(survey, name, lanes):
                    unfinished.add(name)
        return unfinished

    async def _compare(self, survey: Survey, name: str, lanes: set[int]) -> bool:
        """Delete what only these superseded lanes of a checkpoint reach; returns False if some of it is left."""
        try:
            logs = await survey.checkpoints.logs(name, lanes)
        except ObjectMissing, MalformedObject:
            return True  # it leads nowhere any more
        comparison = _Comparison(survey, self._pages, logs)
        await for_each(logs, comparison.add)
        for height in sorted(comparison.found):
            await self._delete(sorted(comparison.found[height]))
        self.has_more = comparison.is_at_limit
        if comparison.is_at_limit or comparison.has_doubts:
            return False
        self._compared[name] |= lanes
        return True

    async def _delete(self, names: Sequence[str]) -> None:
        if names:
            await self._objects.delete(names)
            self._pages.forget(names)
            self.deleted_count += len(names)


async def _headers(survey: Survey) -> dict[str, LanesCheckpoint]:
    """The headers of all checkpoints that can be read."""
    headers: dict[str, LanesCheckpoint] = {}
    for name in survey.listed[CHECKPOINTS]:
        try:
            headers[name] = await survey.checkpoints.header(name)
        except ObjectMissing, MalformedObject:
            continue
    return headers


class _Comparison:
    """Finds what logs of a superseded checkpoint reach and no longer need. Pages that are unchanged are not read."""

    def __init__(self, survey: Survey, pages: Pages, logs: Mapping[int, LaneLog]) -> None:
        self.found: defaultdict[int, set[str]] = defaultdict(set)
        """Garbage by its height in the tree, which is 0 for segments."""
        self.has_doubts = False
        self._survey = survey
        self._pages = pages
        self._logs = logs
        self._entry_count = 0
        """Entries of the pages in `found`. The next collection does not see them again, so each makes progress."""

    @property
    def is_at_limit(self) -> bool:
        """Whether enough was found for one collection."""
        return self._entry_count >= CLUSTER_COLLECTED_MAX

    async def add(self, log_id: int) -> None:
        """Look at one log."""
        try:
            await self._visit(log_id, self._logs[log_id].entries())
        except UnknownNeeds:
            self.has_doubts = True

    async def _visit(self, log_id: int, entries: Sequence[Entry]) -> None:
        for entry in entries_from(entries, self._logs[log_id].start_offset):
            if isinstance(entry, Extent):
                await self._visit_extent(log_id, entry)
            elif not self.is_at_limit:
                await self._visit_page(log_id, entry)

    async def _visit_extent(self, log_id: int, extent: Extent) -> None:
        place = Place(log_id, *extent.segment_offsets)
        if extent.object.startswith(SEGMENTS) and not await self._survey.needs(extent.object, place):
            self.found[0].add(extent.object)

    async def _visit_page(self, log_id: int, page: Page) -> None:
        if await self._survey.needs(page.object, Place(log_id, page.first_offset, page.next_offset)):
            start_offset = (await self._survey.log(log_id)).start_offset
            if start_offset > max(page.first_offset, self._logs[log_id].start_offset):  # trimmed within this page
                entries = await self._pages.read(page)
                if entries is None:
                    raise UnknownNeeds
                await self._visit(log_id, [entry for entry in entries if entry.first_offset < start_offset])
            return
        entries = await self._pages.read(page) or ()  # an earlier collection may have deleted it
        await self._visit(log_id, entries)
        if not page.level or not self.is_at_limit:  # else it still leads to pages that were not visited
            self.found[page.level + 1].add(page.object)
            self._entry_count += len(entries)
