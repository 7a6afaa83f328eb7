"""The deduplication ids that a queue has seen lately, each with the time of its message, and perhaps its job.

They are spread over several dictionaries, because growing one with a million entries holds the event loop for 0.1 s.
These are plain dictionaries, since a million ids in an `OrderedDict` add 0.3 s to a garbage collection.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from zlib import crc32

from msgspec import Struct

from logmq.wire.jobs import JobId

_SHARD_COUNT = 32
_OLDEST_COUNT = 64
"""How many ids are fetched from the front of a shard at once. Each fetch has to skip the entries deleted there."""

_TIME_BITS = 48
_TIME_MASK = (1 << _TIME_BITS) - 1
_PARTITION_COUNT = 1 << 20


def number_of_job(job: JobId | None) -> int:
    """One number for a job's offset and partition, or 0 for no job.

    A tuple would take three times the memory, and be seen by the garbage collector.
    """
    if job is None:
        return 0
    return job.offset * _PARTITION_COUNT + job.partition + 1  # the 1 keeps 0 free for no job


def job_of_number(number: int) -> JobId | None:
    """The job for which a result of `number_of_job` stands, if any."""
    if not number:
        return None
    offset, partition = divmod(number - 1, _PARTITION_COUNT)
    return JobId(partition, offset)


def _packed(time_ms: int, job: JobId | None) -> int:
    """Pack a time and a job into one number, with the job in the bits above the time."""
    return number_of_job(job) << _TIME_BITS | time_ms


def _job_in(entry: int) -> JobId | None:
    """The job in a number from `_packed`, if it has one."""
    return job_of_number(entry >> _TIME_BITS)


def unpacked(entries: dict[bytes, int]) -> tuple[dict[bytes, int], list[JobId | None]]:
    """Split packed entries, such as those from `DedupIds.copies`, into the arguments of `DedupIds.update`.

    Returns the time of each id, and the job of each id in the same order. That list is empty if no entry has a job.
    """
    if max(entries.values(), default=0) <= _TIME_MASK:  # no entry has bits above its time
        return entries, []
    times_ms = {dedup_id: entry & _TIME_MASK for dedup_id, entry in entries.items()}
    return times_ms, list(map(_job_in, entries.values()))


class _Shard(Struct):
    """Some of the ids."""

    times_ms: dict[bytes, int] = {}
    """In the order in which the ids were added. The bits above a time may have a job."""
    oldest: list[bytes] = []
    """The first few ids of `times_ms`, in reverse order, so that `forget` can pop the oldest."""


class DedupIds:
    """A map from ids to times. Not thread-safe."""

    __slots__ = ("_entries_at_snapshot", "shards")

    def __init__(self) -> None:
        self.shards: defaultdict[int, _Shard] = defaultdict(_Shard)
        """By number. An id belongs to the shard that its checksum selects."""
        self._entries_at_snapshot: dict[bytes, int | None] | None = None
        """While `copies` is being iterated: the ids that were added or updated since it was called, each with the entry
        that it had then, or with None if it is new."""

    def __len__(self) -> int:
        return sum([len(shard.times_ms) for shard in self.shards.values()])

    def get(self, dedup_id: bytes) -> int | None:
        """The time of an id, if it is known."""
        entry = self.shards[crc32(dedup_id) % _SHARD_COUNT].times_ms.get(dedup_id)
        return None if entry is None else entry & _TIME_MASK

    def job_of(self, dedup_id: bytes) -> JobId | None:
        """The job that had an id first, if that is known."""
        return _job_in(self.shards[crc32(dedup_id) % _SHARD_COUNT].times_ms.get(dedup_id, 0))

    def update(self, ids: Mapping[bytes, int], jobs: Sequence[JobId | None] = ()) -> None:
        """Add ids, or give them a new time and make them the newest.

        `ids` has the time of each id. `jobs` is empty, or has the job of each id in the same order.
        """
        # The entry of an id is its time, with its job packed into the same number if `jobs` is given.
        if jobs:
            entries = map(_packed, ids.values(), jobs, strict=False)
            ids = dict(zip(ids, entries, strict=True))
        for dedup_id, entry in ids.items():
            shard = self.shards[crc32(dedup_id) % _SHARD_COUNT]
            if (old_entry := shard.times_ms.pop(dedup_id, None)) is not None:
                shard.oldest.clear()  # this cache of the shard's first ids may have the id, which moves to the end
            shard.times_ms[dedup_id] = entry
            # A snapshot is in progress, and needs the entry that the id had when the snapshot began.
            if self._entries_at_snapshot is not None:
                self._entries_at_snapshot.setdefault(dedup_id, old_entry)

    def copies(self) -> Iterator[dict[bytes, int]]:
        """Capture the ids for a snapshot, and return an iterator that copies them one shard at a time.

        Copying a million at once would take half a second. The copies show the ids as they were at this call, except
        that ids which are forgotten meanwhile may be missing. A later call invalidates the iterator.
        """
        before = self._entries_at_snapshot = {}
        return self._copies(before)

    def _copies(self, before: dict[bytes, int | None]) -> Iterator[dict[bytes, int]]:
        """Yield a copy of each shard as it was when the snapshot began.

        `before` has the earlier entry of each id that has been updated since then, and None for each id that is new.
        """
        try:
            for number in list(self.shards):
                # `forget` may have deleted the shard since the list was made.
                copy = self.shards.get(number, _Shard()).times_ms.copy()
                for dedup_id in before.keys() & copy.keys():
                    if (old_entry := before[dedup_id]) is None:
                        del copy[dedup_id]
                    else:
                        copy[dedup_id] = old_entry
                yield copy
        finally:
            if self._entries_at_snapshot is before:  # otherwise a later call of `copies` is using it
                self._entries_at_snapshot = None

    def forget(self, until_ms: int, count_max: int) -> None:
        """Forget the ids with times up to and including `until_ms`: the oldest first, and about `count_max` at most."""
        for number, shard in list(self.shards.items()):
            times_ms = shard.times_ms
            oldest = shard.oldest
            for _ in range(min(len(times_ms), 1 + count_max // _SHARD_COUNT)):  # each shard gets an equal share
                # `oldest` caches the shard's first few ids in reverse order, so its last item is the oldest id.
                if not oldest:
                    oldest += islice(times_ms, _OLDEST_COUNT)
                    oldest.reverse()
                # The mask removes the job that may be packed above the time.
                if times_ms[oldest[-1]] & _TIME_MASK > until_ms:
                    break  # the ids behind this one were added later
                del times_ms[oldest.pop()]
            if not times_ms:
                del self.shards[number]
