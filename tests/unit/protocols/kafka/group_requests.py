"""The requests of a member of a classic group."""

from datetime import timedelta
from typing import Any

from kio.schema.errors import ErrorCode
from tests.unit.broker.groups.classic.scene import subscription
from tests.unit.protocols.kafka.admin_session import AdminSession

from logmq.protocols.kafka.topic_ids import topic_id

SESSION = timedelta(seconds=10)
REBALANCE = timedelta(seconds=60)


async def join(client: AdminSession, version: int | None = None, **changes: Any) -> Any:
    fields = {
        "group_id": "billing",
        "session_timeout": SESSION,
        "rebalance_timeout": REBALANCE,
        "member_id": "",
        "protocol_type": "consumer",
        "protocols": ({"name": "range", "metadata": subscription("orders")},),
    }
    return await client.ask("join_group", version, **{**fields, **changes})


async def member(client: AdminSession, assignment: bytes = b"mine") -> str:
    """A single member of a stable generation 1."""
    member_id: str = (await join(client, 3)).member_id
    response = await client.ask(
        "sync_group",
        group_id="billing",
        generation_id=1,
        member_id=member_id,
        assignments=({"member_id": member_id, "assignment": assignment},),
    )
    assert (response.error_code, response.assignment) == (ErrorCode.none, assignment)
    return member_id


async def commit(client: AdminSession, offset: int = 5, version: int | None = None, **changes: Any) -> list[ErrorCode]:
    """Commit an offset for partition 0 of `orders` without being a member."""
    topics = (
        {
            "name": "orders",
            "topic_id": topic_id(client.broker.topics.get("orders")),
            "partitions": (
                {
                    "partition_index": 0,
                    "committed_offset": offset,
                    "committed_leader_epoch": 3,
                    "committed_metadata": "half way",
                },
            ),
        },
    )
    fields = {
        "group_id": "billing",
        "member_id": "",
        "generation_id_or_member_epoch": -1,
        "retention_time": timedelta(milliseconds=-1),
        "topics": topics,
    }
    response = await client.ask("offset_commit", 9 if version is None else version, **{**fields, **changes})
    return [one.error_code for topic in response.topics for one in topic.partitions]


async def beat(client: AdminSession, member_id: str = "a", epoch: int = 0, version: int = 1, **changes: Any) -> Any:
    """A heartbeat; with epoch 0 it has all fields that a join needs."""
    fields: dict[str, Any] = {"group_id": "billing", "member_id": member_id, "member_epoch": epoch}
    fields |= {
        "topic_partitions": None,
        "subscribed_topic_names": None,
        "rebalance_timeout": timedelta(milliseconds=-1),
    }
    if epoch == 0:
        fields |= {"rebalance_timeout": timedelta(seconds=60), "subscribed_topic_names": ("orders",)}
        fields |= {"topic_partitions": ()}
    return await client.ask("consumer_group_heartbeat", version, **{**fields, **changes})
