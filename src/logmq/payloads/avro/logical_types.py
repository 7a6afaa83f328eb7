"""Shows Avro's logical types in readable form: decimals, dates, times and UUIDs.

    decimal                                    "12.50"
    date, time-millis, time-micros             "2026-01-31", "12:00:00.250000"
    timestamp-millis, -micros, -nanos          "2026-01-31T12:00:00Z"; with local- before it, without the Z
    uuid                                       "0f8fad5b-d9cb-469f-a165-70867728950e"
    duration                                   {"months": 1, "days": 2, "milliseconds": 3}

A value outside of what such a type can be is shown as the number or the bytes that it is, and so is an unknown type.
"""

import struct
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from logmq.payloads.avro.source import PRIMITIVES, AvroInput, Reader
from logmq.payloads.budget import shown_number
from logmq.payloads.plain import binary

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_DURATION = struct.Struct("<III")
_DIGITS_MAX = 1_000
"""Digits of a decimal; no amount has so many, and a scale of a billion would be a text of a billion zeros."""


def _date(days: int) -> str:
    return (date(1970, 1, 1) + timedelta(days=days)).isoformat()


def _time(unit_us: int) -> Callable[[int], str]:
    def show(count: int) -> str:
        if not 0 <= count * unit_us < 86_400_000_000:
            raise ValueError(count)
        return (datetime.min + timedelta(microseconds=count * unit_us)).time().isoformat()

    return show


def _timestamp(units_a_second: int, *, is_local: bool = False) -> Callable[[int], str]:
    def show(count: int) -> str:
        seconds, rest = divmod(count, units_a_second)
        whole = (_EPOCH + timedelta(seconds=seconds)).replace(tzinfo=None).isoformat()
        fraction = f".{rest:0{len(str(units_a_second)) - 1}}" if rest else ""
        return f"{whole}{fraction}{'' if is_local else 'Z'}"

    return show


_NUMBERS: Mapping[tuple[str, str], Callable[[int], str]] = {
    ("int", "date"): _date,
    ("int", "time-millis"): _time(1000),
    ("long", "time-micros"): _time(1),
    **{
        ("long", f"{local}timestamp-{unit}"): _timestamp(units_a_second, is_local=bool(local))
        for local in ("", "local-")
        for unit, units_a_second in (("millis", 10**3), ("micros", 10**6), ("nanos", 10**9))
    },
}


def _decimal(scale: int) -> Callable[[bytes], str]:
    def show(data: bytes) -> str:
        if len(data) * 2 + scale > _DIGITS_MAX:
            raise ValueError(scale)
        number = int.from_bytes(data, "big", signed=True)
        digits = tuple(map(int, str(abs(number))))
        return format(Decimal((int(number < 0), digits, -scale)), "f")

    return show


def _duration(data: bytes) -> dict[str, int]:
    return dict(zip(("months", "days", "milliseconds"), _DURATION.unpack(data), strict=True))


def _octets_shown(schema: Mapping[str, Any], kind: str) -> Callable[[bytes], Any] | None:
    """How to show bytes of the logical type of this schema; None if they are only bytes."""
    match kind, schema.get("logicalType"), schema.get("scale", 0), schema.get("size"):
        case _, "decimal", int(scale), _ if scale >= 0:
            return _decimal(scale)
        case "fixed", "uuid", _, 16:
            return lambda data: str(UUID(bytes=data))
        case "fixed", "duration", _, 12:
            return _duration
    return None


def number_reader(schema: Mapping[str, Any], kind: str) -> Reader:
    """Reads an `int` or `long`, as its logical type if it has one."""
    show = _NUMBERS.get((kind, str(schema.get("logicalType"))))
    if show is None:
        return PRIMITIVES[kind]

    def read(source: AvroInput) -> float | str:
        count = source.long()
        try:
            return show(count)
        except ValueError, OverflowError:
            return shown_number(count)

    return read


def octets_reader(schema: Mapping[str, Any], kind: str, octets: Callable[[AvroInput], bytes]) -> Reader:
    """Reads `bytes` or a `fixed`, as its logical type if it has one."""
    show = _octets_shown(schema, kind) or binary

    def read(source: AvroInput) -> Any:
        data = octets(source)
        try:
            shown = show(data)
        except ValueError:
            return binary(data)
        source.budget.spend(len(shown))  # one byte of a decimal may be a thousand digits
        return shown

    return read
