"""How LogMQ's own producers tell the broker by which layout they have placed their keys (decision 44)."""

from __future__ import annotations

from logmq.errors import Throttled
from logmq.wire.kafka_writer import uvarint

LAYOUT_TAG = 10_001
"""A field of a partition in a Produce request: `TopicMetadata.layout_version`. Older brokers ignore it."""

_FIELD_HEAD = uvarint(LAYOUT_TAG) + b"\x04"


def layout_field(version: int) -> bytes:
    """The tagged field for a version."""
    return _FIELD_HEAD + version.to_bytes(4)


class KeysMoved(Throttled):
    """A batch was placed by an outdated layout. Neither it nor an earlier attempt was stored."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"the keys of topic {topic} have moved to other partitions")
