"""One job at a time for each key, in order (`queue.key.order`).

The unfinished jobs of a key form a chain, of which only the first may run. The chains are kept in memory only: they are
rebuilt from the messages when a queue is loaded, as far as workers need them. Messages without a key are in no chain.

All chains are one sorted sequence of numbers, in blocks, so a job can join its chain at any place, and no operation
takes longer for a long chain or for many keys. A job's number is its *link*:

    hash of the key (63 bits) | 0 if the job leads, else 1 | offset (63 bits)

A job *leads* if it was running when an earlier job joined its chain, such as a dead job that is sent back.

A backlog joins its chains many jobs at a time: the links of each key are inserted as one slice.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Set
from itertools import filterfalse
from typing import TypeAlias

from logmq.broker.queues.state.job_list import NEVER, Columns, JobList
from logmq.broker.queues.state.values import Range

Keys: TypeAlias = dict[int, bytes | None]
"""The keys of some messages, by their ascending offsets."""

_BLOCK_COUNT = 512
_IN_TURN = 1 << 63
_LOW_BITS = (1 << 64) - 1


class _Block:
    """Links in ascending order, as the upper and lower 64 bits of each.

    In a list, a million links would add 50 ms to a garbage collection, and take 0.1 s to free.
    """

    __slots__ = ("highs", "lows")

    def __init__(self) -> None:
        self.highs = array("Q")
        self.lows = array("Q")

    def index(self, link: int) -> int:
        """How many links are lower."""
        start = bisect_left(self.highs, link >> 64)
        return bisect_left(self.lows, link & _LOW_BITS, start, bisect_right(self.highs, link >> 64, start))

    def insert(self, link: int) -> None:
        index = self.index(link)
        self.highs.insert(index, link >> 64)
        self.lows.insert(index, link & _LOW_BITS)

    def insert_run(self, index: int, hashed: int, offsets: list[int]) -> None:
        """Insert the links of jobs that have the same key and do not lead."""
        self.highs[index:index] = array("Q", (hashed,)) * len(offsets)
        self.lows[index:index] = array("Q", [_IN_TURN | offset for offset in offsets])

    def remove(self, link: int) -> None:
        index = self.index(link)
        del self.highs[index], self.lows[index]

    def split_off(self, index: int) -> _Block:
        """Move the links from `index` on into a new block."""
        rest = _Block()
        rest.highs, self.highs = self.highs[index:], self.highs[:index]
        rest.lows, self.lows = self.lows[index:], self.lows[:index]
        return rest


def _hash(key: bytes) -> int:
    return hash(key) & NEVER  # keys with the same hash merely wait for each other


def _link(offset: int, hashed: int, *, leads: bool = False) -> int:
    return hashed << 64 | (offset if leads else _IN_TURN | offset)


class KeyOrder:
    """The chains of one partition."""

    __slots__ = ("_blocks", "_firsts", "_hashes", "knows_running", "unread")

    def __init__(self) -> None:
        self.unread: Range | None = None
        """The offsets within which jobs may be missing from their chains, because their keys have not been read."""
        self.knows_running = True
        """Whether the running jobs among those are in their chains nevertheless."""
        self._hashes = JobList()
        """For each job, the hash of its key, and 1 as its attempts if it leads."""
        self._blocks = [_Block()]
        """The links in ascending order. Only the first block may be empty."""
        self._firsts = [0]
        """For each block, a number that is above the links of the previous block and not above its own."""

    def lacking(self, offsets: list[int]) -> list[int]:
        """Those of these jobs that are in no chain. There must be some offsets, in ascending order."""
        if self._hashes.first_offset(offsets[0]) > offsets[-1]:
            return offsets
        return list(filterfalse(self._hashes.get, offsets))

    def note_unread(self, start: int, end: int) -> None:
        """Note that the jobs with offsets in `[start, end)` have to join their chains."""
        known = self.unread or Range(start, end)
        self.unread = Range(min(start, known.start), max(end, known.end))
        self.knows_running = False

    @property
    def known_end(self) -> int:
        """The offset before which it is known whether a job may start. Only earlier and running jobs decide that."""
        if self.unread is None:
            return NEVER
        return self.unread.start if self.knows_running else 0

    def add(self, keys: Keys, running: Set[int]) -> None:
        """Put jobs into the chains of their keys, by their offsets. Those that are `running` stay ahead of the rest."""
        leading = running & keys.keys()
        by_key: defaultdict[bytes | None, list[int]] = defaultdict(list)
        for offset, key in keys.items():
            by_key[key].append(offset)
        hashes: dict[bytes | None, int] = {key: _hash(key) for key in by_key if key is not None}
        if None in by_key:
            keys = {offset: key for offset, key in keys.items() if key is not None}

        for key, hashed in hashes.items():
            offsets = by_key[key]
            if running:
                self._keep_running_ahead(hashed, offsets[0], running)
            if leading:
                for offset in offsets:
                    self._insert_link(_link(offset, hashed, leads=offset in leading))
            else:
                self._insert_run(hashed, offsets)

        leads = [offset in leading for offset in keys] if leading else bytes(2 * len(keys))
        self._hashes.add(Columns(list(keys), list(map(hashes.__getitem__, keys.values())), leads))

    def followers(self, offsets: list[int]) -> list[int]:
        """Those of these jobs that have to wait for another one of their key. The offsets must ascend."""
        chained = self._hashes.get_many(offsets)
        firsts = set(map(self._first, set(chained.values)))
        return list(filterfalse(firsts.__contains__, chained.offsets))

    def finish(self, offset: int) -> int | None:
        """Take a job out of its chain. Returns the offset of the job that is the first now, if any."""
        hashed = self._remove(offset)
        return None if hashed is None else self._first(hashed)

    def _first(self, hashed: int) -> int | None:
        number = bisect_right(self._firsts, hashed << 64) - 1
        block = self._blocks[number]
        if (index := bisect_left(block.highs, hashed)) == len(block.highs):
            if number + 1 == len(self._blocks):
                return None
            block = self._blocks[number + 1]
            index = 0
        return block.lows[index] & NEVER if block.highs[index] == hashed else None

    def _keep_running_ahead(self, hashed: int, offset: int, running: Set[int]) -> None:
        """Let the first job of a chain lead if it is running, before a job with an earlier offset joins."""
        first = self._first(hashed)
        if first is not None and first > offset and first in running:
            self._remove(first)
            self._hashes.put(first, hashed, attempts=1)
            self._insert_link(_link(first, hashed, leads=True))

    def _insert_link(self, link: int) -> None:
        number = bisect_right(self._firsts, link) - 1
        self._blocks[number].insert(link)
        self._split(number)

    def _insert_run(self, hashed: int, offsets: list[int]) -> None:
        """Insert the links of jobs that do not lead: as a slice, unless something lies between them."""
        if len(offsets) > 1:
            number, index = self._place(_link(offsets[0], hashed))
            if self._place(_link(offsets[-1], hashed)) == (number, index):
                self._blocks[number].insert_run(index, hashed, offsets)
                self._split(number)
                return
        for offset in offsets:
            self._insert_link(_link(offset, hashed))

    def _place(self, link: int) -> tuple[int, int]:
        """The number of the block for a link, and its index there."""
        number = bisect_right(self._firsts, link) - 1
        return number, self._blocks[number].index(link)

    def _split(self, number: int) -> None:
        """Divide a block that has become too long."""
        block = self._blocks[number]
        while len(block.highs) >= 2 * _BLOCK_COUNT:
            rest = block.split_off(len(block.highs) - _BLOCK_COUNT)
            self._blocks.insert(number + 1, rest)
            self._firsts.insert(number + 1, rest.highs[0] << 64 | rest.lows[0])

    def _remove(self, offset: int) -> int | None:
        """Returns the hash of the job's key; None if it is in no chain."""
        if (entry := self._hashes.pop_one(offset)) is None:
            return None
        _, hashed, leads = entry
        link = _link(offset, hashed, leads=bool(leads))
        number = bisect_right(self._firsts, link) - 1
        block = self._blocks[number]
        block.remove(link)
        if number and not block.highs:
            del self._blocks[number], self._firsts[number]
        return hashed
