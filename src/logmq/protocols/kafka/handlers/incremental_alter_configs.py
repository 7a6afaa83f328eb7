"""IncrementalAlterConfigs (44): set or reset single settings of topics and groups, and add to or remove from lists.

Source: KIP-339.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from typing import Any

from kio.schema.errors import ErrorCode

from logmq.config.ignored_settings import check_names
from logmq.errors import shown
from logmq.model import Topic
from logmq.protocols.kafka.configs import TOPIC_CONFIGS, Type, value_of
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.errors import ApiError
from logmq.protocols.kafka.handlers.alter_configs import Alteration, Changes, alter_all
from logmq.protocols.kafka.messages import Fields


class ConfigOperation(IntEnum):
    """A change of a setting."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


async def handle(request: Any, context: Context) -> Fields:
    """Change the settings of each topic and group."""
    return await alter_all(request, context, _ALTERATION)


def _of_topic(resource: Any, topic: Topic, context: Context) -> Changes:
    return {config.name: _new_value(config, topic, context) for config in resource.configs}


def _of_group(resource: Any, _own: Mapping[str, int]) -> Changes:
    """The new values of a group's settings, none of which is a list. Raises: ApiError."""
    for config in resource.configs:
        if config.config_operation not in {ConfigOperation.SET, ConfigOperation.DELETE}:
            raise ApiError(
                ErrorCode.invalid_config, f"{shown(config.name)} is not a list: it can only be set or deleted."
            )
        if config.config_operation == ConfigOperation.SET and config.value is None:
            raise ApiError(ErrorCode.invalid_config, f"These settings need a value: {shown(config.name)}")
    return {config.name: None if _is_reset(config) else str(config.value) for config in resource.configs}


def _is_reset(config: Any) -> bool:
    return bool(config.config_operation == ConfigOperation.DELETE)


_ALTERATION = Alteration(_of_topic, _of_group, _is_reset)


def _new_value(config: Any, topic: Topic, context: Context) -> str | None:
    """The new value of a setting; None to follow the broker. Raises: ApiError, InvalidSetting."""
    check_names([config.name])
    operation, value = config.config_operation, config.value
    if operation == ConfigOperation.DELETE:
        return None
    if operation not in tuple(ConfigOperation):
        raise ApiError(ErrorCode.invalid_request, f"Unknown operation {operation} for {config.name}.")
    if value is None:
        raise ApiError(ErrorCode.invalid_config, f"These settings need a value: {config.name}")
    if operation == ConfigOperation.SET:
        return str(value)
    if TOPIC_CONFIGS[config.name].type is not Type.LIST:
        name = ConfigOperation(operation).name
        raise ApiError(ErrorCode.invalid_config, f"{name} needs a list, and {config.name} is not one.")
    words = _words(value_of(topic, config.name, context.config))
    given = _words(value)
    if operation == ConfigOperation.APPEND:
        return ",".join(words + [word for word in given if word not in words])
    return ",".join([word for word in words if word not in given])


def _words(text: str) -> list[str]:
    return [word.strip() for word in text.split(",") if word.strip()]
