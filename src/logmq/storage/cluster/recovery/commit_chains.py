"""Finds the heads of the lanes from the objects alone: each lane's newest checkpoint, and the commits after it.

The object of a commit is written before etcd decides on it, so the store also has commits that never took effect. Terms
tell them apart. If a lane is known to have been at commit 7 in term 3, every commit after 7 of an earlier term is void.

    term 2   5 - 6 - 7 - 8 - 9      its leader wrote 8 and 9, but had lost the lane
    term 3           `-- 8          the head

The last objects of a leader without a successor may or may not have been acknowledged, so they count. An object that
spans several lanes counts for all of them or for none, since it may hold an atomic append.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from logmq.errors import StartupError
from logmq.limits import CLUSTER_OBJECTS_IN_FLIGHT
from logmq.storage.cluster.formats import CHECKPOINTS, WAL, Head, MalformedObject, Section
from logmq.storage.cluster.log.head_notes import Note
from logmq.storage.cluster.log.takeover import CheckpointReader, sections_of
from logmq.storage.cluster.services.parallel import for_each
from logmq.storage.cluster.services.services import ObjectMissing, Objects


class _Commit(NamedTuple):
    """A lane's part of an object."""

    term: int
    """0 if an earlier version wrote it."""
    object: str


@dataclass(slots=True)
class _Traces:
    """What the object store and etcd still have of a lane."""

    commits: dict[int, list[_Commit]] = field(default_factory=dict)
    """By number."""
    starts: dict[int, int] = field(default_factory=dict)
    """For each term, the lowest commit number at which the lane is known to have been in it."""
    certain: set[tuple[int, int]] = field(default_factory=set)
    """The terms and numbers of commits that are known to have taken effect."""
    checkpoint: str | None = None
    checkpoint_number: int = 0
    metadata_version: int = 0
    last_log_id: int = 0
    """The highest of each that any object has, whether it took effect or not."""
    last_version: tuple[int, int, int] | None = None
    """The term, commit number and version of the metadata in the newest object with logs. Earlier releases wrote 0."""

    def add_metadata(self, term: int, number: int, version: int, log_ids: Collection[int]) -> None:
        """Note what an object shows of the metadata, which was in the catalog before the object was written."""
        self.metadata_version = max(self.metadata_version, version)
        self.last_log_id = max([self.last_log_id, *log_ids])
        if log_ids:
            self.last_version = max(self.last_version or (0, 0, 0), (term, number, version))

    @property
    def is_unversioned(self) -> bool:
        """Whether a release wrote to the lane last that did not record the version of the metadata."""
        return self.last_version is not None and self.last_version[-1] == 0

    def add_position(self, term: int, number: int) -> None:
        """Note that the lane's head has had this term and commit number."""
        self.starts[term] = min(number, self.starts.get(term, number))
        self.certain.add((term, number))

    def add_section(self, section: Section, name: str) -> None:
        """Note a commit that may have taken effect."""
        term = section.term
        number = section.commit_number
        self.commits.setdefault(number, []).append(_Commit(term, name))
        self.starts[term] = min(number - 1, self.starts.get(term, number))
        self.certain.add((term, number - CLUSTER_OBJECTS_IN_FLIGHT))
        self.add_metadata(term, number, section.metadata_version, [piece.log_id for piece in section.pieces])

    def is_void(self, term: int, number: int) -> bool:
        """Whether a later term began before this commit."""
        return term > 0 and any(later > term and start < number for later, start in self.starts.items())

    def required_number(self) -> int:
        """The last commit that is known to have taken effect, and was not given up in an earlier recovery."""
        return max([0, *(number for term, number in self.certain if not self.is_void(term, number))])

    def follow(self, lane: int, incomplete: Collection[str]) -> list[str]:
        """The objects of the commits after the checkpoint. Raises: StartupError: two have the same right."""
        chain: list[str] = []
        required = self.required_number()
        while True:
            number = self.checkpoint_number + len(chain) + 1
            rivals = [one for one in self.commits.get(number, ()) if not self.is_void(one.term, number)]
            names = [one.object for one in rivals if one.term == max(rivals).term]
            if len(names) > 1:
                raise StartupError(
                    f"{' and '.join(names)} both hold commit {number} of lane {lane}: remove the wrong one, or restore"
                    " a newer snapshot of etcd"
                )
            if not names or (names[0] in incomplete and number > required):
                return chain
            chain += names

    def left_out(self, chain: Sequence[str]) -> set[str]:
        """The objects with a commit of this lane that does not count."""
        end = self.checkpoint_number + len(chain)
        return {
            commit.object
            for number, commits in self.commits.items()
            for commit in commits
            if number > end or self.is_void(commit.term, number)
        }


