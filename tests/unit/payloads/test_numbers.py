"""Numbers of Avro and Protobuf are shown with the digits that they have: no more, and no fewer."""

import struct

import pytest
from google.protobuf import descriptor_pb2, wrappers_pb2
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.payloads.shop import descriptor_file
from tests.unit.payloads.test_avro import read, written

from logmq.payloads import plain
from logmq.payloads.budget import DecodingBudget, shown_single
from logmq.payloads.protobuf import parse_descriptor

ODD = 2**53 + 1


def through_protobuf(wrapper, value):
    """The value as the field of a user's message type, which is a copy of one of Protobuf's wrappers."""
    file = descriptor_pb2.FileDescriptorProto.FromString(wrappers_pb2.DESCRIPTOR.serialized_pb)
    file.name, file.package = "numbers.proto", "numbers"
    schema = parse_descriptor(descriptor_file(file), f"numbers.{wrapper.__name__}")
    return schema.decode(wrapper(value=value).SerializeToString(), DecodingBudget())["value"]


@pytest.mark.parametrize("number", [0.1, -19.99, 16777216.0, 0.33333334, 3.4028235e38, 1e-45])
def test_a_float_is_the_shortest_number_with_its_bytes(number: float) -> None:
    assert read("float", written("float", number)) == number
    assert through_protobuf(wrappers_pb2.FloatValue, number) == number
    assert plain.float_number(struct.pack(">f", number), DecodingBudget()) == number


@given(st.floats(width=32, allow_nan=False, allow_infinity=False))
def test_a_shown_float_has_the_stored_bytes(number: float) -> None:
    assert struct.pack("f", shown_single(number)) == struct.pack("f", number)


def test_a_double_keeps_all_digits() -> None:
    number = 0.10000000149011612
    assert read("double", written("double", number)) == number
    assert through_protobuf(wrappers_pb2.DoubleValue, number) == number


@pytest.mark.parametrize("number", [ODD, -ODD, 2**63 - 1, -(2**63)])
def test_an_integer_that_javascript_would_round_is_text(number: int) -> None:
    for schema in ("long", {"type": "long"}, "int"):
        assert read(schema, written("long", number)) == str(number)
    assert through_protobuf(wrappers_pb2.Int64Value, number) == str(number)
    assert through_protobuf(wrappers_pb2.UInt64Value, abs(number)) == str(abs(number))
