"""Dates as the sentences of the broker show them."""

import time


def utc_text(time_ms: int) -> str:
    """A time in milliseconds since 1970, such as `2027-01-09 08:00:00 UTC`."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(time_ms // 1000))
