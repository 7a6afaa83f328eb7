"""A topic's settings in Kafka, as the settings that have the same effect in LogMQ."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from logmq.config import Config, topic_settings
from logmq.config.ignored_settings import IGNORED_SETTINGS, is_foreign, parse_overrides
from logmq.config.kinds import INT64_MAX
from logmq.config.topics import TOPIC_SETTINGS
from logmq.errors import InvalidSetting
from logmq.limits import GIB
from logmq.model import SettingValue, TopicSettings

if TYPE_CHECKING:
    from logmq.broker.migration.from_kafka.admin import SourceSetting

_DEFAULTS = Config()
_ALWAYS_SET = frozenset(
    {"cleanup.policy", "retention.ms", "retention.bytes", "message.timestamp.type", "max.message.bytes"}
)
"""Set even if they are LogMQ's defaults, since the new broker may be started with other defaults."""
_DECIDING = ("cleanup.policy", "retention.", "delete.retention.", "min.compaction.", "message.timestamp.type")
"""How the settings begin that decide which records are kept."""
_DIFFERENCE = "message.timestamp.difference.max.ms"
_TIME_LIMITS = ("message.timestamp.before.max.ms", "message.timestamp.after.max.ms")


@dataclass(frozen=True, slots=True)
class Translation:
    """The topic's own settings in LogMQ, and as `name=value` those of Kafka that lose their effect."""

    overrides: Mapping[str, SettingValue]
    ignored: tuple[str, ...]
    """These make no difference in LogMQ."""
    lost: tuple[str, ...]
    """LogMQ lacks these, or does not allow their values."""

    @property
    def effective(self) -> TopicSettings:
        """The topic's settings at a broker with LogMQ's defaults."""
        return topic_settings(_DEFAULTS, self.overrides)

    @property
    def indispensable(self) -> list[str]:
        """The lost settings without which the copy might lose records."""
        return [one for one in self.lost if one.startswith(_DECIDING)]

    @property
    def tombstone_retention_ms(self) -> int | None:
        """For how long Kafka keeps a tombstone at least; None if the topic is not compacted."""
        settings = self.effective
        return settings.delete_retention_ms if settings.is_compacted else None


def translate(settings: Mapping[str, SourceSetting]) -> Translation:
    """Translate all settings of a topic, whether they are its own or inherited from Kafka's broker."""
    overrides: dict[str, SettingValue] = {}
    ignored = []
    lost = []
    for name, text in sorted(_in_current_terms(settings).items()):
        is_own = name in settings and settings[name].is_own
        if not is_own and name not in TOPIC_SETTINGS:
            continue
        try:
            parsed = parse_overrides({name: text})
        except InvalidSetting:
            lost.append(f"{name}={text}")
            continue

        if name in IGNORED_SETTINGS or is_foreign(name):
            ignored.append(f"{name}={text}")
        if is_own or name in _ALWAYS_SET or parsed[name] != getattr(_DEFAULTS, TOPIC_SETTINGS[name].default):
            overrides |= parsed
    return Translation(overrides, tuple(ignored), tuple(lost))


def _in_current_terms(settings: Mapping[str, SourceSetting]) -> dict[str, str]:
    """The values, with those replaced that LogMQ expresses in another way."""
    texts = {name: setting.value for name, setting in settings.items()}

    # Before Kafka 4, one setting limited both directions, unless a direction had a limit of its own.
    if (difference := texts.pop(_DIFFERENCE, None)) is not None:
        for name in _TIME_LIMITS:
            if texts.get(name, str(INT64_MAX)) == str(INT64_MAX):
                texts[name] = difference

    if "cleanup.policy" in texts:  # Kafka allows a word to be repeated
        texts["cleanup.policy"] = ",".join(dict.fromkeys(map(str.strip, texts["cleanup.policy"].split(","))))
    if texts.get("retention.bytes", "").startswith("-"):  # any negative number means no limit
        texts["retention.bytes"] = "-1"
    size_max = texts.get("max.message.bytes", "")
    if size_max.isdecimal() and int(size_max) > GIB:  # set by people who want no limit
        texts["max.message.bytes"] = str(GIB)
    return texts
