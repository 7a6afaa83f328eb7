"""The plain model with which an engine is compared: what was sent in which order, and how much of it must survive.

In the plain format a record's offset is its position, so a partition is a string of bytes, and each of its states is
given by two numbers, its start and its end. Each commit moves some ends, which gives a history of states. A crash
must lead back to one of them, no earlier than the last one that was synced, or to one with a part of the next commit:
in each partition all of its records or none, and of an atomic commit all or none everywhere.
"""

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import repeat

from logmq.model import TopicPartition
from logmq.storage.calls import AppendCall
from logmq.storage.engine import Append, Appended
from logmq.storage.local.log import PartitionLog


class Violation(AssertionError):
    """A promise of the storage engine does not hold."""


def demand(holds: bool, *words: object) -> None:
    """Raise Violation with this message unless the condition holds."""
    if not holds:
        raise Violation(" ".join(map(str, words)))


@dataclass(slots=True)
class Stream:
    """All frames that were sent to a partition, except failed ones; `starts` are their offsets."""

    data: bytearray = field(default_factory=bytearray)
    starts: list[int] = field(default_factory=list)

    def add(self, append: Append) -> None:
        """Add the frames of an append."""
        end = len(self.data)
        self.starts += [end + start for start in append.starts]
        self.data += append.data

    def cut(self, end: int) -> None:
        """Forget the frames from `end` on."""
        del self.data[end:]
        del self.starts[bisect_left(self.starts, end) :]

    def first_at_or_after(self, offset: int) -> int:
        """The offset of the first frame there, the end if there is none."""
        number = bisect_left(self.starts, offset)
        return self.starts[number] if number < len(self.starts) else len(self.data)


@dataclass(frozen=True, slots=True)
class State:
    """The starts and ends of partitions after some commit; missing partitions are empty."""

    ends: Mapping[TopicPartition, int]
    log_starts: Mapping[TopicPartition, int]
    atomic: bool = False
    """Whether the commit that led to it counts as a whole only."""

    def __str__(self) -> str:
        places = sorted(self.ends.keys() | self.log_starts.keys())
        return "  ".join(f"{one} [{self.log_starts.get(one, 0)}, {self.ends.get(one, 0)})" for one in places)

    def leads_to(self, now: State, following: State | None) -> bool:
        """Whether this is the state of now, perhaps with a part of the commit that led to the following one."""
        after = self if following is None or following.atomic else following
        return all(
            end in (self.ends.get(partition, 0), after.ends.get(partition, 0))
            and now.log_starts[partition] in (self.log_starts.get(partition, 0), after.log_starts.get(partition, 0))
            for partition, end in now.ends.items()
        )


class Ledger:
    """Streams and the history of states since the last sync."""

    def __init__(self) -> None:
        self.streams: dict[TopicPartition, Stream] = {}
        self.states = [State({}, {})]
        """The first state is durable. The last one may be half carried out, if `pending`."""
        self.pending = False
        self.read_ends: dict[TopicPartition, int] = {}
        """The ends of records that were read, and must never be lost again."""

    def propose(self, calls: Iterable[AppendCall]) -> None:
        """Note a commit that is about to be written: from now on it may be found after a crash."""
        ends, calls = dict(self.states[-1].ends), list(calls)
        for call in calls:
            for append in call.appends:
                stream = self.streams.setdefault(append.partition, Stream())
                stream.add(append)
                ends[append.partition] = len(stream.data)
        self._push(State(ends, self.states[-1].log_starts, any(call.atomic for call in calls)))

    def propose_trim(self, partition: TopicPartition, offset: int) -> None:
        """Note a trim that is about to be written."""
        self._push(State(self.states[-1].ends, {**self.states[-1].log_starts, partition: offset}))

    def _push(self, state: State) -> None:
        self.states.append(state)
        self.pending = True

    def accept(self) -> None:
        """What was proposed has been carried out."""
        self.pending = False

    def reject(self) -> None:
        """What was proposed has failed as a whole and left nothing."""
        self.states.pop()
        self.pending = False
        self._cut_streams()

    def settle(self, calls: Sequence[AppendCall]) -> None:
        """Check the results of the proposed commit, and leave out the appends that failed."""
        before, after = self.states[-2:]
        cursors, failed = dict(before.ends), set()
        for append, result in [pair for call in calls for pair in zip(call.appends, call.results, strict=True)]:
            partition = append.partition
            if isinstance(result, Appended):
                first_offset = cursors.get(partition, 0)
                cursors[partition] = first_offset + append.offset_count
                demand(result.first_offset == first_offset, partition, "was given", result, "not", first_offset)
                demand(result.next_offset == cursors[partition], partition, "was given", result)
                demand(partition not in failed, partition, "has a hole")
            else:
                failed.add(partition)
        demand(all(cursors.get(one, 0) == before.ends.get(one, 0) for one in failed), "an append came and failed")
        self.states[-1] = State(cursors, after.log_starts, after.atomic)
        self.pending = False
        self._cut_streams()

    def forget(self, partition: TopicPartition) -> None:
        """Forget a dropped partition."""
        self.streams.pop(partition, None)
        self.read_ends.pop(partition, None)
        self.states = [
            State(
                {one: end for one, end in state.ends.items() if one != partition},
                {one: start for one, start in state.log_starts.items() if one != partition},
                state.atomic,
            )
            for state in self.states
        ]

    def synced(self) -> None:
        """Note that everything is durable, except what is being written."""
        self.states = self.states[-2 if self.pending else -1 :]

    def read(self, partition: TopicPartition, next_offset: int) -> None:
        """Note that the records before `next_offset` were read, and must not be lost."""
        self.read_ends[partition] = max(next_offset, self.read_ends.get(partition, 0))

    def reopened(self, logs: Mapping[TopicPartition, PartitionLog], *, nothing_lost: bool) -> None:
        """Check that recovery led to a state in the history, and continue from that one.

        With `nothing_lost` (the process died, but not the machine) no completely written commit may be missing.
        """
        least = max(0, len(self.states) - 1 - self.pending) if nothing_lost else 0
        now = State(
            {partition: log.committed.offset for partition, log in logs.items()},
            {partition: log.log_start_offset for partition, log in logs.items()},
        )
        allowed = self.states[least:]
        if not any(map(State.leads_to, allowed, repeat(now), [*allowed[1:], None])):
            raise Violation(f"recovery led to\n{now}, which is none of\n" + "\n".join(map(str, allowed)))
        for partition, end in self.read_ends.items():
            demand(now.ends.get(partition, 0) >= end, partition, "was read up to", end, "and has lost it")
        self.states = [now]
        self.pending = False
        self._cut_streams()

    def _cut_streams(self) -> None:
        for partition, stream in self.streams.items():
            stream.cut(self.states[-1].ends.get(partition, 0))
