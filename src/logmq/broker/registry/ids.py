"""Which id a new schema gets.

A registry counts 1, 2, 3. But a table that has lost rows cannot know which ids it has answered, and clients still use
them. The lost time has left no trace, so the clock provides the bound: no id is given out before the clock has reached
it, and after a loss the count continues above the clock.

    1, 2, 3 ... 41 | backup | 42, 43 | restore | 72,000,001, 72,000,002 ...

This module does no I/O and reads no clock.
"""

from logmq.wire.http.registry import NUMBER_MAX

_FIRST_MS = 1_767_225_600_000
"""The start of 2026."""
_FIRST_ID = 10_000_000
"""Where the clock began: above the ids that a registry reaches by counting, or imports from Confluent's."""
_ID_INTERVAL_MS = 500
"""Ids have 31 bits, so at two a second they last until 2059."""
_CLOCK_ID_MAX = NUMBER_MAX - _FIRST_ID
"""A clock beyond this is ignored, so that a wrong date cannot use up all ids."""
_WAIT_MAX_MS = 2000
"""An id that is further ahead means that the clock was set back, and waiting for it would stop all registrations."""


def clock_id(time_ms: int) -> int:
    """The highest id that may have been given out by this time."""
    found = _FIRST_ID + max(0, time_ms - _FIRST_MS) // _ID_INTERVAL_MS
    return found if found <= _CLOCK_ID_MAX else _FIRST_ID


def wait_ms(schema_id: int, now_ms: int) -> int:
    """How long to wait before this id is given out. It is 0, except in the time right after a loss."""
    if schema_id <= clock_id(now_ms):
        return 0
    remaining_ms = _FIRST_MS + (schema_id - _FIRST_ID) * _ID_INTERVAL_MS - now_ms
    return remaining_ms if 0 < remaining_ms <= _WAIT_MAX_MS else 0
