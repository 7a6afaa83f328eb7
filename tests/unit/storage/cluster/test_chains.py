"""Which commits a recovery takes from the objects."""

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects, World
from tests.unit.storage.cluster.recoveries import (
    link_to,
)

from logmq.errors import StartupError
from logmq.storage.cluster.formats import WAL, Section, encode_header
from logmq.storage.cluster.log.head_notes import Note
from logmq.storage.cluster.recovery.commit_chains import find_heads


def ends(objects: dict[str, list[tuple[int, int, int]]], *notes: Note) -> tuple[dict[int, str], list[str]]:
    """The last object of each lane, and the gaps. Each section is a lane, a term and a commit number."""

    async def find() -> tuple[dict[int, str], list[str]]:
        world = World()
        for name, sections in objects.items():
            world.put(
                WAL + name, encode_header([Section(lane, number, None, term=term) for lane, term, number in sections])
            )
        heads, gaps, *_ = await find_heads(LinkObjects(link_to(world)), notes, {})
        return {lane: head.object.removeprefix(WAL) for lane, head in heads.items() if head.object}, gaps

    return run(find())


def test_a_later_term_wins_over_a_longer_chain() -> None:
    """The former leader went on writing after it had lost the lane."""
    objects = {"a/1": [(1, 1, 1)], "a/2": [(1, 1, 2)], "a/3": [(1, 1, 3)], "b/1": [(1, 2, 2)]}
    assert ends(objects) == ({1: "b/1"}, [])


def test_the_note_of_a_new_leader_voids_later_commits_of_the_old_one() -> None:
    """Even if it has committed nothing itself."""
    assert ends({"a/1": [(1, 1, 1)], "a/2": [(1, 1, 2)]}, Note({1: 1}, terms={1: 2})) == ({1: "a/1"}, [])


def test_an_object_counts_for_all_of_its_lanes_or_for_none() -> None:
    """This holds if one lane has a new leader, and if an earlier object never arrived."""
    assert ends({"a/1": [(1, 1, 1), (2, 1, 1)], "a/2": [(2, 1, 2), (3, 1, 1)], "b/1": [(1, 2, 1)]}) == ({1: "b/1"}, [])
    assert ends({"a/2": [(1, 1, 2), (2, 1, 1)]}) == ({}, [])


def test_an_acknowledged_commit_stays_when_another_lane_has_a_gap() -> None:
    """The gap is reported."""
    found = ends({"a/2": [(1, 1, 2), (2, 1, 1)]}, Note({1: 2, 2: 1}))
    assert found == ({2: "a/2"}, ["lane 1 lacks its commits 1 to 2"])


def test_a_gap_is_noticed_without_notes() -> None:
    """No broker has that many objects in flight."""
    _, gaps = ends({"a/100": [(1, 1, 100)]})
    assert gaps


def test_rivals_without_terms_are_left_to_the_operator() -> None:
    """Early versions did not record terms."""
    with pytest.raises(StartupError, match="both hold commit 1 of lane 1"):
        ends({"a/1": [(1, 0, 1)], "b/1": [(1, 0, 1)]})
