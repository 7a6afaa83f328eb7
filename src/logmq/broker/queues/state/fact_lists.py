"""The types of the facts in facts.py. Each is a `JobList`, and says what the value and the attempts of an entry mean.

Other code reads a fact through these methods, or unpacks whole columns that are on their way to or from a row.

An *entry* is the tuple `(offset, value, attempts)`, so `entry[1]` is the value. A fact may use the column of attempts
for another small number, and leaves it 0 if it needs none.

A job's *places* are the size of its limit: how many jobs with its key may have a place at once.
"""

from collections.abc import Container, Iterable, Iterator
from itertools import repeat
from math import ceil
from typing import NamedTuple

from logmq.broker.queues.state.job_list import NEVER, Columns, DueList, Entry, JobList, pack_run
from logmq.broker.queues.state.runs import Returns, Setbacks
from logmq.records.job_keys import JobKeys, JobLimit, hash_of_name

_MICROSECONDS = 1_000_000


class Priorities(JobList):
    """The value is a priority other than 0."""

    __slots__ = ()

    def priority_of(self, offset: int) -> int:
        """A job's priority."""
        entry = self.get(offset)
        return 0 if entry is None else entry[1]


class ConditionalJobs(JobList):
    """The value is the time at which a job with parents has arrived, and NEVER for a job without parents."""

    __slots__ = ()

    def first_arrival_ms(self) -> int:
        """When the oldest job with parents has arrived; NEVER if there is none."""
        return self.lowest_value()

    def arrivals(self, start: int = 0) -> Iterator[tuple[int, int]]:
        """The offset and the time of arrival of each job from `start` on. The list must not change meanwhile."""
        return ((offset, arrived_ms) for offset, arrived_ms, _ in self.entries(start))


class KeyHashes(JobList):
    """The value is the hash of a key."""

    __slots__ = ()

    def key_of(self, offset: int) -> int | None:
        """The hash that a job has, if any."""
        entry = self.get(offset)
        return None if entry is None else entry[1]

    def keys_of(self, offsets: Iterable[int]) -> list[tuple[int, int]]:
        """The offset and the key's hash of each of these jobs that is in the list."""
        return [(offset, key) for offset, key, _ in filter(None, map(self.get, offsets))]


class ExclusiveKeys(KeyHashes):
    """The value is the hash of a job's exclusive key, or 0 if it has none. The attempts are the key's places: 1.

    In what releases up to 0.15 have stored, a job with a limit of several places and no exclusive key has that limit's
    key and places here instead. So an entry is an exclusive key only if it has exactly one place.
    """

    __slots__ = ()

    @staticmethod
    def entry(offset: int, keys: JobKeys) -> Entry:
        """Make the entry for a job with these keys."""
        return offset, keys.exclusive, 1

    def exclusive_keys(self, offsets: Iterable[int]) -> list[tuple[int, int]]:
        """The offset and the exclusive key of those of these jobs that have one."""
        entries = filter(None, map(self.get, offsets))
        return [(offset, key) for offset, key, places in entries if key and places == 1]

    def exclusive_keys_or_none(self, offsets: list[int]) -> dict[int, int | None]:
        """By offset, the exclusive key or None for each job at these ascending offsets that is in the list."""
        entries = self.get_many(offsets).entries()
        return {offset: key if key and places == 1 else None for offset, key, places in entries}


class LimitKeys(KeyHashes):
    """The value is the hash of a limit with the job's key in it. The attempts are the job's number of places."""

    __slots__ = ()

    def places_of(self, offset: int) -> int:
        """A job's number of places; 0 if it has no limit, or only a rate."""
        return self.attempts_of(offset) or 0

    def taking_turns(self, offsets: list[int]) -> list[int]:
        """The jobs at these ascending offsets that have a limit. They start in the order of their turns (level.py)."""
        return self.get_many(offsets).offsets.tolist()


class KeptKeys(JobList):
    """The value is 1 if a job holds its exclusive key although it waits at the gate, and 0 if it has lent the key."""

    __slots__ = ()

    @staticmethod
    def pack(offsets: list[int], has_key: bool) -> bytes:
        """The stored form of this fact for some jobs."""
        return pack_run(offsets, int(has_key))

    def has_key(self, offset: int) -> bool:
        """Whether a job keeps its key at the gate."""
        return bool(self.holding([offset]))

    def holding(self, offsets: list[int]) -> list[int]:
        """The jobs at these ascending offsets that keep their keys at the gate."""
        if not self.count:
            return []
        return [offset for offset, has_key, _ in self.get_many(offsets).entries() if has_key]


