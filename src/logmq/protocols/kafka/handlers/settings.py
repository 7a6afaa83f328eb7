"""Describing and changing the settings of topics, groups and the broker. `configs` has Kafka's names for them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.broker.groups.offsets import check_group_name
from logmq.broker.topics import DEFAULT
from logmq.config.groups import NAMED_BY
from logmq.config.ignored_settings import check_names, parse_overrides
from logmq.errors import InternalTopic, LogMQError, shown
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.model import TopicMetadata
from logmq.protocols.jobs import refuse_short_names, require_settings
from logmq.protocols.kafka import configs
from logmq.protocols.kafka.configs import TOPIC_CONFIGS, Detail, Resource, Type, value_of
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import ApiError, code_of
from logmq.protocols.kafka.items import SUCCESS, by_key, failure, repeated, too_many
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

_BROKER_LOGGER, _CLIENT_METRICS = 8, 16
_RESOURCE_TYPES = (Resource.TOPIC, Resource.BROKER, _BROKER_LOGGER, _CLIENT_METRICS, Resource.GROUP)


type Changes = Mapping[str, str | None]
"""Settings with their new values; with None a setting follows the broker again."""

_ACTIONS: Mapping[int, str] = {Resource.TOPIC: "topic.alter", Resource.GROUP: "group.alter"}
"""For the audit log. The broker's settings never change."""


# -- DescribeConfigs ---------------------------------------------------------------------------------------------------


async def describe_configs(request: requests.DescribeConfigs, context: KafkaContext) -> Fields:
    """Return the settings of topics, groups and the broker.

    Source: KIP-133, KIP-226, KIP-569.
    """
    await context.catch_up()
    detail = Detail(request.include_synonyms, getattr(request, "include_documentation", False))
    resources: Sequence[requests.DescribedResource] = request.resources
    results = [
        _describe_resource(resource, detail, number < ADMIN_ITEMS_MAX, context)
        async for number, resource in in_turns(enumerate(resources))
    ]
    return {"results": results}


def _describe_resource(
    resource: requests.DescribedResource, detail: Detail, is_within_limit: bool, context: KafkaContext
) -> Fields:
    identity = {"resource_type": resource.resource_type, "resource_name": resource.resource_name}
    try:
        if not is_within_limit:
            raise too_many()
        return {**identity, **SUCCESS, "configs": _configs_of(resource, detail, context)}
    except LogMQError as error:
        return {**identity, **failure(error), "configs": ()}


def _configs_of(resource: requests.DescribedResource, detail: Detail, context: KafkaContext) -> list[Fields]:
    names = resource.configuration_keys or None
    if int(resource.resource_type) == Resource.TOPIC:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, resource.resource_name)
        return configs.describe_topic(context.broker.topics.get(resource.resource_name), context.config, names, detail)
    if int(resource.resource_type) == Resource.BROKER:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER)
        _check_broker(resource.resource_name, context)
        # An empty name asks for the dynamic defaults of all brokers, of which there are none.
        return configs.describe_broker(context.config, context.node, names, detail) if resource.resource_name else []
    if int(resource.resource_type) == Resource.GROUP:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.GROUP, resource.resource_name)
        own = context.broker.groups.settings.own(check_group_name(resource.resource_name))
        kafka_only = context.broker.queue_registry.is_kafka_only(resource.resource_name)
        return configs.describe_group(own, context.config, names, detail, kafka_only=kafka_only)
    raise _unknown_resource(resource.resource_type)


def _check_broker(name: str, context: KafkaContext) -> None:
    """Check that a resource's name is this broker's id, or empty for the defaults of all brokers. Raises: ApiError."""
    ours = context.node.node_id
    if name not in {"", str(ours)}:
        raise ApiError(ErrorCode.invalid_request, f"This is broker {ours}, not {name!r}.")


def _unknown_resource(kind: int) -> ApiError:
    """The error for resources that have no settings here: loggers, client metrics."""
    return ApiError(
        ErrorCode.invalid_request,
        f"Unsupported resource type {kind}: only topics (2), the broker (4) and groups (32) have settings.",
    )


# -- ListConfigResources -----------------------------------------------------------------------------------------------


async def list_config_resources(request: requests.ListConfigResources, context: KafkaContext) -> Fields:
    """Return the names of all resources that have settings.

    Return those of the requested types, or of all types if none are named. Source: KIP-1142; version 0 is KIP-714's
    list of client metrics, of which there are none.
    """
    await context.catch_up()
    requested = set(getattr(request, "resource_types", (_CLIENT_METRICS,))) or set(_RESOURCE_TYPES)
    try:
        context.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER)
    except LogMQError as error:
        return _list_response(code_of(error), ())
    if not requested <= set(_RESOURCE_TYPES):
        return _list_response(ErrorCode.unsupported_version, ())
    found = [
        {"resource_name": name, "resource_type": int(kind)}
        for kind in sorted(requested)
        async for name in in_turns(_resource_names(kind, context), 1000)
    ]
    return _list_response(ErrorCode.none, found)


