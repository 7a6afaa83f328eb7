"""Settings of single topics, under Kafka's names; the broker's settings are their defaults."""

from collections.abc import Collection, Mapping
from typing import Any

from msgspec import Struct

from logmq.config.kinds import SettingKind
from logmq.config.settings import SETTINGS, Config
from logmq.errors import InvalidSetting
from logmq.model import SettingValue, TopicSettings


class TopicSetting(Struct, frozen=True):
    """The definition of a topic setting: Kafka's name, the broker setting that is its default, its kind and meaning."""

    name: str
    default: str
    kind: SettingKind[Any]
    meaning: str


_BROKER_NAMES = {
    "retention.ms": "retention_ms",
    "retention.bytes": "retention_bytes",
    "segment.bytes": "segment_size_bytes",
    "max.message.bytes": "message_size_max_bytes",
    "message.timestamp.type": "message_timestamp_type",
    "message.timestamp.before.max.ms": "message_timestamp_before_max_ms",
    "message.timestamp.after.max.ms": "message_timestamp_after_max_ms",
    "cleanup.policy": "cleanup_policy",
    "segment.ms": "segment_ms",
    "delete.retention.ms": "delete_retention_ms",
    "min.compaction.lag.ms": "min_compaction_lag_ms",
    "max.compaction.lag.ms": "max_compaction_lag_ms",
    "min.cleanable.dirty.ratio": "min_cleanable_dirty_ratio",
    "key.encoding": "key_encoding",
    "value.encoding": "value_encoding",
    "compression.type": "compression_type",
    "compression.gzip.level": "compression_gzip_level",
    "compression.lz4.level": "compression_lz4_level",
    "compression.zstd.level": "compression_zstd_level",
    "key.hash": "key_hash",
    "purpose": "topic_purpose",
}
"""The broker setting behind each topic setting. It supplies the default, the kind and the meaning."""

TOPIC_SETTINGS: Mapping[str, TopicSetting] = {
    name: TopicSetting(name, default, SETTINGS[default].kind, SETTINGS[default].meaning)
    for name, default in _BROKER_NAMES.items()
}


def parse_topic_settings(texts: Mapping[str, str]) -> dict[str, SettingValue]:
    """Parse the values of topic settings, by name; None means no limit.

    Raises:
        InvalidSetting: there is no such setting, or its value is not allowed.
    """
    values: dict[str, SettingValue] = {}
    for name, text in texts.items():
        setting = TOPIC_SETTINGS.get(name)
        if setting is None:
            raise InvalidSetting(name, f"a topic has no such setting, only {', '.join(TOPIC_SETTINGS)}")
        try:
            values[name] = setting.kind.parse(text.strip())
        except ValueError:
            raise InvalidSetting(name, f"{text!r} is not allowed; expected {setting.kind.allowed}") from None
    return values


def topic_settings(config: Config, overrides: Mapping[str, SettingValue]) -> TopicSettings:
    """A topic's effective settings: its own overrides, and the broker's defaults for the rest."""
    values: dict[str, Any] = {setting.default: getattr(config, setting.default) for setting in TOPIC_SETTINGS.values()}
    for name, value in overrides.items():
        setting = TOPIC_SETTINGS.get(name)
        if setting is not None:
            # A setting that had no effect when it was stored is still a string.
            values[setting.default] = setting.kind.parse(value) if isinstance(value, str) else value
    return TopicSettings(**values)


def altered_overrides(
    own: Mapping[str, SettingValue], overrides: Mapping[str, SettingValue], reset: Collection[str] | None
) -> dict[str, SettingValue]:
    """A topic's own settings after `overrides` are set and those in `reset` removed; None removes all others."""
    kept = {} if reset is None else {name: value for name, value in own.items() if name not in reset}
    return {**kept, **overrides}
