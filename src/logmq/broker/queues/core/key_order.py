"""One job at a time for each key, in order (`queue.key.order`).

The unfinished jobs of a key form a chain, of which only the first may run. The chains are kept in memory only: they are
rebuilt from the messages when a queue is loaded, as far as workers need them. Messages without a key are in no chain.

A chain is a line of key_lines.py. Each job has a *row* there: the hash of its key, and its *rank* in the line.
The ranks are in the order of offsets, with one exception. An earlier job may join while a later job is running, as
when a failed job is retried. The running job then *leads*: it stays ahead of the earlier job.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Set
from itertools import filterfalse, takewhile

from logmq.broker.queues.core.key_lines import KeyLines, Row
from logmq.broker.queues.state.fact_lists import KeyHashes
from logmq.broker.queues.state.job_list import NEVER, Columns
from logmq.broker.queues.state.values import Range

type Keys = dict[int, bytes | None]
"""The keys of some messages, by their ascending offsets."""

_IN_TURN = 1 << 63
"""The bit that is added to the offset of a job that does not lead, so that its rank sorts after the leading jobs."""


def _hash(key: bytes) -> int:
    """The hash of a message key, cut to 63 bits so that it is not negative."""
    return hash(key) & NEVER


def _row_of(offset: int, hashed: int, *, leads: bool = False) -> Row:
    """A job's row in the lines: the hash of its key, and its rank."""
    return hashed, offset if leads else _IN_TURN | offset