def _resource_names(kind: int, context: KafkaContext) -> Iterable[str]:
    if kind == Resource.TOPIC:
        return (topic.name for topic in context.broker.topics)
    if kind == Resource.BROKER:
        return (str(node.node_id) for node in context.nodes)
    if kind == Resource.GROUP:
        return context.broker.groups.settings.names()
    return ()


def _list_response(code: ErrorCode, resources: Iterable[Fields]) -> Fields:
    return {"error_code": code, "config_resources": list(resources)}


# -- AlterConfigs ------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Alteration[R: requests.AlteredResource]:
    """What an API makes of the settings in a request."""

    of_topic: Callable[[R, TopicMetadata, KafkaContext], Changes]
    of_group: Callable[[R, Mapping[str, object]], Changes]
    """By the request's resource, and the settings that the group has of its own."""
    only_resets: Callable[[R], bool]
    """Whether all settings in the request's resource are reset to the broker's values."""


async def alter_configs(request: requests.AlterConfigs, context: KafkaContext) -> Fields:
    """Replace all settings of a topic or group; those that are not named follow the broker again.

    IncrementalAlterConfigs has replaced it in newer clients. Source: KIP-133.
    """
    await context.catch_up()
    resources: Sequence[requests.ReplacedResource] = request.resources
    return await _alter_all(resources, request.validate_only, context, _REPLACEMENT)


async def _alter_all[R: requests.AlteredResource](
    resources: Sequence[R], validate_only: bool, context: KafkaContext, alteration: Alteration[R]
) -> Fields:
    """Change the settings of each resource in a request; with `validate_only` only check the changes."""
    _, duplicates = await by_key(resources, lambda one: (one.resource_type, one.resource_name))

    async def one(resource: R) -> Fields:
        identity = {"resource_type": resource.resource_type, "resource_name": resource.resource_name}
        try:
            if (resource.resource_type, resource.resource_name) in duplicates:
                raise ApiError(ErrorCode.invalid_request, "Each resource must appear at most once.")
            _authorize_alter(resource, context)
            _check_alterable(resource, context, alteration)
            if int(resource.resource_type) == Resource.TOPIC:
                await _alter_topic(resource, validate_only, context, alteration)
            elif int(resource.resource_type) == Resource.GROUP:
                await _alter_group(resource, validate_only, context, alteration)
        except LogMQError as error:
            return {**identity, **failure(error)}
        return {**identity, **SUCCESS, "action": _ACTIONS.get(resource.resource_type)}

    responses = [await one(resource) async for resource in in_turns(resources)]
    return {"responses": responses}


async def _alter_topic[R: requests.AlteredResource](
    resource: R, validate_only: bool, context: KafkaContext, alteration: Alteration[R]
) -> None:
    topic = context.broker.topics.get(resource.resource_name)
    if topic.internal:
        raise InternalTopic(topic.name)
    changes = alteration.of_topic(resource, topic, context)
    parse_overrides({name: value for name, value in changes.items() if value is not None})
    if not validate_only and changes:
        texts = {name: DEFAULT if value is None else value for name, value in changes.items()}
        await context.broker.topics.alter(topic.name, overrides=texts)


async def _alter_group[R: requests.AlteredResource](
    resource: R, validate_only: bool, context: KafkaContext, alteration: Alteration[R]
) -> None:
    settings = context.broker.groups.settings
    own = {name: value for name, value in settings.own(resource.resource_name).items() if name != NAMED_BY}
    changes = alteration.of_group(resource, own)
    named_by = require_settings(context.broker, context.session, resource.resource_name, changes)
    settings.check(resource.resource_name, changes)
    await refuse_short_names(context.broker, resource.resource_name, changes)
    if not validate_only and changes:
        await settings.alter(resource.resource_name, changes, named_by)


def _authorize_alter(resource: requests.AlteredResource, context: KafkaContext) -> None:
    """Check the client's right to alter this resource. Raises: NotAuthorized."""
    if int(resource.resource_type) == Resource.TOPIC:
        context.access.require(Operation.ALTER_CONFIGS, ResourceType.TOPIC, resource.resource_name)
    elif int(resource.resource_type) == Resource.GROUP:
        context.access.require(Operation.ALTER_CONFIGS, ResourceType.GROUP, resource.resource_name)
    else:
        context.access.require(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)


