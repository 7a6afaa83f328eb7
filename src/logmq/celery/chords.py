"""Finds the last part of a chord to finish, without a lock, an atomic counter or a task that polls.

Each finished part appends an entry to the topic of parts, and then counts the chord's entries up to its own. All parts
see the same order, so only the last one counts them all. To keep that quick, a part starts at the chord's checkpoint,
which says how many entries come before some offset. Any checkpoint, however old, leads to the same count.

    partition    |--- other chords ---|-- a - b ---- c --|-- d --- e -|
                                      start              checkpoint: 3  ^ e counts 5

A part that is delivered twice also finds the chord complete, but not by its own entry. It waits for the other part to
close the chord, and takes its place if that does not happen, as the other part has then probably died.
"""

import time
import zlib
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

import logmq

_CHECKPOINT_SIZE = 32 * 1024
"""A part that had to read more bytes than this stores a new checkpoint."""
_RECORD_OVERHEAD_SIZE = 200
_ADDED = "added"
_TAKEOVER_S = 5.0
"""How long the part that completes a chord has to send the callback, before a repeated part sends it too."""
_POLL_S = 0.05


class Checkpoint(NamedTuple):
    """All entries of a chord are in `partition` from `start` on. Those before `offset` count as `finished` parts."""

    partition: int
    start: int
    offset: int
    finished: int


class Completion(NamedTuple):
    """The offset of the entry that completed a chord, and the first result of each part, in the order of the parts."""

    offset: int
    results: list[bytes]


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

    def finish_part(self, task_id: str, index: int | None, result: bytes) -> Completion | None:
        """Store the result of a part. Returns a completion if the caller has to send the callback and then `close`."""
        checkpoint = self._checkpoint()
        headers = {"task": task_id, "index": "" if index is None else str(index)}
        end = self._parts.send(result, key=self._key, headers=headers, partition=checkpoint.partition).offset + 1
        if (size := self._get(self._size_key)) is None:
            return None
        finished_max = checkpoint.finished + end - checkpoint.offset  # if all entries since then are this chord's
        if finished_max < int(size) or self._count(checkpoint, end) < int(size):
            return None
        # A task that was delivered twice was counted twice, so the count is only an upper bound.
        completion = self._completion(checkpoint, end, int(size))
        if completion is None or (completion.offset < end - 1 and self._wait_until_closed()):
            return None
        return completion

    def close(self) -> None:
        """Forget the chord once its callback is sent, so that a part that runs again does not send it again."""
        self._state.send(None, key=self._size_key)
        self._state.send(None, key=self._key)

    def _completion(self, checkpoint: Checkpoint, end: int, size: int) -> Completion | None:
        parts: dict[str | None, logmq.Record[bytes]] = {}
        for entry in self._read(checkpoint.partition, checkpoint.start, end):
            if entry.raw_key != self._key:
                continue
            if _ADDED in entry.headers:
                size += 1
                continue
            parts.setdefault(entry.headers["task"], entry)
            if len(parts) >= size:
                ordered = sorted(parts.values(), key=lambda one: float(one.headers["index"] or "inf"))
                return Completion(entry.offset, [one.value for one in ordered])
        return None

    def _wait_until_closed(self) -> bool:
        """Returns False if the chord is still open when it is time to take over."""
        deadline_s = time.monotonic() + _TAKEOVER_S
        while self._get(self._size_key) is not None:
            if time.monotonic() >= deadline_s:
                return False
            time.sleep(_POLL_S)
        return True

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
