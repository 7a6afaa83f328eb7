"""How soon a cluster recovers from each fault, and that a wrong suspicion costs no more than a handover.

Each scenario runs real members in virtual time, with an object store that answers after 30 ms. The planted bugs at the
end show that the scenarios can fail.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest
from tests.simulation.cluster.campaign import LOG_IDS, PLAIN, topics
from tests.simulation.cluster.machine import TTL_S, Machine
from tests.simulation.cluster.network import Network
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, World

from logmq.model import Octets
from logmq.peers import liveness
from logmq.records import frames
from logmq.storage.cluster.formats import BROKERS, LANES, STALLED, SUSPECTS, WAL, decode_head, lane_of
from logmq.storage.cluster.log.cache import ExtentCache
from logmq.storage.cluster.membership import eviction
from logmq.storage.cluster.membership.eviction import Suspicions
from logmq.storage.cluster.membership.moves import place
from logmq.storage.cluster.membership.store_outage import StoreWatch
from logmq.storage.cluster.services import hedging
from logmq.storage.cluster.services.hedging import HedgedObjects
from logmq.storage.engine import Append, Appended
from logmq.storage.objects.contract import PROBES

PARTITION = PLAIN[0]
LANE = lane_of(LOG_IDS["plain"][0])
Scenario = Callable[[], Coroutine[Any, Any, None]]


class Cluster:
    """Brokers that fail only when a scenario makes them, and rejoin when they are evicted; and one writer."""

    def __init__(self, count: int) -> None:
        self.world, self.network, self.violations = World(), Network(), list[str]()
        self.faults = Faults(delay_max_s=0.002, store_delay_s=0.03)
        self.world.commit({}, topics(), ())
        random = Random(count)
        self.machines = [
            Machine(number, random, lambda: Link(self.world, random, self.faults), self.network, self.violations)
            for number in range(count)
        ]
        self.acknowledged: dict[int, bytes] = {}
        self.longest_wait_s = 0.0
        self._lives: dict[Machine, asyncio.Task[None]] = {}

    async def start(self) -> None:
        for machine in self.machines:
            self._lives[machine] = asyncio.ensure_future(self._keep_running(machine))
            await asyncio.sleep(0.05)
        await asyncio.sleep(6)

    async def _keep_running(self, machine: Machine) -> None:
        while True:
            await machine.live()

    def crash(self, machine: Machine) -> None:
        self._lives.pop(machine).cancel()

    @property
    def leader(self) -> Machine | None:
        """The machine whose broker leads the writer's partition."""
        return next((one for one in self._lives if one.member and one.member.store.leads(PARTITION)), None)

    def terms(self) -> int:
        """How often lanes have changed hands."""
        return sum(decode_head(one.value).term for key, one in self.world.values.items() if key.startswith(LANES))

    def evictions(self) -> int:
        return sum(machine.starts - 1 for machine in self.machines)

    async def write(self) -> None:
        loop, number = asyncio.get_running_loop(), 0
        last_s = loop.time()
        while True:
            await asyncio.sleep(0.02)
            self.longest_wait_s = max(self.longest_wait_s, loop.time() - last_s)
            if (leader := self.leader) is not None:
                number += 1
                data, starts = frames.encode([b"%d" % number])
                call = asyncio.ensure_future(_append(leader, Append(PARTITION, data, starts, starts, len(data))))
                while not call.done() and self.leader is leader:
                    await asyncio.wait([call], timeout=0.02)
                    self.longest_wait_s = max(self.longest_wait_s, loop.time() - last_s)
                if call.done() and isinstance(result := call.result(), Appended):
                    self.acknowledged[result.first_offset], last_s = data, loop.time()

    async def audit(self) -> None:
        """Everything that was acknowledged is in the object store, and in its place."""
        assert self.leader is not None, "nobody leads"
        store = self.leader.member.store
        store.partitions.cache = ExtentCache()
        for offset, data in self.acknowledged.items():
            assert bytes((await store.read(PARTITION, offset, 1)).data) == data
        assert not self.violations and not self.world.violations


async def _append(machine: Machine, append: Append) -> object:
    return (await machine.member.store.append([append]))[0]


@asynccontextmanager
async def writing(count: int = 3) -> AsyncIterator[Cluster]:
    """A cluster whose lanes have settled, with a writer during the block and an audit after it."""
    cluster = Cluster(count)
    await cluster.start()
    writer = asyncio.ensure_future(cluster.write())
    await asyncio.sleep(3)
    yield cluster
    writer.cancel()
    await cluster.audit()


async def failover_s(count: int) -> float:
    async with writing(count) as cluster:
        cluster.crash(cluster.leader)
        await asyncio.sleep(3)
    return cluster.longest_wait_s


async def a_crash_is_noticed_without_the_lease() -> None:
    assert await failover_s(3) < 1


