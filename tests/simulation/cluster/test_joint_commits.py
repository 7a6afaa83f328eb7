"""The campaign on a database that writes a small object in the transaction that commits it."""

import pytest
from tests.simulation.cluster.campaign import SHORT_S, Campaign
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Link

from logmq.storage.cluster.log import pipeline


class _DatabaseCampaign(Campaign):
    joint_count = 0

    def _link(self):
        link = Link(self.world, self.random, self.faults)
        link.commit_with_object = lambda *arguments: link._call(lambda: self._commit_with_object(*arguments))
        return link

    def _commit_with_object(self, expected, puts, name, data):
        revision = self.world.commit(expected, puts, ())
        if revision is not None:
            self.world.put(name, data)
            self.joint_count += 1
        return revision


@pytest.mark.parametrize("seeds", [range(1, 2), pytest.param(range(100), marks=pytest.mark.long)])
def test_nothing_is_lost_doubled_or_forked(seeds, monkeypatch):
    """With lost and late transactions, and with larger batches in between."""
    joint_count = 0
    for seed in seeds:
        monkeypatch.setattr(pipeline, "CLUSTER_JOINT_SIZE_MAX", [100, 1000, 100_000][seed % 3])
        campaign = _DatabaseCampaign(seed, SHORT_S)
        assert not run(campaign.run()).violations, seed
        joint_count += campaign.joint_count
    assert joint_count > 10
