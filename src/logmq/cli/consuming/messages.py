"""Batches of messages for `logmq consume`: their fields as columns, and the filter of `--grep`.

A field is extracted from a whole batch at once, which is faster than a call per message. Messages read through the
text protocol have no keys, headers or timestamps.
"""

import re
from collections.abc import Callable

import click

from logmq.cli.output.terminal import text_of
from logmq.client.replies import Message
from logmq.remote.reading import Messages, RawRecord

YEAR_10000_MS = 253_402_300_800_000
"""The first timestamp that cannot be formatted as a date."""


def values(messages: Messages) -> list[bytes | None]:
    """The value of each message."""
    return [each.payload if isinstance(each, Message) else each.value for each in messages]


def header_pairs(message: Message | RawRecord) -> tuple[tuple[str, bytes | None], ...]:
    """The headers of one message."""
    return () if isinstance(message, Message) else message.raw_headers


def headers(messages: Messages) -> list[bytes]:
    """The headers, as `source=web,retry=1`."""
    return [
        b",".join([b"%b=%b" % (name.encode(), b"NULL" if value is None else value) for name, value in pairs])
        for pairs in map(header_pairs, messages)
    ]


def times_ms(messages: Messages) -> list[int]:
    """The times in milliseconds since 1970; -1 for none."""
    return [-1 if isinstance(each, Message) or each.timestamp_ms is None else each.timestamp_ms for each in messages]


def grep(pattern: str, *, ignore_case: bool) -> Callable[[Messages], Messages]:
    """Keep the messages with a match in the value; `^` and `$` match at each of its lines. Raises: UsageError."""
    try:
        search = re.compile(pattern, re.MULTILINE | (re.IGNORECASE if ignore_case else 0)).search
    except re.error as error:
        raise click.UsageError(f"{pattern!r} is not a regular expression: {error}") from None
    return lambda messages: [
        message for message, value in zip(messages, values(messages), strict=True) if search(text_of(value or b""))
    ]
