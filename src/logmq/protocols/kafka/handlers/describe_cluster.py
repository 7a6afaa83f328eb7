"""DescribeCluster (60): the cluster's id and its brokers. Source: KIP-700, KIP-919 (endpoint types)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kio.schema.errors import ErrorCode

from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType

_BROKERS = 1
_CONTROLLERS = 2
OPERATIONS_UNKNOWN = -(2**31)
"""Sent to clients that did not ask for their permitted operations."""


def handle(request: Any, context: Context) -> Fields:
    """Return all brokers. There are no controller endpoints."""
    asked = getattr(request, "endpoint_type", _BROKERS)
    if asked != _BROKERS:
        known = asked == _CONTROLLERS
        code = ErrorCode.mismatched_endpoint_type if known else ErrorCode.unsupported_endpoint_type
        return _response(context, code, "this endpoint is a broker's", (), OPERATIONS_UNKNOWN)
    brokers = [
        {"broker_id": node.node_id, "host": node.host, "port": node.port, "rack": None, "is_fenced": False}
        for node in context.nodes
    ]
    operations = cluster_operations(context) if request.include_cluster_authorized_operations else OPERATIONS_UNKNOWN
    return _response(context, ErrorCode.none, None, brokers, operations)


def cluster_operations(context: Context) -> int:
    """The client's permitted operations on the cluster, as bits at Kafka's numbers (KIP-430).

    0 if it may not describe the cluster.
    """
    if not context.access.may(Operation.DESCRIBE, ResourceType.CLUSTER):
        return 0
    return context.access.operations(ResourceType.CLUSTER)


def _response(
    context: Context, code: ErrorCode, message: str | None, brokers: Sequence[Fields], operations: int
) -> Fields:
    return {
        "error_code": code,
        "error_message": message,
        "endpoint_type": _BROKERS,
        "cluster_id": context.cluster_id,
        "controller_id": context.broker.cluster.controller.node_id,
        "brokers": brokers,
        "cluster_authorized_operations": operations,
    }
