"""Decoding Avro that fastavro has written."""

import contextlib
import io
import json
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

import fastavro
import pytest
from hypothesis import given
from hypothesis import strategies as st

from logmq.limits import DECODED_DEPTH_MAX
from logmq.payloads.avro import parse_avro
from logmq.payloads.budget import DecodingBudget, UndecodablePayload

ID = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
TREE = {
    "type": "record", "name": "Node", "namespace": "shop",
    "fields": [{"name": "children", "type": {"type": "array", "items": "Node"}}],
}  # fmt: skip


def written(schema: Any, value: Any) -> bytes:
    output = io.BytesIO()
    fastavro.schemaless_writer(output, fastavro.parse_schema(json.loads(json.dumps(schema))), value)
    return output.getvalue()


def read(schema: Any, data: bytes, *referenced: Any) -> Any:
    return parse_avro(json.dumps(schema), [json.dumps(each) for each in referenced]).decode(data, DecodingBudget())


def logical(kind: str, logical_type: str, /, **more: Any) -> dict[str, Any]:
    return {"type": kind, "logicalType": logical_type, **more}


@pytest.mark.parametrize(
    ("schema", "value", "shown"),
    [
        ("null", None, None),
        ("boolean", True, True),
        ("int", -2_147_483_648, -2_147_483_648),
        ("long", 2**53 - 1, 2**53 - 1),
        ("long", 2**53, "9007199254740992"),
        ("long", -(2**63), "-9223372036854775808"),
        ("float", 0.5, 0.5),
        ("double", float("nan"), "NaN"),
        ("double", float("-inf"), "-Infinity"),
        ("string", "García", "García"),
        ("bytes", b"\xff", {"base64": b"\xff"}),
        (["null", "string"], "a", "a"),
        ({"type": "array", "items": "long"}, [1, 2], [1, 2]),
        ({"type": "map", "values": ["null", "int"]}, {"a": 1, "b": None}, {"a": 1, "b": None}),
        ({"type": "enum", "name": "E", "symbols": ["NEW", "PAID"]}, "PAID", "PAID"),
        ({"type": "fixed", "name": "F", "size": 2}, b"ab", {"base64": b"ab"}),
        (TREE, {"children": [{"children": []}]}, {"children": [{"children": []}]}),
        (logical("bytes", "decimal", precision=6, scale=2), Decimal("-0.05"), "-0.05"),
        (logical("fixed", "decimal", name="D", size=4, precision=6, scale=0), Decimal(12), "12"),
        (logical("int", "date"), date(2026, 1, 31), "2026-01-31"),
        (logical("int", "time-millis"), time(12, 0, 0, 250_000), "12:00:00.250000"),
        (logical("long", "timestamp-millis"), datetime(2026, 1, 31, 12, tzinfo=UTC), "2026-01-31T12:00:00Z"),
        (logical("long", "timestamp-micros"), datetime(1969, 12, 31, 23, 59, 59, 7, UTC),
         "1969-12-31T23:59:59.000007Z"),
        (logical("long", "local-timestamp-millis"), datetime(2026, 1, 31, 12), "2026-01-31T12:00:00"),
        (logical("long", "timestamp-millis"), 2**60, str(2**60)),
        (logical("string", "uuid"), ID, str(ID)),
        (logical("fixed", "duration", name="D", size=12), b"\1\0\0\0\2\0\0\0\3\0\0\0",
         {"months": 1, "days": 2, "milliseconds": 3}),
        (logical("int", "nobody-knows"), 5, 5),
    ],
)  # fmt: skip
def test_decodes_every_avro_type(schema: Any, value: Any, shown: Any) -> None:
    """The result is readable, and fits into JSON and JavaScript's numbers."""
    assert read(schema, written(schema, value)) == shown


def test_decodes_a_uuid_stored_as_sixteen_bytes() -> None:
    """Avro 1.12 allows this as well as a string."""
    assert read(logical("fixed", "uuid", name="U", size=16), ID.bytes) == str(ID)


