"""Finds violated guarantees in a history of Kafka clients.

Everything is compared with the final contents of the partitions: the offsets that producers got, the messages that
consumers read at any time, and the offsets from which groups continued. A message without an answer may be there or
not, and so may one that a restore has put in doubt.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum
from itertools import pairwise

from tests.faults.history import Commit, History, Message, Partition, Reading, Restore


class Kind(Enum):
    """What can be wrong with a history."""

    LOST = "lost"
    """It was acknowledged but is not stored."""
    OFFSET_CHANGED = "offset changed"
    """It is at another offset than a producer or consumer got."""
    DUPLICATED = "duplicated"
    """It is stored twice, though it was sent once or idempotently."""
    REORDERED = "reordered"
    """A producer's later message comes before an earlier one."""
    FOREIGN = "foreign"
    """Nobody sent it to this partition."""
    VANISHED = "vanished"
    """A consumer read it, but it is not stored."""
    NOT_MONOTONIC = "not monotonic"
    """A consumer's offsets went back without a new assignment."""
    SKIPPED = "skipped"
    """A consumer did not get a message between two that it got, or no member of a group got it."""
    ABORTED_READ = "aborted read"
    """A consumer of committed messages got one of an aborted transaction."""
    TORN = "torn"
    """Only some messages of a transaction are stored."""
    COMMIT_LOST = "commit lost"
    """A group continued before an offset whose commit was acknowledged."""


@dataclass(frozen=True, slots=True)
class Anomaly:
    """One broken promise."""

    kind: Kind
    words: str

    def __str__(self) -> str:
        return f"{self.kind.value}: {self.words}"


def check(history: History) -> list[Anomaly]:
    """All anomalies in a history."""
    return list(_Checker(history).anomalies())


