"""This broker's cluster: its live brokers, the leaders of its lanes, and how fast its services answer."""

from starlette.requests import Request
from starlette.responses import Response

from logmq.protocols.http.context import context_of
from logmq.protocols.http.handlers.broker import durations
from logmq.protocols.http.problems import NotFound
from logmq.protocols.http.requests.bodies import answer_json
from logmq.storage.engine import ClusterTools
from logmq.storage.statistics import ClusterStatistics, StoreStatistics
from logmq.wire.cluster_status import BrokerOverview, LaneOverview
from logmq.wire.http.broker import (
    Backlog,
    ClusterAnswer,
    ClusterBroker,
    ClusterCheckpoint,
    ClusterDatabase,
    ClusterLane,
    ClusterObjects,
    ClusterStandby,
    ConfirmedRecovery,
)

_NO_CLUSTER = "this broker keeps its records in local files and is not part of a cluster"


async def show_cluster_status(request: Request) -> Response:
    """Show what `logmq cluster status` does. The broker opens another connection to its database or etcd for this."""
    return answer_json(await _tools(request).status())


async def confirm_recovery(request: Request) -> Response:
    """Resume retention, compaction and garbage collection after a recovery. Check the topics' settings first."""
    return answer_json(ConfirmedRecovery(await _tools(request).confirm()))


def _tools(request: Request) -> ClusterTools:
    peering = context_of(request).broker.cluster.peering
    if peering is None or peering.tools is None:
        raise NotFound(_NO_CLUSTER)
    return peering.tools


async def describe_cluster(request: Request) -> Response:
    """Describe the current state of the cluster, and this broker's statistics."""
    broker = context_of(request).broker
    overview, held = await broker.store.overview(), broker.store.store_statistics()
    if overview is None or held.cluster is None:
        raise NotFound(_NO_CLUSTER)
    done = held.cluster.metrics
    has_objects = broker.config.objects is None
    return answer_json(
        ClusterAnswer(
            cluster_id=broker.cluster_id,
            brokers=[_broker(one) for one in overview.brokers],
            lanes=[_lane(one) for one in overview.lanes],
            lanes_led=held.cluster.lanes_led,
            commit_seconds=durations(broker.metrics.storage.commit_seconds),
            put_seconds=durations(done.put_seconds),
            transaction_seconds=durations(done.transaction_seconds),
            transaction_retries=held.cluster.transaction_retries,
            backlog=_backlog(held, held.cluster),
            objects=ClusterObjects(
                held.cluster.object_count, held.cluster.objects_collected, done.put_bytes, done.put_retries
            ),
            checkpoint=ClusterCheckpoint(
                held.cluster.checkpoint_age_s, held.cluster.checkpoint_size, held.cluster.commits_since_checkpoint
            ),
            events=list(held.cluster.events),
            database=None if done.database_bytes is None else ClusterDatabase(done.database_bytes, has_objects),
            standbys=[ClusterStandby(one.address, one.version, one.reason) for one in overview.standbys],
        ),
        headers={"cache-control": "no-store"},
    )


def _broker(one: BrokerOverview) -> ClusterBroker:
    return ClusterBroker(one.incarnation, one.address, one.version, one.node_id, one.lanes, one.problems)


def _lane(one: LaneOverview) -> ClusterLane:
    return ClusterLane(one.lane, one.owner, one.leader, one.term, one.commits)


def _backlog(held: StoreStatistics, cluster: ClusterStatistics) -> Backlog:
    return Backlog(held.waiting_calls, held.waiting_bytes, cluster.objects_under_way)
