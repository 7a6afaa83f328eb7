"""Encodings without a schema: JSON, MessagePack, text, numbers, and bytes as such."""

import re
import struct
from collections.abc import Callable
from datetime import datetime
from typing import Any

import msgspec

from logmq.limits import DECODED_DEPTH_MAX
from logmq.payloads.budget import VALUE_SIZE, DecodingBudget, UndecodablePayload, shown_number, shown_single
from logmq.values.json_depth import is_deeper_than

_LONG_NUMBER = b"0" * 16
_DIGITS_AS_ZEROS = bytes.maketrans(b"123456789", b"000000000")
_NO_TEXT = re.compile(r"[\x00-\x08\x0e-\x1a\x1c-\x1f\x7f]")
"""Control characters that text does not have; 1B begins the colours of terminals."""
_SMALL_CONTAINERS = bytes(range(0x80, 0xA0))
"""In MessagePack each of these bytes may be a whole map or list, for which the parser takes 70 bytes of memory."""
_INTEGER_SIZES = (1, 2, 4, 8)
_FLOAT, _DOUBLE = struct.Struct(">f"), struct.Struct(">d")


def binary(data: bytes) -> dict[str, bytes]:
    """Wrap bytes so that JSON shows them as base64, as in all HTTP responses."""
    return {"base64": data}


def json(data: bytes, budget: DecodingBudget) -> Any:
    """The JSON on one line, with integers that JavaScript would round as strings. Raises: UndecodablePayload."""
    if is_deeper_than(data, DECODED_DEPTH_MAX):
        raise UndecodablePayload(f"it is JSON that is nested more than {DECODED_DEPTH_MAX} levels deep")
    try:
        data.decode()
        if _LONG_NUMBER in data.translate(_DIGITS_AS_ZEROS):
            return readable(parsed_json(data, budget, float_hook=msgspec.Raw), budget)
        budget.spend(len(data))
        return msgspec.Raw(msgspec.json.format(data, indent=-1))
    except (UnicodeDecodeError, msgspec.DecodeError) as error:
        raise UndecodablePayload(f"it is not JSON: {error}") from None


def parsed_json(data: bytes, budget: DecodingBudget, float_hook: Callable[[str], Any] | None = None) -> Any:
    """Parse JSON if it fits the budget. Raises: UndecodablePayload, and the parser's errors.

    `float_hook` gets the text of each number that has a fraction or an exponent.
    """
    budget.require(VALUE_SIZE * (data.count(b"{") + data.count(b"[")))
    return msgspec.json.Decoder(float_hook=float_hook).decode(data)


def text(data: bytes, budget: DecodingBudget) -> str:
    """UTF-8. Raises: UndecodablePayload."""
    budget.spend(len(data))
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        raise UndecodablePayload(f"it is not UTF-8 at byte {error.start}") from None


def is_text(data: bytes) -> bool:
    """Whether the bytes are UTF-8 without control characters, except those for lines, tabs and colours."""
    try:
        return _NO_TEXT.search(data.decode()) is None
    except UnicodeDecodeError:
        return False


def msgpack(data: bytes, budget: DecodingBudget) -> Any:
    """MessagePack. Raises: UndecodablePayload."""
    budget.require(VALUE_SIZE * (len(data) - len(data.translate(None, _SMALL_CONTAINERS))))
    try:
        return readable(msgspec.msgpack.decode(data), budget)
    except msgspec.DecodeError as error:
        raise UndecodablePayload(f"it is not MessagePack: {error}") from None
    except RecursionError:
        raise UndecodablePayload("it is MessagePack that is nested too deep") from None


def integer(data: bytes, budget: DecodingBudget) -> float | str:
    """Decode a big-endian integer of 1, 2, 4 or 8 bytes. Raises: UndecodablePayload."""
    budget.spend(VALUE_SIZE)
    if len(data) not in _INTEGER_SIZES:
        raise UndecodablePayload(f"a whole number has 1, 2, 4 or 8 bytes, not {len(data)}")
    return shown_number(int.from_bytes(data, "big", signed=True))


def float_number(data: bytes, budget: DecodingBudget) -> float | str:
    """Decode a big-endian floating-point number of 4 or 8 bytes. Raises: UndecodablePayload."""
    budget.spend(VALUE_SIZE)
    if len(data) == _FLOAT.size:
        return shown_single(_FLOAT.unpack(data)[0])
    if len(data) == _DOUBLE.size:
        return shown_number(_DOUBLE.unpack(data)[0])
    raise UndecodablePayload(f"a floating-point number has 4 or 8 bytes, not {len(data)}")


def readable(value: Any, budget: DecodingBudget) -> Any:
    """Convert parsed JSON or MessagePack to values that JSON can hold. Raises: UndecodablePayload."""
    budget.spend(VALUE_SIZE)
    if isinstance(value, (str, msgspec.Raw)):
        budget.spend(len(value))
    elif isinstance(value, (bytes, msgspec.msgpack.Ext)):
        return _bytes(value, budget)
    elif isinstance(value, datetime):
        return value.isoformat().replace("+00:00", "Z")
    elif isinstance(value, (int, float)) and not isinstance(value, bool):
        return shown_number(value)
    elif isinstance(value, (list, tuple, dict)):
        return _container(value, budget)
    return value


def _bytes(value: bytes | msgspec.msgpack.Ext, budget: DecodingBudget) -> dict[str, Any]:
    data = value if isinstance(value, bytes) else bytes(value.data)
    budget.spend(len(data))
    return binary(data) if isinstance(value, bytes) else {"extension": value.code, **binary(data)}


def _container(value: list[Any] | tuple[Any, ...] | dict[Any, Any], budget: DecodingBudget) -> Any:
    budget.enter()
    try:
        if isinstance(value, dict):
            return {_name(key, budget): readable(each, budget) for key, each in value.items()}
        return [readable(each, budget) for each in value]
    finally:
        budget.leave()


def _name(key: Any, budget: DecodingBudget) -> str:
    """Convert a key of a MessagePack map, which may have any type, to a string."""
    shown = readable(key, budget)
    return shown if isinstance(shown, str) else msgspec.json.encode(shown).decode()
