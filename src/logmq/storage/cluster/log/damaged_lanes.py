"""Reads what is left of a lane whose checkpoint, or one of the commits after it, is missing or damaged.

Nobody may append to such a lane, since the missing object may have used the next offsets of any of its logs, and may
yet be restored. But the records in the other objects can be served meanwhile.

    checkpoint - 5 - 6 - ? - 8 - 9      8 names the missing object; 6 has to be searched for

A log with records in 8 or 9 shows which of its offsets were in 7, and where it ends. Any other log may be longer than
it seems.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from logmq.storage.cluster.formats import WAL, Extent, Head, MalformedObject, Section
from logmq.storage.cluster.log.lane import Lane, LaneLog
from logmq.storage.cluster.log.names import origin_of
from logmq.storage.cluster.log.takeover import CheckpointReader, sections_of
from logmq.storage.cluster.services.parallel import for_each
from logmq.storage.cluster.services.services import ObjectMissing, Objects


class _Commit(NamedTuple):
    """The arguments of `Lane.apply`."""

    section: Section
    name: str
    body: int


@dataclass(slots=True)
class SalvagedLane:
    """A lane for readers only. Offsets whose records are missing have extents without bytes."""

    lane: Lane
    has_checkpoint: bool
    """False if that is missing. Then nothing is known of most logs."""
    known_ends: set[int] = field(default_factory=set)
    """The logs that are known to end where they seem to, by id."""
    _stopped: set[int] = field(default_factory=set)
    """Logs that end before a gap, since it may have decided a transaction: a later marker must not commit that."""

    def apply(self, commit: _Commit) -> None:
        """Apply a later commit, which need not be the next one."""
        section = commit.section
        self.skip_to(section.commit_number - 1)

        first_offsets = {piece.log_id: piece.first_offset for piece in reversed(section.pieces)}
        for log_id, offset in (section.trims | first_offsets).items():
            self._bridge(log_id, offset)
        self.known_ends |= first_offsets.keys() - self._stopped

        continued = self.lane.logs.keys() - self._stopped
        trims = {
            log_id: offset if log_id in continued else min(offset, self.lane.logs[log_id].next_offset)
            for log_id, offset in section.trims.items()
        }
        pieces = [piece for piece in section.pieces if piece.log_id in continued]
        marks = [mark for mark in section.marks if mark.log_id in continued]
        self.lane.apply(replace(section, pieces=pieces, marks=marks, trims=trims), commit.name, commit.body)

    def skip_to(self, commit_number: int) -> None:
        """Pass over the commits up to this one, if any."""
        if commit_number > self.lane.commit_number:
            self.lane.commit_number = commit_number
            self.known_ends.clear()

    def _bridge(self, log_id: int, offset: int) -> None:
        """Note that a log has reached this offset."""
        log = self.lane.logs.setdefault(log_id, LaneLog())
        if offset <= log.next_offset:
            return
        transactions = log.producers.transactions
        if transactions is not None and transactions.undecided:
            self._stopped.add(log_id)
        else:
            log.add(Extent(log.next_offset, offset, "", 0, 0, 0, log.last_append_ms))


async def salvage(objects: Objects, heads: Mapping[int, Head]) -> dict[int, SalvagedLane]:
    """Read these lanes as far as possible. It reads the headers of all commits in the store. Raises: ServiceTimeout."""
    names = {name for name in await objects.names(WAL) if origin_of(name)}
    commits = await _read_commits(objects, names, heads.keys())
    checkpoints = CheckpointReader(objects)

    found: dict[int, SalvagedLane] = {}
    for lane, head in heads.items():
        try:
            salvaged = SalvagedLane(await checkpoints.lane(lane, head.checkpoint), has_checkpoint=True)
        except ObjectMissing, MalformedObject:
            salvaged = SalvagedLane(Lane(lane), has_checkpoint=False)

        chain = list(_backwards(head, salvaged.lane.commit_number, commits[lane], names))
        for commit in reversed(chain):
            salvaged.apply(commit)
        salvaged.skip_to(head.commit_number)
        found[lane] = salvaged
    return found


async def _read_commits(objects: Objects, names: set[str], lanes: Collection[int]) -> dict[int, dict[str, _Commit]]:
    """The commits of each lane by their objects, including those that never took effect."""
    commits: defaultdict[int, dict[str, _Commit]] = defaultdict(dict)

    async def read(name: str) -> None:
        with suppress(ObjectMissing, MalformedObject):
            sections, body = await sections_of(objects, name)
            for section in sections:
                if section.lane in lanes:
                    commits[section.lane][name] = _Commit(section, name, body)

    await for_each(sorted(names), read)
    return commits


def _backwards(head: Head, after: int, commits: Mapping[str, _Commit], names: set[str]) -> Iterator[_Commit]:
    """A lane's commits that are left, from its head down to the number `after`, which is not included."""
    name, number = head.object, head.commit_number
    while name is not None and number > after:
        commit = commits.get(name)
        if commit is None or commit.section.commit_number != number:
            commit = _before_gap(name, number, commits.values(), names)
        if commit is None or commit.section.commit_number <= after:
            return
        yield commit
        name, number = commit.section.previous, commit.section.commit_number - 1


def _before_gap(missing: str, number: int, commits: Collection[_Commit], names: set[str]) -> _Commit | None:
    """The last commit before a missing one that has taken effect; None if that cannot be told."""
    directory, _, digits = missing.rpartition("/")
    earlier = [one for one in commits if one.section.commit_number < number]

    # A broker commits its objects in order, so those before the missing one have all taken effect.
    if own := [one for one in earlier if one.name.startswith(f"{directory}/")]:
        return max(own, key=lambda one: one.section.commit_number)

    # The former leader may have left objects that it never committed. None of those has the number that is wanted, if
    # the missing commit was this broker's first for the lane.
    if not all(f"{directory}/{lower:012d}" in names for lower in range(1, int(digits))):
        return None
    rivals = [one for one in earlier if one.section.commit_number == number - 1 and one.section.term]
    return max(rivals, key=lambda one: one.section.term, default=None)
