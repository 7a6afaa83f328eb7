"""docs/reference/settings.md matches the settings in the code."""

import re
from pathlib import Path
from typing import Any

from logmq.config import SETTINGS, TOPIC_SETTINGS, Setting, load_config
from logmq.config.ignored_settings import IGNORED_SETTINGS
from logmq.limits import MIB

DOCS = Path(__file__).parents[3] / "docs" / "reference" / "settings.md"


def table(heading: str) -> list[list[str]]:
    """The rows of the table under a heading of docs/reference/settings.md, without its two header lines."""
    section = DOCS.read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    rows = [line for line in section.splitlines() if line.startswith("|")]
    return [[cell.strip() for cell in row.strip("|").split(" | ")] for row in rows[2:]]


def cells(setting: Setting[Any]) -> list[str]:
    """What the page says of a setting. It says only once how times, sizes and absent limits are written."""
    takes = re.sub(r",? such as (100ms, 30s, 10m or 7d|500ms, 30s or 10m|4096, 64MB or 1GiB)", "", setting.kind.allowed)
    takes = re.sub(r"^a whole number from |^one of | for no limit$", "", takes)
    return [f"`{setting.name}`", f"`{setting.default_text}`", takes, setting.meaning]


def test_the_page_lists_every_topic_setting() -> None:
    """The page has exactly the topic settings, in order, each with the broker setting that gives its default."""
    assert table("Topics") == [[f"`{each.name}`", *cells(SETTINGS[each.default])] for each in TOPIC_SETTINGS.values()]
    assert all(each.kind is SETTINGS[each.default].kind for each in TOPIC_SETTINGS.values())


def test_the_name_of_a_setting_ends_with_its_unit() -> None:
    """The page relies on this, and has no column for the unit."""
    assert all(each.name.endswith(f"_{each.kind.unit}") for each in SETTINGS.values() if each.kind.unit)


def test_the_page_lists_every_ignored_setting() -> None:
    """docs/reference/settings.md has exactly the settings that are accepted and ignored, in order."""
    names = DOCS.read_text().split("\n## Kept for Kafka clients\n")[1].split(": ", 1)[1].split(".\n\n")[0]
    assert re.findall("`(.*?)`", names) == list(IGNORED_SETTINGS)


def test_the_example_on_the_page_is_a_valid_configuration_file(tmp_path: Path) -> None:
    example = DOCS.read_text().split("```toml\n")[1].split("```")[0]
    (tmp_path / "logmq.toml").write_text(example)
    config = load_config({}, {}, tmp_path / "logmq.toml")
    assert (config.host, config.segment_size_bytes) == ("0.0.0.0", 256 * MIB)
    assert config.auto_create_topics is False
