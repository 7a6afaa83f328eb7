"""Chooses the partition of records that name none, as Kafka's clients do.

Records without a key go to the partitions in turn. `wire/partitioner.py` has the two ways to hash a key, and
placement.py chooses between them.
"""

from collections.abc import Callable

from logmq.limits import PARTITIONER_TOPICS_MAX


class Partitioner:
    """Chooses partitions in turn, for requests without keys."""

    def __init__(self) -> None:
        self._turns: dict[str, int] = {}

    def next_turn(self, topic: str, partition_count: int) -> int:
        """The partition for all records without a key in one request."""
        if partition_count == 1:
            return 0
        turn = self._turns.pop(topic, -1) + 1
        if len(self._turns) >= PARTITIONER_TOPICS_MAX:
            del self._turns[next(iter(self._turns))]
        self._turns[topic] = turn
        return turn % partition_count


class Choice:
    """The partitions of one request's records, of which those without a key stay together."""

    __slots__ = ("_count", "_default", "_partitioner", "_topic", "_turn")

    def __init__(self, partitioner: Partitioner, topic: str, partition_count: int, default: int | None = None) -> None:
        """`default` is the partition for records that name none, whatever their keys."""
        self._partitioner = partitioner
        self._topic = topic
        self._count = partition_count
        self._default = default
        self._turn: int | None = 0 if partition_count == 1 else None

    def follow(self, partition_count: int) -> None:
        """Note that the topic may have grown during the request. Records without a key stay together."""
        self._count = partition_count

    @property
    def default(self) -> int | None:
        """The partition for all records that name none, if it does not depend on their keys."""
        return 0 if self._default is None and self._count == 1 else self._default

    def of(self, key: bytes | None, place: Callable[[bytes], int]) -> int:
        """The partition for a record that names none; `place` returns that of a key."""
        if self._default is not None:
            return self._default
        if key is not None:
            return place(key)
        if self._turn is None:
            self._turn = self._partitioner.next_turn(self._topic, self._count)
        return self._turn
