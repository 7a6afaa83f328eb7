"""Kafka's topic settings as LogMQ's."""

from logmq.broker.migration.from_kafka.admin import SourceSetting
from logmq.broker.migration.from_kafka.settings import translate
from logmq.config.kinds import INT64_MAX


def settings(own: dict[str, str], inherited: dict[str, str]) -> dict[str, SourceSetting]:
    found = {name: SourceSetting(value, False) for name, value in inherited.items()}
    return found | {name: SourceSetting(value, True) for name, value in own.items()}


def test_inherited_settings_become_the_topics_own_where_they_could_differ() -> None:
    inherited = {"retention.ms": "-1", "retention.bytes": "-5", "segment.ms": "604800000", "segment.bytes": "4096"}
    found = translate(settings({}, {**inherited, "flush.ms": "1", "colour": "red"}))
    assert found.overrides == {"retention.ms": None, "retention.bytes": None, "segment.bytes": 4096}
    assert found.ignored == found.lost == ()


def test_one_refused_setting_leaves_the_others_as_they_are() -> None:
    own = {"cleanup.policy": "compact", "message.downconversion.enable": "false", "remote.storage.enable": "true"}
    found = translate(settings({**own, "max.message.bytes": "2147483647"}, {"delete.retention.ms": "5"}))
    assert found.overrides == {"cleanup.policy": "compact", "delete.retention.ms": 5, "max.message.bytes": 1 << 30}
    assert (found.ignored, found.lost) == (("message.downconversion.enable=false",), ("remote.storage.enable=true",))
    assert found.tombstone_retention_ms == 5


def test_the_former_limit_on_timestamps_applies_to_each_direction_without_its_own() -> None:
    own = {"message.timestamp.difference.max.ms": "1000", "message.timestamp.after.max.ms": "5"}
    found = translate(settings(own, {"message.timestamp.before.max.ms": str(INT64_MAX)}))
    assert found.overrides == {"message.timestamp.before.max.ms": 1000, "message.timestamp.after.max.ms": 5}


def test_a_setting_that_decides_what_is_kept_is_copied_or_named() -> None:
    found = translate(settings({"cleanup.policy": "compact, compact"}, {"retention.ms": "1000"}))
    assert (found.overrides["cleanup.policy"], found.indispensable) == ("compact", [])
    found = translate(settings({"cleanup.policy": "archive", "segment.bytes": "14"}, {}))
    assert found.indispensable == ["cleanup.policy=archive"]