class KeyOrder:
    """The chains of one partition."""

    __slots__ = ("_hashes", "_lines", "knows_running", "unread")

    def __init__(self) -> None:
        self.unread: Range | None = None
        """The offsets within which jobs may be missing from their chains, because their keys have not been read."""
        self.knows_running = True
        """Whether all running jobs are in their chains, even those whose offsets are within `unread`."""
        self._hashes = KeyHashes()
        """Entries of (offset, hash of the key, leads). The third column, called `attempts` in job lists, is 1 or 0."""
        self._lines = KeyLines(width=2)  # the hash of the key, and the rank

    def lacking(self, offsets: list[int]) -> list[int]:
        """The given jobs that are in no chain. There must be some offsets, in ascending order."""
        if self._hashes.first_offset(offsets[0]) > offsets[-1]:  # no job in this range of offsets is in a chain
            return offsets
        return list(filterfalse(self._hashes.get, offsets))

    def note_unread(self, start: int, end: int) -> None:
        """Note that the jobs with offsets in `[start, end)` have to join their chains."""
        known = self.unread or Range(start, end)
        self.unread = Range(min(start, known.start), max(end, known.end))
        self.knows_running = False  # the range may have running jobs

    @property
    def known_end(self) -> int:
        """The offset before which it is known whether a job may start; NEVER if all keys have been read.

        A job waits only for earlier jobs and for running jobs. So while keys of running jobs are unread, this is 0.
        """
        if self.unread is None:
            return NEVER
        return self.unread.start if self.knows_running else 0

    def add(self, keys: Keys, running: Set[int]) -> None:
        """Put jobs into the chains of their keys. Jobs without a key are skipped.

        `running` has the offsets of the partition's running jobs, which stay ahead of the others.
        """
        leading = running & keys.keys()  # the new jobs that are running already
        by_key: defaultdict[bytes | None, list[int]] = defaultdict(list)
        for offset, key in keys.items():
            by_key[key].append(offset)
        hashes: dict[bytes | None, int] = {key: _hash(key) for key in by_key if key is not None}
        if None in by_key:  # from here on, leave out the jobs without a key
            keys = {offset: key for offset, key in keys.items() if key is not None}

        for key, hashed in hashes.items():
            offsets = by_key[key]
            if running:
                self._keep_running_ahead(hashed, offsets[0], running)
            if leading:
                for offset in offsets:
                    self._lines.add(_row_of(offset, hashed, leads=offset in leading))
            else:
                self._lines.add_many(hashed, [_IN_TURN | offset for offset in offsets])

        # Without leading jobs, zero bytes are a quicker way to fill this column, which has two bytes for each job.
        leads = [offset in leading for offset in keys] if leading else bytes(2 * len(keys))
        job_hashes = list(map(hashes.__getitem__, keys.values()))
        self._hashes.add(Columns(list(keys), job_hashes, leads))

    def followers(self, offsets: list[int]) -> list[int]:
        """The given jobs that have to wait for another one of their key. The offsets must ascend."""
        chained = self._hashes.get_many(offsets)
        hashes = set(chained.values)
        firsts = set(map(self.first_of, hashes))
        return list(filterfalse(firsts.__contains__, chained.offsets))

    def first_before(self, offset: int) -> int | None:
        """The first job of this job's chain, if that is another one."""
        hashed = self._hashes.key_of(offset)
        if hashed is None:
            return None
        first = self.first_of(hashed)
        return None if first == offset else first

    def hash_of(self, offset: int) -> int | None:
        """The hash of a job's key, which is the same in all partitions; None if it is in no chain."""
        return self._hashes.key_of(offset)

    def hashes_of(self, offsets: list[int]) -> dict[int, int]:
        """By offset, the hashes of the keys of those jobs that are in chains. The offsets must ascend."""
        chained = self._hashes.get_many(offsets)
        return dict(zip(chained.offsets, chained.values, strict=True))

    def behind(self, offset: int) -> Iterator[int]:
        """The later jobs in a job's chain. The chains must not change meanwhile."""
        entry = self._hashes.get(offset)
        if entry is not None:
            _, hashed, leads = entry
            just_after_job = _row_of(offset + 1, hashed, leads=bool(leads))
            yield from self._offsets_from(just_after_job)

    def count_with_followers(self, offsets: list[int], count_max: int) -> int:
        """How many jobs these are together with the rest of their chains. It stops counting at `count_max`."""
        chained = self._hashes.get_many(offsets)
        count = len(offsets) - len(chained.offsets)  # the jobs that are in no chain
        for hashed in set(chained.values):
            if count >= count_max:
                break
            chain_end = (hashed, _IN_TURN | NEVER)  # beyond the rank of any job
            count += self._lines.count_before(chain_end)
        return count

    def _offsets_from(self, start: Row) -> Iterator[int]:
        """The offsets of the jobs in a chain, from this row on."""
        return map(NEVER.__and__, self._lines.ranks_from(start))  # which removes `_IN_TURN`

    def has_jobs_before(self, end: int) -> bool:
        """Whether any chain has a job with a lower offset."""
        return self._hashes.first_offset() < end

    def finish(self, offsets: Iterable[int]) -> list[int]:
        """Take jobs out of their chains. Returns the jobs that are the first of those chains now."""
        hashes = [hashed for hashed in dict.fromkeys(map(self._remove, offsets)) if hashed is not None]
        return [first for first in map(self.first_of, hashes) if first is not None]

    def first_of(self, hashed: int) -> int | None:
        """The first job in the chain of a key, if there is any."""
        row = self._lines.first_from((hashed,))
        if row is None:
            return None
        _, rank = row
        return rank & NEVER  # which removes `_IN_TURN`

    def _keep_running_ahead(self, hashed: int, offset: int, running: Set[int]) -> None:
        """Before the job at `offset` joins a chain, let the running jobs at the front of that chain lead."""
        if self.first_of(hashed) not in running:
            return
        running_at_front = list(takewhile(running.__contains__, self._offsets_from((hashed,))))
        if max(running_at_front) < offset:  # they stay ahead anyway
            return
        # Take each of them out of the chain, and put it back as a leading job.
        for running_offset in running_at_front:
            self._remove(running_offset)
            self._hashes.put(running_offset, hashed, attempts=1)  # 1 marks a job that leads
            self._lines.add(_row_of(running_offset, hashed, leads=True))

    def _remove(self, offset: int) -> int | None:
        """Take a job out of its chain, and return the hash of its key; None if the job is in no chain."""
        entry = self._hashes.pop_one(offset)
        if entry is None:
            return None
        _, hashed, leads = entry
        self._lines.discard(_row_of(offset, hashed, leads=bool(leads)))
        return hashed
