"""Times and sizes as text: `7d`, `100ms`, `1GiB`, `64MB`, `4096`; formatted so that they parse back exactly."""

import re
from collections.abc import Mapping

from logmq.limits import GIB, KIB, MIB

SECOND = 1000
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
DAY = 24 * HOUR

_DURATION_WORDS = {"millisecond": 1, "second": SECOND, "minute": MINUTE, "hour": HOUR, "day": DAY}
_DURATION_UNITS = {
    "": 1,
    "ms": 1,
    "s": SECOND,
    "m": MINUTE,
    "min": MINUTE,
    "h": HOUR,
    "d": DAY,
    **_DURATION_WORDS,
    **{f"{word}s": unit for word, unit in _DURATION_WORDS.items()},
}
_SIZE_UNITS = {
    "": 1,
    "b": 1,
    "kb": 10**3,
    "kib": KIB,
    "mb": 10**6,
    "mib": MIB,
    "gb": 10**9,
    "gib": GIB,
    "tb": 10**12,
    "tib": 1024 * GIB,
}
_RETENTION_UNITS = {"retention.ms": ("ms", "d"), "retention.bytes": ("B", "GiB")}
_QUANTITY = re.compile(r"(-?[0-9]{1,19}(?:\.[0-9]{1,9})?) ?([A-Za-z]*)")


def parse_whole(text: str) -> int:
    """A whole number, written in decimal digits. Raises: ValueError."""
    return _parse_quantity(text, {"": 1})


def parse_duration(text: str) -> int:
    """Parse a time such as `100ms`, `30s`, `10m`, `7d`, `7 days` or `250` into milliseconds. Raises: ValueError."""
    if text.endswith("M"):  # many people write that for months
        raise ValueError(text)
    return _parse_quantity(text, _DURATION_UNITS)


def parse_size(text: str) -> int:
    """Parse a size such as `1GiB` (binary), `64MB` (decimal) or `4096` into bytes. Raises: ValueError."""
    return _parse_quantity(text, _SIZE_UNITS)


def check_retention_unit(name: str, text: str) -> None:
    """Refuse a retention that is so small that its unit was probably left out. Raises: ValueError, with advice."""
    unit, larger = _RETENTION_UNITS.get(name.replace("_", "."), ("", ""))
    if unit and re.fullmatch(r"0*[1-9][0-9]{0,2}", text.strip()):
        number = int(text)
        raise ValueError(
            f"{name}={number} would delete all messages almost at once; add a unit, as in {number}{larger}, or write"
            f" {number}{unit} if you mean that"
        )


def show_duration(duration_ms: int) -> str:
    """Milliseconds as the shortest text that `parse_duration` parses back exactly."""
    return _show_quantity(duration_ms, {"d": DAY, "h": HOUR, "m": MINUTE, "s": SECOND}, "ms")


def show_size(size: int) -> str:
    """Bytes as the shortest text that `parse_size` parses back exactly."""
    return _show_quantity(size, {"TiB": 1024 * GIB, "GiB": GIB, "MiB": MIB, "KiB": KIB}, "")


def _parse_quantity(text: str, units: Mapping[str, int]) -> int:
    match = _QUANTITY.fullmatch(text)
    unit = None if match is None else units.get(match[2].lower())
    if match is None or unit is None:
        raise ValueError(text)
    whole, _, decimals = match[1].partition(".")
    scale: int = 10 ** len(decimals)
    quantity, rest = divmod(int(whole + decimals) * unit, scale)
    if rest:
        raise ValueError(text)
    return quantity


def _show_quantity(quantity: int, units: Mapping[str, int], base: str) -> str:
    for unit, size in units.items():
        if quantity and quantity % size == 0:
            return f"{quantity // size}{unit}"
    return f"{quantity}{base}" if quantity else "0"
