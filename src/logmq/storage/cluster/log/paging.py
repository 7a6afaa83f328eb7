"""Changing the index of a log (pages.py): moving extents from its tail into pages, and replacing extents.

A change writes new copies of the pages from the root down to the extents concerned, and shares all others with the
previous tree. It may be interrupted at any time: the previous tree remains valid until a checkpoint names the new root.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from logmq.limits import CLUSTER_PAGE_ENTRIES, CLUSTER_TAIL_EXTENTS
from logmq.records.checksum import crc32c
from logmq.storage.cluster.formats import SEGMENTS, Entry, Extent, Page, PagedIndex, Totals, encode_page
from logmq.storage.cluster.log.lane import Lane, LaneLog, is_shared, with_spans
from logmq.storage.cluster.log.names import ObjectWriter
from logmq.storage.cluster.log.pages import Pages, entries_from
from logmq.storage.cluster.services.parallel import for_each


class Paging:
    """Writes pages. All methods but `measure` need the lock of checkpoints. Raises: NotLeader, Unavailable."""

    def __init__(self, pages: Pages, writer: ObjectWriter) -> None:
        self.pages = pages
        self._writer = writer

    async def shorten_tails(self, lanes: Iterable[Lane]) -> None:
        """Move extents into pages, in each log that has enough which will stay where they are."""
        logs = {
            log_id: log
            for lane in lanes
            for log_id, log in lane.logs.items()
            if len(log.extents) > CLUSTER_TAIL_EXTENTS
        }
        await for_each(logs, lambda log_id: self._shorten_tail(log_id, logs[log_id]))

    async def _shorten_tail(self, log_id: int, log: LaneLog) -> None:
        run = _lasting_extents(log)
        if len(run) < CLUSTER_TAIL_EXTENTS:
            return
        partly_unused = log.partly_unused()
        unerased = [extent for extent in run if is_shared(extent) or extent.object in partly_unused]
        await self._splice(log_id, log, run, run, [*log.unerased, *unerased])

    async def replace(self, log_id: int, log: LaneLog, run: Sequence[Extent], moved: Sequence[Extent]) -> bool:
        """Replace a run of extents by others with the same offsets, in the tail of the index or in its pages.

        Returns False if some of the extents have been trimmed, or if a page cannot be read.
        """
        if run[0].next_offset <= log.start_offset:
            return False
        if not log.is_paged(run[0].first_offset):
            return log.replace(run, moved)
        replaced = range(run[0].first_offset, run[-1].next_offset)
        unerased = [extent for extent in log.unerased if extent.first_offset not in replaced]
        try:
            await self._splice(log_id, log, run, with_spans(moved), unerased)
        except _UnreadablePage:
            return False
        return True

    async def _splice(
        self, log_id: int, log: LaneLog, run: Sequence[Extent], new: Sequence[Extent], unerased: list[Extent]
    ) -> None:
        date_changes = log.date_changes
        root = await _Splice(self.pages, self._writer, log_id, log, run).new_root(new)
        paged = None if root is None else PagedIndex(root, root.totals, None, unerased, date_changes)
        if paged is not None:
            paged = await self._measured(paged, log.start_offset)
        log.set_paged(paged, tail_from=run[-1].next_offset)

    async def measure(self, log: LaneLog) -> None:
        """Bring the log's size and first extent up to date, if a trim has ended within its pages."""
        paged = log.paged
        if paged is not None and paged.first is None:
            measured = await self._measured(paged, log.start_offset)
            if log.paged is paged:
                log.set_paged(measured)

    async def _measured(self, paged: PagedIndex, start_offset: int) -> PagedIndex:
        entries: list[Entry] = []
        # Opening pages only until the first extent is found reads one page of each level.
        async for entry in self.pages.walk(LaneLog(start_offset, paged=paged), opens=lambda _: not entries):
            entries.append(entry)
        first = entries[0] if entries and isinstance(entries[0], Extent) else None
        return replace(paged, totals=totals_of(entries), first=first)


class _UnreadablePage(Exception):
    """A page that has to be rewritten is missing or damaged."""


