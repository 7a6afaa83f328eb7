"""Avro schemas: their texts, what is refused, and which changes are compatible."""

import json
from typing import Any

import pytest
from tests.unit.schemas.verdicts import broken_rules, forms, source

from logmq.schemas import InvalidSchema, Source, operations


def avro(schema: Any, references: dict[str, Any] | None = None) -> Source:
    return source("AVRO", json.dumps(schema), references)


def record(*fields: dict[str, Any], name: str = "R", **attributes: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields), **attributes}


def field(name: str, kind: Any, **attributes: Any) -> dict[str, Any]:
    return {"name": name, "type": kind, **attributes}


def enum(*symbols: str, **attributes: Any) -> dict[str, Any]:
    return {"type": "enum", "name": "E", "symbols": list(symbols), **attributes}


def test_canonical_text_is_that_of_the_java_library() -> None:
    """Attributes get a fixed order, names their shortest form, and comments and redundant attributes are dropped."""
    text = """\ufeff{ // an order
      "z": 1.50, "b": "http://x", "aliases": ["shop.Old", "other.Old"], "name": "shop.Order", "type": "record",
      "fields": [ /* two */
        {"default": 1, "order": "ascending", "type": {"type": "int"}, "name": "größe", "doc": "d"},
        {"name": "e", "type": {"symbols": ["A"], "namespace": "shop", "name": "E", "type": "enum"}},
        {"name": "next", "type": ["null", "shop.Order"], "order": "ignore"}]}"""
    start = (
        '{"type":"record","name":"Order","namespace":"shop","fields":['
        '{"name":"größe","type":"int","doc":"d","default":1},'
        '{"name":"e","type":{"type":"enum","name":"E","symbols":["A"]}},'
        '{"name":"next","type":["null","Order"],"order":"ignore"}],'
    )
    found = forms(source("AVRO", text))
    assert found.canonical == start + '"z":1.50,"b":"http://x","aliases":["Old","other.Old"]}'
    assert found.normalized == start + '"b":"http://x","z":1.50,"aliases":["Old","other.Old"]}'


def test_referenced_types_stay_names() -> None:
    """References may come in any order, and their types are not copied into the text."""
    references = {"a": record(field("e", "E"), name="x.A"), "e": enum("A", namespace="x")}
    text = forms(avro(record(field("a", "x.A")), references)).canonical
    assert text == '{"type":"record","name":"R","fields":[{"name":"a","type":"x.A"}]}'
    assert forms(avro(["x.A", "x.E"], references)).canonical == '["x.A","x.E"]'


def test_namespaces_may_have_hyphens() -> None:
    """Change data capture tools make them from the names of servers."""
    assert "db-1.public" in forms(avro(record(field("e", enum("A")), namespace="db-1.public"))).canonical


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        (5, "expected a type, but found '5'"),
        ("integer", "the type 'integer' is not defined"),
        ({"type": "object"}, "this is a JSON Schema"),
        ({"type": "array"}, 'the array has no "items"'),
        ({"type": "record", "name": "R"}, "the record 'R' has no \"fields\""),
        ({"type": "fixed", "name": "F", "size": True}, 'invalid "size"'),
        ({"type": "fixed", "name": "F", "size": -1}, "positive integer"),
        (record(name="a-b"), "invalid name"),
        (record(name="int"), "may not be named int"),
        (record(field("1a", "int")), "the field '1a' of the record 'R' has an invalid name"),
        (record(field("a", "int"), field("a", "long")), "a already in use"),
        (record(field("a", "int", order="up")), "order property up"),
        (record(field("a", "int", aliases="b")), "array of strings"),
        (record(field("a", enum("A")), field("b", enum("A"))), "'E' is defined twice"),
        (enum("A", "A"), "Duplicate symbol"),
        (enum("A", default="B"), "default 'B'"),
        (["int", {"type": "int"}], "same type twice"),
        (["int", ["long"]], "cannot contain other unions"),
    ],
)
def test_invalid_schemas_are_refused_with_the_reason(schema: Any, reason: str) -> None:
    with pytest.raises(InvalidSchema, match=reason):
        forms(avro(schema))