def test_types_can_come_from_referenced_schemas() -> None:
    """Their names may be written with or without the namespace."""
    customer = {"type": "record", "name": "Customer", "namespace": "shop", "fields": [{"name": "id", "type": "int"}]}
    order = {
        "type": "record", "name": "shop.Order",
        "fields": [{"name": "by", "type": "Customer"}, {"name": "to", "type": "shop.Customer"}],
    }  # fmt: skip
    assert read(order, b"\x02\x04", customer) == {"by": {"id": 1}, "to": {"id": 2}}
    with pytest.raises(UndecodablePayload, match=r'names a type "shop.Customer", which it does not define'):
        read(order, b"\x02\x04")


@pytest.mark.parametrize(
    ("schema", "data", "reason"),
    [
        ("string", b"\x08ab", "ends too early"),
        ("string", b"\x02ab", "1 bytes are left over"),
        ("string", b"\x02\xff", "not UTF-8"),
        ("long", b"\xff" * 11, "has no end"),
        ("boolean", b"\x02", "a boolean in it is 2"),
        (["null", "int"], b"\x04", "alternative 2 of 2"),
        ({"type": "array", "items": "null"}, b"\x80\x80\x80\x80\x02", "larger than"),
        ({"type": "fixed", "name": "F", "size": 2**40}, b"", "larger than"),
        (TREE, b"\x02" * 1_000_000, f"more than {DECODED_DEPTH_MAX} levels deep"),
        ({"type": "record", "name": "R", "fields": [{"name": "r", "type": "R"}]}, b"", "levels deep"),
    ],
)
def test_mismatched_or_malicious_data_is_refused(schema: Any, data: bytes, reason: str) -> None:
    """The error gives the reason, and comes before memory or the stack runs out."""
    with pytest.raises(UndecodablePayload, match=reason):
        read(schema, data)


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        ({"type": "record", "name": "R"}, '"fields"'),
        ({"type": "array"}, '"items"'),
        ({"type": "object", "properties": {}}, "it is a JSON Schema"),
        ({"type": "varchar"}, 'names a type "varchar"'),
        ({"type": "enum", "name": "E", "symbols": "A"}, "not a list"),
        ({"type": "fixed", "name": "F", "size": "2"}, "not a number"),
        ({"type": "record", "name": "R", "fields": ["a"]}, "where a field has to be"),
        (5, "where a type has to be"),
    ],
)
def test_an_invalid_schema_is_refused(schema: Any, reason: str) -> None:
    """The message names the part at fault."""
    with pytest.raises(UndecodablePayload, match=reason):
        parse_avro(json.dumps(schema))


@given(data=st.binary(max_size=200), number=st.integers(0, 3))
def test_arbitrary_bytes_are_decoded_or_refused(data: bytes, number: int) -> None:
    schema = (
        TREE,
        {"type": "map", "values": ["null", "string", "double", "bytes"]},
        {"type": "array", "items": logical("bytes", "decimal", precision=6, scale=2)},
        {"type": "array", "items": [logical("long", "timestamp-nanos"), logical("int", "date")]},
    )[number]
    with contextlib.suppress(UndecodablePayload):
        json.dumps(read(schema, data), default=bytes.hex)


WORDS = st.sampled_from(
    [
        "record",
        "array",
        "map",
        "enum",
        "fixed",
        "long",
        "bytes",
        "string",
        "decimal",
        "date",
        "duration",
        "A",
        "a.A",
        "",
    ]
)
NAMES = st.sampled_from(
    ["type", "name", "namespace", "fields", "items", "values", "symbols", "size", "logicalType", "scale"]
)
SCHEMAS = st.recursive(
    st.none() | st.booleans() | st.integers(-1, 20) | WORDS,
    lambda below: st.lists(below, max_size=3) | st.dictionaries(NAMES, below, max_size=5),
    max_leaves=15,
)


@given(schema=SCHEMAS, data=st.binary(max_size=30))
def test_an_arbitrary_schema_is_usable_or_refused(schema: Any, data: bytes) -> None:
    with contextlib.suppress(UndecodablePayload):
        json.dumps(read(schema, data), default=bytes.hex)


def test_decodes_a_value_at_the_depth_limit() -> None:
    depth = DECODED_DEPTH_MAX // 2 - 1  # each node is a record and a list
    found = read(TREE, b"\x02" * depth + b"\0" * (depth + 1))
    for _ in range(depth):
        (found,) = found["children"]
    assert found == {"children": []}
