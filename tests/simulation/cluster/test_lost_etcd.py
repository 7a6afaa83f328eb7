"""G13: amid all faults of the campaign, etcd is replaced by an empty or an older one, twice in each run."""

import asyncio
from collections.abc import Callable
from random import Random

import pytest
from tests.simulation.cluster.administrator import Administrator
from tests.simulation.cluster.campaign import Campaign
from tests.simulation.cluster.machine import CONFIG, Machine
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.simulation.stored_scenarios import check_exposed
from tests.unit.storage.cluster import test_catalog, test_chains, test_fencing
from tests.unit.storage.cluster.recoveries import clock, empty_etcd, snapshot

from logmq.errors import StartupError
from logmq.storage.cluster.log.head_notes import is_outdated
from logmq.storage.cluster.metadata import fencing
from logmq.storage.cluster.metadata.catalog import SAVED
from logmq.storage.cluster.metadata.catalog_writer import CatalogWriter
from logmq.storage.cluster.metadata.identity import ForeignObjects
from logmq.storage.cluster.recovery import commit_chains, restoring
from logmq.storage.cluster.services.services import ServiceTimeout

_ATTEMPTS = 100


def _link_for_recovery(world: World, random: Random) -> Link:
    """It has few enough faults that some recoveries are interrupted, and some get through."""
    return Link(world, random, Faults(lost_reply=0.005, lost_request=0.005, delay_max_s=0.01))


class RecoveringMachine(Machine):
    """Its brokers check etcd at their start, as real ones do."""

    async def live(self) -> None:
        link = _link_for_recovery(self._make_link().world, self._random)
        try:
            await restoring.bring_up_to_date(link, LinkObjects(link), CONFIG, self._clock)
        except ForeignObjects, StartupError, ServiceTimeout:
            return
        if not self._is_store_cut_off and self._make_link().world is link.world:
            await super().live()

    def _lost(self, lost: asyncio.Event, incarnation: str, error: BaseException) -> None:
        lost.set()  # a fenced broker still has its key in the former etcd


class LostEtcd(Campaign):
    """Running brokers keep the former etcd, which may go on working. Those that start get the new one."""

    machine_type = RecoveringMachine

    async def _let_time_pass(self, administrator: Administrator) -> None:
        administrator.may_lose_etcd = True
        self.faults.late_list = 0.0  # a recovery needs consistent listings
        for identity in "12":
            await asyncio.sleep(self.random.uniform(0, self._length_s))
            older = snapshot(self.world, identity)
            await asyncio.sleep(self.random.uniform(0, self._length_s))
            while SAVED not in self.world.values:  # noqa: ASYNC110 - no broker has started yet
                await asyncio.sleep(1)
            if self.random.random() < 0.5:
                for machine in self._machines:
                    if machine.link is not None:
                        machine.link.loses_transactions = True
            self.world = self.random.choice([older, empty_etcd(self.world, identity)])
            await self._recover()
        await asyncio.sleep(self._length_s / 2)
        self.ledger.refused.clear()  # a recovery may adopt the last objects of a dead broker

    async def _recover(self) -> None:
        """The operator repeats the command until it, or a starting broker, has succeeded."""
        link = _link_for_recovery(self.world, self.random)
        for _ in range(_ATTEMPTS):
            try:
                if not await is_outdated(link, LinkObjects(link)):
                    return
                await restoring.recover(link, LinkObjects(link), CONFIG, clock())
            except (StartupError, ServiceTimeout) as error:
                reason = error
        raise AssertionError(f"the cluster cannot be recovered: {reason}")


async def _nothing(*_: object) -> None:
    pass


def violations(seed: int, length_s: float = 12.0) -> list[str]:
    """With an odd seed no broker hears the recovery's question, so that only its claim stops them."""
    with pytest.MonkeyPatch.context() as patch:
        if seed % 2:
            patch.setattr(fencing, "check_unused", _nothing)
        ledger = run(LostEtcd(seed, length_s).run())
    found = [one for one in ledger.violations if "logmq cluster recover" not in one]  # garbage collection has stopped
    return [one for one in found if not one.startswith("etcd is outdated, so this broker stops writing")]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_nothing_is_lost_doubled_or_brought_back(seed: int) -> None:
    """Records, topics and their deletions are as clients were told."""
    assert not violations(seed)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_hundred_runs() -> None:
    """The same at length."""
    for seed in range(100):
        assert not violations(seed, 30.0), seed


def changes_are_not_saved(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(CatalogWriter, "save", _nothing)


def brokers_ignore_the_claim(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(fencing.Fence, "close", lambda *_: None)


def terms_are_ignored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(commit_chains._Traces, "is_void", lambda *_: False)


SCENARIOS = {
    changes_are_not_saved: test_catalog.test_a_change_costs_one_object_and_only_the_last_is_kept,
    brokers_ignore_the_claim: test_fencing.test_a_frozen_broker_and_its_etcd_stay_out,
    terms_are_ignored: test_chains.test_the_note_of_a_new_leader_voids_later_commits_of_the_old_one,
}


@pytest.mark.release
@pytest.mark.parametrize("plant", SCENARIOS)
def test_a_stored_scenario_exposes_a_planted_bug(plant: Callable[[pytest.MonkeyPatch], None]) -> None:
    check_exposed(plant, SCENARIOS[plant])


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("plant", SCENARIOS)
def test_planted_bugs_are_found(plant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch) -> None:
    """Some run shows each of them."""
    plant(monkeypatch)
    with pytest.raises(AssertionError):
        assert not any(violations(seed, 30.0) for seed in range(100))
