"""Offsets and cursors as sent to clients of Durable Streams: opaque texts that sort in order.

    0000000031064400_0000000000000042       the epoch in which the stream got here, and the offset of the next record

The epoch shows whether the records before the offset have been lost since. A single broker does not check epoch 0.

A cursor counts intervals of 20 seconds. Clients send it back, so that a cache does not return the same response to long
polls forever.
"""

import re

from logmq.protocols.http.problems import InvalidInput

START = "-1"
NOW = "now"
_OFFSET = re.compile(r"(\d{16})_(\d{16})")

_CURSOR_EPOCH_MS = 1_728_432_000_000
"""9 October 2024, from which the protocol counts intervals."""
_CURSOR_INTERVAL_MS = 20_000
_CURSOR = re.compile(r"\d{1,15}")


def offset_text(offset: int, epoch: int) -> str:
    """The offset as sent to clients."""
    return f"{epoch:016d}_{offset:016d}"


def parse_offset(text: str) -> tuple[int, int]:
    """Parse an offset sent by a client, and its epoch. Raises: InvalidInput."""
    match = _OFFSET.fullmatch(text)
    if match is None or not text.isascii():
        raise InvalidInput("invalid offset; use a Stream-Next-Offset from this broker, -1, or now", "offset")
    return int(match[2]), int(match[1])


def next_cursor(given: str | None, now_ms: int, jitter: int) -> str:
    """The current cursor. If that is not beyond the given one, `jitter` (at least one) intervals after it."""
    current = (now_ms - _CURSOR_EPOCH_MS) // _CURSOR_INTERVAL_MS
    if given is not None and _CURSOR.fullmatch(given) and int(given) >= current:
        return str(int(given) + jitter)
    return str(current)
