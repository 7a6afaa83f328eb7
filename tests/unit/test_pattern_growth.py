"""Long runs of one character take no more than linear time in the code that matches a client's bytes."""

from itertools import count

from tests.support.growth import assert_time_grows_little
from tests.unit.schemas.verdicts import forms, source

from logmq.protocols.http.records.slices import ObjectSplitter
from logmq.wire.failure_causes import cause_of, chain_of


def test_backslashes_in_an_unfinished_string_of_a_record() -> None:
    def split(size: int) -> None:
        assert not list(ObjectSplitter().add(b'{"value": "' + b"\\\\" * size + b"x"))

    assert_time_grows_little(split, 2_000)


def test_empty_lines_in_the_reason_of_a_failure() -> None:
    def group(size: int) -> None:
        error = "failed" + "\n" * size + "twice"
        assert not chain_of(cause_of("mail", error), error).links

    assert_time_grows_little(group, 2_000)


def test_digits_in_an_option_of_a_protobuf_schema() -> None:
    exponents = count(100)  # so that no cache knows the schema

    def normalize(size: int) -> None:
        number = "1" * size + f"e{next(exponents)}"
        schema = source("PROTOBUF", f'syntax = "proto3"; message A {{ int32 a = 1 [(x).b = {number}]; }}')
        assert number in forms(schema).normalized

    assert_time_grows_little(normalize, 1_000)