class StartIntervals(JobList):
    """The value is the time in microseconds for which a job's start keeps other jobs with its key from starting."""

    __slots__ = ()

    @staticmethod
    def entry(offset: int, rate: float) -> Entry:
        """Make the entry for a job with this rate, in jobs a second."""
        return offset, ceil(_MICROSECONDS / rate), 0

    def interval_s(self, offset: int) -> float:
        """A job's interval in seconds; 0 if the job has no rate."""
        entry = self.get(offset)
        return 0 if entry is None else entry[1] / _MICROSECONDS


def limit_facts(limits: list[tuple[int, JobLimit]]) -> dict[str, Columns]:
    """Make the entries of the three facts that store jobs' limits, and return them by the name of each fact.

    `limits` has the offset and the limit of each job, in the order of their offsets.
    """
    return {
        "limit_names": Columns.of([(offset, hash_of_name(limit.name), 0) for offset, limit in limits]),
        "limit_keys": Columns.of([(offset, limit.key, limit.places) for offset, limit in limits]),
        "start_intervals": Columns.of(
            [StartIntervals.entry(offset, limit.rate) for offset, limit in limits if limit.rate]
        ),
    }


class TreeNumbers(JobList):
    """The value is the number of the queue's part of a tree."""

    __slots__ = ()

    def number_of(self, offset: int) -> int | None:
        """The number of the part to which a job belongs; None if the job is not in the list."""
        entry = self.get(offset)
        return None if entry is None else entry[1]

    def steps_with(self, numbers: Container[int], count: int) -> Iterator[list[int]]:
        """Yield the offsets of the jobs that belong to the tree parts with these numbers, in steps.

        Each step examines the list's next `count` jobs. A step without a match yields an empty list, so that the caller
        can pause. The list may change between steps.
        """
        start = 0
        while offsets := self.offsets_in(start, NEVER, count):
            start = offsets[-1] + 1
            yield [offset for offset, number, _ in self.between(offsets[0], start).entries() if number in numbers]


class Deadlines(DueList):
    """The value is the time at which a job expires."""

    __slots__ = ()

    def deadline_ms(self, offset: int) -> int:
        """When a job expires; NEVER if it does not."""
        entry = self.get(offset)
        return NEVER if entry is None else entry[1]


class BatchLimit(NamedTuple):
    """What has happened to a job while it used no attempts. The fields are the value and the attempts of its entry."""

    size: int = NEVER
    """The size of the largest batch that the job may be in; 0 if it has lost a worker while alone in its batch."""
    losses: int = 0
    """How many workers it has lost. Earlier releases store 0."""

    def entry(self, offset: int) -> Entry:
        """Pack the fields into an entry of a `JobList`, for the job at this offset."""
        return offset, self.size, min(self.losses, 0xFFFF)  # the column of attempts has 16 bits


_NO_LIMIT = BatchLimit()


class BatchLimits(JobList):
    """`BatchLimit` names the fields of an entry."""

    __slots__ = ()

    def of(self, offset: int) -> BatchLimit:
        """A job's batch limit, which has the size NEVER if the list does not have the job."""
        entry = self.get(offset)
        return _NO_LIMIT if entry is None else BatchLimit(*entry[1:])


class ReturnCounts(JobList):
    """The runs of jobs that have used no attempt. `Returns` shows the layout of an entry."""

    __slots__ = ()

    def of(self, offset: int) -> Returns:
        """The runs of a waiting or running job that have used no attempt."""
        return Returns.of(self.get(offset))

    def without_progress(self, offsets: list[int], count_min: int) -> list[int]:
        """The jobs at these ascending offsets with at least `count_min` such runs since their bookmarks changed."""
        return [offset for offset, _, no_progress in self.get_many(offsets).entries() if no_progress >= count_min]


class SetbackCounts(JobList):
    """The failed attempts of jobs, in relation to their progress. `Setbacks` shows the layout of an entry."""

    __slots__ = ()

    def of(self, offset: int) -> Setbacks:
        """The failed attempts of a waiting or running job, in relation to its progress."""
        return Setbacks.of(self.get(offset))


class LastFailure(NamedTuple):
    """When and why the last attempt at a job has failed. The fields are in the order of an `Entry`."""

    offset: int
    time_ms: int
    kind_number: int
    """The key of its `Kind` in the queue's summary."""


class LastFailures(JobList):
    """`LastFailure` names the fields of an entry."""

    __slots__ = ()

    def of(self, offset: int) -> LastFailure | None:
        """A job's last failure, if the list has it."""
        entry = self.get(offset)
        return None if entry is None else LastFailure(*entry)

    def failures(self, start: int = 0) -> Iterator[LastFailure]:
        """The last failures of the jobs from the offset `start` on. The list must not change meanwhile."""
        return map(tuple.__new__, repeat(LastFailure), self.entries(start))  # quicker than its constructor
