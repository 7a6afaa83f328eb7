"""Where a topic has grown, as told by its keys alone."""

from bisect import bisect_right
from collections import defaultdict
from random import Random

import pytest

from logmq.broker.migration.from_kafka.growths import History, Walk, explain
from logmq.wire.partitioner import PARTITIONERS


@pytest.mark.parametrize("key_hash", PARTITIONERS)
@pytest.mark.parametrize("counts", [[2, 3], [3, 6], [1, 2, 3, 4], [2, 4, 8], [2, 4, 5], [3, 4, 6]], ids=str)
def test_the_generations_put_each_key_in_order(key_hash: str, counts: list[int]) -> None:
    rng = Random(1)
    logs = defaultdict(list)
    for number in range(1000 * len(counts)):
        key = b"%x" % Random(rng.randrange(200)).getrandbits(32)
        logs[PARTITIONERS[key_hash](key, counts[number // 1000])].append((key, number))

    history = explain([(index, key) for index, log in logs.items() for key, _ in log[:20]], {counts[-1]})
    assert history == History(key_hash, counts)

    places = defaultdict(list)
    for index, log in logs.items():
        walk = Walk(history, index, [0 for count in counts if count <= index])
        for offset, (key, _) in enumerate(log):
            walk.add(offset, key)
        assert not walk.is_doubtful
        for offset, (key, number) in enumerate(log):
            places[key].append((bisect_right(walk.ends(len(log)), offset), index, number))
    for those in places.values():
        assert sorted(those) == sorted(those, key=lambda place: place[-1])
        assert len({place[:2] for place in those}) == len({place[0] for place in those}), "one partition a generation"


def test_keys_that_were_placed_by_hand_have_no_history() -> None:
    assert explain([(number % 8, b"key-%d" % number) for number in range(160)], {8}) is None
