"""A broker without a cluster leads everything, and describes itself like a member of a cluster."""

from logmq.model import TopicPartition
from logmq.storage.engine import Node
from logmq.storage.sole_member import SoleMember


async def test_it_is_the_only_node() -> None:
    """It leads every partition, and its secret is its own."""
    member = SoleMember("example", 8080)
    assert member.nodes() == [member.node] == [Node(0, "example", 8080)]
    assert member.leader(TopicPartition("t", 0)) == member.node
    assert len(await member.secret()) == 32
    assert await member.secret() != await SoleMember("example", 8080).secret()
