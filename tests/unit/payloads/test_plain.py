"""Encodings without a schema."""

import struct
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from logmq.payloads import plain
from logmq.payloads.budget import DecodingBudget, UndecodablePayload


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        (b'{"b": 1, "a": 0.10}', b'{"b":1,"a":0.10}'),
        (b"[1,\n 2]", b"[1,2]"),
        (b'{"id": 9007199254740993, "n": 5}', b'{"id":"9007199254740993","n":5}'),
        (b"[0.12345678901234567890123, 9007199254740993.0]", b"[0.12345678901234567890123,9007199254740993.0]"),
        (b"[9007199254740993, 0.10, 1e-999, 1e999]", b'["9007199254740993",0.10,1e-999,1e999]'),
    ],
)
def test_json_is_compacted_but_otherwise_unchanged(written: bytes, shown: bytes) -> None:
    """Only numbers that JavaScript would round become strings."""
    assert msgspec.json.encode(plain.json(written, DecodingBudget())) == shown


@pytest.mark.parametrize("written", [b"{", b"", b"\xff", b'{"a":"\xff"}', b"[" * 100_000])
def test_invalid_json_is_refused(written: bytes) -> None:
    """So is JSON that is nested too deeply."""
    with pytest.raises(UndecodablePayload, match="JSON"):
        plain.json(written, DecodingBudget())


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ({"a": [1, None, True, 0.5]}, {"a": [1, None, True, 0.5]}),
        ({1: "one", None: "nothing"}, {"1": "one", "null": "nothing"}),
        (2**63, str(2**63)),
        (float("inf"), "Infinity"),
        (b"\xff", {"base64": b"\xff"}),
        (datetime(2026, 1, 31, 12, tzinfo=UTC), "2026-01-31T12:00:00Z"),
        (msgspec.msgpack.Ext(5, b"ab"), {"extension": 5, "base64": b"ab"}),
    ],
)
def test_msgpack_is_converted_to_json_values(value: Any, shown: Any) -> None:
    assert plain.msgpack(msgspec.msgpack.encode(value), DecodingBudget()) == shown


@pytest.mark.parametrize("written", [b"", b"\xc1", b"\x01\x02", b"\x91" * 5000 + b"\x01", b"\xdd\xff\xff\xff\xff"])
def test_invalid_msgpack_is_refused(written: bytes) -> None:
    """So is data that is nested too deeply or claims a huge size."""
    with pytest.raises(UndecodablePayload, match=r"MessagePack|nested more than 100"):
        plain.msgpack(written, DecodingBudget())


def test_decodes_the_numbers_of_kafkas_serializers() -> None:
    """They are big-endian. A size such as 3 bytes is refused."""
    assert plain.integer(struct.pack(">i", -7), DecodingBudget()) == -7
    assert plain.integer(struct.pack(">q", 2**60), DecodingBudget()) == str(2**60)
    assert plain.float_number(struct.pack(">d", 0.1), DecodingBudget()) == 0.1
    with pytest.raises(UndecodablePayload, match="not 3"):
        plain.integer(b"abc", DecodingBudget())
    with pytest.raises(UndecodablePayload, match="not 3"):
        plain.float_number(b"abc", DecodingBudget())


@pytest.mark.parametrize(
    ("data", "is_text"),
    [(b"Garc\xc3\xada\n\t", True), (b"\x1b[31mred", True), (b"", True), (b"\0a", False), (b"\xff", False)],
)
def test_text_is_utf8_without_control_characters(data: bytes, is_text: bool) -> None:
    """Line ends, tabs and colour codes are allowed."""
    assert plain.is_text(data) is is_text
