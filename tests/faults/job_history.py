"""The history of one queue's clients, and a checker that finds violations of G10 in it.

Jobs are known by their values, which are unique. All times are seconds of one monotonic clock.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise

INFINITY = float("inf")


@dataclass
class Handout:
    """A worker asked for a job, and got one."""

    value: bytes
    attempt: int
    asked_s: float
    got_s: float
    held_until_s: float
    """Until when the worker certainly had the lock."""
    is_early: bool = False


@dataclass
class Ending:
    """A client tried to finish a job: `done`, `reject` or `cancel`. Without a confirmation, the outcome is unknown."""

    value: bytes
    kind: str
    attempt: float
    asked_s: float
    confirmed_s: float = INFINITY


@dataclass
class JobHistory:
    running_max: int | None = None
    sent: list[bytes] = field(default_factory=list)
    """Jobs that the broker has confirmed as stored."""
    forbidden: set[bytes] = field(default_factory=set)
    """Duplicates, and messages of aborted transactions."""
    by_key: defaultdict[bytes, list[bytes]] = field(default_factory=lambda: defaultdict(list))
    """If the group runs keys in order: the confirmed jobs of each key."""
    handouts: list[Handout] = field(default_factory=list)
    endings: list[Ending] = field(default_factory=list)
    sent_back: defaultdict[bytes, list[float]] = field(default_factory=lambda: defaultdict(list))
    """When an administrator asked to retry a dead job."""
    crashes_s: list[float] = field(default_factory=list)
    """A single broker may forget its latest locks in a crash."""
    dead_letters: list[bytes] = field(default_factory=list)
    """What the dead-letter topic has in the end."""
    lost_state: bool = False
    """Whether the queue's state was destroyed, after which jobs may be repeated."""

    def anomalies(self) -> list[str]:
        """Call it when the workers have emptied the queue."""
        checks = [self._skipped, self._early]
        if not self.lost_state:
            checks += [self._repeated, self._dead_letters, self._overlaps, self._disorder]
        return [anomaly for check in checks for anomaly in check()]

    def _skipped(self) -> Iterator[str]:
        ended = {ending.value for ending in self.endings}.union(self.dead_letters)
        yield from (f"skipped: {value!r}" for value in self.sent if value not in ended)

    def _early(self) -> Iterator[str]:
        yield from (f"early: {one}" for one in self.handouts if one.is_early)

    def _repeated(self) -> Iterator[str]:
        confirmed = defaultdict(list)
        for ending in self.endings:
            confirmed[ending.value].append(ending)
        for one in self.handouts:
            if one.value in self.forbidden:
                yield f"not a job: {one}"
            for ending in confirmed[one.value]:
                is_later = one.asked_s > ending.confirmed_s or (
                    one.got_s > ending.confirmed_s and one.attempt > ending.attempt
                )
                if is_later and not (ending.kind == "reject" and self.sent_back[one.value]):
                    yield f"repeated: {one} after {ending}"

    def _dead_letters(self) -> Iterator[str]:
        counts = Counter(self.dead_letters)
        for value, count in counts.items():
            if count > 1 + len(self.sent_back[value]):
                yield f"dead twice: {value!r}"
        cancelled = {ending.value for ending in self.endings if ending.kind == "cancel"}
        for ending in [one for one in self.endings if one.confirmed_s < INFINITY and not self.sent_back[one.value]]:
            if ending.kind == "reject" and not counts[ending.value] and ending.value not in cancelled:
                yield f"no dead letter: {ending}"
            if ending.kind == "done" and counts[ending.value]:
                yield f"done and dead: {ending}"

    def _overlaps(self) -> Iterator[str]:
        held: list[tuple[float, bytes]] = []
        for one in sorted(self.handouts, key=lambda one: one.got_s):
            until_s = min([one.held_until_s, *[crash_s for crash_s in self.crashes_s if crash_s >= one.asked_s]])
            if until_s <= one.got_s:
                continue
            held = [(end_s, value) for end_s, value in held if end_s > one.got_s]
            if any(value == one.value for _, value in held):
                yield f"held twice: {one}"
            held.append((until_s, one.value))
            if self.running_max is not None and len(held) > self.running_max:
                yield f"too many running: {one}"

    def _disorder(self) -> Iterator[str]:
        first_got_s, last_asked_s, ended_s = {}, {}, {}
        for one in self.handouts:
            first_got_s[one.value] = min(one.got_s, first_got_s.get(one.value, INFINITY))
            last_asked_s[one.value] = max(one.asked_s, last_asked_s.get(one.value, 0))
        for ending in self.endings:
            ended_s[ending.value] = min(ending.asked_s, ended_s.get(ending.value, INFINITY))
        for earlier, later in [pair for values in self.by_key.values() for pair in pairwise(values)]:
            began_s = first_got_s.get(later, INFINITY)
            is_unfinished = began_s < ended_s.get(earlier, INFINITY) and earlier not in self.dead_letters
            if is_unfinished or last_asked_s.get(earlier, 0) > began_s:
                yield f"out of order: {later!r} began before {earlier!r} had ended"
