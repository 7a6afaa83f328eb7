"""Positions in a topic as people name them: an offset, the last ten messages, an age, a time."""

from __future__ import annotations

import re
import time
from contextlib import suppress
from datetime import datetime

import click


class Position(click.ParamType[str, str]):
    """An offset, `earliest`, `latest`, `-10`, an age or a local time. The last two become `@` and milliseconds."""

    name = "position"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Translate it for the broker. Raises: BadParameter."""
        if is_offset(value) or re.fullmatch(r"-[0-9]{1,19}", value):
            return value
        for time_of in (_before_now, datetime.fromisoformat):
            with suppress(ValueError, OverflowError, OSError):  # years that the system does not know
                return f"@{max(0, int(time_of(value).timestamp() * 1000))}"
        raise click.BadParameter(
            f"{value!r} is not a position: use an offset, earliest, latest, -10 for the last ten messages,"
            " 15m for the last 15 minutes, or a time such as 2026-01-31T08:00"
        )


def is_offset(text: str) -> bool:
    """Whether a position needs no look at the messages."""
    return text in {"earliest", "latest"} or (text.isascii() and text.isdigit())


def _before_now(age: str) -> datetime:
    from logmq.config import parse_duration  # noqa: PLC0415 - only an age needs the settings

    if age.startswith("-"):
        raise ValueError(age)
    return datetime.fromtimestamp(time.time() - parse_duration(age) / 1000)
