"""The deduplication ids of the members of all trees in one queue, by tree and id, each with the job that had it first.

A tree's ids are in *pages*, which are dictionaries. Most trees have one page. A large tree begins another whenever
the last is full, because growing a dictionary with a million entries holds the event loop for 0.1 s.

A page only grows, until its tree is forgotten. So a snapshot has to capture only the length of each page.
"""

from collections.abc import Iterator, Mapping
from itertools import batched, islice

from logmq.broker.queues.state.dedup_ids import job_of_number, number_of_job
from logmq.wire.jobs import JobId

_IDS_PER_PAGE = 40_000
_IDS_PER_ROW = 2_000

type IdsByRoot = dict[str, dict[bytes, JobId | None]]
type _Page = dict[bytes, int]
"""By id, the number that stands for its job."""


class TreeIds:
    """A map from a tree's root and an id to a job. Not thread-safe."""

    __slots__ = ("_full_pages", "_last_pages")

    def __init__(self) -> None:
        self._last_pages: dict[str, _Page] = {}
        """By root, the page to which new ids are added."""
        self._full_pages: dict[str, list[_Page]] = {}
        """By root, the earlier pages of the trees that have any."""

    def __contains__(self, root: str) -> bool:
        return root in self._last_pages

    def job_of(self, root: str, dedup_id: bytes) -> JobId | None:
        """The member of a tree that had an id first, if any."""
        last_page = self._last_pages.get(root)
        if last_page is None:
            return None
        for page in (last_page, *self._full_pages.get(root, ())):
            if dedup_id in page:
                return job_of_number(page[dedup_id])
        return None

    def add(self, root: str, jobs: Mapping[bytes, JobId | None]) -> None:
        """Remember ids that a tree has not had before, each with its job."""
        page = self._last_pages.setdefault(root, {})
        if len(page) >= _IDS_PER_PAGE:
            self._full_pages.setdefault(root, []).append(page)
            page = {}
            self._last_pages[root] = page
        for dedup_id, job in jobs.items():
            page[dedup_id] = number_of_job(job)

    def forget(self, root: str) -> None:
        """Forget the ids of a tree, if it has any."""
        self._last_pages.pop(root, None)
        self._full_pages.pop(root, None)

    def clear(self) -> None:
        """Forget the ids of all trees."""
        self._last_pages.clear()
        self._full_pages.clear()

    def values(self) -> list[_Page]:
        """All pages, so that the caller can free them in steps."""
        _, pages = self._pages()
        return pages

    def pieces_now(self) -> Iterator[IdsByRoot]:
        """Capture the ids for a snapshot, and return an iterator with one row's worth of them at a time."""
        roots, pages = self._pages()
        lengths = list(map(len, pages))
        # The entries of all pages are cut into rows, and those of each row are then grouped by tree.
        return map(_by_root, batched(_entries(roots, pages, lengths), _IDS_PER_ROW, strict=False))

    def _pages(self) -> tuple[list[str], list[_Page]]:
        """The root of each page, and the pages in the same order."""
        roots = list(self._last_pages)
        pages = list(self._last_pages.values())
        for root, full_pages in self._full_pages.items():
            roots += [root] * len(full_pages)
            pages += full_pages
        return roots, pages


def _entries(roots: list[str], pages: list[_Page], lengths: list[int]) -> Iterator[tuple[str, bytes, int]]:
    """Yield the root, the id and the job's number of the entries that the pages had when they had these lengths."""
    for root, page, length in zip(roots, pages, lengths, strict=True):
        for dedup_id in list(islice(page, length)):  # a copy, since the page may grow between two rows
            yield root, dedup_id, page[dedup_id]


def _by_root(entries: tuple[tuple[str, bytes, int], ...]) -> IdsByRoot:
    """Turn some of `_entries` into the form in which a row stores them."""
    ids: IdsByRoot = {}
    for root, dedup_id, number in entries:
        ids.setdefault(root, {})[dedup_id] = job_of_number(number)
    return ids
