"""Chooses messages by a regular expression, as grep does."""

from __future__ import annotations

import re
from collections.abc import Callable

import click

from logmq.cli.columns import Messages
from logmq.cli.visible import text_of
from logmq.client.records import Record, bytes_of
from logmq.client.replies import Message

Stage = Callable[[Messages], Messages]
"""What happens to messages that arrived together before they are printed: some may be left out, or changed."""


def grep(pattern: str, *, ignore_case: bool) -> Stage:
    """Keep the messages with a match in the value; `^` and `$` match at each of its lines. Raises: UsageError."""
    try:
        search = re.compile(pattern, re.MULTILINE | (re.IGNORECASE if ignore_case else 0)).search
    except re.error as error:
        raise click.UsageError(f"{pattern!r} is not a regular expression: {error}") from None
    return lambda messages: [message for message in messages if search(_value_of(message))]


def _value_of(message: Message | Record) -> str:
    if isinstance(message, Message):
        return text_of(message.payload)
    return message.value if isinstance(message.value, str) else text_of(bytes_of(message.value) or b"")
