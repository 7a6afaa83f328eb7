"""Keeps the parts of trees that have not begun in little memory, since a queue may have read millions of such roots.

A root is *lone* while its part has nothing but that one unfinished job. Such a part follows from its root, its number
and the id of the job, so only these are kept. Rows and snapshots store it like any other part.
"""

from collections.abc import Iterator
from struct import Struct

from logmq.broker.queues.state.packed_roots import PACKED_ROOT, pack_root, unpack_root
from logmq.broker.queues.state.packed_table import PackedTable
from logmq.broker.queues.state.values import TreePart
from logmq.wire.jobs import JobId

_NUMBER = Struct("<Q")
_JOB = Struct(f"<{PACKED_ROOT.format}IQ")
"""The root's uuid, its partition and its offset."""
_ENTRY = Struct(f"{_NUMBER.format}{_JOB.size}s")
"""An entry in a bucket of `LoneRoots._jobs`: a `_NUMBER` as its key, and a `_JOB` as its value."""
_NUMBERS_PER_BUCKET = 64


class LoneRoots:
    """The lone roots of one queue, by uuid and by the number of their part. Not thread-safe."""

    __slots__ = ("_jobs", "_numbers")

    def __init__(self) -> None:
        self._numbers = PackedTable(key_size=PACKED_ROOT.size, value_size=_NUMBER.size)
        """The number of each part, by its root's uuid."""
        self._jobs = PackedTable(key_size=_NUMBER.size, value_size=_JOB.size, bucket_of=_bucket_in_order)
        """The `_JOB` of each root, by the number of its part."""

    def __bool__(self) -> bool:
        return bool(self._jobs)

    def part_of(self, root: str) -> TreePart | None:
        """A new object for the part of this root, if the root is lone."""
        packed_root = pack_root(root) if self._jobs else None
        if packed_root is None:  # no root is lone, or this one is no uuid
            return None
        packed_number = self._numbers.get(packed_root)
        if packed_number is None:
            return None
        (number,) = _NUMBER.unpack(packed_number)
        return self.part_with(number)

    def part_with(self, number: int) -> TreePart | None:
        """A new object for the part with this number, if its root is lone."""
        packed_job = self._jobs.get(_NUMBER.pack(number))
        return None if packed_job is None else _unpack_part(number, packed_job)

    def add_if_lone(self, part: TreePart) -> bool:
        """Keep a part if its root is lone, and return whether it is."""
        job = part.first_member
        # The part is lone only if nothing would be lost by making it again from these three values.
        if job is None or part != _lone_part(part.root, part.number, job):
            return False
        packed_root = pack_root(part.root)
        if packed_root is None:  # only a uuid fits into the tables
            return False

        packed_number = _NUMBER.pack(part.number)
        self._numbers.put(packed_root, packed_number)
        self._jobs.put(packed_number, _JOB.pack(packed_root, job.partition, job.offset))
        return True

    def remove(self, number: int) -> None:
        """Forget the part with this number, if its root is lone."""
        packed_number = _NUMBER.pack(number)
        packed_job = self._jobs.get(packed_number)
        if packed_job is not None:
            self._jobs.remove(packed_number)
            self._numbers.remove(packed_job[: PACKED_ROOT.size])  # a packed job begins with its root's uuid

    def packed_roots(self) -> Iterator[list[bytes]]:
        """Yield the packed uuids of all lone roots, in steps and in no order."""
        return self._numbers.keys_in_steps()

    def highest_number(self) -> int:
        """The highest number of any of these parts; 0 if there are none."""
        buckets = self._jobs.buckets
        if not buckets:
            return 0
        last_bucket = buckets[max(buckets)]  # `_bucket_in_order` puts the highest numbers there
        numbers: list[int] = [number for number, _ in _ENTRY.iter_unpack(last_bucket)]
        return max(numbers)

    def parts_now(self) -> Iterator[TreePart]:
        """Capture the parts for a snapshot, and return an iterator that makes them in the order of their numbers."""
        buckets = sorted(self._jobs.buckets.items())  # bytes never change, so they need no copy
        return (_unpack_part(*entry) for _, bucket in buckets for entry in sorted(_ENTRY.iter_unpack(bucket)))


def _lone_part(root: str, number: int, job: JobId) -> TreePart:
    """The part of a tree whose only member in the queue is its unfinished root."""
    return TreePart(root, number, unfinished=1, has_root=True, first_member=job)


def _bucket_in_order(packed_number: bytes) -> int:
    """The bucket for the number of a part. Higher numbers are in higher buckets."""
    return int.from_bytes(packed_number, "little") // _NUMBERS_PER_BUCKET


def _unpack_part(number: int, packed_job: bytes) -> TreePart:
    """Make the part of a lone root from its entry in `LoneRoots._jobs`."""
    packed_root, partition, offset = _JOB.unpack(packed_job)
    return _lone_part(unpack_root(packed_root), number, JobId(partition, offset))
