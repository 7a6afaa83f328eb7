"""Whatever is done to the text of a schema, it is accepted or refused as invalid, and never causes another error."""

import base64
import json
import random
import re

import pytest
from tests.unit.schemas.proto_files import PROTO2, WRITTEN
from tests.unit.schemas.verdicts import broken_rules, forms

from logmq.schemas import InvalidSchema, SchemaType, Source, operations

AVRO = {
    "type": "record", "name": "R", "namespace": "n", "doc": "d", "aliases": ["S"],
    "fields": [
        {"name": "a", "type": ["null", "R", {"type": "map", "values": "int"}], "default": None, "order": "ignore"},
        {"name": "e", "type": {"type": "enum", "name": "E", "symbols": ["A"], "default": "A"}, "aliases": ["x"]},
        {"name": "f", "type": {"type": "array", "items": {"type": "fixed", "name": "F", "size": 2}}},
    ],
}  # fmt: skip
JSON = {
    "$schema": "https://json-schema.org/draft/2019-09/schema", "$id": "a.json", "type": "object", "required": ["a"],
    "properties": {"a": {"$ref": "#/$defs/d"}, "b": {"items": [{"enum": [1, "x", {}]}], "contains": True}},
    "patternProperties": {"^c": {"multipleOf": 0.5, "minimum": 1}}, "dependencies": {"a": ["b"], "b": {"not": False}},
    "$defs": {"d": {"oneOf": [{"pattern": "x", "maxLength": 2}, {"if": {"const": None}, "then": {"$ref": "#"}}]}},
}  # fmt: skip
TOKEN = re.compile(r'"[^"]*"|[\w.]+|\S')
COUNTS = [100, pytest.param(2_000, marks=pytest.mark.long)]


def use(original: Source, text: str) -> None:
    changed = Source(original.type, text)
    try:
        found = forms(changed)
    except InvalidSchema:
        return
    assert forms(Source(original.type, found.canonical)) == found
    assert broken_rules(changed, Source(original.type, found.normalized)) == []
    operations.problems(changed, original, "FULL", "version 1")


@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("AVRO", json.dumps(AVRO)),
        ("JSON", json.dumps(JSON)),
        ("PROTOBUF", WRITTEN.partition("\n")[2]),
        ("PROTOBUF", PROTO2),
    ],
    ids=["avro", "json", "proto3", "proto2"],
)
def test_texts_with_replaced_words(kind: SchemaType, text: str, count: int) -> None:
    chance, tokens = random.Random(1), TOKEN.findall(text)
    words = [*(each for each in tokens if len(each) > 1), "[]", "{}", "[[]]", '""', "-1", "0", "1e400", "null", "true"]
    places = [index for index, each in enumerate(tokens) if each[0].isalnum() or each[0] == '"']
    for _ in range(count):
        changed = list(tokens)
        for index in chance.sample(places, chance.randint(1, 2)):
            changed[index] = chance.choice(words)
        use(Source(kind, text), " ".join(changed))


@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize("text", [WRITTEN, PROTO2], ids=["proto3", "proto2"])
@pytest.mark.slow
def test_descriptors_with_replaced_bytes(text: str, count: int) -> None:
    chance, original = random.Random(1), Source("PROTOBUF", text)
    descriptor = base64.b64decode(operations.serialized(original)[0])
    for _ in range(count):
        changed = bytearray(descriptor)
        changed[chance.randrange(len(changed))] = chance.choice([chance.randrange(20), chance.randrange(256)])
        use(original, base64.b64encode(changed).decode())
