"""Opens the cluster engine: this broker announces itself, keeps its lease, and leads what has no leader.

What it does as a member from then on is in membership/member.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import ClusterMetrics
from logmq.errors import LogMQError, StartupError, Unavailable
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.runtime.sources import uuid4
from logmq.storage.cluster.formats import BROKERS, CHANGES, DRAINS, LANE_COUNT
from logmq.storage.cluster.membership.admission import Applicant, Prober, reach_applicants
from logmq.storage.cluster.membership.eviction import evict_predecessor, place_of, this_machine, this_network
from logmq.storage.cluster.membership.member import ClusterMember
from logmq.storage.cluster.membership.moves import best_name
from logmq.storage.cluster.metadata.applicants import APPLICANTS, read_brokers
from logmq.storage.cluster.metadata.catalog_writer import wait_for_brokers
from logmq.storage.cluster.metadata.identity import ForeignObjects, claim
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.metadata.upgrade import check_members
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.cluster.monitoring.reports import publish_problems, publish_rates
from logmq.storage.cluster.recovery.database_rollback import LastSeen, RollbackGuard, open_guard
from logmq.storage.cluster.recovery.restoring import bring_up_to_date
from logmq.storage.cluster.services.connecting import connect_kv, connect_objects, shown_address
from logmq.storage.cluster.services.counting import CountedObjects
from logmq.storage.cluster.services.lease import renew
from logmq.storage.cluster.services.own_address import own_address
from logmq.storage.cluster.services.refusals import WatchedObjects
from logmq.storage.cluster.services.services import (
    KVStore,
    Objects,
    Presence,
    ServiceRefused,
    ServiceTimeout,
    answered_within,
    store_name,
    until_answered,
)
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import RULE_KIND, Inventory, Node, SettingsCheck
from logmq.storage.first_release import postpone_compaction
from logmq.storage.life import Life
from logmq.storage.objects.connecting import connect
from logmq.version import __version__

if TYPE_CHECKING:
    from logmq.storage.cluster.services.etcd import EtcdKV
    from logmq.storage.cluster.services.postgresql.kv import PostgresKV

_log = logger(__name__)

LEAVE_TIME_MAX_S = 15.0
"""How long a stopping broker may take to hand over its lanes."""
_NAME_COUNT = 256
"""Trying so many names takes about 40 ms."""
_ELECTION_TIMEOUT_S = 15.0
"""How long a start waits for etcd to elect a leader, as is likely when a machine has just died."""
_PROBE_TIMEOUT_S = 10.0
_BROKEN = "the database has restarted, failed over or been restored"
_EVERY_INTERFACE = ("0.0.0.0", "::")


class ServiceAbsent(StartupError):
    """A service does not answer. Unlike a refusal, that is no sign of wrong settings."""


class ClusterEngine:
    """`Engine` on an object store and a KV store. Created by `open`."""

    def __init__(self, member: ClusterMember, objects: WatchedObjects, config: Config) -> None:
        self.meta = member.meta
        self.store = member.store
        self.membership = member.membership
        self.facts = tuple(_facts(member, config))
        self.failing_on_refusal = objects.failing_on_refusal
        self._member = member

    @classmethod
    async def open(
        cls,
        config: Config,
        address: tuple[str, int],
        stack: AsyncExitStack,
        on_lost: Callable[[BaseException], None],
        *,
        drained: bool = False,
        salvages: bool = False,
        last_seen: LastSeen | None = None,
        life: Life | None = None,
        prober: Prober | None = None,
        check: SettingsCheck | None = None,
    ) -> ClusterEngine:
        """Join the cluster and lead the lanes without a leader; `stack` undoes it.

        `address` is where others reach this broker. `on_lost` is called on the event loop when it has been declared
        dead: it should shut down. With `drained` it leads nothing. With `salvages` it serves what is left of lanes with
        missing objects, which a caller that copies logs would take for all of them. A process that rejoins passes
        the same `last_seen` each time. With a `prober`, it first waits to be admitted, which `life` shows.
        `check` is called before this broker announces itself.

        Raises: StartupError.
        """
        if config.cluster is None or (config.objects is None and not config.is_on_postgresql):
            raise StartupError(
                "a cluster needs both --cluster etcd://... and --objects s3://..., or --cluster postgresql://..."
            )
        if config.node_id:
            raise StartupError(f"node_id is {config.node_id}, but a cluster assigns its brokers' ids: leave it out")
        kv = await _connect(config.cluster, last_seen, creates=True)
        stack.push_async_callback(kv.close)
        kv.on_break(partial(on_lost, Unavailable(_BROKEN)))
        with _failing_the_start("the cluster cannot be read"):
            guard = await answered_within(_ELECTION_TIMEOUT_S, partial(open_guard, kv, last_seen))
            await answered_within(_ELECTION_TIMEOUT_S, partial(guard.accept_address, config, SYSTEM_CLOCK))
        guard.check_objects(config.objects)
        counted = CountedObjects(await connect_objects(kv, config.objects))
        objects = WatchedObjects(counted, kv.problems, store_name(kv, config.objects))
        life = life or Life()
        life.has_reached_services = True

        if config.advertise is None and address[0] in _EVERY_INTERFACE:
            hosts = [address[0], *[one.host for one in config.listen if one.port == address[1]]]
            address = await own_address(config.cluster, has_ipv6=any(":" in host for host in hosts)), address[1]
        with _failing_the_start("this broker cannot be announced"):
            async with objects.failing_on_refusal():
                joining = _Joining(kv, objects, config, address, guard, check)
                node, leadership, presence = await joining.join(prober, life)

        requests = {} if config.objects is None else counted.counts
        metrics = ClusterMetrics(requests, lambda: counted.downloaded_size, 0 if config.is_on_postgresql else None)
        member = ClusterMember(
            leadership, objects, node, config, SYSTEM_CLOCK, on_lost, salvages=salvages, metrics=metrics
        )
        kv.on_break(partial(_end_membership, member.store))
        renewing = asyncio.create_task(_keep(presence, config.cluster_lease_ms / 1000, member.store))
        stack.push_async_callback(_withdraw, leadership, presence, renewing)
        for work in (member.keep_watch(), publish_problems(leadership, member.store.metrics.problems)):
            stack.callback(asyncio.create_task(work).cancel)
        if prober is not None:
            stack.callback(asyncio.create_task(reach_applicants(leadership, node, prober)).cancel)
        stack.push_async_callback(member.store.close)
        stack.push_async_callback(member.close)
        with _failing_the_start("the cluster cannot be read"):
            if drained:
                await until_answered(partial(kv.commit, leadership.alive, {DRAINS + leadership.incarnation: b""}))
            async with objects.failing_on_refusal():
                await until_answered(partial(claim, kv, objects))
                await member.open()
        dropped = {log_id for topic, _ in member.meta.drops() for log_id in topic.log_ids}
        for work in (member.run(), until_answered(partial(member.store.report_missing, dropped)), kv.monitor(metrics)):
            stack.callback(asyncio.create_task(work).cancel)
        if requests:
            stack.callback(asyncio.create_task(publish_rates(leadership, requests)).cancel)
        return cls(member, objects, config)

    @property
    def is_drained(self) -> bool:
        """Whether an operator has asked this broker to lead nothing."""
        return self._member.membership.is_drained

    async def leave(self) -> None:
        """Hand this broker's lanes over to other brokers before it stops, for `LEAVE_TIME_MAX_S` at most."""
        await self._member.leave(LEAVE_TIME_MAX_S)

    def give_up(self) -> None:
        """Let the appends fail that are waiting for services which do not answer."""
        self._member.store.pipeline.give_up()