class _Checker:
    def __init__(self, history: History) -> None:
        self._history = history
        self._places: dict[Message, list[tuple[Partition, int]]] = defaultdict(list)
        self._ranks: dict[Partition, dict[int, int]] = {}
        """For each partition, the index of each offset in the final log."""
        for partition, log in history.logs.items():
            for offset, message in log:
                self._places[message].append((partition, offset))
            self._ranks[partition] = {offset: rank for rank, (offset, _) in enumerate(log)}

    def anomalies(self) -> Iterator[Anomaly]:
        yield from self._of_acknowledgements()
        for partition, log in self._history.logs.items():
            yield from self._of_log(partition, log)
        yield from self._of_transactions()
        yield from self._of_copies()
        yield from self._of_coverage()
        for reading in self._history.readings:
            yield from self._of_reading(reading)
        yield from self._of_groups()

    def _of_acknowledgements(self) -> Iterator[Anomaly]:
        for message, offset in self._history.acknowledged.items():
            partition = self._history.sent[message]
            if offset < self._history.log_starts.get(partition, 0) or message in self._history.doubtful:
                continue
            places = self._places.get(message)
            if places is None:
                yield Anomaly(Kind.LOST, f"{message} was acknowledged at {offset} of {partition}")
            elif (partition, offset) not in places:
                yield Anomaly(Kind.OFFSET_CHANGED, f"{message} was acknowledged at {offset}, and is at {places}")

    def _of_log(self, partition: Partition, log: list[tuple[int, Message]]) -> Iterator[Anomaly]:
        latest: dict[str, int] = {}
        seen: set[Message] = set()
        for offset, message in log:
            if self._history.sent.get(message) not in {partition, self._history.copies.get(partition, partition)}:
                yield Anomaly(Kind.FOREIGN, f"{partition} holds {message} at {offset}")
            elif message in seen:
                if message.producer not in self._history.repeating:
                    yield Anomaly(Kind.DUPLICATED, f"{partition} holds {message} again at {offset}")
            elif message.number < latest.get(message.producer, -1):
                yield Anomaly(Kind.REORDERED, f"{message} at {offset} comes behind {latest[message.producer]}")
            else:
                latest[message.producer] = message.number
            seen.add(message)

    def _of_transactions(self) -> Iterator[Anomaly]:
        messages_of = defaultdict(list)
        for message, transaction in self._history.transactions.items():
            messages_of[transaction].append(message)
        for transaction, messages in messages_of.items():
            missing = [message for message in messages if message not in self._places]
            if 0 < len(missing) < len(messages):
                yield Anomaly(Kind.TORN, f"{transaction} is stored without {missing}")
            elif transaction in self._history.committed and not self._history.doubtful.issuperset(missing):
                yield Anomaly(Kind.LOST, f"{transaction} was committed")

    def _of_copies(self) -> Iterator[Anomaly]:
        for copy, source in self._history.copies.items():
            copied = {message for _, message in self._history.logs[copy]}
            for offset, message in self._history.logs[source]:
                if message in self._history.sent and message not in copied:
                    yield Anomaly(Kind.LOST, f"{message} at {offset} of {source} was not copied to {copy}")

    def _of_reading(self, reading: Reading) -> Iterator[Anomaly]:
        log = self._history.logs.get(reading.partition, [])
        ranks = self._ranks.get(reading.partition, {})
        log_start = self._history.log_starts.get(reading.partition, 0)
        polled = self._surviving(reading)
        for offset, message in polled:
            transaction = self._history.transactions.get(message)
            if reading.committed_only and transaction in self._history.aborted:
                yield Anomaly(Kind.ABORTED_READ, f"{reading.consumer} was shown {message} of {transaction}")
            if offset < log_start or self._is_at(message, reading.partition, offset):
                continue
            words = f"{reading.consumer} was shown {message} at {offset} of {reading.partition}"
            yield Anomaly(Kind.OFFSET_CHANGED if message in self._places else Kind.VANISHED, words)
        for (first, _), (then, _) in pairwise(polled):
            if then <= first:
                yield Anomaly(Kind.NOT_MONOTONIC, f"{reading.consumer} got {then} behind {first}")
            elif first in ranks and then in ranks:
                yield from self._skipped(reading, log[ranks[first] + 1 : ranks[then]])

    def _is_at(self, message: Message, partition: Partition, offset: int) -> bool:
        return (partition, offset) in self._places.get(message, ())

    def _surviving(self, reading: Reading) -> list[tuple[int, Message]]:
        """What a consumer polled, without what a restore took back. It may go back over doubtful messages only."""
        doubtful = self._history.doubtful
        kept: list[tuple[int, Message]] = []
        for offset, message in reading.polled:
            while kept and kept[-1][0] >= offset and kept[-1][1] in doubtful:
                kept.pop()
            if message not in doubtful or self._is_at(message, reading.partition, offset):
                kept.append((offset, message))
        return kept

    def _of_coverage(self) -> Iterator[Anomaly]:
        polled: dict[tuple[str, Partition], set[tuple[int, Message]]] = defaultdict(set)
        for reading in self._history.readings:
            if reading.group is not None:
                polled[reading.group, reading.partition].update(reading.polled)
        for (group, partition), got in polled.items():
            if missed := [entry[0] for entry in self._history.logs[partition] if entry not in got]:
                yield Anomaly(
                    Kind.SKIPPED, f"{group} never got {len(missed)} messages of {partition}, from {missed[0]}"
                )

    def _skipped(self, reading: Reading, between: list[tuple[int, Message]]) -> Iterator[Anomaly]:
        for offset, message in between:
            if not (reading.committed_only and self._history.transactions.get(message) in self._history.aborted):
                yield Anomaly(Kind.SKIPPED, f"{reading.consumer} was not shown {message} at {offset}")

    def _of_groups(self) -> Iterator[Anomaly]:
        acknowledged: dict[tuple[str, Partition], int] = {}
        largest: dict[tuple[str, Partition], int] = defaultdict(int)
        sent_before_restore: set[Commit] = set()
        for index, event in enumerate(self._history.group_events):
            if isinstance(event, Restore):
                acknowledged.clear()
                sent = [one for one in self._history.group_events[:index] if isinstance(one, Commit)]
                sent_before_restore = {replace(commit, acknowledged=True) for commit in sent}
                continue
            key = (event.group, event.partition)
            if isinstance(event, Commit):
                largest[key] = max(largest[key], event.offset)
                if event.acknowledged and event not in sent_before_restore:
                    acknowledged[key] = event.offset
            elif event.offset < acknowledged.get(key, 0):
                yield Anomaly(Kind.COMMIT_LOST, f"{key} went on at {event.offset}, committed was {acknowledged[key]}")
            else:
                log = self._history.logs.get(event.partition, [])
                if passed := [offset for offset, _ in log if largest[key] <= offset < event.offset]:
                    yield Anomaly(Kind.SKIPPED, f"{key} went on at {event.offset}, and nobody had read {passed[0]}")
