"""The responses that clients received, and checks of the broker's stored state against them.

Every transaction consumes one offset of an input partition, and writes records with unique values. Exactly once means
that the visible transactions of an input are those of its offsets 0, 1, 2 and so on, up to the committed one.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto


class Outcome(Enum):
    """What a client knows of its transaction."""

    ABORTED = auto()
    """It never asked for a commit, or an abort was confirmed."""
    UNKNOWN = auto()
    COMMITTED = auto()


@dataclass
class Attempt:
    """One transaction."""

    name: str
    input: int
    offset: int
    values: list[str] = field(default_factory=list)
    outcome: Outcome = Outcome.ABORTED

    def new_value(self) -> str:
        self.values.append(f"{self.name}.{len(self.values)}")
        return self.values[-1]


@dataclass
class History:
    """All transactions, and the anomalies that clients saw by themselves."""

    attempts: list[Attempt] = field(default_factory=list)
    anomalies: list[str] = field(default_factory=list)
    _holders: dict[tuple[int, int], str] = field(default_factory=dict)

    def begin(self, client: str, input: int, offset: int) -> Attempt:
        self.attempts.append(Attempt(f"{client}#{len(self.attempts)}", input, offset))
        return self.attempts[-1]

    def granted(self, client: str, producer_id: int, epoch: int) -> None:
        """Note the producer id and epoch that a client was given."""
        holder = self._holders.setdefault((producer_id, epoch), client)
        if holder != client:
            self.anomalies.append(f"shared epoch: {holder} and {client} both have {producer_id}/{epoch}")

    @property
    def committed_count(self) -> int:
        return sum(attempt.outcome is Outcome.COMMITTED for attempt in self.attempts)

    def check(self, visible: Sequence[str], committed_offsets: Mapping[int, int]) -> Iterator[str]:
        """All anomalies, given the values that readers see and the committed offset of each input."""
        yield from self.anomalies
        counts = Counter(visible)
        yield from (f"duplicate: {value}" for value, count in counts.items() if count > 1)
        consumed: dict[int, list[int]] = {input: [] for input in committed_offsets}
        for attempt in self.attempts:
            seen = [value for value in attempt.values if value in counts]
            if seen and attempt.outcome is Outcome.ABORTED:
                yield f"aborted read: {seen}"
            elif seen != attempt.values and attempt.outcome is Outcome.COMMITTED:
                yield f"lost write: only {seen} of {attempt.values}"
            elif seen and seen != attempt.values:
                yield f"torn transaction: only {seen} of {attempt.values}"
            elif seen and attempt.input in consumed:
                consumed[attempt.input].append(attempt.offset)
        for input, offsets in consumed.items():
            if sorted(offsets) != list(range(committed_offsets[input])):
                yield f"input skipped or repeated: {input} is at {committed_offsets[input]} after {sorted(offsets)}"
