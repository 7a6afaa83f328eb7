"""docs/reference/cli.md against the commands: every command and every option is there, and none that does not exist."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from logmq.cli.app import COMMANDS, load_command
from logmq.config import SETTINGS

DOCS = Path(__file__).parents[3] / "docs" / "reference" / "cli.md"
COMMON = {"--server", "--format", "--yes", "-y", "--data-dir", "--cluster", "--objects"}
"""The table before the sections has these. A section has them only if they mean more there."""


def sections() -> dict[str, str]:
    """The page's sections by heading."""
    return {part.partition("\n")[0]: part for part in DOCS.read_text().split("\n## ")[1:]}


def options(command: Any) -> Iterator[str]:
    """The long and short options of a command and of the commands below it."""
    for parameter in command.params:
        yield from (option for option in parameter.opts if option.startswith("-") and option != "--help")
    for below in getattr(command, "commands", {}).values():
        yield from options(below)


def test_every_command_has_a_section() -> None:
    """The page describes exactly the commands that exist, in the order of the help."""
    assert [name for name in sections() if name != "Exit codes"] == list(COMMANDS)


def listed(text: str) -> list[str]:
    """The options in the tables of a text."""
    rows = [line.split("|")[1] for line in text.splitlines() if line.startswith("| `-")]
    return [option for row in rows for option in re.findall(r"(?<![\w-])--?[a-z][a-z-]*", row)]


@pytest.mark.parametrize("name", [name for name in COMMANDS if name != "serve"])
def test_every_option_is_in_the_table(name: str) -> None:
    """The table of a command's section has exactly its options, but for the common ones."""
    found = listed(sections()[name])
    assert sorted(found) == sorted(set(options(load_command(name))) - (COMMON - set(found)))


def test_common_options_have_a_table() -> None:
    """It is the first on the page."""
    assert set(listed(DOCS.read_text().split("\n## ")[0])) == COMMON


def test_serve_has_a_flag_for_every_setting() -> None:
    """Each setting has a flag, and the only other flag is --config."""
    assert set(options(load_command("serve"))) == {"--config", *(setting.flag for setting in SETTINGS.values())}