async def check_services(config: Config, last_seen: LastSeen | None = None) -> None:
    """Check that etcd answers and that the object store can be written to. Raises: StartupError."""
    assert config.cluster is not None
    kv = await _connect(config.cluster, last_seen, creates=False)
    try:
        with _failing_the_start("the cluster cannot be read"):
            guard = await open_guard(kv, last_seen)  # the first commit of a new run shows whether its standby is there
    finally:
        await kv.close()
    if config.objects is None or guard.may_be_copy:
        return
    try:
        async with asyncio.timeout(_PROBE_TIMEOUT_S):
            await connect(config.objects)
    except TimeoutError as error:
        raise StartupError(f"the object store at {config.objects} does not answer") from error


async def open_meta(config: Config, stack: AsyncExitStack) -> ClusterMeta:
    """Open only the topics and users of a cluster. Raises: StartupError."""
    assert config.cluster is not None
    kv = await connect_kv(config.cluster)
    stack.push_async_callback(kv.close)
    with _failing_the_start("the cluster cannot be read"):
        await open_guard(kv)
    meta = ClusterMeta(kv, f"command-{uuid4().hex}", {}, config, SYSTEM_CLOCK)
    stack.push_async_callback(meta.forget)
    stack.push_async_callback(wait_for_brokers, kv)
    return meta


async def _connect(url: str, last_seen: LastSeen | None, *, creates: bool) -> EtcdKV | PostgresKV:
    """Connect to the KV store. Raises: StartupError, which may be ServiceAbsent."""
    try:
        if last_seen is None:
            return await connect_kv(url, creates=creates)
        return await connect_kv(url, creates=creates, seen_timeline=last_seen.timeline, kept=last_seen.connections)
    except StartupError as error:
        if _is_absence(error.__cause__):
            raise ServiceAbsent(str(error)) from error.__cause__
        raise


def _is_absence(error: BaseException | None) -> bool:
    return isinstance(error, ServiceTimeout | Unavailable) and not isinstance(error, ServiceRefused)


@contextmanager
def _failing_the_start(what: str) -> Iterator[None]:
    """Turn whatever goes wrong with the services into a StartupError."""
    try:
        yield
    except StartupError:
        raise
    except (ServiceTimeout, LogMQError) as error:
        kind = ServiceAbsent if _is_absence(error) else StartupError
        raise kind(f"{what}: {error}") from error
    except ForeignObjects as error:
        raise StartupError(str(error)) from error


