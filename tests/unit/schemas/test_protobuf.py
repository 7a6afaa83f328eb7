"""Protobuf schemas: their texts and descriptors, what is refused, and which changes are compatible."""

import base64
from importlib import import_module
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from tests.unit.schemas.proto_files import PROTO2, WRITTEN
from tests.unit.schemas.verdicts import broken_rules, forms, source

from logmq.payloads.budget import DecodingBudget
from logmq.payloads.protobuf import parse_registered
from logmq.schemas import InvalidSchema, SchemaTooLarge, Source, operations

CANONICAL = r"""syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";

option java_package = "com.shop.v1";

message Order {
  reserved 9 to max, 7;

  repeated Line lines = 3 [
    deprecated = true,
    (confluent.field_meta).tags = [
      "PII",
      "a\"A"
    ]
  ];
  map<string, State> states = 2;
  optional google.protobuf.Timestamp at = 1;

  oneof payer {
    string user = 5;
    int64 firm = 4;
  }

  message Line {
    string sku = 1;
  }
}
enum State {
  NEW = 0;
  PAID = 2;
  SENT = 1;
}

service Shop {
  rpc Watch (Order) returns (stream Order);
}
"""
EDITION = 'edition = "2023"; message A { int32 a = 1 [features.field_presence = IMPLICIT]; }'


def proto(body: str, **references: str) -> Source:
    def whole(text: str) -> str:
        return text if text.startswith("syntax") else f'syntax = "proto3"; {text}'

    return source("PROTOBUF", whole(body), {f"{name}.proto": whole(text) for name, text in references.items()})


def serialized(schema: Source) -> str:
    return operations.serialized(schema)[0]


def test_canonical_text_has_confluents_layout() -> None:
    for text in (WRITTEN, "\ufeff" + WRITTEN.replace("\n", "\r\n"), CANONICAL):
        assert forms(source("PROTOBUF", text)).canonical == CANONICAL


def test_normalized_text_is_sorted_and_has_full_names() -> None:
    schema = proto(
        "package p; message A { reserved 9, 3 to 3; B b = 2; int32 a = 1 [(x).b = 1.0, (x).a = 010]; message B {} }"
    )
    assert " ".join(forms(schema).normalized.split()) == (
        'syntax = "proto3"; package p; message A { reserved 3; reserved 9; '
        "int32 a = 1 [(x) = { a: 8, b: 1 }]; .p.A.B b = 2; message B {} }"
    )


@pytest.mark.parametrize("text", [WRITTEN, PROTO2, EDITION], ids=["proto3", "proto2", "edition"])
def test_text_and_descriptor_are_the_same_schema_when_normalized(text: str) -> None:
    """A serializer that sends a descriptor finds the schema that was registered as text."""
    schema = source("PROTOBUF", text)
    descriptor = source("PROTOBUF", serialized(schema))
    assert forms(descriptor).normalized == forms(schema).normalized
    assert serialized(source("PROTOBUF", forms(descriptor).canonical)) == descriptor.text


@pytest.mark.parametrize("module", ["protobuf.struct", "protobuf.api", "type.datetime", "rpc.error_details"])
def test_descriptors_from_protoc_survive_being_stored_as_text(module: str) -> None:
    def essentials(data: bytes) -> FileDescriptorProto:
        file = FileDescriptorProto.FromString(data)
        file.name = ""
        for message in file.message_type:
            message.field.sort(key=lambda field: field.number)
        return file

    original = import_module(f"google.{module}_pb2").DESCRIPTOR.serialized_pb
    stored = forms(source("PROTOBUF", base64.b64encode(original).decode())).canonical
    assert essentials(base64.b64decode(serialized(source("PROTOBUF", stored)))) == essentials(original)


def test_the_descriptor_of_a_text_decodes_records() -> None:
    """A nested type has the position that it was declared in, whatever maps precede it."""
    schema = proto(
        'import "b.proto"; message A { map<string, B> m = 1; message N { B b = 1; } }', b="message B { sint32 n = 1; }"
    )
    file = parse_registered(serialized(schema), [("b.proto", serialized(proto("message B { sint32 n = 1; }")))])
    assert file.decode(bytes([4, 0, 0, 0x0A, 2, 0x08, 3]), DecodingBudget()) == {"b": {"n": -2}}


@pytest.mark.parametrize("package", ["my-db.inv.t", "db.2024.t", "1db.t"])
def test_the_names_of_connects_converter_are_accepted_and_decoded(package: str) -> None:
    schema = proto(f"package {package}; message V {{ int32 address1 = 1; int32 address_1 = 2; V next = 3; }}")
    normalized = forms(schema).normalized
    assert forms(source("PROTOBUF", serialized(schema))).normalized == normalized

    file = parse_registered(serialized(schema), [])
    assert file.type_of(b"\0") == f"{package}.V"
    assert file.decode(bytes([0, 0x08, 1, 0x10, 2]), DecodingBudget()) == {"address1": 1, "address_1": 2}


def test_an_import_that_only_options_use_needs_no_reference() -> None:
    schema = proto('import "rules.proto"; message A { int32 n = 1 [(rules.min) = 1]; }')
    assert 'import "rules.proto"' in forms(schema).canonical
    assert parse_registered(serialized(schema), []).decode(bytes([0, 0x08, 1]), DecodingBudget()) == {"n": 1}


