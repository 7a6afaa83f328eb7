"""JSON schemas: their texts, their references, what is refused, and which changes are compatible."""

import copy
import json
import random
import socket
from pathlib import Path
from typing import Any

import jsonschema_rs
import pytest
from tests.unit.schemas.verdicts import broken_rules, forms, source

from logmq.schemas import InvalidSchema, Source, operations

DRAFT_4 = {"$schema": "http://json-schema.org/draft-04/schema#"}
DRAFT_2020 = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
STRING, INTEGER, NUMBER, NULL = ({"type": name} for name in ("string", "integer", "number", "null"))


def schema(value: Any, references: dict[str, Any] | None = None) -> Source:
    return source("JSON", value, references)


def opened(**properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties}


def closed(**properties: Any) -> dict[str, Any]:
    return opened(**properties) | {"additionalProperties": False}


def test_canonical_text_keeps_the_order_and_normalized_text_sorts() -> None:
    found = forms(schema('\ufeff{ "type": "number",\r\n "default": {"é": 0.10, "a": [2, 1]} }'))
    assert found.canonical == '{"type":"number","default":{"é":0.10,"a":[2,1]}}'
    assert found.normalized == '{"default":{"a":[2,1],"é":0.10},"type":"number"}'


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("{", "not valid JSON"),
        ('{"const": NaN}', "NaN must be in quotes"),
        ('{"const": "\\ud800"}', "not valid JSON"),
        ("[" * 201 + "]" * 201, "nested too deeply"),
        ("[" * 100_000, "nested too deeply"),
        ([], "invalid at #:"),
        (opened(a={"type": "text"}), "invalid at #/properties/a/type"),
        ({"$ref": "#/other/a", "other": {"a": {"minimum": "1"}}}, "invalid at #/minimum"),
        ({"$ref": "#/definitions/a"}, "'#/definitions/a' points to nothing"),
        ({"$ref": "#"}, "circular"),
        ({"anyOf": [STRING, {"allOf": [{"$ref": "#"}]}]}, "circular"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_invalid_schemas_are_refused_with_the_reason(value: Any, reason: str) -> None:
    with pytest.raises(InvalidSchema, match=reason):
        forms(schema(value))


def test_no_file_and_no_connection_is_opened(tmp_path: Path) -> None:
    """Neither for a `$ref` nor for a `$schema`."""
    (tmp_path / "a.json").write_text("{}")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        for uri in ((tmp_path / "a.json").as_uri(), f"http://127.0.0.1:{server.getsockname()[1]}/a.json"):
            with pytest.raises(InvalidSchema, match="points to nothing"):
                forms(schema({"$ref": uri}))
            assert uri in forms(schema({"$schema": uri})).canonical
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.mark.parametrize(
    ("main", "name", "extra"),
    [
        ({"$ref": "b.json#/definitions/a~1b"}, "b.json", {}),
        ({"$ref": "./b.json#here"}, "b.json", {}),
        ({"$id": "http://shop.example/a.json", "allOf": [{"$ref": "b.json#here"}]}, "http://shop.example/b.json", {}),
        ({"$id": "http://shop.example/a.json", "allOf": [{"$ref": "/b.json#here"}]}, "b.json", {}),
        ({"$ref": "urn:shop:b#here"}, "b", {"$id": "urn:shop:b"}),
    ],
)
def test_references_are_found_by_name_or_id(main: Any, name: str, extra: dict[str, Any]) -> None:
    referring = schema(main, {name: extra | {"definitions": {"a/b": {"$id": "#here", "type": "integer"}}}})
    assert broken_rules(referring, schema(INTEGER)) == []
    assert broken_rules(referring, schema(STRING)) == ["TYPE_CHANGED at $"]


def tree(value: Any) -> dict[str, Any]:
    return closed(children={"type": "array", "items": {"$ref": "#"}}, value=value)


@pytest.mark.parametrize(
    ("narrow", "wide", "expected"),
    [
        (INTEGER, NUMBER, "TYPE_NARROWED at $"),
        (STRING, {"oneOf": [NULL, STRING]}, "TYPE_CHANGED at $"),
        ({"anyOf": [NULL, STRING]}, {"type": ["null", "string", "array"]}, "SUM_TYPE_NARROWED at $"),
        ({"enum": ["a"]}, {"enum": ["a", 1]}, "ENUM_ARRAY_NARROWED at $"),
        ({"const": "ab"}, STRING | {"maxLength": 2, "pattern": "^a"}, "ENUM_ADDED at $"),
        (STRING | {"maxLength": 1}, STRING | {"maxLength": 2}, "MAX_LENGTH_DECREASED at $"),
        (STRING | {"pattern": "a"}, STRING, "PATTERN_ADDED at $"),
        ({"exclusiveMinimum": 0}, {"minimum": 0}, "MINIMUM_INCREASED at $"),
        (DRAFT_4 | {"maximum": 1, "exclusiveMaximum": True}, {"maximum": 1}, "MAXIMUM_DECREASED at $"),
        ({"multipleOf": 0.3}, {"multipleOf": 0.1}, "MULTIPLE_OF_CHANGED at $"),
        ({"uniqueItems": True}, {"type": "array"}, "UNIQUE_ITEMS_ADDED at $"),
        ({"items": [STRING]}, {"type": "array"}, "ITEM_ADDED_TO_OPEN_CONTENT_MODEL at $[0]"),
        (
            {"items": [STRING], "additionalItems": False},
            DRAFT_2020 | {"prefixItems": [STRING, NULL], "items": False},
            "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL at $[1]",
        ),
        (closed(), closed(a=STRING), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL at $.a"),
        (opened(a=STRING), opened(), "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL at $.a"),
        (closed(), opened(), "ADDITIONAL_PROPERTIES_REMOVED at $"),
        (DRAFT_2020 | {"unevaluatedProperties": False}, opened(), "ADDITIONAL_PROPERTIES_REMOVED at $"),
        (closed(a=NULL) | {"required": ["a"]}, closed(a=NULL), "REQUIRED_ATTRIBUTE_ADDED at $.a"),
        (closed(ab=INTEGER), closed() | {"patternProperties": {"^a": NUMBER}}, "TYPE_NARROWED at $.ab"),
        ({"dependencies": {"a": ["b"]}}, opened(), "DEPENDENCY_ARRAY_EXTENDED at $.a"),
        ({"propertyNames": {"maxLength": 1}}, opened(), "PROPERTY_NAMES_NARROWED at $"),
        (closed(a=NULL), {"propertyNames": {"maxLength": 1}}, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL at $.a"),
        ({"not": NUMBER}, {"not": INTEGER}, "NOT_TYPE_EXTENDED at $"),
        (tree(INTEGER), tree(NUMBER), "TYPE_NARROWED at $.value"),
        (
            closed(a={"oneOf": [NULL, {"items": INTEGER, "type": "array"}]}),
            closed(a={"oneOf": [NULL, {"items": NUMBER, "type": "array"}]}),
            "TYPE_NARROWED at $.a[]",
        ),
        ({"minLength": 1, "anyOf": [STRING]}, {"minLength": 0, "anyOf": [STRING]}, "MIN_LENGTH_INCREASED at $"),
        ({"if": {"minimum": 1}, "then": {"multipleOf": 2}}, {}, "UNDECIDABLE at $"),
    ],
)
def test_a_schema_may_be_widened_but_not_narrowed(narrow: Any, wide: Any, expected: str) -> None:
    assert broken_rules(schema(narrow), schema(wide)) == []
    assert broken_rules(schema(wide), schema(narrow))[0] == expected


def test_a_required_property_may_be_added_with_a_default() -> None:
    assert broken_rules(schema(closed()), schema(closed(a=STRING | {"default": ""}) | {"required": ["a"]})) == []


def test_what_cannot_be_decided_is_refused_only_if_it_changes() -> None:
    def conditional(limit: int, **properties: Any) -> Source:
        return schema(closed(n={"if": {"minimum": limit}, "then": INTEGER}, **properties))

    assert broken_rules(conditional(1), conditional(1, added=STRING)) == []
    (message,) = operations.problems(conditional(2), conditional(1), "BACKWARD", "version 1")
    assert message.startswith('UNDECIDABLE at $.n: it cannot be decided whether the reader\'s "if" accepts')


SCALARS = [None, True, 0, 1, 2, 3, 1.5, "", "a", "ab", "b"]
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]
NUMERIC = ["minimum", "exclusiveMaximum", "minLength", "maxItems", "minProperties", "minContains", "maxContains"]
NESTING = ["items", "contains", "additionalProperties", "propertyNames", "not", "if", "then", "unevaluatedProperties"]


def random_value(chance: random.Random, depth: int) -> Any:
    if depth == 0 or chance.random() < 0.3:
        return chance.choice(SCALARS)
    members = {name: random_value(chance, depth - 1) for name in chance.sample(["a", "b", "ab"], chance.randint(0, 3))}
    return chance.choice([members, list(members.values())])


def random_keyword(chance: random.Random, depth: int, schemas: list[Any]) -> dict[str, Any]:
    def inner() -> Any:
        return random_schema(chance, depth - 1, schemas)

    return chance.choice(
        [
            lambda: {"type": chance.sample(TYPES, 3)},
            lambda: {"enum": [random_value(chance, 1) for _ in range(3)]},
            lambda: {"required": chance.sample("ab", 1)},
            lambda: {"multipleOf": chance.choice([0.5, 1, 2])},
            lambda: {chance.choice(NUMERIC): chance.randint(0, 2)},
            lambda: {chance.choice(NESTING): inner()},
            lambda: {chance.choice(["prefixItems", "allOf", "anyOf"]): [inner(), inner()]},
            lambda: {chance.choice(["properties", "patternProperties"]): {chance.choice("ab"): inner()}},
            lambda: {"properties": {"b": {"$ref": "#"}}},
        ]
    )()


def random_schema(chance: random.Random, depth: int, schemas: list[Any]) -> Any:
    """Also adds each object that is a schema to `schemas`."""
    if depth < 0:
        return chance.choice([True, False, STRING, NUMBER])
    schemas.append(found := {"type": chance.choice([TYPES, "object", "array", "number"])})
    for _ in range(chance.randint(0, 3)):
        found |= random_keyword(chance, depth, schemas)
    return found


@pytest.mark.parametrize("count", [500, pytest.param(20_000, marks=pytest.mark.long)])
def test_an_accepted_change_refuses_no_value_of_the_writer(count: int) -> None:
    """A validator judges random changes of random schemas on random values."""
    chance = random.Random(1)
    values = SCALARS + [random_value(chance, 2) for _ in range(200)]
    accepted_count = 0
    for _ in range(count):
        schemas: list[Any] = []
        changed = random_schema(chance, 2, schemas)
        changed |= DRAFT_2020
        original = copy.deepcopy(changed)
        chance.choice(schemas).update(random_keyword(chance, 1, []))
        for old, new in ((original, changed), (changed, original)):
            if not broken_rules(schema(old), schema(new)):
                accepted_count += 1
                writer, reader = jsonschema_rs.validator_for(old), jsonschema_rs.validator_for(new)
                refused = [value for value in values if writer.is_valid(value) and not reader.is_valid(value)]
                assert not refused, json.dumps([old, new])
    assert count < accepted_count < 2 * count


@pytest.mark.parametrize("draft", [{}, {"$schema": "https://json-schema.org/draft/2019-09/schema"}, DRAFT_2020])
@pytest.mark.parametrize("annotation", [{"examples": "x"}, {"$id": "#/properties/a"}])
def test_malformed_annotations_are_accepted(draft: dict[str, str], annotation: dict[str, str]) -> None:
    forms(schema(draft | opened(a=annotation, b={"items": opened(c=annotation)})))
    with pytest.raises(InvalidSchema):
        forms(schema(draft | {"items": annotation | {"minimum": "1"}}))


@pytest.mark.parametrize(
    "rest",
    [
        opened(b={"$ref": "#/$defs/b"}),
        opened(b={"$ref": "#/$defs/b"}) | {"unevaluatedProperties": False},
        {"then": opened(b={"$ref": "#/$defs/b"})},
        {"else": opened(b={"$ref": "#/$defs/b"})},
    ],
)
def test_an_enum_may_grow_beside_an_unchanged_condition(rest: dict[str, Any]) -> None:
    def with_values(*values: int, condition: str = "a") -> Source:
        conditional = {"type": "object", "if": {"required": [condition]}, "then": {"required": ["b"]}}
        return schema(DRAFT_2020 | conditional | rest | {"$defs": {"b": {"enum": values}}})

    assert broken_rules(with_values(1), with_values(1, 2)) == []
    assert broken_rules(with_values(1, 2), with_values(1)) == ["ENUM_ARRAY_NARROWED at $.b"]
    assert "UNDECIDABLE at $" in broken_rules(with_values(1), with_values(1, condition="c"))


def test_a_property_may_not_become_unevaluated() -> None:
    rest = DRAFT_2020 | {"if": {"required": ["a"]}, "unevaluatedProperties": False}
    assert broken_rules(schema(rest | opened(a=STRING)), schema(rest | opened())) == ["UNDECIDABLE at $"]
