"""Checks of the arguments that programs pass to LogMQ's Python classes.

A wrong argument raises; it is never converted. A NumPy scalar counts as the Python value that it stands for, so callers
use what a check returns.
"""

from collections.abc import Mapping
from datetime import timedelta
from typing import Any

type Duration = float | timedelta
"""Seconds, or a `timedelta`."""


def native(value: Any) -> Any:
    """Convert a NumPy scalar or a lazy string of Django to its Python value, with times cut to microseconds.

    Other values are unchanged.
    """
    module = type(value).__module__
    if module == "django.utils.functional" and hasattr(type(value), "casefold"):
        return str.__str__(str(value))
    if module != "numpy" or getattr(value, "ndim", None) != 0:
        return value
    if value.dtype.kind in "mM":  # with nanoseconds, `item` returns a number
        value = value.astype(f"{value.dtype.kind}8[us]")
    return value.item()


def checked(value: Any, kind: type, name: str) -> Any:
    """Return `value` if it is an instance of `kind`; a bool is not an int. Raises: TypeError."""
    plain = value if isinstance(value, kind) else native(value)
    if not isinstance(plain, kind) or (isinstance(plain, bool) and kind is int):
        raise TypeError(f"{name} must be {kind.__name__}, not {type(value).__name__}")
    return plain


def check_count(value: Any, name: str, least: int = 0) -> int:
    """Return `value` if it is a whole number of at least `least`. Raises: TypeError, ValueError."""
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise TypeError(f"{name} must be int, not {type(value).__name__}")
    if value < least:
        raise ValueError(f"{name} must be at least {least}, not {value}")
    return int(value)


def check_number(value: Any, name: str) -> float:
    """Return `value` if it is an int or a float. Raises: TypeError."""
    number = native(value)
    if isinstance(number, bool) or not isinstance(number, int | float):
        raise TypeError(f"{name} must be a number, not {type(value).__name__}")
    return number


def seconds_of(duration: Any, name: str) -> float:
    """Return the seconds of a `Duration`. Raises: TypeError."""
    plain = native(duration)
    seconds = plain.total_seconds() if isinstance(plain, timedelta) else plain
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, not {type(duration).__name__}")
    return seconds


def check_seconds(duration: Any, name: str) -> float:
    """Return the seconds of a `Duration`, which must not be negative. Raises: TypeError, ValueError."""
    seconds = seconds_of(duration, name)
    if not seconds >= 0:  # also refuses NaN
        raise ValueError(f"{name} must be 0 or more seconds, not {seconds}")
    return seconds


def check_settings(settings: Any) -> dict[str, Any]:
    """Return a mapping of settings, or None, as a dict in which a `timedelta` is text. Raises: TypeError."""
    given = {} if settings is None else checked(settings, Mapping, "settings")
    plain = {name: native(value) for name, value in given.items()}
    return {
        name: f"{value // timedelta(milliseconds=1)}ms" if isinstance(value, timedelta) else value
        for name, value in plain.items()
    }


def payload_bytes(value: Any, name: str) -> bytes:
    """Convert text (as UTF-8) or a buffer to bytes. Unlike `bytes()`, it refuses a number. Raises: TypeError."""
    if type(value) is bytes:
        return value
    if isinstance(value, str):
        return value.encode()
    try:
        if isinstance(value, bytes) or native(value) is value:  # NumPy's numbers are buffers too
            return bytes(value if hasattr(value, "__bytes__") else memoryview(value))
    except TypeError:
        pass
    raise TypeError(f"{name} must be str or bytes, not {type(value).__name__}")


def check_several(values: object, call: str) -> None:
    """Refuse one value where several are expected, as iterating over it would store its parts. Raises: TypeError."""
    if isinstance(values, str | bytes | bytearray | memoryview | Mapping) or hasattr(values, "model_dump"):
        raise TypeError(f"{call} takes an iterable of values, not one {type(values).__name__}; put it in a list")
    if (rows := _rows_of_frame(type(values))) is not None:
        problem = f"{call} iterates over the columns of a {type(values).__name__}, not its rows"
        advice = f"pass frame.{rows} for the rows, or list(frame) for the columns"
        raise TypeError(f"{problem}; {advice}")


def _rows_of_frame(kind: type) -> str | None:
    """The call that returns the rows, if this is a data frame of pandas, Polars or Arrow."""
    if not hasattr(kind, "columns"):
        return None
    calls = {"itertuples": 'to_dict("records")', "to_dicts": "to_dicts()", "to_pylist": "to_pylist()"}
    return next((call for method, call in calls.items() if hasattr(kind, method)), None)


def check_offset(offset: Any) -> Any:
    """Return `offset` if it is a number, `earliest` or `latest`. Raises: TypeError, ValueError."""
    offset = native(offset)
    if offset in ("earliest", "latest") or (hasattr(offset, "__index__") and not isinstance(offset, bool)):
        return offset
    hint = '; for a group without a committed offset, write `committed(...) or "earliest"`' if offset is None else ""
    message = f'offset must be a number, "earliest" or "latest", not {offset!r}{hint}'
    raise ValueError(message) if isinstance(offset, str) else TypeError(message)
