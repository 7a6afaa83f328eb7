"""Settings of single topics, under Kafka's names; the broker's settings are their defaults."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from logmq.config import kinds
from logmq.config.kinds import Kind
from logmq.config.settings import Config
from logmq.errors import InvalidSetting
from logmq.model import SettingValue, TopicSettings


class TopicSetting(Struct, frozen=True):
    """One row of the topics' table: Kafka's name, the broker setting that is its default, kind, meaning."""

    name: str
    default: str
    kind: Kind[Any]
    meaning: str


TOPIC_SETTINGS: Mapping[str, TopicSetting] = {
    each.name: each
    for each in (
        TopicSetting(
            "retention.ms",
            "retention_ms",
            kinds.RETENTION_TIME,
            "age at which the topic's old segments are deleted",
        ),
        TopicSetting(
            "retention.bytes",
            "retention_bytes",
            kinds.RETENTION_SIZE,
            "size of a partition above which its oldest segments are deleted",
        ),
        TopicSetting(
            "segment.bytes",
            "segment_size_bytes",
            kinds.SEGMENT_SIZE,
            "size at which a log starts a new segment",
        ),
        TopicSetting(
            "max.message.bytes", "message_size_max_bytes", kinds.MESSAGE_SIZE, "largest message the topic takes"
        ),
        TopicSetting(
            "message.timestamp.type",
            "message_timestamp_type",
            kinds.TIMESTAMP_TYPE,
            "whose clock sets a record's timestamp: its producer's, or with LogAppendTime the broker's",
        ),
        TopicSetting(
            "message.timestamp.before.max.ms",
            "message_timestamp_before_max_ms",
            kinds.TIME_DIFFERENCE,
            "how far the time that a client gives a record may lie behind the broker's clock",
        ),
        TopicSetting(
            "message.timestamp.after.max.ms",
            "message_timestamp_after_max_ms",
            kinds.TIME_DIFFERENCE,
            "how far the time that a client gives a record may lie ahead of the broker's clock",
        ),
        TopicSetting(
            "cleanup.policy",
            "cleanup_policy",
            kinds.CLEANUP_POLICY,
            "what happens to old records: they are deleted, or all but the last one of each key (compact), or both",
        ),
        TopicSetting("segment.ms", "segment_ms", kinds.SEGMENT_TIME, "age at which a log starts a new segment"),
        TopicSetting(
            "delete.retention.ms",
            "delete_retention_ms",
            kinds.COMPACTION_AGE,
            "time that compaction keeps records without a value, which delete their key",
        ),
        TopicSetting(
            "min.compaction.lag.ms",
            "min_compaction_lag_ms",
            kinds.COMPACTION_AGE,
            "age below which records are not compacted",
        ),
        TopicSetting(
            "max.compaction.lag.ms",
            "max_compaction_lag_ms",
            kinds.COMPACTION_LAG,
            "age at which records are compacted, however few they are",
        ),
        TopicSetting(
            "min.cleanable.dirty.ratio",
            "min_cleanable_dirty_ratio",
            kinds.RATIO,
            "share of a log that has to be new before it is compacted again",
        ),
        TopicSetting(
            "key.encoding", "key_encoding", kinds.ENCODING, "how keys are decoded for people; see docs/payloads.md"
        ),
        TopicSetting(
            "value.encoding",
            "value_encoding",
            kinds.ENCODING,
            "how values are decoded for people; see docs/payloads.md",
        ),
    )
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
            raise InvalidSetting(name, f"{text!r} is not allowed; it takes {setting.kind.allowed}") from None
    return values


def topic_settings(config: Config, overrides: Mapping[str, SettingValue]) -> TopicSettings:
    """The settings in force for a topic: its own, by name, and the broker's for the rest."""
    values: dict[str, Any] = {setting.default: getattr(config, setting.default) for setting in TOPIC_SETTINGS.values()}
    for name, value in overrides.items():
        setting = TOPIC_SETTINGS.get(name)
        if setting is not None:
            # A setting that had no effect when it was stored is still a string.
            values[setting.default] = setting.kind.parse(value) if isinstance(value, str) else value
    return TopicSettings(**values)
