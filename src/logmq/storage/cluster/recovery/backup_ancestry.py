"""Tells whether a cluster descends from a backup, so that it may replace it.

A restored cluster has the id of its original, and the two may run side by side. So each recovery ends a branch of the
history and begins another, and records how far the old one had got:

    production   ---- A ---- B ----       backups A and B
                       \\
    rehearsal           `----------       restored from A: it descends from A, but not from B

    entries/recovery/forks     JSON: a `Fork` for each of the last recoveries
    entries/recovery/move      the last run of the database whose new address was accepted because of `cluster_id`

A backup has these entries too. Earlier releases record no forks, but a recovery of theirs that may have lost data opens
an epoch (metadata/epochs.py), which is therefore part of a branch's name. This module does no I/O.
"""

from collections.abc import Mapping

import msgspec

from logmq.storage.cluster.formats import ENTRIES, Head
from logmq.storage.cluster.metadata.catalog import version_of
from logmq.storage.cluster.metadata.epochs import epochs_in

MOVE_KIND, MOVE_NAME = "recovery", "move"
MOVE = f"{ENTRIES}{MOVE_KIND}/{MOVE_NAME}"
_FORKS = f"{ENTRIES}recovery/forks"
_FORKS_MAX = 32
"""A backup from before this many recoveries can no longer be updated."""


class Position(msgspec.Struct, frozen=True):
    """A moment in the history of a cluster."""

    branch: str
    version: int
    """Of the metadata."""
    commits: dict[int, int]
    """The last commit of each lane."""

    def includes(self, other: Position) -> bool:
        """Whether the other moment is this one, or an earlier one on the same branch."""
        has_commits = all(number <= self.commits.get(lane, 0) for lane, number in other.commits.items())
        return other.branch == self.branch and other.version <= self.version and has_commits


class Fork(msgspec.Struct, frozen=True):
    """A recovery."""

    generation: str
    end: Position
    """What it kept of the branch before it."""


def position_of(values: Mapping[str, str], heads: Mapping[int, Head]) -> Position:
    """The moment with this metadata and these heads."""
    forks = _forks_in(values)
    generation = forks[-1].generation if forks else ""
    loss = epochs_in(values).loss
    commits = {lane: head.commit_number for lane, head in heads.items() if head.commit_number}
    return Position(f"{generation}/{loss.epoch}-{loss.first_producer_id}", version_of(values), commits)


def descends_from(values: Mapping[str, str], heads: Mapping[int, Head], earlier: Position) -> bool:
    """Whether the history that led to this metadata and these heads passes through `earlier`."""
    ends = [position_of(values, heads), *(fork.end for fork in _forks_in(values))]
    return any(end.includes(earlier) for end in ends)


def with_fork(values: Mapping[str, str], fork: Fork) -> dict[str, str]:
    """The metadata after a recovery."""
    forks = [*_forks_in(values), fork][-_FORKS_MAX:]
    return {**values, _FORKS: msgspec.json.encode(forks).decode()}


def _forks_in(values: Mapping[str, str]) -> list[Fork]:
    return msgspec.json.decode(values.get(_FORKS, "[]"), type=list[Fork])
