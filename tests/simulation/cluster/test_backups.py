"""G13: backups that are made amid the faults of the campaign have everything that was acknowledged before them."""

import asyncio
from copy import deepcopy

import pytest
from tests.simulation.cluster.administrator import Administrator
from tests.simulation.cluster.campaign import BATCHED, PLAIN, Campaign
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.unit.storage.cluster.backups import back_up, restored


class BackedUp(Campaign):
    """One backup is updated several times, over a slow link."""

    async def _let_time_pass(self, administrator: Administrator) -> None:
        self._target = World()
        while "cluster" not in self.world.objects:  # noqa: ASYNC110 - no broker has started yet
            await asyncio.sleep(1)
        for _ in range(3):
            await asyncio.sleep(self._length_s / 3)
            self._told_before = deepcopy(self.ledger)
            assert not (await back_up(self.world, self._target, delay_s=0.1)).problems

    async def _audit(self, administrator: Administrator) -> None:
        await super()._audit(administrator)
        self._told_before.violations = self.ledger.violations
        self.ledger = self._told_before
        broker = await restored(self._target)
        for partition in BATCHED + PLAIN:
            await self._audit_partition(broker.member.store, partition)


@pytest.mark.parametrize(
    "seed",
    [pytest.param(0, marks=pytest.mark.slow), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 12))],
)
def test_a_restored_backup_has_what_clients_were_told(seed: int) -> None:
    """The cluster itself loses nothing and collects its garbage afterwards."""
    assert not run(BackedUp(seed, 30.0).run()).violations
