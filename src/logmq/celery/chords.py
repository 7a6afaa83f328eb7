"""Finds the last part of a chord to finish, without a lock, an atomic counter or a task that polls.

Each finished part appends an entry to the topic of parts, and then counts the chord's entries up to its own. All parts
see the same order, so only the last one counts them all. To keep that quick, a part starts at the chord's checkpoint,
which says how many entries come before some offset. Any checkpoint, however old, leads to the same count.

    partition    |--- other chords ---|-- a - b ---- c --|-- d --- e -|
                                      start              checkpoint: 3  ^ e counts 5
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

import logmq

_CHECKPOINT_SIZE = 32 * 1024
"""A part that had to read more bytes than this stores a new checkpoint."""
_RECORD_OVERHEAD_SIZE = 200
_ADDED = "added"


class Checkpoint(NamedTuple):
    """All entries of a chord are in `partition` from `start` on. Those before `offset` count as `finished` parts."""

    partition: int
    start: int
    offset: int
    finished: int


class Chord:
    """The progress of one chord. `state` is the compacted topic of sizes and checkpoints; both topics must exist."""

    def __init__(self, key: bytes, log: logmq.Log, state: logmq.Topic[bytes], parts: logmq.Topic[bytes]) -> None:
        self._key = key
        self._size_key = key + b".size"
        self._log = log
        self._state = state
        self._parts = parts

    def set_size(self, size: int) -> None:
        """Store the number of parts. Celery does so just before it sends the last one."""
        self._state.send(b"%d" % size, key=self._size_key)

    def add_part(self) -> None:
        """Wait for one part more than the size says."""
        self._parts.send(b"", key=self._key, headers={_ADDED: "1"}, partition=self._checkpoint().partition)

    def finish_part(self, task_id: str, index: int | None, result: bytes) -> list[bytes] | None:
        """Store the result of a part. Returns the results of all parts in order if this was the last one."""
        checkpoint = self._checkpoint()
        headers = {"task": task_id, "index": "" if index is None else str(index)}
        end = self._parts.send(result, key=self._key, headers=headers, partition=checkpoint.partition).offset + 1
        if (size := self._get(self._size_key)) is None:
            return None
        finished_max = checkpoint.finished + end - checkpoint.offset  # if all entries since then are this chord's
        if finished_max < int(size) or self._count(checkpoint, end) < int(size):
            return None

        # A task that was delivered twice was counted twice, so the count is only an upper bound.
        entries = [one for one in self._read(checkpoint.partition, checkpoint.start, end) if one.raw_key == self._key]
        parts = {one.headers["task"]: one for one in entries if _ADDED not in one.headers}
        if len(parts) < int(size) + sum([_ADDED in one.headers for one in entries]):
            return None
        return [one.value for one in sorted(parts.values(), key=lambda one: float(one.headers["index"] or "inf"))]

    def close(self) -> None:
        """Forget the chord once its callback is sent, so that a part that runs again does not send it again."""
        self._state.send(None, key=self._size_key)
        self._state.send(None, key=self._key)

    def _checkpoint(self) -> Checkpoint:
        if (stored := self._get(self._key)) is None:
            partitions = self._log.describe_topic(self._parts.name).partitions
            chosen = partitions[zlib.crc32(self._key) % len(partitions)]
            # Entries are appended only once there is a checkpoint. If there is still none, none is before this end.
            if (stored := self._get(self._key)) is None:
                stored = msgspec.json.encode(Checkpoint(chosen.partition, chosen.end_offset, chosen.end_offset, 0))
                self._state.send(stored, key=self._key)
        return msgspec.json.decode(stored, type=Checkpoint)

    def _count(self, checkpoint: Checkpoint, end: int) -> int:
        """The finished parts before `end`, less the added ones."""
        finished, read_size = checkpoint.finished, 0
        for record in self._read(checkpoint.partition, checkpoint.offset, end):
            read_size += len(record.value) + _RECORD_OVERHEAD_SIZE
            if record.raw_key == self._key:
                finished += -1 if _ADDED in record.headers else 1
        if read_size > _CHECKPOINT_SIZE:
            self._state.send(msgspec.json.encode(checkpoint._replace(offset=end, finished=finished)), key=self._key)
        return finished

    def _read(self, partition: int, start: int, end: int) -> Iterator[logmq.Record[bytes]]:
        return self._parts.read(start=start, until=end, partition=partition)

    def _get(self, key: bytes) -> bytes | None:
        record = self._state.get(key)
        return None if record is None else record.value
