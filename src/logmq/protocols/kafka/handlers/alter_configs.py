"""AlterConfigs (33): replace all settings of a topic or group; those that are not named follow the broker again.

IncrementalAlterConfigs has replaced it in newer clients. Source: KIP-133.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from kio.schema.errors import ErrorCode

from logmq.broker.topics import DEFAULT
from logmq.config.ignored_settings import parse_overrides
from logmq.errors import InternalTopic, LogMQError, shown
from logmq.model import Topic
from logmq.protocols.kafka.configs import Resource
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.handlers.describe_configs import check_broker, unknown_resource
from logmq.protocols.kafka.items import SUCCESS, by_key, failure, repeated
from logmq.protocols.kafka.messages import Fields
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns

Changes = Mapping[str, str | None]
"""Settings with their new values; with None a setting follows the broker again."""

_ACTIONS = {Resource.TOPIC: "topic.alter", Resource.GROUP: "group.alter"}
"""For the audit log. The broker's settings never change."""


class Alteration(NamedTuple):
    """What an API makes of the settings in a request."""

    of_topic: Callable[[Any, Topic, Context], Changes]
    of_group: Callable[[Any, Mapping[str, int]], Changes]
    """By the request's resource, and the settings that the group has of its own."""
    is_reset: Callable[[Any], bool]
    """Whether a setting in the request follows the broker again."""


async def handle(request: Any, context: Context) -> Fields:
    """Replace the settings of each topic and group."""
    return await alter_all(request, context, _REPLACEMENT)


async def alter_all(request: Any, context: Context, alteration: Alteration) -> Fields:
    """Change the settings of each resource in a request; with `validate_only` only check the changes."""
    _, twice = await by_key(request.resources, lambda one: (one.resource_type, one.resource_name))

    async def one(resource: Any) -> Fields:
        asked = {"resource_type": resource.resource_type, "resource_name": resource.resource_name}
        try:
            if (resource.resource_type, resource.resource_name) in twice:
                raise ApiError(ErrorCode.invalid_request, "Each resource must appear at most once.")
            _check_right(resource, context)
            _check_alterable(resource, context, alteration)
            if resource.resource_type == Resource.TOPIC:
                await _alter_topic(resource, request.validate_only, context, alteration)
            elif resource.resource_type == Resource.GROUP:
                await _alter_group(resource, request.validate_only, context, alteration)
        except LogMQError as error:
            return {**asked, **failure(error)}
        return {**asked, **SUCCESS, "action": _ACTIONS.get(resource.resource_type)}

    responses = [await one(resource) async for resource in in_turns(request.resources)]
    return {"responses": responses}


async def _alter_topic(resource: Any, validate_only: bool, context: Context, alteration: Alteration) -> None:
    topic = context.broker.topics.get(resource.resource_name)
    if topic.internal:
        raise InternalTopic(topic.name)
    changes = alteration.of_topic(resource, topic, context)
    parse_overrides({name: value for name, value in changes.items() if value is not None})
    if not validate_only and changes:
        texts = {name: DEFAULT if value is None else value for name, value in changes.items()}
        await context.broker.topics.alter(topic.name, overrides=texts)


async def _alter_group(resource: Any, validate_only: bool, context: Context, alteration: Alteration) -> None:
    settings = context.broker.groups.settings
    changes = alteration.of_group(resource, settings.own(resource.resource_name))
    settings.check(resource.resource_name, changes)
    if not validate_only and changes:
        await settings.alter(resource.resource_name, changes)


def _check_right(resource: Any, context: Context) -> None:
    """Check the client's right to alter this resource. Raises: NotAuthorized."""
    if resource.resource_type == Resource.TOPIC:
        context.access.require(Operation.ALTER_CONFIGS, ResourceType.TOPIC, resource.resource_name)
    elif resource.resource_type == Resource.GROUP:
        context.access.require(Operation.ALTER_CONFIGS, ResourceType.GROUP, resource.resource_name)
    else:
        context.access.require(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)


def _check_alterable(resource: Any, context: Context, alteration: Alteration) -> None:
    """Check that the resource has settings that can change, each named once. Raises: ApiError.

    Resetting a setting of the broker is no error, since none was ever changed: Kafka's tools do so when partitions have
    moved.
    """
    if resource.resource_type == Resource.BROKER:
        check_broker(resource.resource_name, context)
        if not resource.configs or not all(map(alteration.is_reset, resource.configs)):
            raise ApiError(
                ErrorCode.invalid_request,
                "The broker's settings come from its flags, environment and file, and change only with a restart.",
            )
    elif resource.resource_type not in {Resource.TOPIC, Resource.GROUP}:
        raise unknown_resource(resource.resource_type)
    names = repeated(config.name for config in resource.configs)
    if names:
        keys = shown(", ".join(sorted(names)))
        raise ApiError(ErrorCode.invalid_request, f"These settings appear more than once: {keys}")


def _replaced(resource: Any, own: Iterable[str]) -> Changes:
    missing = [config.name for config in resource.configs if config.value is None]
    if missing:
        raise ApiError(ErrorCode.invalid_config, f"These settings need a value: {shown(', '.join(missing))}")
    given = {config.name: config.value for config in resource.configs}
    return {**dict.fromkeys(own), **given}


_REPLACEMENT = Alteration(
    lambda resource, topic, _: _replaced(resource, topic.overrides), _replaced, lambda config: False
)