async def a_broker_that_one_peer_cannot_reach_keeps_its_lanes() -> None:
    for error in (ConnectionRefusedError, TimeoutError):
        async with writing() as cluster:
            terms, leader = cluster.terms(), cluster.leader.number
            cluster.network.block((leader + 1) % 3, leader, error)
            await asyncio.sleep(15)
            assert (cluster.terms(), cluster.evictions()) == (terms, 0)


async def a_firewall_that_refuses_all_connections_moves_nothing() -> None:
    async with writing() as cluster:
        terms, revision = cluster.terms(), cluster.world.revision - len(cluster.acknowledged)
        for caller in range(3):
            for called in range(3):
                cluster.network.block(caller, called)
        await asyncio.sleep(15)
        assert (cluster.terms(), cluster.evictions()) == (terms, 0)
        assert cluster.world.revision - len(cluster.acknowledged) - revision < 40, "accusations must not flood etcd"
        assert cluster.longest_wait_s < 0.2


async def of_two_brokers_that_evict_each_other_one_stays() -> None:
    async with writing(2) as cluster:
        first = [BROKERS + machine.incarnation for machine in cluster.machines]
        cluster.world.unwatched = SUSPECTS  # so neither replies in time
        cluster.faults.delay_max_s = 0  # so both act at the same moment
        cluster.network.block(0, 1)
        cluster.network.block(1, 0)
        await asyncio.sleep(0.2)
        cluster.network.heal()
        await asyncio.sleep(8)
        assert sum(key in cluster.world.values for key in first) == 1
        assert cluster.longest_wait_s < 1
        assert all(machine.member.store.partitions.lanes for machine in cluster.machines), "the other has rejoined"


async def a_silent_broker_has_until_the_end_of_its_lease() -> None:
    """It may only be busy. Here its peer has tried to connect for long enough to time out during the pause."""
    async with writing(2) as cluster:
        leader = cluster.leader
        cluster.network.block(1 - leader.number, leader.number, TimeoutError)
        await asyncio.sleep(4)
        leader.link.freeze()
        await asyncio.sleep(TTL_S / 2)
        leader.link.thaw()
        await asyncio.sleep(1)
        assert cluster.evictions() == 0


async def a_put_without_an_answer_is_repeated() -> None:
    """The first copy arrives after the object was merged and deleted, and is collected again."""
    async with writing() as cluster:
        cluster.leader.link.next_commit_delay_s = 20
        await asyncio.sleep(19)
        deleted = {name for name in cluster.world.deleted if name.startswith(WAL)}
        await asyncio.sleep(1.2)
        assert deleted & cluster.world.written_again
        await asyncio.sleep(10)
        assert not deleted & cluster.world.objects.keys()
        assert cluster.longest_wait_s < 1


async def a_broker_without_the_store_leaves_and_returns() -> None:
    async with writing() as cluster:
        stalled = cluster.leader
        stalled.cut_off_from_store(True)
        await asyncio.sleep(3)
        assert "object store" in stalled.member.membership.outage
        await asyncio.sleep(12)
        assert cluster.longest_wait_s < 8 and cluster.leader is not stalled
        stalled.cut_off_from_store(False)
        await asyncio.sleep(6)
        assert stalled.member.store.partitions.lanes and cluster.evictions() == 1


async def a_broker_that_cannot_read_does_not_keep_lanes_that_it_took() -> None:
    async with writing() as cluster:
        dead = cluster.leader
        others = tuple(sorted(one.incarnation for one in cluster.machines if one is not dead))
        (heir,) = [one for one in cluster.machines if one.incarnation == place(LANE, others)]
        heir.link.refuses_reads = True
        cluster.crash(dead)
        await asyncio.sleep(12)
        assert cluster.longest_wait_s < 9
        assert not [name for name in cluster.world.objects if name.startswith(PROBES)]


async def no_lane_moves_while_the_store_is_down_for_all() -> None:
    """Nor when it returns for one broker a moment sooner than for the others."""
    async with writing() as cluster:
        terms = cluster.terms()
        for machine in cluster.machines:
            machine.cut_off_from_store(True)
        await asyncio.sleep(40)
        for machine in sorted(cluster.machines, key=lambda one: one is cluster.leader):
            machine.cut_off_from_store(False)
            await asyncio.sleep(0.5)
        await asyncio.sleep(5)
        assert (cluster.terms(), cluster.evictions()) == (terms, 0)
        assert cluster.longest_wait_s < 44
        assert not [key for key in cluster.world.values if key.startswith(STALLED)]
        assert all(machine.member.membership.outage is None for machine in cluster.machines)


