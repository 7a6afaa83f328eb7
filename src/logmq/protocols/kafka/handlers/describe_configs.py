"""DescribeConfigs (32): the settings of topics, groups and the broker. Source: KIP-133, KIP-226, KIP-569."""

from __future__ import annotations

from typing import Any

from kio.schema.errors import ErrorCode

from logmq.broker.groups.offsets import check_group_name
from logmq.errors import LogMQError
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.protocols.kafka import configs
from logmq.protocols.kafka.configs import Detail, Resource
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.items import SUCCESS, failure, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns


async def handle(request: Any, context: Context) -> Fields:
    """Describe each resource."""
    detail = Detail(request.include_synonyms, getattr(request, "include_documentation", False))
    results = [
        _one(resource, detail, number < ADMIN_ITEMS_MAX, context)
        async for number, resource in in_turns(enumerate(request.resources))
    ]
    return {"results": results}


def _one(resource: Any, detail: Detail, is_within_limit: bool, context: Context) -> Fields:
    asked = {"resource_type": resource.resource_type, "resource_name": resource.resource_name}
    try:
        if not is_within_limit:
            raise too_many()
        return {**asked, **SUCCESS, "configs": _describe(resource, detail, context)}
    except LogMQError as error:
        return {**asked, **failure(error), "configs": ()}


def _describe(resource: Any, detail: Detail, context: Context) -> list[Fields]:
    names = resource.configuration_keys or None
    if resource.resource_type == Resource.TOPIC:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, resource.resource_name)
        return configs.describe_topic(context.broker.topics.get(resource.resource_name), context.config, names, detail)
    if resource.resource_type == Resource.BROKER:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER)
        check_broker(resource.resource_name, context)
        # An empty name asks for the dynamic defaults of all brokers, of which there are none.
        return configs.describe_broker(context.config, context.node, names, detail) if resource.resource_name else []
    if resource.resource_type == Resource.GROUP:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.GROUP, resource.resource_name)
        own = context.broker.groups.settings.own(check_group_name(resource.resource_name))
        return configs.describe_group(own, context.config, names, detail)
    raise unknown_resource(resource.resource_type)


def check_broker(name: str, context: Context) -> None:
    """Check that a resource's name is this broker's id, or empty for the defaults of all brokers. Raises: ApiError."""
    ours = context.node.node_id
    if name not in {"", str(ours)}:
        raise ApiError(ErrorCode.invalid_request, f"This is broker {ours}, not {name!r}.")


def unknown_resource(kind: int) -> ApiError:
    """The error for resources that have no settings here: loggers, client metrics."""
    return ApiError(
        ErrorCode.invalid_request,
        f"Only topics (2), the broker (4) and groups (32) have settings here, not type {kind}.",
    )
