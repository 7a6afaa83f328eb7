"""Groups with members, messages and committed offsets."""

from typing import Any

from tests.unit.protocols.http.http_session import HttpStage

from logmq.broker.groups.consumer.groups import ConsumerGroups
from logmq.broker.groups.consumer.member import ConsumerHeartbeat
from logmq.broker.producing.contents import Content
from logmq.model import Format
from logmq.protocols.http.records.producing import produce_contents


def at(partition: int, offset: int, topic: str = "orders") -> dict[str, Any]:
    """A place in a topic."""
    return {"topic": topic, "partition": partition, "offset": offset}


async def produced(
    http: HttpStage, topic: str, count: int, *, format: Format = Format.BATCH, partitions: int = 1
) -> None:
    """A topic with so many records in each partition, all of them `x`."""
    await http.broker.broker.topics.create(topic, format=format, partition_count=partitions)
    for partition in range(partitions):
        await produce_contents(http.context, http.session, topic, [Content(b"x", partition=partition)] * count)


async def joined(http: HttpStage, group: str, topic: str) -> None:
    """A member of a consumer group (KIP-848) reads the topic."""
    beat = ConsumerHeartbeat(
        "m1",
        0,
        client_id="app",
        client_host="/10.0.0.1",
        rebalance_timeout_ms=1000,
        topics=frozenset({topic}),
        owned=frozenset(),
    )
    assert (
        await http.broker.broker.groups.of(group).groups_of(ConsumerGroups).consumer_heartbeat(group, beat)
    ).refusal is None


async def left(http: HttpStage, group: str) -> None:
    """That member leaves."""
    assert (
        await http.broker.broker.groups.of(group)
        .groups_of(ConsumerGroups)
        .consumer_heartbeat(group, ConsumerHeartbeat("m1", -1))
    ).refusal is None


async def committed(http: HttpStage, group: str) -> list[tuple[str, int, int]]:
    """What a group has committed."""
    offsets = (await http.client.get(f"/groups/{group}/offsets")).json()["offsets"]
    return [(each["topic"], each["partition"], each["offset"]) for each in offsets]
