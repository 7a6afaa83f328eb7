"""Where a log has to start according to its retention by age and size, in whole extents. See also overdue.py."""

from logmq.model import TopicSettings
from logmq.storage.cluster.formats import Page
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.pages import Pages, entries_from
from logmq.storage.cluster.log.plan import AHEAD_MAX_MS


async def retained_from(pages: Pages, log: LaneLog, settings: TopicSettings, now_ms: int) -> int:
    """The log's new start offset. No page is read while its first extent is retained."""
    start = log.start_offset
    if settings.retention_ms is not None:
        start = max(start, await _by_age(pages, log, now_ms - settings.retention_ms, now_ms + AHEAD_MAX_MS))
    if settings.retention_bytes is not None:
        start = max(start, await _by_size(pages, log, settings.retention_bytes))
    return start


async def _by_age(pages: Pages, log: LaneLog, oldest_ms: int, latest_ms: int) -> int:
    """The end of the extents that are too old. One from the future, after `latest_ms`, goes with later ones."""
    start = log.start_offset
    if log.first_extent is not None and oldest_ms <= log.first_extent.timestamp_ms <= latest_ms:
        return start

    def may_have_retained(page: Page) -> bool:
        return page.timestamp_ms >= oldest_ms and page.earliest_ms <= latest_ms

    async for entry in pages.walk(log, opens=may_have_retained):
        if entry.timestamp_ms < oldest_ms:
            start = entry.next_offset
        elif entry.earliest_ms <= latest_ms:
            break
    return start


async def _by_size(pages: Pages, log: LaneLog, size: int) -> int:
    """The start of the fewest last extents that have `size` bytes.

    They are counted from the end, because the size of the first pages includes what was trimmed.
    """
    if log.first_extent is not None and log.size - log.first_extent.size < size:
        return log.start_offset
    start = log.next_offset
    entries = log.entries()
    while entries and size > 0:
        entry = entries.pop()
        if isinstance(entry, Page) and entry.size >= size and (below := await pages.read(entry)):
            entries += entries_from(below, log.start_offset)
        else:
            start = entry.first_offset
            size -= entry.size
    return start
