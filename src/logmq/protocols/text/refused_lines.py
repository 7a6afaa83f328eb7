"""What follows a WRITE or SEND line that the broker has refused. Pure functions on bytes.

The client does not wait for the answer, so its message follows the line anyway, and must never be executed as commands.
The line did not fit the grammar, so any of its words may be the length of that message.
"""

from __future__ import annotations

import re
from enum import Enum

from logmq.protocols.text.job_arguments import cut_text

_COMMAND = re.compile(rb"(?:\xef\xbb\xbf)?\s*(WRITE|SEND)\s", re.IGNORECASE)
"""Also accepts the byte order mark, indentation and tabs for which the grammar refuses a line."""
_DIGITS = rb"(\d{1,19}|\d{1,3}(?:[,_]\d{3}){1,5})"
_NUMBER = rb"""["']?\+?0*""" + _DIGITS + rb"""(?:\.0*)?(?:b|bytes)?["']?[,;:]?(?!\S)"""
"""A number as a script may format it: in quotes, with separators or a unit, or before a punctuation mark."""
_BARE_LENGTH = re.compile(rb"(?<!\S)(?:(?:len|size|bytes)=)?" + _NUMBER, re.IGNORECASE)
_NAMED_LENGTH = re.compile(rb"(?<!\S)length=" + _NUMBER, re.IGNORECASE)


class Body(Enum):
    """What follows a refused line, if no length is known."""

    NONE = "none"
    """The next line is a command."""
    UNKNOWN = "unknown"
    """A message may follow, and nobody can tell where it ends."""


def body_after(line: bytes) -> int | Body:
    """The length of the message that follows a refused line."""
    if (command := _COMMAND.match(line)) is None:
        return Body.NONE
    options, message = _split(command)

    words = _NAMED_LENGTH.findall(options)
    if not words and message is None:
        words = _BARE_LENGTH.findall(options)
    lengths = {int(word.replace(b",", b"")) for word in words}

    # The `--` may be a part of a malformed topic or key, and then the real length comes after it.
    if len(lengths) > 1 or (message is not None and _NAMED_LENGTH.search(message)):
        return Body.UNKNOWN
    return lengths.pop() if lengths else Body.NONE


def body_after_long(beginning: bytes) -> Body:
    """What follows a line that was refused for its size. Its rest is unknown, and may have a length."""
    if (command := _COMMAND.match(beginning)) is None:
        return Body.NONE
    options, message = _split(command)
    return Body.UNKNOWN if message is None or _NAMED_LENGTH.search(options) else Body.NONE


def _split(command: re.Match[bytes]) -> tuple[bytes, bytes | None]:
    """The words after the command's name, and the message that a SEND has in its line after `--`, if any."""
    rest = command.string[command.end() :]
    return cut_text(rest) if command[1].upper() == b"SEND" else (rest, None)
