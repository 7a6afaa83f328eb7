"""A page of the list of trees looks closely at few trees, however many there are."""

from itertools import batched
from random import Random

from logmq.broker.queues.state.packed_roots import unpack_root
from logmq.broker.queues.trees.listing import NewestRoots


def test_a_page_of_100_000_trees_adds_up_the_parts_of_a_few_hundred() -> None:
    random = Random(1)
    packed = [random.randbytes(16) for _ in range(100_000)]
    descending = sorted(packed, reverse=True)
    examined = []

    def is_wanted(root: str) -> bool:
        examined.append(root)
        return True

    newest = NewestRoots(50, unpack_root(descending[999]), is_wanted)
    for step in batched(packed, 2_000, strict=True):
        newest.offer_packed(step)
    newest.offer(newest.roots[:10])  # as for trees with parts in several queues

    assert newest.roots == list(map(unpack_root, descending[1_000:1_050]))
    assert len(examined) < 500
