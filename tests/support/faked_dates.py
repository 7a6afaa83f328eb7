"""Another date for a real process, through libfaketime. A test that uses it is marked `needs("faketime")`."""

from tests.needs import LIBFAKETIME


def faked_date(faketime: str) -> dict[str, str]:
    """The variables for a process whose date starts at a UTC time, "@2026-12-30 12:00:00", or is shifted, "+400d"."""
    return {
        "LD_PRELOAD": str(LIBFAKETIME),
        "FAKETIME": faketime,
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        # With shifted file times, Python would compile every module again, and spoil the cache for all other processes.
        "NO_FAKE_STAT": "1",
        "TZ": "UTC",
    }
