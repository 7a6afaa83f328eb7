"""Which broker should lead which lane."""

from hypothesis import given
from hypothesis import strategies as st

from logmq.storage.cluster.formats import LANE_COUNT
from logmq.storage.cluster.membership.moves import best_name, place

LANES = range(LANE_COUNT)
brokers = st.sets(st.text(min_size=1, max_size=12), min_size=1, max_size=8).map(lambda found: tuple(sorted(found)))


@given(brokers, st.randoms())
def test_it_does_not_matter_who_asks(candidates: tuple[str, ...], random: object) -> None:
    """Every broker gets the same result, whatever the order of the candidates."""
    shuffled = list(candidates)
    random.shuffle(shuffled)  # type: ignore[attr-defined]
    for lane in LANES:
        assert place(lane, candidates) == place(lane, tuple(shuffled))
        assert place(lane, candidates) in candidates


@given(brokers, st.text(min_size=1, max_size=12))
def test_only_what_must_move_moves(candidates: tuple[str, ...], other: str) -> None:
    """Lanes only move to a broker that joins, not between the others; when it leaves they move back."""
    more = tuple(sorted({*candidates, other}))
    for lane in LANES:
        before, after = place(lane, candidates), place(lane, more)
        assert after in (before, other)


def test_lanes_are_spread() -> None:
    """The spread is not even, but no broker has most lanes."""
    for count in (2, 3, 5, 8):
        candidates = tuple(f"0193{number:08x}-{number * 7919:08x}" for number in range(count))
        led = [sum(place(lane, candidates) == one for lane in LANES) for one in candidates]
        assert min(led) > 0
        assert max(led) <= 2 * LANE_COUNT / count, led


def test_brokers_that_choose_their_names_share_the_lanes_evenly() -> None:
    for cluster in range(5):
        names = (f"{cluster}",)
        for broker in range(3):
            names += (best_name([f"{cluster}-{broker}-{number}" for number in range(256)], names),)
        owners = [place(lane, names) for lane in LANES]
        assert max(map(owners.count, names)) <= 18
