"""Explains the usual mistakes in JSON that people send, in the same words for HTTP and the command line."""

import re
from datetime import UTC, datetime

_POSITION = re.compile(r"\(byte (\d+)\)")
_NOT_FINITE = re.compile(rb"NaN|Infinity")
_SECONDS_MIN, _SECONDS_MAX = 10**8, 10**10
"""As seconds, these are the years 1973 to 2286. As milliseconds, they are all in the first months of 1970."""

MISSING_VALUE = 'the record has no "value"; for a tombstone, which deletes its key, write "value": null'


def syntax_problem(data: bytes, error: Exception) -> str:
    """Why `data` is not JSON, given the error that msgspec raised for it."""
    position = _POSITION.search(str(error))
    word = position and _NOT_FINITE.match(data, int(position[1]))
    if position and word:
        return f"{word[0].decode()} (byte {position[1]}) is not allowed in JSON; write null or a string instead"
    return str(error)


def seconds_problem(timestamp_ms: float) -> str | None:
    """Why a timestamp seems to be in seconds, so that retention would delete its record; None if it does not."""
    if not _SECONDS_MIN <= timestamp_ms < _SECONDS_MAX:
        return None
    day = datetime.fromtimestamp(timestamp_ms / 1000, UTC).date()
    return f"{timestamp_ms:.0f} is {day}; if the number is in seconds, multiply it by 1000"