def _check_alterable[R: requests.AlteredResource](
    resource: R, context: KafkaContext, alteration: Alteration[R]
) -> None:
    """Check that the resource has settings that can change, each named once. Raises: ApiError.

    Resetting a setting of the broker is no error, since none was ever changed: Kafka's tools do so when partitions have
    moved.
    """
    if int(resource.resource_type) == Resource.BROKER:
        _check_broker(resource.resource_name, context)
        if not resource.configs or not alteration.only_resets(resource):
            raise ApiError(
                ErrorCode.invalid_request,
                "The broker's settings come from its flags, environment and file, and change only with a restart.",
            )
    elif int(resource.resource_type) not in {Resource.TOPIC, Resource.GROUP}:
        raise _unknown_resource(resource.resource_type)
    names = repeated(config.name for config in resource.configs)
    if names:
        keys = shown(", ".join(sorted(names)))
        raise ApiError(ErrorCode.invalid_request, f"These settings appear more than once: {keys}")


def _replaced(resource: requests.ReplacedResource, own: Iterable[str]) -> Changes:
    missing = [config.name for config in resource.configs if config.value is None]
    if missing:
        raise ApiError(ErrorCode.invalid_config, f"These settings need a value: {shown(', '.join(missing))}")
    given = {config.name: config.value for config in resource.configs}
    return {**dict.fromkeys(own), **given}


_REPLACEMENT: Alteration[requests.ReplacedResource] = Alteration(
    lambda resource, topic, _: _replaced(resource, topic.overrides), _replaced, lambda _: False
)


# -- IncrementalAlterConfigs -------------------------------------------------------------------------------------------


class ConfigOperation(IntEnum):
    """A change of a setting."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


async def incremental_alter_configs(request: requests.IncrementalAlterConfigs, context: KafkaContext) -> Fields:
    """Set or reset single settings of topics and groups, and add to or remove from lists.

    Source: KIP-339.
    """
    await context.catch_up()
    resources: Sequence[requests.IncrementalResource] = request.resources
    return await _alter_all(resources, request.validate_only, context, _ALTERATION)


def _topic_changes(resource: requests.IncrementalResource, topic: TopicMetadata, context: KafkaContext) -> Changes:
    return {config.name: _new_value(config, topic, context) for config in resource.configs}


def _group_changes(resource: requests.IncrementalResource, _own: Mapping[str, object]) -> Changes:
    """The new values of a group's settings, none of which is a list. Raises: ApiError."""
    for config in resource.configs:
        if int(config.config_operation) not in {ConfigOperation.SET, ConfigOperation.DELETE}:
            raise ApiError(
                ErrorCode.invalid_config, f"{shown(config.name)} is not a list: it can only be set or deleted."
            )
        if int(config.config_operation) == ConfigOperation.SET and config.value is None:
            raise ApiError(ErrorCode.invalid_config, f"These settings need a value: {shown(config.name)}")
    return {config.name: None if _is_reset(config) else config.value for config in resource.configs}


def _is_reset(config: requests.IncrementalConfig) -> bool:
    return int(config.config_operation) == ConfigOperation.DELETE


_ALTERATION: Alteration[requests.IncrementalResource] = Alteration(
    _topic_changes, _group_changes, lambda resource: all(map(_is_reset, resource.configs))
)


def _new_value(config: requests.IncrementalConfig, topic: TopicMetadata, context: KafkaContext) -> str | None:
    """The new value of a setting; None to follow the broker. Raises: ApiError, InvalidSetting."""
    check_names([config.name])
    operation, value = int(config.config_operation), config.value
    if operation == ConfigOperation.DELETE:
        return None
    if operation not in tuple(ConfigOperation):
        raise ApiError(ErrorCode.invalid_request, f"Unknown operation {operation} for {config.name}.")
    if value is None:
        raise ApiError(ErrorCode.invalid_config, f"These settings need a value: {config.name}")
    if operation == ConfigOperation.SET:
        return value
    if config.name not in TOPIC_CONFIGS or TOPIC_CONFIGS[config.name].type is not Type.LIST:
        name = ConfigOperation(operation).name
        raise ApiError(ErrorCode.invalid_config, f"{name} needs a list, and {config.name} is not one.")
    current = _list_items(value_of(topic, config.name, context.config))
    given = _list_items(value)
    if operation == ConfigOperation.APPEND:
        return ",".join(current + [item for item in given if item not in current])
    return ",".join([item for item in current if item not in given])


def _list_items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]
