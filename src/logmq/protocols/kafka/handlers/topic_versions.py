"""GetTopicVersion (10007), a request of LogMQ's own. `wire/topic_versions.py` describes it."""

import msgspec

from logmq.errors import LogMQError
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.wire.topic_versions import VersionRequest, VersionResponse

_DECODER = msgspec.msgpack.Decoder(VersionRequest)


async def get_topic_version_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Answer with the version of a topic."""
    try:
        request = _DECODER.decode(memoryview(frame.data)[frame.position :])
    except (ValueError, RecursionError) as error:
        raise BadFrame(f"malformed GetTopicVersion request: {error}") from None

    try:
        version = await _version(request, context)
    except LogMQError:  # the client then reads the topic, and gets the error there
        version = None
    return respond(frame, msgspec.msgpack.encode(VersionResponse(version)))


async def _version(request: VersionRequest, context: KafkaContext) -> tuple[int, ...]:
    if request.topic is None:
        return await _version_of_set_up(context)

    broker = context.broker
    topic = broker.topics.by_name.get(request.topic)
    right = Operation.READ if request.covers_messages else Operation.DESCRIBE
    if topic is None or not context.access.may(right, ResourceType.TOPIC, topic.name):
        return ()

    identity = topic.id, topic.partition_count, broker.epochs.current
    if not request.covers_messages:
        return *identity, context.shared.cluster_version.of(broker.cluster.membership)

    await broker.refresh_bounds(topic.partitions())
    total = 0  # within an epoch, offsets only grow
    async for partition in in_turns(topic.partitions()):
        bounds = broker.records.bounds(partition)
        total += bounds.log_start_offset + bounds.last_stable_offset
    return *identity, total


async def _version_of_set_up(context: KafkaContext) -> tuple[int, ...]:
    """Anybody may ask. The hash shows that something has changed, and nothing else."""
    broker = context.broker
    schedules = await broker.schedules.version(0) if broker.has_schedules else 0
    parts = broker.topics.version, broker.groups.settings.version, schedules, context.access.version
    return broker.epochs.current, hash(parts)
