"""The manual of queues agrees with the code."""

from pathlib import Path

from logmq.config.groups import QUEUE_SETTINGS, QueueSetting

MANUAL = Path(__file__).parents[4] / "docs" / "reference" / "jobs.md"


def row_of(setting: QueueSetting) -> str:
    default, kafka_default = (f"`{setting.kind.show(value)}`" for value in (setting.default, setting.kafka_default))
    defaults = default if default == kafka_default else f"{default} ({kafka_default})"
    return f"| `{setting.name}` | {defaults} | {setting.meaning} |"


def test_the_table_has_every_setting() -> None:
    """With its defaults and its meaning."""
    assert "\n".join(map(row_of, QUEUE_SETTINGS.values())) in MANUAL.read_text()
