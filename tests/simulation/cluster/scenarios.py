"""The stored scenarios for test_planted_cluster_bugs.py. Brokers do nothing unless a step tells them to."""

import asyncio
from collections.abc import Awaitable, Callable

from tests.simulation.cluster.campaign import BATCHED, LOG_IDS, PLAIN, topics
from tests.simulation.cluster.machine import make_member
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.simulation.stored_scenarios import NoChance
from tests.simulation.workload import make_append
from tests.support.batches import with_producer
from tests.support.clocks import LoopClock

from logmq.limits import PRODUCER_GRACE_MS
from logmq.model import Format
from logmq.records.records import BatchRecord, encode
from logmq.storage.cluster.formats import BROKERS, LANE_COUNT, LANES, TOPICS, WAL, lane_of
from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.maintenance import garbage
from logmq.storage.cluster.membership import member
from logmq.storage.cluster.membership.member import ClusterMember
from logmq.storage.cluster.metadata import view
from logmq.storage.cluster.metadata.identity import claim
from logmq.storage.cluster.services.services import ServiceTimeout
from logmq.storage.engine import Append, Appended, Node, ProducerBatch

PARTITION = PLAIN[0]
LANE = lane_of(LOG_IDS["plain"][0])


class Scenarios:
    """Each public method but `play` is one. It begins with a broker that leads all lanes, and has stored a record."""

    def __init__(self) -> None:
        self._world = World()
        self._links: dict[ClusterMember, Link] = {}
        self._acknowledged: list[tuple[int, bytes]] = []

    async def play(self, scenario: Callable[[Scenarios, ClusterMember], Awaitable[None]]) -> None:
        self._world.commit({}, topics(), ())
        first = await self._join()
        assert await self._write(first)
        await scenario(self, first)
        assert self._world.violations == []

    # -- steps ---------------------------------------------------------------------------------------------------------

    def _new_link(self) -> Link:
        return Link(self._world, NoChance(), Faults(delay_max_s=0.001))

    async def _announce(self) -> ClusterMember:
        link, number = self._new_link(), len(self._links) + 1
        name = f"0-{number}"
        presence = await link.announce(BROKERS + name, view.announcement(Node(number, name, 1), "1"), 1e9)
        await claim(link, LinkObjects(link))
        broker = make_member(link, name, number, presence, LoopClock(asyncio.get_running_loop()), lambda _: None)
        self._links[broker] = link
        return broker

    async def _join(self) -> ClusterMember:
        broker = await self._announce()
        await broker.open()
        return broker

    def _expire_leases(self) -> None:
        self._world.expire(float("inf"))

    async def _fail_over(self) -> ClusterMember:
        """Replace all brokers by one, which must have every acknowledged record."""
        self._expire_leases()
        successor = await self._join()
        for offset, data in self._acknowledged:
            assert (await successor.store.read(PARTITION, offset, 1)).data == data
        return successor

    async def _write(self, broker: ClusterMember) -> bool:
        """Whether a record is acknowledged."""
        append = make_append(PARTITION, [b"%d" % len(self._acknowledged)])
        (result,) = await broker.store.append([append])
        if isinstance(result, Appended):
            self._acknowledged.append((result.first_offset, bytes(append.data)))
        return isinstance(result, Appended)

    async def _start_slow_write(self, broker: ClusterMember) -> asyncio.Task[bool]:
        self._links[broker].next_commit_delay_s = 2
        writing = asyncio.create_task(self._write(broker))
        await asyncio.sleep(0.01)
        return writing

    async def _give_lane(self, giver: ClusterMember, receiver: ClusterMember) -> None:
        name = receiver.store.leadership.incarnation
        await giver._give([LANE], name, self._world.values[BROKERS + name].revision)

    async def _collect_garbage(self) -> None:
        link = self._new_link()
        objects = LinkObjects(link)
        if found := await garbage.survey(link, objects, Pages(objects), [WAL]):
            self._world.delete(found.unnamed(WAL))

    def _lose_answer(self, broker: ClusterMember, prefix: str) -> None:
        """That of the next transaction which writes such a key."""
        link = self._links[broker]

        async def commit(expected, puts, deletes=()):
            revision = await Link.commit(link, expected, puts, deletes)
            if not any(key.startswith(prefix) for key in puts):
                return revision
            del link.commit
            raise ServiceTimeout("the answer was lost")

        link.commit = commit

    # -- commits and takeovers -----------------------------------------------------------------------------------------

    async def write_of_a_replaced_broker(self, first: ClusterMember) -> None:
        second = await self._fail_over()
        assert await second.store.leadership.is_mine(LANE)
        assert await self._write(second)
        assert not await self._write(first)

    async def write_after_a_restart(self, _first: ClusterMember) -> None:
        await self._start_slow_write(await self._fail_over())
        await asyncio.sleep(3)

    async def takeover_with_an_old_head(self, first: ClusterMember) -> None:
        seen = await view.look(self._new_link())
        await self._write(first)
        self._expire_leases()
        second = await self._announce()
        await member.take(second.store.leadership, {LANE: seen.heads[LANE]})
        await self._fail_over()

    async def death_before_the_transaction(self, first: ClusterMember) -> None:
        self._links[first].loses_transactions = True
        await asyncio.wait([asyncio.create_task(self._write(first))], timeout=1)
        await self._fail_over()

    async def lost_answer_to_a_commit(self, first: ClusterMember) -> None:
        self._lose_answer(first, LANES)
        assert await self._write(first)

    async def repeated_batch_with_an_old_timestamp(self, first: ClusterMember) -> None:
        await asyncio.sleep(PRODUCER_GRACE_MS / 1000)  # until then, no producer is forgotten
        batch = with_producer(encode([BatchRecord(0, 0, None, b"once")]), 1, 0, 0)
        append = Append(BATCHED[0], batch, (0,), (0,), 1, 0, ProducerBatch(1, 0, 0, 1))
        for _ in range(2):
            (result,) = await first.store.append([append])
            assert result.first_offset == 0
            await asyncio.sleep(61)
            await first.store.maintain()

    # -- checkpoints and garbage ---------------------------------------------------------------------------------------

    async def collection_after_commits_around_a_checkpoint(self, first: ClusterMember) -> None:
        writing = await self._start_slow_write(first)
        await first.store.maintenance.checkpoint()
        await writing
        await self._write(first)
        await self._collect_garbage()
        await self._fail_over()

    async def checkpoint(self, first: ClusterMember) -> None:
        await first.store.maintenance.checkpoint()
        assert first.store.leadership.heads[LANE].checkpoint in self._world.objects

    async def collection_after_a_takeover(self, _first: ClusterMember) -> None:
        await self._fail_over()
        await self._collect_garbage()
        await self._fail_over()

    async def short_life_during_a_collection(self, first: ClusterMember) -> None:
        await first.store.maintenance.checkpoint()
        collecting = asyncio.create_task(self._collect_garbage())
        await asyncio.sleep(1)
        await self._write(await self._fail_over())
        self._expire_leases()
        await collecting
        await self._fail_over()

    # -- handovers and topics ------------------------------------------------------------------------------------------

    async def arrival_of_a_second_broker(self, first: ClusterMember) -> None:
        await self._join()
        assert all([await first.store.leadership.is_mine(lane) for lane in range(LANE_COUNT)])

    async def handover_during_a_commit(self, first: ClusterMember) -> None:
        second = await self._announce()
        writing = await self._start_slow_write(first)
        await self._give_lane(first, second)
        await asyncio.wait([writing], timeout=10)
        assert writing.done() and writing.result()

    async def handover_during_a_poll(self, first: ClusterMember) -> None:
        polling = asyncio.create_task(first._look())
        await asyncio.sleep(0.05)
        await self._give_lane(first, await self._announce())
        await polling
        await asyncio.sleep(1)
        assert not first.store.leads(PARTITION)

    async def handover_after_a_drop(self, first: ClusterMember) -> None:
        second = await self._join()
        await first.meta.begin_drop(PARTITION.topic)
        await self._give_lane(first, second)
        await second._look()
        await asyncio.sleep(1)
        assert not await self._write(second)

    async def drop_with_two_leaders(self, first: ClusterMember) -> None:
        await self._give_lane(first, await self._announce())
        await first.meta.begin_drop(PARTITION.topic)
        await first.meta.refresh()
        await member.finish_drops(first.meta, first.store)
        assert TOPICS + PARTITION.topic in self._world.values, "the other leader has yet to drop its log"

    async def lost_answer_to_a_new_topic(self, first: ClusterMember) -> None:
        self._lose_answer(first, TOPICS)
        await first.meta.create_topic("new", Format.PLAIN, 1, {})