def test_only_public_imports_are_passed_on() -> None:
    main, inner = 'import "b.proto"; message A { C c = 1; }', "message C {}"
    assert ".C c = 1" in forms(proto(main, b='import public "c.proto";', c=inner)).normalized
    with pytest.raises(InvalidSchema, match=r"the type 'C' of 'A\.c' is not defined"):
        forms(proto(main, b='import "c.proto";', c=inner))


def test_an_import_is_never_read_from_a_file(tmp_path: Path) -> None:
    (tmp_path / "b.proto").write_text('syntax = "proto3"; message B {}')
    with pytest.raises(InvalidSchema, match="has no reference with that name"):
        forms(proto(f'import "{tmp_path}/b.proto"; message A {{ B b = 1; }}'))


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        (proto("/* two\nlines */ message A {\n  int32 a = ; }"), "syntax error in line 3, column 13"),
        (proto("message A {} /* open"), "comment that does not end"),
        (proto('syntax = "proto4";'), "must be proto2 or proto3"),
        (proto("package a; package b;"), "more than one package"),
        (proto("message A { int32 a = 1; int32 b = 1; }"), "duplicate field number"),
        (proto("message A {} message A {}"), "duplicate symbol"),
        (proto("message A { int32 a = 99999999999; }"), "out of range"),
        (proto('import "b.proto";', b='import "c.proto";', c='import "b.proto";'), "imports itself"),
        (proto("message A {" * 41 + "}" * 41), "nested too deeply"),
        (source("PROTOBUF", "bm90IGEgZGVzY3JpcHRvcg=="), "neither a .proto file nor a file descriptor"),
        (source("PROTOBUF", " // nothing "), "is empty"),
    ],
)
def test_invalid_schemas_are_refused_with_the_reason(schema: Source, reason: str) -> None:
    with pytest.raises(InvalidSchema, match=reason):
        forms(schema)


def test_a_file_with_too_many_words_is_refused_before_it_is_parsed() -> None:
    with pytest.raises(SchemaTooLarge, match="the limit is 30000"):
        forms(proto("message A {} " * 8000))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("int32 a = 1;", "string b = 2;", []),
        ("int32 a = 1;", "bool renamed = 1;", []),
        ("int32 a = 1;", "E a = 1; enum E { Z = 0; }", []),
        ("string a = 1;", "repeated bytes a = 1;", []),
        ("int32 a = 1;", "sint32 a = 1;", ["FIELD_SCALAR_KIND_CHANGED at A.a"]),
        ("float a = 1;", "double a = 1;", ["FIELD_SCALAR_KIND_CHANGED at A.a"]),
        ("bytes a = 1;", "A a = 1;", ["FIELD_KIND_CHANGED at A.a"]),
        ("map<string, A> a = 1;", "repeated A a = 1;", ["FIELD_KIND_CHANGED at A.a"]),
        ("map<string, A> a = 1;", "map<int32, A> a = 1;", ["FIELD_SCALAR_KIND_CHANGED at A.a"]),
        ("map<string, A> a = 1;", "", []),
        ("A a = 1;", "B a = 1; message B {}", ["FIELD_NAMED_TYPE_CHANGED at A.a"]),
        ("optional int32 a = 1;", "repeated int32 a = 1;", ["FIELD_NUMERIC_LABEL_CHANGED at A.a"]),
        ("message B {}", "", ["MESSAGE_REMOVED at A.B"]),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", []),
        (
            "int32 a = 1; int32 b = 2;",
            "oneof o { int32 a = 1; int32 b = 2; }",
            ["MULTIPLE_FIELDS_MOVED_TO_ONEOF at A.o"],
        ),
        (
            "int32 a = 1; oneof o { int32 b = 2; }",
            "oneof o { int32 a = 1; int32 b = 2; }",
            ["FIELD_MOVED_TO_EXISTING_ONEOF at A.o"],
        ),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof p { int32 a = 1; }", ["ONEOF_FIELD_REMOVED at A.b"]),
        ("oneof o { int32 a = 1; int32 b = 2; }", "", []),
    ],
)
def test_compatibility_of_fields(old: str, new: str, expected: list[str]) -> None:
    assert broken_rules(proto(f"message A {{ {old} }}"), proto(f"message A {{ {new} }}")) == expected


def test_required_fields_and_the_package_must_stay() -> None:
    empty, required = (
        proto('syntax = "proto2"; message A {}'),
        proto('syntax = "proto2"; message A { required A a = 1; }'),
    )
    assert broken_rules(empty, required) == ["REQUIRED_FIELD_ADDED at A.a"]
    assert broken_rules(required, empty) == ["REQUIRED_FIELD_REMOVED at A.a"]
    assert broken_rules(proto("package a;"), proto("package b;")) == ["PACKAGE_CHANGED"]


def test_changes_in_imported_messages_count_if_they_are_used() -> None:
    main = 'import "b.proto"; message A { B b = 1; }'
    old = proto(main, b="message B { int32 n = 1; } message Unused { int32 n = 1; }")
    assert broken_rules(old, proto(main, b="message B { int64 n = 1; }")) == []
    assert broken_rules(old, proto(main, b="message B { string n = 1; }")) == ["FIELD_SCALAR_KIND_CHANGED at B.n"]
