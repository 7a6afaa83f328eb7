"""The deduplication ids of a queue."""

from random import Random

import pytest

from logmq.broker.queues.state import dedup_ids
from logmq.broker.queues.state.dedup_ids import DedupIds


def test_a_copy_of_deduplication_ids_leaves_out_what_is_added_while_it_is_made() -> None:
    """A snapshot with the id of a message after its cursor would make that message a duplicate of itself."""
    ids = DedupIds()
    old = {b"old %d" % number: 1 for number in range(200)}
    ids.update(old)
    copies = ids.copies()
    copied = next(copies)
    ids.update(dict.fromkeys([*old, *[b"new %d" % number for number in range(200)]], 2))
    for copy in copies:
        copied |= copy
    assert copied == old
    assert sum(map(len, ids.copies())) == 400


@pytest.mark.parametrize("seed", range(10))
def test_ids_are_forgotten_in_the_order_of_their_last_update(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """An id that gets a new time moves to the end, even if it was about to be forgotten."""
    monkeypatch.setattr(dedup_ids, "_SHARD_COUNT", 1)
    monkeypatch.setattr(dedup_ids, "_OLDEST_COUNT", 4)
    random, ids, model = Random(seed), DedupIds(), {}
    for now_ms in range(500):
        dedup_id = b"%d" % random.randrange(40)
        ids.update({dedup_id: now_ms})
        model.pop(dedup_id, None)
        model[dedup_id] = now_ms

        until_ms, count_max = now_ms - random.randrange(100), random.randrange(3)
        ids.forget(until_ms, count_max)
        for old in [one for one, time_ms in model.items() if time_ms <= until_ms][: count_max + 1]:
            del model[old]
        assert [item for copy in ids.copies() for item in copy.items()] == list(model.items())
