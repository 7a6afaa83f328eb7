"""The setting `topics`, which declares the topics that must exist.

LOGMQ_TOPICS='orders partitions=3 format=batch retention.ms=7d; audit'

[[topics]]                 the same in the file
name = "orders"
partitions = 3
format = "batch"
retention.ms = "7d"
"""

import shlex
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from msgspec import Struct

from logmq.config.ignored_settings import parse_overrides
from logmq.config.settings import SETTINGS
from logmq.errors import InternalTopic, InvalidConfig, LogMQError
from logmq.model import Format, check_topic_name, is_internal


class DeclaredTopic(Struct, frozen=True):
    """A topic as the operator has declared it. What is left out has the broker's default."""

    name: str
    partition_count: int | None
    format: Format | None
    overrides: dict[str, str]


def parse_declarations(texts: Iterable[str]) -> list[DeclaredTopic]:
    """Parse and check declarations such as `orders partitions=3`. Raises: InvalidConfig."""
    by_name: dict[str, DeclaredTopic] = {}
    for text in texts:
        try:
            topic = _parse(text)
        except (ValueError, LogMQError) as error:
            raise InvalidConfig(f"topics: in the declaration {text!r}: {error}") from None
        if by_name.setdefault(topic.name, topic) is not topic:
            raise InvalidConfig(f"topics: {topic.name} is declared twice")
    return list(by_name.values())


def _parse(text: str) -> DeclaredTopic:
    name, *options = shlex.split(text)
    if "," in name:
        raise ValueError("separate topics with a semicolon")
    if is_internal(check_topic_name(name)):
        raise InternalTopic(name)

    overrides: dict[str, str] = {}
    for option in options:
        key, equals_sign, value = option.partition("=")
        if not equals_sign:
            raise ValueError(f"{option!r} is not SETTING=VALUE; separate topics with a semicolon")
        if key in overrides:
            raise ValueError(f"{key} is given twice")
        overrides[key] = value

    count = overrides.pop("partitions", None)
    format = overrides.pop("format", None)
    if format not in {None, *Format}:
        raise ValueError("format must be plain or batch")
    parse_overrides(overrides)
    partition_count = None if count is None else _parse_count(count)
    return DeclaredTopic(name, partition_count, None if format is None else Format(format), overrides)


def _parse_count(text: str) -> int:
    kind = SETTINGS["partition_count"].kind
    try:
        return int(kind.parse(text))
    except ValueError:
        raise ValueError(f"partitions must be {kind.allowed}") from None


def declaration_of(table: Mapping[str, Any]) -> str:
    """The text that stands for one `[[topics]]` of the file. Raises: InvalidConfig."""
    if not isinstance(table.get("name"), str):
        raise InvalidConfig('topics: each [[topics]] needs a line such as name = "orders"')
    return shlex.join([table["name"], *_options({key: value for key, value in table.items() if key != "name"})])


def _options(table: Mapping[str, Any], prefix: str = "") -> Iterator[str]:
    """TOML reads a key with dots as nested tables."""
    for key, value in table.items():
        if isinstance(value, Mapping):
            yield from _options(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}={str(value).lower() if isinstance(value, bool) else value}"
