"""The state of a cluster from its KV store and objects, for brokers and for tools."""

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from logmq.errors import StartupError
from logmq.storage.cluster.formats import Head, MalformedObject
from logmq.storage.cluster.log.takeover import load
from logmq.storage.cluster.metadata.applicants import read_applicants
from logmq.storage.cluster.metadata.view import look
from logmq.storage.cluster.monitoring.reports import read_problems
from logmq.storage.cluster.services.services import KVStore, ObjectMissing, Objects
from logmq.wire.cluster_status import BrokerOverview, LaneOverview, Overview, StandbyOverview


async def overview(kv: KVStore) -> Overview:
    """The brokers and lanes according to the KV store. Raises: OutcomeUnknown."""
    seen = await look(kv)
    applicants = await read_applicants(kv)
    led = Counter(seen.owners.values())
    addresses = {name: one.address for name, one in seen.brokers.items()}
    problems = await read_problems(kv, seen.brokers)
    brokers = [
        BrokerOverview(
            incarnation=name,
            address=addresses[name],
            version=one.version,
            node_id=one.node.node_id,
            lanes=led[name],
            leads=led[name] > 0,
            drained=name in seen.drained,
            problems=[problem.message for problem in problems.get(name, [])],
        )
        for name, one in sorted(seen.brokers.items())
    ]
    lanes = [
        LaneOverview(
            lane, addresses.get(head.owner), head.owner, head.term, head.commit_number, head.object, head.checkpoint
        )
        for lane, head in seen.decoded_heads().items()
    ]  # fmt: skip
    standbys = [
        StandbyOverview(one.address, one.version, obstacle.reason)
        for name, one in sorted(applicants.by_name.items())
        if name != applicants.admitted and (obstacle := applicants.obstacle(name, seen.brokers))
    ]
    return Overview(brokers, lanes, standbys)


async def with_contents(objects: Objects, found: Sequence[LaneOverview]) -> list[LaneOverview]:
    """Add the number of logs and bytes to lanes. Raises: StartupError: they cannot be read."""
    heads = {one.lane: Head(one.term, one.owner, one.commits, one.object, one.checkpoint) for one in found}
    try:
        lanes = await load(objects, heads)
    except (ObjectMissing, MalformedObject) as error:
        raise StartupError(f"the lanes cannot be read: {error}; if it stays so, see logmq cluster verify") from error
    return [
        replace(one, logs=len(logs), size_bytes=sum([log.size for log in logs.values()]))
        for one in found
        for logs in [lanes[one.lane].logs]
    ]