async def a_store_that_only_cannot_list_is_an_outage() -> None:
    """Appends wait for a listing, so the broker is not ready, and it reports why."""
    async with writing(1) as cluster:
        (machine,) = cluster.machines
        machine.link.refuses_listings = True
        await asyncio.sleep(10)
        assert machine.member.membership.outage is not None
        assert machine.member.store.metrics.problems.messages() == ["cannot use the object store: listings are refused"]

        machine.link.refuses_listings = False
        await asyncio.sleep(5)
        assert machine.member.membership.outage is None


# -- planted bugs ------------------------------------------------------------------------------------------------------


def nobody_is_accused(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Suspicions, "accuse", lambda *_: None)


def the_suspect_gets_no_time_to_reply(patch: pytest.MonkeyPatch) -> None:
    async def challenge(keys: Any, alive: dict[str, int], suspect: str, revision: int) -> bool:
        return await keys.commit(alive, {}, [BROKERS + suspect]) is not None

    patch.setattr(eviction, "challenge", challenge)


def the_suspect_does_not_reply(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Suspicions, "defend", lambda _: asyncio.Event().wait())


def an_evicted_broker_may_still_evict(patch: pytest.MonkeyPatch) -> None:
    commit = World.commit

    def without_the_accuser(self: World, expected: dict[str, int], puts: Any, deletes: Any) -> int | None:
        if any(key.startswith(BROKERS) for key in deletes):
            expected = {key: revision for key, revision in expected.items() if key in deletes}
        return commit(self, expected, puts, deletes)

    patch.setattr(World, "commit", without_the_accuser)


def silence_counts_as_a_refusal(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(liveness, "TimeoutError", KeyError, raising=False)


def puts_are_not_repeated(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(hedging, "HEDGE_AFTER_MIN_S", 30.0)


def a_repeated_put_has_other_bytes(patch: pytest.MonkeyPatch) -> None:
    """As if its buffers had been used again. The copy that lands late then changes a committed object."""

    async def put(self: HedgedObjects, name: str, *parts: Octets) -> None:
        copies = iter([parts, *[(*parts, b"\0")] * 9])
        await self._hedge(lambda: self._objects.put(name, *next(copies)), self._put_times.of_size(0))

    patch.setattr(HedgedObjects, "put", put)


def only_writes_are_tested(patch: pytest.MonkeyPatch) -> None:
    async def works(self: StoreWatch) -> bool:
        await self._objects.put("probe/any", b"?")
        return True

    patch.setattr(StoreWatch, "_works", works)


def a_stalled_broker_stays(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(StoreWatch, "_test_for_others", lambda _: asyncio.sleep(0))


def a_stalled_broker_leaves_without_asking(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(StoreWatch, "_wait_for_store", lambda _: asyncio.sleep(0, False))


SCENARIOS: dict[Scenario, list[Callable[[pytest.MonkeyPatch], None]]] = {
    a_crash_is_noticed_without_the_lease: [nobody_is_accused],
    a_broker_that_one_peer_cannot_reach_keeps_its_lanes: [the_suspect_gets_no_time_to_reply],
    a_firewall_that_refuses_all_connections_moves_nothing: [the_suspect_does_not_reply],
    of_two_brokers_that_evict_each_other_one_stays: [an_evicted_broker_may_still_evict],
    a_silent_broker_has_until_the_end_of_its_lease: [silence_counts_as_a_refusal],
    a_put_without_an_answer_is_repeated: [puts_are_not_repeated, a_repeated_put_has_other_bytes],
    a_broker_without_the_store_leaves_and_returns: [a_stalled_broker_stays],
    a_broker_that_cannot_read_does_not_keep_lanes_that_it_took: [only_writes_are_tested],
    no_lane_moves_while_the_store_is_down_for_all: [a_stalled_broker_leaves_without_asking],
    a_store_that_only_cannot_list_is_an_outage: [only_writes_are_tested],
}
"""Each scenario, and the bugs that it must find."""


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
@pytest.mark.slow
def test_failover(scenario: Scenario) -> None:
    """The scenario's name is true, and nothing that was acknowledged is lost."""
    run(scenario())


@pytest.mark.release
@pytest.mark.parametrize(
    ("scenario", "plant"),
    [pytest.param(scenario, plant, id=plant.__name__) for scenario, plants in SCENARIOS.items() for plant in plants],
)
def test_planted_bugs_are_found(scenario: Scenario, plant: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each scenario fails if the mechanism that it tests is broken."""
    plant(monkeypatch)
    with pytest.raises(AssertionError):
        run(scenario())


@pytest.mark.long
@pytest.mark.timeout(900)
def test_failover_does_not_slow_down_with_more_brokers() -> None:
    """From 3 to 100 brokers, the wait after a crash grows by less than a tenth of a second."""
    waits_s = {count: run(failover_s(count)) for count in (3, 10, 30, 100)}
    print(waits_s)
    assert max(waits_s.values()) < waits_s[3] + 0.1
