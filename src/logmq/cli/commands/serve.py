"""`logmq serve`: run the broker in the foreground until Ctrl-C or SIGTERM.

Exit code: 0 after a clean stop, 1 if it cannot start, 74 if it stopped because the disk failed.
"""

from typing import Any

import click

from logmq.cli.broker import CONFIG, run_broker
from logmq.cli.options.parameters import PATH
from logmq.cli.options.sections import CommandWithSubjects
from logmq.config import SETTINGS, Setting

_CONFIG = click.Option(
    [f"--{CONFIG}"], type=PATH, metavar="FILE", help="TOML file of settings [default: ./logmq.toml if there is one]"
)


def _option(setting: Setting[Any]) -> click.Option:
    return click.Option(
        [setting.flag],
        default=None,
        is_flag=setting.kind.switch,
        multiple=setting.kind.several,
        metavar=setting.kind.unit.upper() or "VALUE",
        help=f"{setting.meaning} [default: {setting.default_text}; env: {setting.variable}]",
    )


@click.command(cls=CommandWithSubjects, params=[_CONFIG, *map(_option, SETTINGS.values())])
def serve(**flags: Any) -> None:
    """Run the broker in the foreground; Ctrl-C or SIGTERM stops it cleanly.

    Each option can also be set by an environment variable or in the configuration file. An option takes precedence
    over a variable, and a variable over the file.
    """
    raise SystemExit(run_broker(flags))
