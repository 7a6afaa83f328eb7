"""A transaction over several leaders has ended only when every partition and every group knows its outcome."""

from pathlib import Path

import pytest
from tests.unit.broker.transactions.several_leaders import AUDIT, ORDERS, cluster, records, seen

from logmq.broker.groups.entries import StoredOffset, undecided
from logmq.broker.transactions.atomic_writes import parts_of
from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.errors import Throttled
from logmq.storage.engine import Append


@pytest.mark.parametrize("refused", ["append", "groups.end_transaction"])
async def test_a_leader_that_refuses_the_outcome_is_asked_again(tmp_path: Path, refused: str) -> None:
    """The other one has taken it already."""
    async with cluster(tmp_path) as (network, store, (first, second)):
        producer = await first.transactions.begin("pay", 60_000)
        last = await first.transactions.take_part("pay", producer, [AUDIT], "billing", adds=True)
        await store.append(parts_of(records(AUDIT, b"a"), producer, last))
        await first.admin.commit("billing", undecided({ORDERS: StoredOffset(7, 0)}, last), producer.producer_id)
        refusals = iter([True])

        def refuse_once(name: str) -> None:
            if name == refused and next(refusals, False):
                raise Throttled("try again")

        network.delay = refuse_once
        await first.transactions.end("pay", producer, commit=True)
        assert next(refusals, None) is None
        assert (await seen(store))[1]
        assert second.groups.offsets_of("billing") == {ORDERS: StoredOffset(7, 0)}


def test_the_batches_of_an_atomic_write_have_consecutive_sequences() -> None:
    """All of them belong to the transaction after the producer's last decision."""
    one, two = records(ORDERS, b"a", b"b").data, records(ORDERS, b"c", b"d", b"e").data
    parts = parts_of(Append(ORDERS, one + two, (0, len(one)), (0, 2), 5, 0), ProducerIdentity(7, 0), 3)
    found = [(each.producer.base_sequence, each.producer.record_count, each.producer.decision) for each in parts]
    assert found == [(0, 2, 4), (2, 3, 4)]
