"""Reading the index of a log: a tree of pages in the object store, followed by a short tail of extents in memory.

                        root                        in the checkpoint: a `Page`, which sums up all below it
              page               page               level 1: lists of pages
        page    page    page    page    page        level 0: lists of extents
        eeee    eeee    eeee    eeee    ee    eee   the last extents are the tail, which is in the checkpoint too

A page is never changed (paging.py), not even by a trim. Entries that end at or before the log's start offset are
ignored, and their objects may be gone.
"""

import asyncio
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence

from logmq.config import Config
from logmq.errors import LogMQError
from logmq.limits import CLUSTER_PAGE_CACHE_ENTRIES
from logmq.runtime.background import shielded
from logmq.runtime.pacing import Backoff
from logmq.storage.cluster.formats import DateChange, Entry, Extent, MalformedObject, Page, decode_page
from logmq.storage.cluster.log.lane import LaneLog, redated
from logmq.storage.cluster.services.services import RETRY_MAX_S, RETRY_S, ObjectMissing, Objects, ServiceTimeout

type Opens = Callable[[Page], bool]


class Pages:
    """Reads pages, and caches the most recently used. Concurrent reads of a page share one request."""

    def __init__(self, objects: Objects, config: Config | None = None, *, caches: bool = True) -> None:
        """A user that reads each page only once turns `caches` off."""
        self.entry_count = 0
        """Entries in the cache."""
        self.failure: LogMQError | None = None
        """Once set, a read without an answer raises this instead of being retried."""
        self._objects = objects
        self._caches = caches
        self._entries_max = (config or Config()).scaled(CLUSTER_PAGE_CACHE_ENTRIES)
        self._cached: OrderedDict[str, Sequence[Entry]] = OrderedDict()
        self._fetching: dict[str, asyncio.Task[Sequence[Entry] | None]] = {}

    async def read(self, page: Page, date_changes: Sequence[DateChange] = ()) -> Sequence[Entry] | None:
        """The entries of a page, with times by today's date; None if it is missing or damaged, which is not cached."""
        entries = self._cached.get(page.object)
        if entries is None:
            entries = await shielded(self._begin(page))
        else:
            self._cached.move_to_end(page.object)
        if entries is not None:
            for change in date_changes[page.date_change_count :]:
                entries = [redated(entry, change) for entry in entries]
        return entries

    def _begin(self, page: Page) -> asyncio.Task[Sequence[Entry] | None]:
        """Return the task that downloads a page, and start that task unless it is already running."""
        task = self._fetching.get(page.object)
        if task is None:
            task = self._fetching[page.object] = asyncio.create_task(self._fetch(page))
            task.add_done_callback(lambda done: done.cancelled() or done.exception())  # waiters see the error
            task.add_done_callback(lambda _: self._fetching.pop(page.object))
        return task

    async def _fetch(self, page: Page) -> Sequence[Entry] | None:
        """Download and decode a page, and retry after timeouts. Returns None if the page is missing or damaged."""
        backoff = Backoff(RETRY_S, RETRY_MAX_S)
        while True:
            try:
                entries = decode_page(await self._objects.get(page.object, 0, page.object_size), page)
            except ObjectMissing, MalformedObject:
                return None
            except ServiceTimeout:
                if self.failure is not None:
                    raise self.failure from None
                await asyncio.sleep(backoff.next_pause_s())
            else:
                if self._caches:
                    self.keep(page.object, entries)
                return entries

    def keep(self, name: str, entries: Sequence[Entry]) -> None:
        """Add a page to the cache."""
        self.forget([name])
        self._cached[name] = entries
        self.entry_count += len(entries)
        while self.entry_count > self._entries_max:
            self.forget([next(iter(self._cached))])

    def forget(self, names: Iterable[str]) -> None:
        """Remove pages from the cache."""
        for name in names:
            self.entry_count -= len(self._cached.pop(name, ()))

    def walk(self, log: LaneLog, offset: int = 0, opens: Opens = lambda _: True) -> Walk:
        """The entries of a log as it is now, in order, from the one with the first record at or after `offset`.

        A page is replaced by its entries if `opens` says so and it can be read. Otherwise it is yielded itself.
        """
        return Walk(self, log, max(offset, log.start_offset), opens)

    async def extents(self, log: LaneLog, offset: int, *, size: int = 0, count: int = 1) -> list[Extent]:
        """The extents from `offset` on, until there are at least `size` bytes and `count` of them.

        A page that cannot be read ends the list, as an extent that has the page's name and offsets but no bytes.
        """
        found: list[Extent] = []
        async for entry in self.walk(log, offset):
            if isinstance(entry, Page):
                return [*found, placeholder(entry, log)]
            found.append(entry)
            size -= entry.size
            if size <= 0 and len(found) >= count:
                break
        return found

    async def visit_objects(self, log: LaneLog, visit: Callable[[str], None]) -> None:
        """Call `visit` with each object that a log needs. Raises: MalformedObject: a page cannot be read."""

        def opens(page: Page) -> bool:
            visit(page.object)
            return True

        async for entry in self.walk(log, opens=opens):
            if isinstance(entry, Page):
                raise MalformedObject(f"the index page {entry.object} cannot be read")
            if entry.size:
                visit(entry.object)

    async def find_timestamp(self, log: LaneLog, timestamp_ms: int) -> int:
        """The first offset of the first extent with this time or a later one; the log's end if there is none."""
        end = log.next_offset
        async for entry in self.walk(log, opens=lambda page: page.timestamp_ms >= timestamp_ms):
            if entry.timestamp_ms >= timestamp_ms:
                return max(entry.first_offset, log.start_offset)
        return max(end, log.start_offset)


class Walk:
    """Iterates over the entries of a log's index from an offset on, and reads the pages that `opens` chooses.

    Unlike an asynchronous generator, it needs no closing when a loop ends early.
    """

    def __init__(self, pages: Pages, log: LaneLog, offset: int, opens: Opens) -> None:
        self._pages = pages
        self._offset = offset
        self._opens = opens
        self._date_changes = log.date_changes
        self._stack = list(reversed(entries_from(log.entries(), offset)))

    def __aiter__(self) -> Walk:
        return self

    async def __anext__(self) -> Entry:
        while self._stack:
            entry = self._stack.pop()
            if isinstance(entry, Extent) or not self._opens(entry):
                return entry
            entries = await self._pages.read(entry, self._date_changes)
            if entries is None:
                return entry
            self._stack += reversed(entries_from(entries, self._offset))
        raise StopAsyncIteration


def entries_from(entries: Sequence[Entry], offset: int) -> Sequence[Entry]:
    """The entries that end after `offset`."""
    return entries[bisect_right(entries, offset, key=lambda entry: entry.next_offset) :]


def placeholder(page: Page, log: LaneLog) -> Extent:
    """An extent without bytes for the records below a page that cannot be read."""
    return Extent(max(page.first_offset, log.start_offset), page.next_offset, page.object, 0, 0, 0, page.timestamp_ms)
