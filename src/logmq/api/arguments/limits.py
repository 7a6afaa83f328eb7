"""Checks the numbers of a limit."""

from logmq.limits import JOBS_PER_KEY_MAX, RATE_PER_KEY_MAX, RATE_PER_KEY_MIN
from logmq.values.arguments import check_count


def checked_places(given: int, name: str) -> int:
    """Check the number of places in the argument `name`. Raises: TypeError, ValueError."""
    count = check_count(given, name, 1)
    if count > JOBS_PER_KEY_MAX:
        raise ValueError(f"{name} must be at most {JOBS_PER_KEY_MAX}, not {count}")
    return count


def checked_rate(given: float, name: str) -> float:
    """Check the rate in the argument `name`. Raises: TypeError, ValueError."""
    if isinstance(given, bool) or not isinstance(given, int | float):
        raise TypeError(f"{name} must be a number of jobs a second, such as 5 or 100 / 60, not {given!r}")
    if not RATE_PER_KEY_MIN <= given <= RATE_PER_KEY_MAX:
        raise ValueError(f"{name} must be from {RATE_PER_KEY_MIN:f} to {RATE_PER_KEY_MAX} jobs a second, not {given}")
    return float(given)
