"""Decoding Protobuf with descriptors from a registry or from protoc."""

from typing import Any

import pytest
from google.protobuf import any_pb2, descriptor_pb2, timestamp_pb2
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.payloads.shop import SHOP, descriptor_file, in_registry, message

from logmq.payloads.budget import DecodingBudget, UndecodablePayload
from logmq.payloads.protobuf import parse_descriptor, parse_registered

DESCRIPTOR = descriptor_file(SHOP)
ORDER = parse_descriptor(DESCRIPTOR, "shop.Order")


def read(**fields: Any) -> Any:
    return ORDER.decode(message("shop.Order", **fields), DecodingBudget())


def test_decodes_every_kind_of_field() -> None:
    """Fields have the names of the schema; numbers, enums, times and bytes are shown as in other encodings."""
    assert read(
        id=2**60, lines=[{"sku": "x", "count": 3}], state=1, at=timestamp_pb2.Timestamp(seconds=5), prices={"a": 0.5},
        raw=b"\xff", note="",
    ) == {
        "id": str(2**60), "lines": [{"sku": "x", "count": 3}], "state": "PAID", "at": "1970-01-01T00:00:05Z",
        "prices": {"a": 0.5}, "raw": {"base64": b"\xff"}, "note": "",
    }  # fmt: skip


def test_unset_fields_are_zero_or_left_out() -> None:
    """They are left out only if the schema can tell unset from zero."""
    assert read(id=1) == {"id": 1, "lines": [], "state": "NEW", "prices": {}, "raw": {"base64": b""}}


def test_values_that_the_schema_does_not_know() -> None:
    """An unknown number of an enum stays a number, and an Any of an unknown type its bytes."""
    found = read(state=7, any=any_pb2.Any(type_url="x/y.Z", value=b"\1"))
    assert found["state"] == 7
    assert found["any"] == {"type_url": "x/y.Z", "value": {"base64": b"\1"}}


@pytest.mark.parametrize(
    ("indexes", "name", "shown"),
    [
        (b"\x00", "shop.Other", {}),
        (b"\x02\x02", "shop.Order", {"id": 5, "lines": [], "state": "NEW", "prices": {}, "raw": {"base64": b""}}),
        (b"\x04\x02\x00", "shop.Order.Line", {"sku": "x", "count": 0}),
    ],
)
def test_message_indexes_select_the_message_type(indexes: bytes, name: str, shown: Any) -> None:
    """They lead through nested types. A single zero means the first type."""
    fields = {"shop.Other": {}, "shop.Order": {"id": 5}, "shop.Order.Line": {"sku": "x"}}[name]
    schema, data = parse_registered(in_registry(SHOP), []), indexes + message(name, **fields)
    assert (schema.decode(data, DecodingBudget()), schema.type_of(data)) == (shown, name)


def test_imports_are_resolved() -> None:
    """Imported files come from the registry; those of Google and Confluent are known without it."""
    other = descriptor_pb2.FileDescriptorProto(
        name="default", package="a", message_type=[descriptor_pb2.DescriptorProto(name="A")]
    )
    field = descriptor_pb2.FieldDescriptorProto(name="a", number=1, type=11, label=1, type_name=".a.A")
    file = descriptor_pb2.FileDescriptorProto(
        dependency=["a/a.proto", "google/type/date.proto", "confluent/meta.proto", "confluent/type/decimal.proto"],
        message_type=[descriptor_pb2.DescriptorProto(name="B", field=[field])],
    )
    schema = parse_registered(in_registry(file), [("a/a.proto", in_registry(other))])
    assert schema.decode(b"\x00\x0a\x00", DecodingBudget()) == {"a": {}}
    with pytest.raises(UndecodablePayload, match=r"imports a/a\.proto, which is not there"):
        parse_registered(in_registry(file), [])


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\xff", "not a message of the type shop.Order"),
        (b"\x78\x01", "no field of the type shop.Order"),
    ],
)
def test_data_of_another_type_is_refused(data: bytes, reason: str) -> None:
    """So is data that is not Protobuf at all."""
    with pytest.raises(UndecodablePayload, match=reason):
        ORDER.decode(data, DecodingBudget())


@pytest.mark.parametrize(
    ("data", "reason"), [(b"\x02\x0a", "no such message type"), (b"\x04\x02", "cut off"), (b"", "cut off")]
)
def test_invalid_message_indexes_are_refused(data: bytes, reason: str) -> None:
    with pytest.raises(UndecodablePayload, match=reason):
        parse_registered(in_registry(SHOP), []).decode(data, DecodingBudget())


def test_an_unusable_descriptor_is_refused_with_advice() -> None:
    """The message says what to do: the file has to be compiled, or another type named."""
    with pytest.raises(UndecodablePayload, match="--descriptor_set_out"):
        parse_descriptor(b'syntax = "proto3";', "shop.Order")
    with pytest.raises(UndecodablePayload, match=r"no message type Order, only shop\.Other, shop\.Order"):
        parse_descriptor(DESCRIPTOR, "Order")
    with pytest.raises(UndecodablePayload, match="only as text"):
        parse_registered('syntax = "proto3";', [])


@given(data=st.binary(max_size=200))
def test_arbitrary_bytes_are_decoded_or_refused(data: bytes) -> None:
    try:
        ORDER.decode(data, DecodingBudget())
    except UndecodablePayload as error:
        assert "shop.Order" in str(error)
