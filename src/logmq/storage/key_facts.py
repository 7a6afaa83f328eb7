"""A topic's key layout and its settings `key.hash` and `purpose`, as both engines store them.

    {"layout": {...the fields of `KeyLayout`...}, "overrides": {"key.hash": "crc32"}}

They are stored apart from the rest of the topic.
"""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from logmq.config import Config, topic_settings
from logmq.model import KeyLayout, SettingValue, TopicMetadata

_SETTINGS = {"key.hash": "overrides", "purpose": "later_overrides"}
"""The field that has each. Releases 0.8 and 0.9 cannot describe a topic with an unknown setting in the first."""


def other_overrides(overrides: Mapping[str, SettingValue]) -> dict[str, SettingValue]:
    """A topic's own settings that are not among its key facts."""
    return {name: value for name, value in overrides.items() if name not in _SETTINGS}


def key_facts(layout: KeyLayout, overrides: Mapping[str, SettingValue]) -> dict[str, Any]:
    """What to store as JSON. It is empty for most topics."""
    facts = {}
    if fields := msgspec.to_builtins(layout):
        facts["layout"] = fields
    for name, field in _SETTINGS.items():
        if name in overrides:
            facts[field] = {name: overrides[name]}
    return facts


def with_key_facts(topic: TopicMetadata, facts: Mapping[str, Any], config: Config) -> TopicMetadata:
    """The topic with what `key_facts` returned."""
    if not facts:
        return topic
    layout = msgspec.convert(facts.get("layout", {}), KeyLayout)
    overrides = {**topic.overrides, **facts.get("overrides", {}), **facts.get("later_overrides", {})}
    return replace(topic, key_layout=layout, overrides=overrides, settings=topic_settings(config, overrides))
