"""One machine of a simulated cluster, on which a broker is restarted again and again, and ends in every possible
way."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

from tests.simulation.cluster.network import Connections, Network
from tests.simulation.cluster.world import Link, LinkObjects
from tests.support.clocks import LoopClock

from logmq.config import Config
from logmq.errors import LogMQError, NotLeader, Unavailable
from logmq.peers.liveness import Liveness
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.membership.member import ClusterMember
from logmq.storage.cluster.metadata.identity import claim
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.cluster.services.services import Presence, ServiceTimeout
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Node

TTL_S = 6.0
CONFIG = Config(checkpoint_interval_ms=4_000, append_queue_size_bytes=4 << 20, cluster_linger_ms=5)


def make_member(
    link: Link,
    incarnation: str,
    node_id: int,
    presence: Presence,
    clock: LoopClock,
    on_failure: Callable[[BaseException], None],
) -> ClusterMember:
    """Create a member as the engine does, after announcing itself."""
    leadership = Leadership(link, incarnation, presence)
    return ClusterMember(leadership, LinkObjects(link), Node(node_id, incarnation, 1), CONFIG, clock, on_failure)


class Machine:
    """Its broker works, crashes, freezes, is cut off and stops; `link` connects it to the services."""

    def __init__(
        self, number: int, random: Random, make_link: Callable[[], Link], network: Network, violations: list[str]
    ) -> None:
        self.calm = asyncio.Event()
        """No further faults: the broker lives until `over`."""
        self.over = False
        self.member: ClusterMember | None = None
        """The running broker, if there is one."""
        self.incarnation = ""
        self.node_ids: list[int] = []
        """The incarnations of its brokers."""
        self.starts = 0
        self.number = number
        self._random = random
        self._make_link = make_link
        self._network = network
        self._violations = violations
        self._is_store_cut_off = False
        self.link: Link | None = None
        self._presence: Presence | None = None
        self._clock = LoopClock(asyncio.get_running_loop(), random.choice([-3_600_000, 0, 0, 3_600_000]))

    async def run(self) -> None:
        """Run one broker after another."""
        while not self.over:
            life = asyncio.ensure_future(self.live())
            calm = asyncio.ensure_future(self.calm.wait())
            ending = asyncio.ensure_future(self._end_somehow(life))
            await asyncio.wait([calm, ending], return_when=asyncio.FIRST_COMPLETED)
            if self.link is not None:
                self.link.thaw()
                self.link.loses_transactions = False
            while self.calm.is_set() and not self.over and not life.done():
                await asyncio.wait([life], timeout=1)
            for task in (calm, ending):
                task.cancel()
            life.cancel()
            await asyncio.wait([life])
            error = None if life.cancelled() else life.exception()
            if error is not None:
                self._violations.append(f"broker {self.incarnation} ended: {error!r}")
            await asyncio.sleep(self._random.uniform(0, 5))

    async def _end_somehow(self, life: asyncio.Task[None]) -> None:
        random = self._random
        ending = random.choice(["crash", "freeze", "lose", "stop", "stop", "work", "work"])
        await asyncio.wait([life], timeout=random.uniform(2, 25))
        if ending == "freeze" and self.link is not None:
            self.link.freeze()
            await asyncio.sleep(random.uniform(1, 15))
            self.link.thaw()
        elif ending == "lose" and self.link is not None and not self.calm.is_set():
            # it crashes between an object and its transaction
            self.link.loses_transactions = True
            await asyncio.wait([life], timeout=1)
        elif ending == "stop" and self.member is not None:
            await asyncio.wait([asyncio.ensure_future(self._stop(self.member))], timeout=random.uniform(0, 30))
        if ending == "work" and not life.done():
            await asyncio.wait([life], timeout=random.uniform(5, 60))

    async def _stop(self, member: ClusterMember) -> None:
        await member.leave(15)
        await member.close()
        await member.store.close()
        if self._presence is not None:
            with suppress(ServiceTimeout):
                await self._presence.withdraw()

    def cut_off_from_store(self, is_cut_off: bool) -> None:
        self._is_store_cut_off = is_cut_off
        if self.link is not None:
            self.link.is_store_cut_off = is_cut_off

    async def live(self) -> None:
        """Run one broker until it is declared dead. As a real one, it starts only if it reaches the store."""
        while self._is_store_cut_off:  # noqa: ASYNC110 - it polls, too
            await asyncio.sleep(0.5)
        self.starts += 1
        self.incarnation = f"{self.number}-{self.starts}"
        link = self.link = self._make_link()
        lost = asyncio.Event()
        try:
            numbers = ClusterMeta(link, self.incarnation, {}, CONFIG, self._clock)
            node_id = await numbers.take_node_id()
            self.node_ids.append(node_id)
            value = announcement(Node(node_id, self.incarnation, 1), "1")
            presence = self._presence = await link.announce(BROKERS + self.incarnation, value, TTL_S)
        except Unavailable, ServiceTimeout:
            return  # started again by its supervisor, under another name
        member = make_member(
            link, self.incarnation, node_id, presence, self._clock, partial(self._lost, lost, self.incarnation)
        )
        self._store_watch = member._store_watch
        renewing = asyncio.ensure_future(_renew(presence, lost))
        keeping_watch = asyncio.ensure_future(member.keep_watch())
        self._network.listen(self.incarnation, self.number)
        liveness = Liveness(Connections(self._network, self.number), member.membership)
        serving = asyncio.ensure_future(self._serve(member, link))
        ended = asyncio.ensure_future(lost.wait())
        try:
            done, _ = await asyncio.wait([ended, serving, keeping_watch], return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
            if not serving.done():
                member.store.lose_presence()
        finally:
            self.member = None
            self._network.close(self.incarnation)
            liveness.close()
            member.suspicions.close()
            for task in [renewing, keeping_watch, serving, ended, *member._tasks]:
                task.cancel()
            member.store.pipeline._committing.cancel()  # a crash: what is under way ends where it is

    def _lost(self, lost: asyncio.Event, incarnation: str, error: BaseException) -> None:
        """Handle `on_failure`, which must not happen to a broker whose key exists, unless it has lost the object
        store. One that has ended may report it late, while the next one runs."""
        assert self.link is not None
        self.link.world.expire(asyncio.get_running_loop().time())
        has_key = BROKERS + incarnation in self.link.world.values
        if not lost.is_set() and has_key and not self._store_watch.is_stalled:
            self._violations.append(f"broker {incarnation} lives, and lost its lanes: {error!r}")
        lost.set()

    async def _serve(self, member: ClusterMember, link: Link) -> None:
        try:
            await claim(link, LinkObjects(link))
            await member.open()
        except ServiceTimeout, NotLeader, Unavailable:
            return  # started again by its supervisor
        self.member = member
        maintaining = asyncio.ensure_future(_maintain(member.store))
        try:
            await member.run()
        finally:
            maintaining.cancel()


async def _maintain(store: ClusterStore) -> None:
    while True:
        with suppress(LogMQError):
            await store.maintain()
        await asyncio.sleep(1)


async def _renew(presence: Presence, lost: asyncio.Event) -> None:
    loop = asyncio.get_running_loop()
    last = loop.time()
    while not lost.is_set():
        await asyncio.sleep(1.5)
        try:
            if not await presence.renew():
                lost.set()
            last = loop.time()
        except ServiceTimeout:
            if loop.time() - last > TTL_S:
                lost.set()
