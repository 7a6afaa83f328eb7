"""The flags of `logmq serve` are the settings, as the manual says."""

from collections.abc import Iterator
from typing import Any

from logmq.cli.app import load_command
from logmq.config import SETTINGS


def options(command: Any) -> Iterator[str]:
    """The long and short options of a command and of the commands below it."""
    for parameter in command.params:
        yield from (option for option in parameter.opts if option.startswith("-") and option != "--help")
    for below in getattr(command, "commands", {}).values():
        yield from options(below)


def test_serve_has_a_flag_for_every_setting() -> None:
    """Each setting has a flag, and the only other flag is --config."""
    assert set(options(load_command("serve"))) == {"--config", *(setting.flag for setting in SETTINGS.values())}
