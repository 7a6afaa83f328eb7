"""Parsing the settings of a topic, and combining them with the broker's."""

import pytest

from logmq.config import SETTINGS, TOPIC_SETTINGS, Config, parse_topic_settings, topic_settings
from logmq.errors import InvalidSetting
from logmq.model import TopicSettings


def test_topic_settings_are_read_by_kafkas_names() -> None:
    """Units are accepted. For retention, -1 and `none` mean no limit."""
    texts = {"retention.ms": "7d", "retention.bytes": "-1", "segment.bytes": "64MiB", "max.message.bytes": "1000"}
    assert parse_topic_settings(texts) == {
        "retention.ms": 604_800_000,
        "retention.bytes": None,
        "segment.bytes": 67_108_864,
        "max.message.bytes": 1000,
    }
    assert parse_topic_settings({"retention.ms": "none"}) == {"retention.ms": None}
    assert parse_topic_settings({"message.timestamp.type": "logappendtime", "cleanup.policy": "compact, delete"}) == {
        "message.timestamp.type": "LogAppendTime",
        "cleanup.policy": "compact,delete",
    }
    assert [parse_topic_settings({"cleanup.policy": text}) for text in ("", "none")] == [{"cleanup.policy": ""}] * 2


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("segment.bytes", "-1"),
        ("max.message.bytes", "0"),
        ("max.message.bytes", "none"),
        ("retention.ms", "soon"),
        ("retention.ms", ""),
        ("cleanup.policy", "forget"),
        ("cleanup.policy", "delete,delete"),
        ("message.timestamp.type", "now"),
        ("retention_ms", "1"),
        ("", ""),
    ],
)
def test_an_invalid_topic_setting_is_refused_with_its_name(name: str, text: str) -> None:
    """Unknown names and values out of range raise InvalidSetting with the name and the reason."""
    with pytest.raises(InvalidSetting) as caught:
        parse_topic_settings({name: text})
    assert caught.value.name == name
    assert "only retention.ms" in caught.value.reason or "; expected " in caught.value.reason


def test_topic_settings_override_the_brokers() -> None:
    """An override of None means no limit."""
    config = Config(retention_ms=5, retention_bytes=6, segment_size_bytes=7000, message_size_max_bytes=8)
    assert topic_settings(config, {}) == TopicSettings(5, 6, 7000, 8)
    assert topic_settings(config, {"retention.ms": None, "segment.bytes": 9000}) == TopicSettings(None, 6, 9000, 8)


def test_overrides_stored_as_text_by_older_versions_take_effect() -> None:
    """Those versions stored such settings but ignored them."""
    settings = topic_settings(Config(), {"message.timestamp.after.max.ms": "7200000", "flush.ms": "1"})
    assert settings.message_timestamp_after_max_ms == 7_200_000


def test_the_topic_table_covers_the_topic_model() -> None:
    """Each field of TopicSettings can be set, and its default is a setting of the broker of the same kind."""
    defaults = [setting.default for setting in TOPIC_SETTINGS.values()]
    assert defaults == list(TopicSettings.__struct_fields__)
    assert [setting.kind for setting in TOPIC_SETTINGS.values()] == [SETTINGS[name].kind for name in defaults]
