"""Kafka's topic settings that LogMQ ignores: checked, stored and returned."""

import pytest

from logmq.config.ignored_settings import IGNORED_SETTINGS, parse_overrides
from logmq.errors import InvalidSetting


def test_ignored_settings_are_validated_and_normalised() -> None:
    """Invalid values and unknown names are refused with the setting's name. Each default is valid."""
    texts = {"min.insync.replicas": "02", "preallocate": "TRUE", "min.cleanable.dirty.ratio": "1", "retention.ms": "1d"}
    assert parse_overrides(texts) == {
        "min.insync.replicas": "2",
        "preallocate": "true",
        "min.cleanable.dirty.ratio": "1.0",
        "retention.ms": 86_400_000,
    }
    for each in IGNORED_SETTINGS.values():
        assert each.kind.parse(each.default) == each.default
    wrong = {"min.insync.replicas": "0", "flush.ms": "x", "min.cleanable.dirty.ratio": "nan", "colour": "red"}
    for name, text in wrong.items():
        with pytest.raises(InvalidSetting, match=name):
            parse_overrides({name: text})


def test_foreign_settings_are_accepted_unless_they_would_make_a_difference() -> None:
    """They are not stored, since a broker of an earlier release could not describe a topic that has them."""
    harmless = {
        "message.downconversion.enable": "false",
        "message.format.version": "3.0-IV1",
        "message.timestamp.difference.max.ms": "9223372036854775807",
        "confluent.tier.enable": "true",
        "confluent.value.schema.validation": "false",
        "redpanda.remote.write": "true",
        "write.caching": "true",
    }
    assert parse_overrides({**harmless, "cleanup.policy": "compact"}) == {"cleanup.policy": "compact"}
    for name, text in {"confluent.value.schema.validation": "true", "message.timestamp.difference.max.ms": "5"}.items():
        with pytest.raises(InvalidSetting, match=name):
            parse_overrides({name: text})
