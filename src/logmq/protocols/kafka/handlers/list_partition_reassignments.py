"""ListPartitionReassignments (46): partitions that move to other replicas. There are none. Source: KIP-455."""

from __future__ import annotations

from typing import Any

from logmq.errors import LogMQError
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType


def handle(_request: Any, context: Context) -> Fields:
    """Return none, whichever partitions the client asks for: a partition is with its leader alone."""
    try:
        context.access.require(Operation.DESCRIBE, ResourceType.CLUSTER)
    except LogMQError as error:
        return {**failure(error), "topics": ()}
    return {**SUCCESS, "topics": ()}
