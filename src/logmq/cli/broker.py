"""Runs the broker of `logmq serve`, and parses its flags without click when they are simple."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from logmq.config import SETTINGS, load_config
from logmq.config.kinds import FILE

CONFIG = "config"
"""The name of the flag for the configuration file, the only one that is not a setting."""


def read_flags(words: Sequence[str]) -> dict[str, Any] | None:
    """Parse flags of the form `--port 8080` or `--port=8080`. Returns None if anything else needs click."""
    known = {setting.flag: (name, setting.kind) for name, setting in SETTINGS.items()} | {f"--{CONFIG}": (CONFIG, FILE)}
    flags: dict[str, Any] = {}
    rest = iter(words)
    for word in rest:
        flag, equals, value = word.partition("=")
        if flag not in known:
            return None
        name, kind = known[flag]
        if kind.switch:
            if equals:
                return None
            flags[name] = True
            continue
        if not equals:
            value = next(rest, "")
        if not value or value.startswith("-"):
            return None
        if kind.several:
            flags.setdefault(name, []).append(value)
        else:
            flags[name] = value
    return flags


def run_broker(flags: Mapping[str, Any]) -> int:
    """Run the broker until it is stopped; returns the exit code.

    `flags` are by name, None if not given; they take precedence over the environment and the configuration file.
    Raises: InvalidConfig, StartupError.
    """
    file = flags.get(CONFIG)
    settings = {name: value for name, value in flags.items() if name != CONFIG}
    config = load_config(settings, os.environ, None if file is None else Path(file))

    # Imported late: a wrong setting needs neither an event loop nor a broker.
    from logmq.server.systems import check_system  # noqa: PLC0415

    check_system()
    from logmq.server import logs  # noqa: PLC0415
    from logmq.server.process import serve  # noqa: PLC0415

    logs.configure(config.log_level, config.log_format)
    logs.configure_audit(config.audit_log)
    return serve(config)
