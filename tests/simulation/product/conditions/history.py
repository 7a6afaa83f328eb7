"""What clients were told about some keys, and the check that all of it is linearizable.

Each key is a register whose value is its newest message. The final log gives the order of its writes, so no search is
needed: every other call has to fit between two of them.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Literal, NamedTuple

Place = tuple[int, int]
"""Partition and offset."""


class Entry(NamedTuple):
    """A message in the final log. Its name is unique, and is in a header, since a tombstone has no value."""

    place: Place
    name: str
    is_tombstone: bool


@dataclass
class Call:
    """A write of the messages with these `names`, or a read if there are none."""

    key: str
    began_s: float
    names: Sequence[str] = ()
    expected: Place | Literal["no value", "anything"] = "anything"
    outcome: Literal["stored", "conflict", "refused", "read", "unknown"] = "unknown"
    place: Place | None = None
    """That of the last message that it stored, or of the newest one that it has seen."""
    seen: Sequence[Place] | None = None
    """The whole history, if it has read that."""
    ended_s: float = inf


@dataclass
class History:
    calls: list[Call] = field(default_factory=list)
    logs: dict[str, list[Entry]] = field(default_factory=dict)
    """By key."""
    moving_keys: set[str] = field(default_factory=set)
    """Those that may be in several partitions."""

    def outcomes(self) -> Counter[str]:
        return Counter(call.outcome for call in self.calls if call.expected != "anything")

    def violations(self) -> list[str]:
        found = []
        for key in sorted({call.key for call in self.calls}):
            calls = [call for call in self.calls if call.key == key]
            log = self.logs.get(key, [])
            found += _Register(log, calls).violations()
            if key not in self.moving_keys and len({partition for (partition, _), _, _ in log}) > 1:
                found.append(f"one key in two partitions: {log}")
        return found


class _Register:
    def __init__(self, log: list[Entry], calls: list[Call]) -> None:
        self._log = log
        self._calls = calls
        self._numbers = {entry.name: number for number, entry in enumerate(log)}
        self._by_place = {entry.place: number for number, entry in enumerate(log)}
        self._writers = {name: call for call in calls for name in call.names}

    def violations(self) -> Iterator[str]:
        if len(self._numbers) < len(self._log):
            yield f"stored twice: {self._log}"

        moments: list[tuple[Call, int]] = []
        """The calls with a known outcome, each with the number of messages that the key had when it took effect."""
        for call in self._calls:
            if problem := self._problem_of(call):
                yield f"{problem}: {call}"
            elif call.outcome in {"stored", "conflict", "read"}:
                moments.append((call, 0 if call.place is None else self._by_place[call.place] + 1))

        for call, count in moments:
            if count and self._writers[self._log[count - 1].name].began_s > call.ended_s:
                yield f"from the future: {call}"
            for earlier, earlier_count in moments:
                if earlier.ended_s < call.began_s and earlier_count > count:
                    yield f"stale: {call} after {earlier}"
                    break

    def _problem_of(self, call: Call) -> str | None:
        numbers = [self._numbers[name] for name in call.names if name in self._numbers]
        if call.outcome in {"conflict", "refused"} and numbers:
            return "refused, but stored"
        if call.place is not None and call.place not in self._by_place:
            return "told of a message that has vanished"
        if call.outcome == "stored" and (not numbers or self._log[numbers[-1]].place != call.place):
            return "lost"

        if numbers and call.expected != "anything":
            if numbers != list(range(numbers[0], numbers[0] + len(call.names))):
                return "not atomic"
            if not self._holds(call, numbers[0]):
                return "stored although the condition did not hold"

        count = 0 if call.place is None else self._by_place[call.place] + 1
        if call.outcome == "conflict" and self._holds(call, count):
            return "a conflict although the condition held"
        if call.seen is not None and list(call.seen) != [entry.place for entry in self._log[:count]]:
            return "an incomplete history"
        return None

    def _holds(self, call: Call, count: int) -> bool:
        """Whether the call's condition held when the key had so many messages."""
        newest = self._log[count - 1] if count else None
        if call.expected == "no value":
            return newest is None or newest.is_tombstone
        return newest is not None and newest.place == call.expected
