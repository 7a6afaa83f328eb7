"""When checkpoints are due."""

from random import Random

import pytest
from tests.contract.stores import Bench, append, lead_all
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World

from logmq.errors import Unavailable
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.maintenance import maintenance


def test_a_checkpoint_that_could_not_be_written_is_still_due(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is retried at the next `maintain`, not after as many commits again."""
    monkeypatch.setattr(maintenance, "CLUSTER_CHECKPOINT_COMMITS", 3)

    async def refuse(_name: str, _data: bytes) -> None:
        raise Unavailable("no")

    async def write() -> None:
        world, bench = World(), Bench()
        link = Link(world, Random(1), Faults(delay_max_s=0))
        presence = await link.announce(BROKERS + "a", b"", 1e9)
        spec = bench.spec("t")
        store = await lead_all(link, LinkObjects(link), "a", presence, bench)
        for number in range(3):
            await store.append([append(spec.partition, b"%d" % number)])
        with monkeypatch.context() as away:
            away.setattr(store.pipeline.uploads, "put", refuse)
            with pytest.raises(Unavailable):
                await store.maintain()
        assert store.maintenance.commits == 3
        await store.append([append(spec.partition, b"3")])
        await store.maintain()
        assert (store.maintenance.commits, store.maintenance.has_commits()) == (0, False)
        await store.append([append(spec.partition, b"4")])
        await store.maintain()
        assert store.maintenance.commits == 1, "one commit is no reason for the next"

    run(write())
