"""Key layouts in clients: how producers name theirs, and how readers follow its boundaries (decision 44)."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from logmq.errors import Conflict, Throttled
from logmq.wire.kafka_writer import uvarint

LAYOUT_TAG = 10_001
"""A field of a partition in a Produce request: `TopicMetadata.layout_version`."""

_WATCHED_KEYS_MAX = 200_000
"""Most keys move together, so the first ones of each partition stand for all."""

_FIELD_HEAD = uvarint(LAYOUT_TAG) + b"\x04"


def layout_field(version: int) -> bytes:
    """The tagged field for a version."""
    return _FIELD_HEAD + version.to_bytes(4)


class KeysMoved(Throttled):
    """A batch was placed by an outdated layout. Neither it nor an earlier attempt was stored."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"the keys of topic {topic} have moved to other partitions")


type Boundaries = Sequence[Sequence[int]]
"""Where the partitions of a topic ended each time that its keys moved."""


class Span(NamedTuple):
    """The offsets `[start, end)` of a partition."""

    partition: int
    start: int
    end: int


def by_generation(spans: Iterable[Span], boundaries: Boundaries) -> list[list[Span]]:
    """Cut the spans of different partitions at the boundaries. Returns the pieces in each generation, if any."""
    left = {span.partition: span for span in spans}
    generations = []
    for ends in boundaries:
        pieces = []
        for index, end in enumerate(ends):
            if (span := left.get(index)) is not None and span.start < (cut := min(end, span.end)):
                pieces.append(span._replace(end=cut))
                left[index] = span._replace(start=cut)
        generations.append(pieces)
    return [*generations, [span for span in left.values() if span.start < span.end]]


def readable_count(boundaries: Boundaries, stable_ends: Mapping[int, int]) -> int:
    """How many generations a reader in key order may read: it stops in the first of which something is hidden."""
    for count, ends in enumerate(boundaries, 1):
        if any(stable_ends.get(index, end) < end for index, end in enumerate(ends)):
            return count
    return len(boundaries) + 1


class SharedKeys:
    """Notices late writes: keys that are in several partitions of one generation."""

    def __init__(self, partition_count: int) -> None:
        self._count_max = _WATCHED_KEYS_MAX // partition_count
        self._partition = -1
        self._current: set[int] = set()
        self._earlier: set[int] = set()
        """The hashes of keys in `_partition`, and in the partitions before it."""

    def are_among(self, partition: int, keys: Iterable[bytes | None]) -> bool:
        """Note the next keys, one partition after the other. Returns whether an earlier partition has one of them."""
        if partition != self._partition:
            self._earlier |= self._current
            self._current = set()
            self._partition = partition

        hashes = list(map(hash, filter(None, keys)))
        self._current.update(islice(hashes, self._count_max - len(self._current)))
        return not self._earlier.isdisjoint(hashes)


def hidden_generation(topic: str) -> Throttled:
    """The error for a reader that needs more than the `readable_count`."""
    return Throttled(f"an open transaction hides messages from before the keys of topic {topic} moved", 1000)


def lost_message(topic: str, partition: int, offset: int) -> Conflict:
    """The error for a history that cannot be continued."""
    return broken_history(
        f"the message at offset {offset} of {topic}/{partition} is gone, as after a restore or in a recreated topic;"
        " read the key's whole history again",
        partition,
    )


def unseen_write(topic: str, partition: int, offset: int) -> str:
    """The reason for a conflict with a late write."""
    return (
        f"the key's message at offset {offset} of {topic}/{partition} may have arrived after the given one, although"
        " it sorts before it; read the key's whole history again"
    )


def broken_history(message: str, partition: int) -> Conflict:
    """A conflict of a read, whose message says nothing about storing."""
    error = Conflict("", partition, None)
    error.args = (message,)
    return error
