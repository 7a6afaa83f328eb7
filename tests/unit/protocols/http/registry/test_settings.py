"""Configs, modes and imports."""

import hashlib
import json
from uuid import UUID

import pytest
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.registry.stage import Api, record

ONE, TWO, THREE = record("A", "a"), record("A", "a", "b"), record("A", "a", "b", "c")


async def test_subjects_inherit_the_config_field_by_field(api: Api) -> None:
    assert await api("PUT /config", {"compatibility": "FULL"}) == {"compatibility": "FULL"}
    await api("PUT /config/s", {"normalize": True, "validateFields": False})
    await api("PUT /config/s", {"validateFields": None})
    assert await api("GET /config/s") == {"compatibilityLevel": "FULL", "normalize": True}
    assert await api("GET /config/s?defaultToGlobal=true") == {"compatibilityLevel": "FULL", "normalize": True}
    assert await api("DELETE /config/s") == {"compatibilityLevel": "FULL", "normalize": True}
    assert await api("DELETE /config") == {"compatibilityLevel": "FULL"}
    assert await api("GET /config/s?defaultToGlobal=true") == {"compatibilityLevel": "BACKWARD"}
    for body in ({"compatibility": "SOME"}, {"compatibility": 1}, {"normalize": "yes"}):
        assert await api.error("PUT /config", body) == 42203
    assert await api.error("PUT /mode", {"mode": "SOME"}) == await api.error("PUT /mode", {}) == 42204


async def test_a_read_only_subject_still_answers_with_what_it_has(api: Api) -> None:
    await api.register("s", ONE)
    await api("PUT /mode", {"mode": "readonly"})
    assert await api.register("s", ONE) == 1
    for call in ("POST /subjects/s/versions", "DELETE /subjects/s", "DELETE /subjects/s/versions/1", "PUT /config/s"):
        assert await api.error(call, {"schema": TWO}) == 42205
    await api("PUT /mode/s", {"mode": "READWRITE"})
    assert await api.register("s", TWO) == 2
    await api("PUT /mode", {"mode": "READONLY_OVERRIDE"})
    assert await api.error("POST /subjects/s/versions", {"schema": THREE}) == 42205


async def test_an_import_keeps_ids_versions_and_guids(api: Api) -> None:
    """Versions may come in any order and need not be compatible. The count continues after the highest id."""
    spaced = json.dumps(json.loads(ONE))
    assert await api.error("POST /subjects/s/versions", {"schema": ONE, "id": 7}) == 42205
    await api("PUT /mode", {"mode": "IMPORT"})
    assert await api.error("POST /subjects/s/versions", {"schema": ONE}) == 42205
    for _ in range(2):
        assert await api.register("s", spaced, id=100_007, version=5) == 100_007
        assert await api.register("s", '"int"', id=3, version=2, guid=str(UUID(int=9))) == 3
    assert await api.register("t", ONE, id=4) == 4
    assert await api("GET /subjects/s/versions") == [2, 5]
    assert (await api(f"GET /schemas/guids/{UUID(int=9)}"))["schema"] == '"int"'
    assert (await api(f"GET /schemas/guids/{UUID(hashlib.md5(spaced.encode()).hexdigest())}"))["schema"] == ONE
    await api("DELETE /mode")
    assert [await api.register(*one) for one in (("s", ONE), ("t", ONE), ("s", TWO))] == [100_007, 4, 100_008]
    assert await api.error("PUT /mode", {"mode": "IMPORT"}) == 42205


async def test_an_import_never_gives_an_id_to_another_schema(api: Api) -> None:
    """Not even the id of a schema that was deleted permanently."""
    for subject, schema in (("s", ONE), ("gone", TWO)):
        await api.register(subject, schema)
    guid = (await api("GET /schemas/ids/1"))["guid"]
    await api("DELETE /subjects/gone")
    await api("DELETE /subjects/gone?permanent=true")
    await api("PUT /mode?force=true", {"mode": "IMPORT"})
    for subject, more in (
        ("t", {"id": 1}),
        ("t", {"id": 2}),
        ("s", {"id": 9, "version": 1}),
        ("t", {"id": 9, "guid": guid}),
    ):
        assert await api.error(f"POST /subjects/{subject}/versions", {"schema": THREE, **more}) == 42205
    assert await api.register("t", TWO, id=2) == 2