class Chains(NamedTuple):
    """Where the lanes end."""

    heads: dict[int, Head]
    """With the highest term that has left a trace, and without an owner."""
    gaps: list[str]
    """The acknowledged commits that are missing, in words."""
    used: Note
    """The version and the next log id that the metadata had at least, from `numbers_in_use`."""
    has_unversioned_data: bool
    """Whether the metadata may have been newer than `used` says, since an earlier release wrote to a lane last."""


async def find_heads(objects: Objects, notes: Iterable[Note], known: Mapping[int, Head]) -> Chains:
    """`known` are the heads in an outdated etcd, if any. Raises: StartupError, ServiceTimeout."""
    lanes: defaultdict[int, _Traces] = defaultdict(_Traces)
    for lane, head in known.items():
        lanes[lane].add_position(head.term, head.commit_number)
    for note in notes:
        for lane, number in note.lanes.items():
            lanes[lane].add_position(note.terms.get(lane, 0), number)
    await _add_commits(objects, lanes)
    await _add_checkpoints(objects, lanes)

    found = Chains({}, [], _used(lanes.values()), any(traces.is_unversioned for traces in lanes.values()))
    for lane, chain in sorted(_follow_all(lanes).items()):
        traces = lanes[lane]
        number = traces.checkpoint_number + len(chain)
        last = chain[-1] if chain else None
        found.heads[lane] = Head(max(traces.starts, default=0), "", number, last, traces.checkpoint)
        if number < (required := traces.required_number()):
            found.gaps.append(f"lane {lane} lacks its commits {number + 1} to {required}")
    return found


async def numbers_in_use(objects: Objects) -> Note:
    """The version and the next log id that the metadata had at least, according to all commits and checkpoints.

    Raises: ServiceTimeout.
    """
    lanes: defaultdict[int, _Traces] = defaultdict(_Traces)
    await _add_commits(objects, lanes)
    await _add_checkpoints(objects, lanes)
    return _used(lanes.values())


def _used(lanes: Collection[_Traces]) -> Note:
    last_log_id = max((traces.last_log_id for traces in lanes), default=0)
    version = max((traces.metadata_version for traces in lanes), default=0)
    return Note(counters={"log_id": last_log_id + 1}, metadata_version=version)


def _follow_all(lanes: Mapping[int, _Traces]) -> dict[int, list[str]]:
    """The chain of each lane. An object that one lane leaves out shortens the others, so this is repeated."""
    incomplete: set[str] = set()
    while True:
        chains = {lane: traces.follow(lane, incomplete) for lane, traces in lanes.items()}
        left_out = {name for lane, traces in lanes.items() for name in traces.left_out(chains[lane])}
        if left_out <= incomplete:
            return chains
        incomplete |= left_out


async def _add_commits(objects: Objects, lanes: defaultdict[int, _Traces]) -> None:
    async def add(name: str) -> None:
        with suppress(MalformedObject, ObjectMissing):  # if it was needed, there is a gap
            sections, _ = await sections_of(objects, name)
            for section in sections:
                lanes[section.lane].add_section(section, name)

    await for_each(await _own_names(objects, WAL), add)


async def _add_checkpoints(objects: Objects, lanes: defaultdict[int, _Traces]) -> None:
    """Choose each lane's newest checkpoint that can be read. Within a term they have one author, who numbers them."""
    reader = CheckpointReader(objects)
    candidates: list[tuple[int, str, int]] = []
    for name in await _own_names(objects, CHECKPOINTS):
        with suppress(MalformedObject, ObjectMissing):
            candidates += [(entry.term, name, entry.lane) for entry in (await reader.header(name)).lanes]
    for term, name, lane in sorted(candidates, reverse=True):
        traces = lanes[lane]
        if traces.checkpoint is not None:
            continue
        with suppress(MalformedObject, ObjectMissing):
            state = await reader.lane(lane, name)
            number = state.commit_number
            traces.add_metadata(term, number, (await reader.header(name)).metadata_version, state.logs)
            if not traces.is_void(term, number):
                traces.add_position(term, number)
                traces.checkpoint = name
                traces.checkpoint_number = number


async def _own_names(objects: Objects, kind: str) -> list[str]:
    """The objects of a kind, without the partial and duplicate files that copying tools leave."""
    return sorted(name for name in await objects.names(kind) if name.rpartition("/")[2].isdigit())