LIST = record(field("value", "int"), field("next", ["null", "R"]))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("int", "double", []),
        ("string", "bytes", []),
        ("long", "int", ["TYPE_MISMATCH"]),
        ("int", ["null", "long"], []),
        (["null", "int"], "int", ["TYPE_MISMATCH"]),
        (["null", "int"], ["null", "string"], ["MISSING_UNION_BRANCH"]),
        (record(field("a", "int")), record(), []),
        (record(), record(field("a", "int", default=0)), []),
        (record(), record(field("a", ["null", "int"])), ["READER_FIELD_MISSING_DEFAULT_VALUE at R.a"]),
        (record(field("a", "int")), record(field("b", "int", aliases=["a"])), []),
        (record(), record(name="S"), ["NAME_MISMATCH at S"]),
        (record(name="x.R"), record(name="x.S", aliases=["R"]), []),
        (record(name="x.R"), record(name="y.R"), []),
        (enum("A"), enum("A", "B"), []),
        (enum("A", "B"), enum("A"), ["MISSING_ENUM_SYMBOLS at E"]),
        (enum("A", "B"), enum("A", default="A"), []),
        (
            {"type": "fixed", "name": "F", "size": 1},
            {"type": "fixed", "name": "F", "size": 2},
            ["FIXED_SIZE_MISMATCH at F"],
        ),
        (LIST, record(field("value", "long"), field("next", ["null", "R"])), []),
        (LIST, record(field("value", "string"), field("next", ["null", "R"])), ["TYPE_MISMATCH at R.value"]),
        (
            record(field("lines", ["null", {"type": "array", "items": record(field("n", "long"), name="L")}])),
            record(field("lines", ["null", {"type": "array", "items": record(field("n", "int"), name="L")}])),
            ["TYPE_MISMATCH at R.lines[].n"],
        ),
    ],
)
def test_compatibility_follows_schema_resolution(old: Any, new: Any, expected: list[str]) -> None:
    assert broken_rules(avro(old), avro(new)) == expected


def test_changes_in_references_count() -> None:
    schema = record(field("e", "E"))
    old, new = avro(schema, {"E": enum("A", "B")}), avro(schema, {"E": enum("A")})
    assert operations.problems(new, old, "FULL", "version 4") == [
        "MISSING_ENUM_SYMBOLS at R.e: the reader's enum E lacks B, and has no default "
        "(reader: the new schema, writer: version 4)"
    ]


def test_references_may_define_the_same_type() -> None:
    def events(second_money: dict[str, Any]) -> Source:
        first = record(field("m", record(field("cents", "long"), name="x.Money")), name="A")
        return avro(["A", "x.B"], {"A": first, "B": record(field("m", second_money), name="x.B")})

    assert forms(events(record(field("cents", {"type": "long"}, doc="d"), name="Money"))).canonical == '["A","x.B"]'
    with pytest.raises(InvalidSchema, match="the definitions differ"):
        forms(events(record(field("cents", "int"), name="Money")))


@pytest.mark.parametrize(
    ("kind", "usable", "unusable"),
    [
        ("string", "", None),
        ("int", 1.5, True),
        ("double", "NaN", "none"),
        (["string", "null"], None, 1),
        (["null", "int"], 1, "null"),
        (enum("A", default="A"), "A", "B"),
        ({"type": "fixed", "name": "F", "size": 2}, "", 0),
        ({"type": "array", "items": "int"}, None, ["1"]),
        ({"type": "map", "values": "int"}, {"a": 1}, [1]),
        (record(field("x", "int"), field("y", "int", default=0), name="N"), {"x": 1}, {"y": 1}),
        (["R", "null"], None, {}),
    ],
)
def test_a_new_field_needs_a_default_that_java_can_read(kind: Any, usable: Any, unusable: Any) -> None:
    old = avro(record())
    broken = avro(record(field("b", kind, default=unusable)))
    assert broken_rules(old, avro(record(field("b", kind, default=usable)))) == []
    assert broken_rules(old, broken) == ["READER_FIELD_MISSING_DEFAULT_VALUE at R.b"]
    assert broken_rules(broken, broken) == []