async def test_importing_the_highest_id_does_not_use_up_the_others(api: Api) -> None:
    await api("PUT /mode/s", {"mode": "IMPORT"})
    await api.register("s", ONE, id=2**31 - 1)
    assert await api.register("t", TWO) == 1


async def test_a_full_registry_refuses_until_something_is_deleted(
    api: Api, http: HttpStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logmq.broker.registry.coordinator.REGISTRY_SIZE_MAX", 4000)
    large = record("A", "x" * 2500)
    await api.register("s", large)
    assert await api.error("POST /subjects/t/versions", {"schema": ONE}) == 42205
    assert "\nlogmq_registry_versions 1\n" in (await http.client.get("/metrics")).text
    await api("DELETE /subjects/s")
    await api("DELETE /subjects/s?permanent=true")
    await api.register("t", ONE)


async def test_metadata_and_rules_that_clients_cannot_parse_are_refused(api: Api) -> None:
    """Later versions would inherit them."""
    for name, fields in (
        ("Metadata", {"properties": [1]}),
        ("Metadata", {"tags": {"a": "PII"}}),
        ("RuleSet", {"domainRules": [5]}),
        ("RuleSet", {"migrationRules": [{"name": "a", "kind": "condition"}]}),
    ):
        assert await api.error("POST /subjects/s/versions", {"schema": ONE, name[0].lower() + name[1:]: fields}) == 400
        for layer in ("default", "override"):
            assert await api.error("PUT /config/s", {layer + name: fields}) == 42203
    metadata = {"properties": {"a": 1}, "tags": None, "unknown": [{}]}
    assert (await api("POST /subjects/s/versions", {"schema": ONE, "metadata": metadata}))["metadata"] == metadata


async def test_deleting_one_version_keeps_the_settings_of_its_subject(api: Api) -> None:
    await api.register("s", ONE)
    await api.register("s", TWO)
    await api("PUT /config/s", {"compatibility": "FULL"})
    await api("PUT /mode/s", {"mode": "READWRITE"})
    for call in ("DELETE /subjects/s/versions/1", "DELETE /subjects/s/versions/1?permanent=true"):
        await api(call)
        assert (await api("GET /config/s"))["compatibilityLevel"] == "FULL"
        assert await api("GET /mode/s") == {"mode": "READWRITE"}


async def test_modes_are_removed_by_null_or_recursively(api: Api) -> None:
    for subject in "st":
        await api(f"PUT /mode/{subject}", {"mode": "READONLY"})
    for _ in range(2):
        await api("PUT /mode/s", {"mode": None})
        assert await api.error("GET /mode/s") == 40409

    await api("DELETE /mode")
    assert await api("GET /mode/t") == {"mode": "READONLY"}
    await api("DELETE /mode?recursive=true")
    assert await api.error("GET /mode/t") == 40409


async def test_an_alias_stands_for_a_subject_but_hides_no_versions(api: Api) -> None:
    await api.register("used", record("U"))
    for name in ("short", "used"):
        await api(f"PUT /config/{name}", {"alias": "target"})
    await api.register("short", record("T"))

    assert await api("GET /subjects") == ["target", "used"]
    assert (await api("GET /subjects/short/versions/1"))["subject"] == "target"
    assert (await api("GET /subjects/used/versions/1"))["subject"] == "used"
    listed = await api("GET /schemas?subjectPrefix=sh&aliases=true")
    assert [(one["subject"], one["aliases"]) for one in listed] == [("target", ["short"])]


@pytest.mark.parametrize(
    ("kind", "template"),
    [
        ("AVRO", record("R", "NAME")),
        ("JSON", '{"properties": {"NAME": {}}}'),
        ("PROTOBUF", "message M { optional int32 NAME = 1; }"),
    ],
)
async def test_validate_fields_protects_reserved_names(api: Api, kind: str, template: str) -> None:
    def body(field: str, reserved: str) -> dict[str, object]:
        metadata = {"properties": {"confluent:reserved": reserved}}
        return {"schema": template.replace("NAME", field), "schemaType": kind, "metadata": metadata}

    await api("PUT /config/s", {"validateFields": True, "compatibility": "NONE"})
    await api.register("s", **body("a", "x, y"))
    for refused in (body("y", "x, y"), body("a", "x")):
        assert await api.error("POST /subjects/s/versions", refused) == 409
    await api.register("other", **body("y", "x, y"))
