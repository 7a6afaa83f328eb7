"""The current leader of a partition, for a client that asked a different broker: tagged fields in Produce and Fetch
responses (KIP-951).

of a partition   tag | size | current leader: id i32, epoch i32, tags
of the response  tag 0 | size | node endpoints: compact array of id i32, host, port i32, rack nullable, tags

librdkafka follows a hint whose epoch is not older than the one it knows. The Java client wants a newer epoch. As a
cluster stays in one epoch, it asks for Metadata instead.
"""

import struct

from logmq.model import TopicPartition
from logmq.protocols.kafka.context import KafkaContext
from logmq.wire.kafka_writer import string_of, uvarint

_I32 = struct.Struct(">i")
_LEADER = struct.Struct(">ii")
_NO_TAGS = b"\x00"
_NULL = b"\x00"
_ENDPOINTS_TAG = 0


class LeaderHints:
    """The hints of one response."""

    def __init__(self, context: KafkaContext, leader_tag: int) -> None:
        """Collect the leaders that a response names. `leader_tag` is the tag for the leader in the API's partitions."""
        self._context = context
        self._leader_tag = leader_tag
        self._leader_ids: set[int] = set()

    def of_partition(self, partition: TopicPartition) -> bytes:
        """The tagged fields of a partition that this broker does not lead."""
        leader_id = self._context.leader_id(partition)
        if leader_id is None or leader_id == self._context.node.node_id:
            return _NO_TAGS
        self._leader_ids.add(leader_id)
        return _tagged(self._leader_tag, _LEADER.pack(leader_id, self._context.broker.epochs.current) + _NO_TAGS)

    def of_response(self) -> bytes:
        """The tagged fields of the response: the addresses of the leaders that its partitions name."""
        if not self._leader_ids:
            return _NO_TAGS
        nodes = [node for node in self._context.nodes if node.node_id in self._leader_ids]
        packed = [
            _I32.pack(node.node_id) + string_of(node.host, True) + _I32.pack(node.port) + _NULL + _NO_TAGS
            for node in nodes
        ]
        return _tagged(_ENDPOINTS_TAG, uvarint(len(packed) + 1) + b"".join(packed))


def _tagged(tag: int, field: bytes) -> bytes:
    """Tagged fields that consist of this one."""
    return b"\x01" + uvarint(tag) + uvarint(len(field)) + field
