"""Limits on decoded values, since a few bytes can expand to a huge or deeply nested value."""

import math
import struct

from logmq.limits import DECODED_DEPTH_MAX, DECODED_SIZE_MAX
from logmq.version import install_advice

VALUE_SIZE = 16
"""The cost of a value in addition to its text."""

_NUMBER_MAX = 2**53 - 1
"""JavaScript rounds larger numbers."""

_SINGLE = struct.Struct("f")
_SINGLE_NORMAL_MIN = 2.0**-126
_SINGLE_DIGITS_MIN, _SINGLE_DIGITS_MAX = 6, 9
"""Four bytes keep any number of six digits, unless it is subnormal. Nine digits identify any four bytes."""


class UndecodablePayload(ValueError):
    """The bytes do not match their encoding, or the schema is unusable. The message has no final full stop."""


class MissingPackages(UndecodablePayload):
    """An encoding needs packages that are optional."""

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} needs more packages: {install_advice('payloads')}")


class DecodingBudget:
    """The size and depth left for the values of one response. It also limits work: a failed value is not refunded."""

    __slots__ = ("_depth_left", "_size_max", "spent")

    def __init__(self) -> None:
        self.spent = 0
        self._size_max = DECODED_SIZE_MAX
        self._depth_left = DECODED_DEPTH_MAX

    def spend(self, size: int) -> None:
        """Charge for `size` bytes of JSON before creating them. Raises: UndecodablePayload (no charge)."""
        if self.spent + size > self._size_max:
            raise UndecodablePayload(f"decoded, it would make this answer larger than {DECODED_SIZE_MAX} bytes")
        self.spent += size

    def require(self, size: int) -> None:
        """Check that the budget has this much left, without spending it. Raises: UndecodablePayload."""
        self.spend(size)
        self.spent -= size

    def close(self) -> None:
        """Refuse everything from now on, which ends the work of the thread that is decoding."""
        self._size_max = -1

    def begin_value(self) -> None:
        """Return to the top level, wherever the last value failed."""
        self._depth_left = DECODED_DEPTH_MAX

    def enter(self) -> None:
        """Go one level deeper. Raises: UndecodablePayload."""
        self._depth_left -= 1
        if self._depth_left < 0:
            raise UndecodablePayload(f"it is nested more than {DECODED_DEPTH_MAX} levels deep")

    def leave(self) -> None:
        """Go one level up."""
        self._depth_left += 1


def shown_number(number: float) -> float | str:
    """The number itself if JSON and JavaScript can represent it exactly, and otherwise its text."""
    if isinstance(number, int):
        return number if -_NUMBER_MAX <= number <= _NUMBER_MAX else str(number)
    if math.isfinite(number):
        return number
    return "NaN" if math.isnan(number) else "Infinity" if number > 0 else "-Infinity"


def shown_single(number: float) -> float | str:
    """A floating-point number of four bytes as the shortest number with the same bytes: 0.1 for 0.10000000149011612."""
    if not math.isfinite(number):
        return shown_number(number)

    stored = _SINGLE.pack(number)
    digits_min = _SINGLE_DIGITS_MIN if abs(number) >= _SINGLE_NORMAL_MIN else 1
    for digit_count in range(digits_min, _SINGLE_DIGITS_MAX + 1):
        short = float(f"{number:.{digit_count}g}")
        if _SINGLE.pack(short) == stored:
            break
    return short
