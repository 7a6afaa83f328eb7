"""Lets records age from their arrival when a test has made the clocks of producers and broker differ.

Retention goes by the times that producers give their records. With freezegun or time-machine those of Python clients
may be years old, and after `move_time` those of all clients are behind. The records keep these times; only the time by
which they expire is moved.
"""

import time
from collections.abc import Sequence

from logmq.runtime.clock import DATE_CHANGE_MIN_MS, Clock, moved_date
from logmq.storage.engine import Append
from logmq.storage.expiry import ClockJumps


def date_by_arrival(clock: Clock, appends: Sequence[Append]) -> ClockJumps | None:
    """Move the timestamps of appends forward by as much as the program's date is behind that of `clock`.

    If it is behind, this returns by how much the dates in the records themselves make those look too old.
    """
    now_ms = clock.now_ms()
    behind_ms = now_ms - time.time_ns() // 1_000_000
    if behind_ms < DATE_CHANGE_MIN_MS:
        return None
    for one in appends:
        if one.timestamp_ms is not None and one.timestamp_ms >= 0:
            one.timestamp_ms = moved_date(one.timestamp_ms, behind_ms, now_ms)
    return ClockJumps(now_ms, behind_ms)
