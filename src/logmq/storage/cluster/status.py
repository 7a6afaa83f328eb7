"""The state of a cluster for its operator: brokers and lanes, what it costs, and what is wrong."""

import asyncio
from collections.abc import Awaitable, Callable

from msgspec import UNSET, UnsetType

from logmq.diagnostics.problems import Problem, ProblemKind
from logmq.errors import StartupError, Unavailable
from logmq.storage.cluster.formats import COUNTERS, STALLED
from logmq.storage.cluster.inspection import confirm, connected, no_such_cluster, orphaned_lanes
from logmq.storage.cluster.metadata.doubts import read_doubts
from logmq.storage.cluster.monitoring.overview import overview
from logmq.storage.cluster.monitoring.reports import LOAD_KINDS, read_problems, request_rates
from logmq.storage.cluster.recovery.database_rollback import open_guard
from logmq.storage.cluster.services.etcd_space import space_problem, space_warning
from logmq.storage.cluster.services.services import KVStore
from logmq.wire.cluster_status import ClusterStatus, EtcdStatus, Overview


class RemoteTools:
    """`ClusterTools` that connect as the commands do, but one at a time, since a database has few connections."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._running = asyncio.Lock()

    async def status(self) -> ClusterStatus:
        """The cluster's brokers, lanes, costs and problems. Raises: Unavailable."""
        return await self._run(status_of)

    async def confirm(self) -> list[str]:
        """Resume deleting old data after a recovery. Returns the doubts that there were. Raises: Unavailable."""
        return await self._run(confirm)

    async def _run[T](self, command: Callable[[str], Awaitable[T]]) -> T:
        async with self._running:
            try:
                return await command(self._cluster)
            except StartupError as error:
                raise Unavailable(str(error)) from error


async def status_of(cluster: str) -> ClusterStatus:
    """Read the status from the KV store at this address. Raises: StartupError: it does not answer."""
    async with connected(cluster) as kv:
        found = await overview(kv)
        incarnations = {broker.incarnation for broker in found.brokers}
        guard = await open_guard(kv)
        requests = await request_rates(kv, incarnations) if guard.has_bucket else UNSET
        etcd, database, split = await kv.describe()
        exists = bool(found.lanes) or await kv.get(COUNTERS) is not None
        problems = await problems_of(kv, found, etcd)
        if split:
            problems = [split, *(one for one in problems if not one.endswith(split))]

    if not exists:
        problems.insert(0, no_such_cluster(cluster))
    elif address_problem := guard.address_problem():
        problems.insert(0, address_problem)
    elif orphaned := orphaned_lanes(found):
        problems.insert(0, f"{orphaned} lanes have no leader: their partitions cannot be written or read")
    warning = None if etcd is UNSET else space_warning(etcd)
    warnings = [warning] if warning else []
    return ClusterStatus(found.brokers, found.lanes, found.standbys, etcd, requests, problems, warnings, database)


async def problems_of(kv: KVStore, found: Overview, etcd: EtcdStatus | UnsetType) -> list[str]:
    """What etcd itself shows, and what the brokers report besides. Raises: ServiceTimeout."""
    shared: dict[str, str] = {}
    if etcd is not UNSET and (message := space_problem(etcd)):
        shared[ProblemKind.ETCD_SPACE] = message
    if doubts := await read_doubts(kv):
        shared[ProblemKind.UNCONFIRMED_RECOVERY] = doubts.message

    problems = list(shared.values())
    reports = await read_problems(kv, [broker.incarnation for broker in found.brokers])
    left_out = {*shared, *LOAD_KINDS}
    stalled = await kv.under(STALLED)
    for broker in found.brokers:
        own = [problem for problem in reports.get(broker.incarnation, []) if problem.kind not in left_out]
        has_reported_store = any(problem.kind in {ProblemKind.OBJECT_STORE, ProblemKind.DATABASE} for problem in own)
        if STALLED + broker.incarnation in stalled and not has_reported_store:
            own.append(Problem(ProblemKind.OBJECT_STORE, "cannot use the object store; its log has the reason"))
        problems += [f"the broker at {broker.address}: {problem.message}" for problem in own]
    return problems