class _Splice:
    """Writes a tree that has other extents for the offsets of a run, which may lie at or beyond the tree's end."""

    def __init__(self, pages: Pages, writer: ObjectWriter, log_id: int, log: LaneLog, run: Sequence[Extent]) -> None:
        self._pages = pages
        self._writer = writer
        self._log_id = log_id
        self._paged = log.paged
        self._start_offset = log.start_offset
        self._date_changes = log.date_changes
        self._first_offset = run[0].first_offset
        self._next_offset = run[-1].next_offset

    async def new_root(self, new: Sequence[Extent]) -> Page | None:
        """The root of the tree with these extents in place of the run; None if it is empty."""
        if self._paged is None:
            top = await self._write(new)
        else:
            top = await self._rewrite(self._paged.root, new)
        while len(top) > 1:
            top = await self._write(top)
        return top[0] if top else None

    async def _rewrite(self, page: Page, new: Sequence[Extent]) -> list[Page]:
        """The pages of the same level that take the place of `page`."""
        is_append = page.next_offset <= self._first_offset
        stored = await self._pages.read(page, self._date_changes)
        if stored is None and is_append:
            # The page may be restored one day, so it stays, and the log goes on beside it.
            beside = await self._write(new)
            for _ in range(page.level):
                beside = await self._write(beside)
            return [page, *beside]
        if stored is None:
            raise _UnreadablePage

        entries = entries_from(stored, self._start_offset)
        before = [entry for entry in entries if entry.next_offset <= self._first_offset]
        after = [entry for entry in entries if entry.first_offset >= self._next_offset]
        if not page.level:
            return await self._write([*before, *new, *after])

        if is_append:
            before.pop()
        rewritten: list[Page] = []
        for child in entries[len(before) : len(entries) - len(after)]:
            assert isinstance(child, Page)
            rewritten += await self._rewrite(child, new)
            new = ()  # the first child takes them all
        assert not new, "the run is neither in the tree nor at its end"
        return await self._write([*before, *rewritten, *after])

    async def _write(self, entries: Sequence[Entry]) -> list[Page]:
        pages: list[Page] = []
        for start in range(0, len(entries), CLUSTER_PAGE_ENTRIES):
            some = entries[start : start + CLUSTER_PAGE_ENTRIES]
            name = self._writer.page_name(self._log_id, some[0].first_offset, some[-1].next_offset)
            data = encode_page(some)
            await self._writer.put(name, data)
            self._pages.keep(name, some)
            pages.append(page_of(some, name, data, len(self._date_changes)))
        return pages


def page_of(entries: Sequence[Entry], name: str, data: bytes, date_change_count: int) -> Page:
    """The entry for the object `name`, which holds these entries encoded as `data`."""
    return Page(
        first_offset=entries[0].first_offset,
        next_offset=entries[-1].next_offset,
        object=name,
        object_size=len(data),
        crc=crc32c(data),
        level=entries[0].level + 1 if isinstance(entries[0], Page) else 0,
        earliest_ms=min([entry.earliest_ms for entry in entries]),
        timestamp_ms=max([entry.timestamp_ms for entry in entries]),
        totals=totals_of(entries),
        date_change_count=date_change_count,
    )


def totals_of(entries: Iterable[Entry]) -> Totals:
    """The sums over these entries and all below them."""
    size = extent_count = gap_count = object_count = 0
    for entry in entries:
        size += entry.size
        if isinstance(entry, Page):
            extent_count += entry.totals.extent_count
            gap_count += entry.totals.gap_count
            object_count += entry.totals.object_count + 1
        else:
            extent_count += 1
            gap_count += not entry.size
            object_count += not entry.position and entry.object.startswith(SEGMENTS)
    return Totals(size, extent_count, gap_count, object_count)


def _lasting_extents(log: LaneLog) -> list[Extent]:
    """The first extents of the tail, up to those that merging or erasure will soon move. No segment is divided."""
    count = 0
    for number, extent in enumerate(log.extents):
        if is_shared(extent) and extent.next_offset > log.erasure_end:
            break
        if extent.span is None or extent.first_offset == extent.span[0]:
            count = number  # the last segment stays in the tail, as erasure may add to it
    return log.extents[:count]
