"""A schema is found in the spelling in which a client sends it back, and an import keeps what cannot be parsed."""

import json

import pytest
from tests.unit.protocols.http.registry.stage import Api, holding, record

from logmq.schemas.limits import SCHEMA_SIZE_MAX


def with_default(default: str, kind: str = "double") -> str:
    return f'{{"type":"record","name":"R","fields":[{{"name":"a","type":"{kind}","default":{default}}}]}}'


def proto(body: str) -> dict[str, str]:
    return {"schema": f'syntax = "proto3"; {body}', "schemaType": "PROTOBUF"}


@pytest.mark.parametrize(
    ("stored", "sent"),
    [
        ("0.00", "0.0"),
        ("9.90", "9.9"),
        ("0.0001", "1.0E-4"),
        ("1e3", "1000"),
        ('"1.5"', "1.5"),
        ("1e999", '"Infinity"'),
    ],
)
async def test_numbers_are_compared_by_value(api: Api, stored: str, sent: str) -> None:
    await api.register("s", with_default(stored))
    assert await api.register("s", with_default("7.5")) == 2
    before = await api("GET /subjects/s/versions/1")

    assert await api("POST /subjects/s", {"schema": with_default(sent)}) == before
    assert await api.register("s", with_default(sent)) == 1
    assert await api.error("POST /subjects/s", {"schema": with_default("7.51")}) == 40403


async def test_versions_that_differ_only_in_spelling_keep_their_ids(api: Api) -> None:
    texts = {1: with_default("0.00"), 2: with_default("0.0")}
    await api("PUT /mode", {"mode": "IMPORT"})
    for schema_id, text in texts.items():
        await api.register("s", text, id=schema_id)
    await api("DELETE /mode")

    for schema_id, text in texts.items():
        assert await api.register("s", text) == schema_id


async def test_a_lookup_ignores_more_than_a_registration(api: Api) -> None:
    await api.register("s", '{"type": "number", "minimum": 1.0}', schemaType="JSON")
    sent = {"schema": '{"minimum": 1, "type": "number"}', "schemaType": "JSON"}
    assert (await api("POST /subjects/s", sent))["id"] == 1
    assert await api.register("s", **sent) == 2


async def test_a_fetched_descriptor_is_found(api: Api) -> None:
    await api.register("s", **proto("message M { map<string, N> m = 1 [(custom) = 1]; message N {} }"))
    fetched = await api("GET /schemas/ids/1?format=serialized")
    assert (await api("POST /subjects/s", fetched))["id"] == 1


async def test_a_schema_with_its_messages_in_other_positions_is_not_found(api: Api) -> None:
    """Its records would be decoded as another type."""
    await api.register("s", **proto("message M { map<string, N> m = 1; message N {} }"))
    entry = "message MEntry { option map_entry = true; string key = 1; N value = 2; }"
    sent = proto(f"message M {{ repeated MEntry m = 1; {entry} message N {{}} }}")
    assert await api.error("POST /subjects/s", sent) == 40403


async def test_metadata_and_rules_are_compared_by_meaning(api: Api) -> None:
    rule = {"name": "r", "type": "CEL"}
    metadata = {"properties": {"major": 1}, "tags": {"R.a": ["b", "a"]}, "sensitive": []}
    await api.register("s", record("R"), metadata=metadata, ruleSet={"domainRules": [rule], "migrationRules": []})

    rule |= {"kind": "TRANSFORM", "mode": "WRITEREAD", "disabled": False}
    metadata = {"properties": {"major": "1"}, "tags": {"R.a": ["a", "b"]}}
    assert await api.register("s", record("R"), metadata=metadata, ruleSet={"domainRules": [rule]}) == 1
    assert await api.register("s", record("R"), ruleSet={"domainRules": [rule | {"type": "OTHER"}]}) == 2
    assert [one["id"] for one in await api("GET /schemas?ruleType=OTHER")] == [2]


async def test_the_exact_version_wins_over_a_copy_that_names_its_number(api: Api) -> None:
    await api.register("s", record("R"))
    assert await api.register("s", record("R"), version=2) == 2
    assert (await api("POST /subjects/s", {"schema": record("R")}))["id"] == 1


async def test_a_resolved_schema_has_its_references_written_out_and_is_found(api: Api) -> None:
    await api.register("A", record("A", "a"))
    await api.register("B", holding("B", "A")["schema"], references=[{"name": "A", "subject": "A", "version": "1"}])

    for path in ("/schemas/ids/2", "/subjects/B/versions/1"):
        resolved = await api(f"GET {path}/schema?format=resolved")
        assert resolved["fields"][0]["type"] == json.loads(record("A", "a"))
        fetched = await api(f"GET {path}?format=resolved")
        assert json.loads(fetched["schema"]) == resolved
        assert (await api("POST /subjects/B", fetched))["id"] == 2


@pytest.mark.parametrize(
    "body",
    [
        {"schema": record("R", "not-a-name")},
        {"schema": '{"$ref":"other.json"}', "schemaType": "JSON"},
        {"schema": "<schema/>", "schemaType": "XML"},
        proto('import "a.proto"; message M { A a = 1; }'),
        proto("enum E { A = 1; }"),
    ],
)
async def test_an_import_keeps_what_cannot_be_parsed(api: Api, body: dict[str, str]) -> None:
    assert await api.error("POST /subjects/s/versions", body) == 42201
    await api("PUT /mode", {"mode": "IMPORT"})
    assert await api.register("s", **body, id=7) == await api.register("s", **body, id=7) == 7
    await api("DELETE /mode")

    assert (await api("GET /schemas/ids/7"))["schema"] == body["schema"]
    assert (await api("POST /subjects/s?normalize=true", body))["id"] == 7
    assert await api.register("s", **body) == 7


async def test_a_version_that_cannot_be_parsed_is_followed_only_by_force(api: Api) -> None:
    text = record("R", "not-a-name")
    await api("PUT /mode", {"mode": "IMPORT"})
    await api.register("s", text, id=1)
    assert await api.error("POST /subjects/s/versions", {"schema": "x" * (SCHEMA_SIZE_MAX + 1), "id": 2}) == 42209
    await api("DELETE /mode")

    assert await api.register("s", json.dumps(json.loads(text), indent=2)) == 1
    refusal = await api.send("POST /subjects/s/versions", {"schema": record("R")})
    assert "version 1 cannot be parsed" in refusal.text
    await api("POST /subjects/s/versions?force=true", {"schema": record("R")})


async def test_only_an_import_can_supply_a_missing_reference(api: Api) -> None:
    await api("PUT /mode/B", {"mode": "IMPORT"})
    await api.register("B", **holding("B", "A"), id=5)
    assert (await api("POST /subjects/A/versions", {"schema": record("A", "other")}))["version"] == 2

    await api("PUT /mode/A?force=true", {"mode": "IMPORT"})
    await api.register("A", record("A"), id=4, version=1)
    assert await api.register("B", **holding("B", "A"), id=5) == 5
    assert (await api("POST /subjects/B", holding("B", "A")))["id"] == 5


async def test_a_stored_version_with_an_unusable_default_stays_usable(api: Api) -> None:
    body = {"schema": with_default("null", "string")}
    await api.register("s", record("R"))
    refusal = await api.send("POST /subjects/s/versions", body)
    assert refusal.status_code == 409 and "a default that is not a valid string" in refusal.text

    await api("POST /subjects/s/versions?force=true", body)
    assert await api.register("s", **body) == 2
    assert await api.register("s", with_default("null", "bytes")) == 3