class _Announced(NamedTuple):
    """This broker, as the others know it."""

    node: Node
    leadership: Leadership
    presence: Presence


class _Joining:
    """The steps up to the announcement. They raise StartupError, ServiceTimeout, LogMQError, ForeignObjects."""

    def __init__(
        self,
        kv: KVStore,
        objects: Objects,
        config: Config,
        address: tuple[str, int],
        guard: RollbackGuard,
        check: SettingsCheck | None,
    ) -> None:
        self._kv = kv
        self._objects = objects
        self._config = config
        self._address = address
        self._guard = guard
        self._check = check
        self._lease_s = config.cluster_lease_ms / 1000
        self._machine = f"{this_machine()}/{config.host}:{config.port}"  # what is advertised may be a proxy of several
        self._network = this_network()

    async def join(self, prober: Prober | None, life: Life) -> _Announced:
        """Announce this broker, with a lease. A command has no `prober`, since nobody has to reach it."""
        if prober is None:
            return await answered_within(_ELECTION_TIMEOUT_S, self._announce)
        application = await answered_within(_ELECTION_TIMEOUT_S, partial(self._apply, prober.name))
        applicant = Applicant(self._kv, prober, life, self._address, self._machine)
        async with applicant.turn(application, self._lease_s):
            return await answered_within(_ELECTION_TIMEOUT_S, self._announce)

    async def _apply(self, name: str) -> Presence:
        await self._prepare(name)
        return await self._kv.announce(APPLICANTS + name, self._announcement(Node(-1, *self._address)), self._lease_s)

    async def _prepare(self, incarnation: str) -> set[int]:
        """Make sure that the KV store is current and names no predecessor; returns the other brokers' node ids."""
        await self._guard.settle(incarnation, self._objects, self._config, SYSTEM_CLOCK)
        await bring_up_to_date(self._kv, self._objects, self._config, SYSTEM_CLOCK)
        others = await evict_predecessor(self._kv, self._address, self._machine, self._network)
        await check_members(self._kv)
        return others

    async def _announce(self) -> _Announced:
        """Each attempt is another incarnation, to which the key of an unanswered one is that of a dead predecessor."""
        kv = self._kv
        incarnation = await self._new_incarnation()
        others = await self._prepare(incarnation)  # again, as it may have stood by for days
        meta = ClusterMeta(kv, incarnation, {}, self._config, SYSTEM_CLOCK)
        if self._check is not None:
            self._check(await _inventory_of(meta))
        if await meta.is_of_first_release():
            await postpone_compaction(meta)

        node = Node(await meta.take_node_id(place_of(self._address, self._machine), others), *self._address)
        presence = await kv.announce(BROKERS + incarnation, self._announcement(node), self._lease_s)
        await self._guard.confirm_joining(self._config)
        return _Announced(node, Leadership(kv, incarnation, presence), presence)

    async def _new_incarnation(self) -> str:
        """Brokers join one at a time, so each can choose a name that evens out the lanes."""
        now_ms = SYSTEM_CLOCK.now_ms()
        drawn = int(uuid4().hex[:8], 16)
        names = [f"{now_ms:012x}-{drawn ^ number:08x}" for number in range(_NAME_COUNT)]
        others = tuple(await read_brokers(self._kv))
        return best_name(names, others) if others else names[0]

    def _announcement(self, node: Node) -> bytes:
        return announcement(node, __version__, self._machine, self._network)


async def _inventory_of(meta: ClusterMeta) -> Inventory:
    partition_counts = {topic.name: topic.partition_count for topic in await meta.topics()}
    return Inventory(bool(await meta.entries(RULE_KIND)), partition_counts)


def _end_membership(store: ClusterStore) -> None:
    _log.warning(f"{_BROKEN}; the brokers rejoin, and check that it has lost nothing")
    store.lose_presence()


async def _keep(presence: Presence, lease_s: float, store: ClusterStore) -> None:
    await renew(presence, lease_s, store.leadership.kv.renewals)
    store.lose_presence()


async def _withdraw(leadership: Leadership, presence: Presence, renewing: asyncio.Task[None]) -> None:
    if renewing.done():  # the lease has expired, or etcd is away and would only keep this broker waiting
        return
    renewing.cancel()
    with suppress(ServiceTimeout):
        await presence.withdraw()
        await leadership.kv.commit({}, {}, [DRAINS + leadership.incarnation, CHANGES + leadership.incarnation])


def _facts(member: ClusterMember, config: Config) -> Iterator[tuple[str, str]]:
    led = len(member.store.partitions.lanes)
    yield "cluster", shown_address(config.cluster or "")
    yield "objects", config.objects or "in the database"
    yield "recovery", f"{member.store.recovery.replayed_commits} commits since the checkpoint read"
    yield "broker", f"{member.membership.node.node_id}, which leads {led} of {LANE_COUNT} lanes"
