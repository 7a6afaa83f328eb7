"""What a broker does about lanes, given a view of the cluster."""

from dataclasses import replace

import pytest

from logmq.limits import CLUSTER_HANDOVER_LANES
from logmq.storage.cluster.formats import LANE_COUNT, Head, encode_head
from logmq.storage.cluster.membership import moves as moves_module
from logmq.storage.cluster.membership.moves import LEADERLESS_MAX_S, SETTLED_S, Mover, place
from logmq.storage.cluster.metadata.view import Announcement, ClusterView
from logmq.storage.cluster.services.services import StoredValue
from logmq.storage.engine import Node

LANES = range(LANE_COUNT)


def view(owners: dict[int, str], living: str, drained: str = "") -> ClusterView:
    """Brokers have names of one letter."""
    heads = {lane: StoredValue(encode_head(Head(1, owner)), 5) for lane, owner in owners.items()}
    brokers = {one: Announcement(Node(number, one, 1), "1", number) for number, one in enumerate(living)}
    return ClusterView(heads, owners, brokers, frozenset(drained))


def won_by(broker: str, candidates: str) -> set[int]:
    return {lane for lane in LANES if place(lane, tuple(candidates)) == broker}


def test_what_nobody_leads_is_taken_by_whom_placement_names() -> None:
    """In a new cluster, and when a broker is gone."""
    mover = Mover("a")
    assert mover.moves(view({}, "a"), (), 0.0).take.keys() == set(LANES)
    orphaned = view(dict.fromkeys(LANES, "gone"), "ab")
    assert mover.moves(orphaned, (), 1.0).take.keys() == won_by("a", "ab")


def test_after_a_while_anybody_takes_it() -> None:
    """The broker that placement names may be frozen."""
    mover = Mover("a")
    orphaned = view(dict.fromkeys(LANES, "gone"), "ab")
    mover.moves(orphaned, (), 0.0)
    assert mover.moves(orphaned, (), LEADERLESS_MAX_S).take.keys() == set(LANES)


def test_lanes_that_name_this_broker_are_begun() -> None:
    """All lanes that name this broker are begun, except those that it leads already."""
    mover = Mover("a")
    found = mover.moves(view({1: "a", 2: "a", 3: "b"}, "ab"), {1}, 0.0)
    assert found.begin.keys() == {2}


def test_lanes_are_handed_over_to_a_broker_that_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    """A broker that has just started gets none; later it gets exactly those that placement assigns to it."""
    monkeypatch.setattr(moves_module, "CLUSTER_HANDOVER_LANES", LANE_COUNT)
    mover = Mover("a")
    owners = dict.fromkeys(LANES, "a")
    assert not mover.moves(view(owners, "ab"), set(LANES), 0.0).give
    assert not mover.moves(view(owners, "ab"), set(LANES), SETTLED_S - 0.1).give
    found = mover.moves(view(owners, "ab"), set(LANES), SETTLED_S)
    assert (set(found.give), found.receiver) == (won_by("b", "ab"), "b")


def test_only_a_few_lanes_pause_at_a_time() -> None:
    """The other lanes are served in the meantime."""
    mover = Mover("a", leaving=True)
    owners = view(dict.fromkeys(LANES, "a"), "ab")
    found = mover.moves(owners, set(LANES), 0.0)
    assert 0 < len(found.give) <= CLUSTER_HANDOVER_LANES


def test_a_broker_that_is_drained_gives_everything_and_takes_nothing() -> None:
    """It does so at once, whether it is drained or stopping, and even to a broker that has just started."""
    owners = dict.fromkeys(LANES, "a")
    for mover, drained in ((Mover("a"), "a"), (Mover("a", leaving=True), "")):
        found = mover.moves(view(owners, "ab", drained), set(LANES), 0.0)
        assert found.give
        assert found.receiver == "b"
        assert not mover.moves(view(dict.fromkeys(LANES, "gone"), "ab", drained), (), 100.0).take


def test_where_all_are_drained_all_may_lead() -> None:
    """Lanes are never left without a leader."""
    found = Mover("a").moves(view(dict.fromkeys(LANES, "gone"), "ab", "ab"), (), 0.0)
    assert found.take.keys() == won_by("a", "ab")
    alone = Mover("a", leaving=True).moves(view(dict.fromkeys(LANES, "a"), "a"), set(LANES), 0.0)
    assert not alone.give


def test_brokers_that_stop_together_keep_their_lanes() -> None:
    """They do not hand them to each other, but they do hand them to a broker that is only drained."""
    owners = dict.fromkeys(LANES, "a")
    all_stop = replace(view(owners, "abc", "abc"), stopping=frozenset("abc"))
    assert not Mover("a", leaving=True).moves(all_stop, set(LANES), 9.0).give
    one_stays = replace(all_stop, stopping=frozenset("ab"))
    assert Mover("a", leaving=True).moves(one_stays, set(LANES), 9.0).receiver == "c"


def test_a_broker_whose_key_is_gone_takes_nothing() -> None:
    """Not even its own lanes, as it is about to stop."""
    assert not Mover("a").moves(view(dict.fromkeys(LANES, "a"), "b"), set(LANES), 9.0).take
