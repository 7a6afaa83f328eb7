"""Confluent's API for subjects, versions and schemas."""

import asyncio
import hashlib
import json
from typing import Any
from urllib.parse import quote
from uuid import UUID

import pytest
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.registry.stage import Api, holding, record

from logmq.schemas import SchemaChecker

ONE, TWO, THREE = record("A", "a"), record("A", "a", "b"), record("A", "a", "b", "c")


async def test_reading_an_unused_registry_creates_nothing(api: Api, http: HttpStage) -> None:
    assert await api("GET /subjects") == await api("GET /schemas") == []
    assert await api("GET /associations/resources/-/orders?resourceType=topic") == []
    assert await api("DELETE /config") == await api("GET /config") == {"compatibilityLevel": "BACKWARD"}
    assert await api("GET /mode") == {"mode": "READWRITE"}
    assert await api("POST /compatibility/subjects/s/versions", {"schema": ONE}) == {"is_compatible": True}
    assert await api.error("GET /schemas/ids/1") == 40403
    assert await api.error("DELETE /subjects/s") == 40401
    assert not http.broker.has_registry


async def test_a_client_that_accepts_only_plain_json_gets_that_type(api: Api) -> None:
    own, plain = "application/vnd.schemaregistry.v1+json", "application/json"
    for accepted, expected in (("*/*", own), (f"{own}, {plain}", own), (plain, plain)):
        assert (await api.client.get("/subjects", headers={"accept": accepted})).headers["content-type"] == expected


async def test_ids_count_from_one_and_equal_schemas_share_one(api: Api) -> None:
    spaced = json.dumps(json.loads(ONE), indent=2)
    assert [await api.register("s", one) for one in (ONE, TWO, spaced)] == [1, 2, 1]
    assert await api.register("t", TWO) == 2
    assert await api("GET /subjects/s/versions") == [1, 2]
    assert await api("GET /schemas/ids/2/subjects") == ["s", "t"]
    assert await api("GET /schemas/ids/2/versions") == [{"subject": "s", "version": 2}, {"subject": "t", "version": 1}]
    assert (await api("GET /schemas/ids/1?fetchMaxId=true"))["maxId"] == 2


async def test_a_version_is_found_by_number_id_guid_and_text(api: Api, http: HttpStage) -> None:
    """The GUID is the one that Confluent's registry derives."""
    await api.register("s", ONE)
    guid = str(UUID(hashlib.md5(ONE.encode()).hexdigest()))
    schema = {"guid": guid, "schemaType": "AVRO", "schema": ONE}
    version = {"subject": "s", "version": 1, "id": 1, **schema, "ts": http.clock.ms, "deleted": False}
    assert await api("GET /schemas/ids/1") == await api(f"GET /schemas/guids/{guid.upper()}") == schema
    for call in (
        "subjects/s/versions/1",
        "subjects/:.:s/versions/latest",
        "subjects/s/versions/-1",
        "schemas/ids/1?subject=s",
    ):
        assert await api(f"GET /{call}") == version
    assert await api("POST /subjects/s", {"schema": ONE}) == version
    assert await api("GET /subjects/s/versions/1/schema") == await api("GET /schemas/ids/1/schema") == json.loads(ONE)
    assert await api(f"GET /schemas/guids/{guid}/ids") == [{"context": ".", "id": 1}]


async def test_errors_have_confluents_codes(api: Api) -> None:
    await api.register("s", ONE)
    expected = {
        "GET /subjects/t/versions": 40401, "GET /subjects/t/versions/1": 40401, "GET /subjects/s/versions/2": 40402,
        "GET /subjects/s/versions/0": 42202, "GET /subjects/s/versions/first": 42202, "GET /schemas/ids/x": 40403,
        "GET /subjects/s/versions/2147483648": 42202, f"GET /schemas/ids/{'9' * 5000}": 40403,
        "GET /schemas/guids/x": 40403, "POST /subjects/s": 40403, "POST /subjects/t": 40401,
        "POST /compatibility/subjects/s/versions/2": 40402, "GET /config/s": 40408, "GET /mode/s": 40409,
        "DELETE /config/s": 40401, "GET /subjects?deleted=yes": 400, "GET /subjects?offset=-1": 400,
        "GET /subjects/s/nothing": 404, "PUT /subjects": 405, "GET /subjects/%FF/versions": 400,
    }  # fmt: skip
    assert {call: await api.error(call, {"schema": TWO}) for call in expected} == expected


async def test_an_incompatible_schema_is_refused_with_the_field(api: Api) -> None:
    await api.register("s", ONE)
    body = {"schema": record("A", "a", required="weight")}
    refusal = await api.send("POST /subjects/s/versions", body)
    assert (refusal.status_code, refusal.json()["error_code"]) == (409, 409)
    assert "weight" in refusal.json()["message"]
    assert await api("POST /compatibility/subjects/s/versions/latest", body) == {"is_compatible": False}
    assert "weight" in (await api("POST /compatibility/subjects/s/versions?verbose=true", body))["messages"][0]
    assert not (await api("POST /compatibility/subjects/s/versions?verbose=true", {"schema": "{"}))["is_compatible"]
    assert (await api("POST /subjects/s/versions?force=true", body))["id"] == 2


async def test_transitive_levels_check_all_versions_that_are_not_deleted(api: Api) -> None:
    await api.register("s", record("A"))
    await api.register("s", ONE)
    body = {"schema": record("A", required="a")}
    assert (await api("POST /compatibility/subjects/s/versions", body))["is_compatible"]
    assert not (await api("POST /compatibility/subjects/s/versions/1", body))["is_compatible"]
    await api("PUT /config/s", {"compatibility": "backward_transitive"})
    assert await api.error("POST /subjects/s/versions", body) == 409
    await api("DELETE /subjects/s/versions/1")
    assert (await api("POST /subjects/s/versions", body))["version"] == 3


async def test_normalize_ignores_the_order_of_properties(api: Api) -> None:
    first, second = ('{"type":"string","a":1,"b":2}', '{"type":"string","b":2,"a":1}')
    assert (await api("POST /subjects/s/versions?normalize=True", {"schema": second}))["id"] == 1
    await api("PUT /config", {"normalize": True})
    assert [await api.register("s", one) for one in (first, second)] == [1, 1]


async def test_deletion_is_soft_first(api: Api) -> None:
    for schema in (ONE, TWO):
        await api.register("s", schema)
    await api("PUT /config/s", {"compatibility": "NONE"})
    assert await api.error("DELETE /subjects/s/versions/2?permanent=true") == 40407
    assert await api("DELETE /subjects/s/versions/latest") == 2
    assert await api.error("DELETE /subjects/s/versions/2") == 40406
    assert await api.error("GET /subjects/s/versions/2") == 40402
    assert (await api("GET /subjects/s/versions/2?deleted=true"))["deleted"]
    queries = ("", "deleted=true", "deletedOnly=true", "deletedAsNegative=true")
    assert [await api(f"GET /subjects/s/versions?{one}") for one in queries] == [[1], [1, 2], [2], [1, -2]]
    assert await api.error("DELETE /subjects/s?permanent=true") == 40405
    assert await api("DELETE /subjects/s") == [1]
    assert await api.error("DELETE /subjects/s") == 40404
    assert [await api(f"GET /subjects?{one}") for one in queries[:3]] == [[], ["s"], ["s"]]
    assert (await api("GET /schemas/ids/2"))["schema"] == TWO
    assert await api("DELETE /subjects/s?permanent=true") == [1, 2]
    assert [await api.error(f"GET /{path}") for path in ("schemas/ids/2", "config/s")] == [40403, 40408]
    assert await api("GET /subjects?deleted=true") == []
    assert await api.register("s", ONE) == 3


async def test_a_softly_deleted_schema_comes_back_with_its_id(api: Api) -> None:
    await api.register("s", ONE)
    await api("DELETE /subjects/s")
    assert await api.register("s", ONE) == 1
    assert await api("GET /subjects/s/versions?deleted=true") == [2]


async def test_referenced_versions_cannot_be_deleted(api: Api) -> None:
    await api.register("A", ONE)
    latest = {**holding("B", "A"), "references": [{"name": "A", "subject": "A", "version": -1}]}
    assert (await api("POST /subjects/B/versions", latest))["references"] == holding("B", "A")["references"]
    assert await api.register("C", **holding("C", "B")) == 3
    assert await api("GET /subjects/A/versions/1/referencedby") == [2]
    assert await api.error("DELETE /subjects/A") == await api.error("DELETE /subjects/B/versions/1") == 42206
    for subject in "CBA":
        await api(f"DELETE /subjects/{subject}")
    assert await api.error("POST /subjects/D/versions", holding("D", "A")) == 42201
    assert await api.error("DELETE /subjects/A?permanent=true") == 42206
    for subject in "CBA":
        await api(f"DELETE /subjects/{subject}?permanent=true")


async def test_metadata_and_rules_are_kept_and_inherited(api: Api) -> None:
    metadata = {"properties": {"owner": "sales"}, "tags": {"A.a": ["PII"]}}
    rules = {"domainRules": [{"name": "positive", "expr": "message.a > 0"}]}
    assert await api.register("s", ONE) == 1
    assert await api.register("s", "", metadata=metadata, ruleSet=rules, unknown=1) == 2
    assert await api.register("s", TWO) == await api.register("s", TWO) == 3
    latest = await api("GET /subjects/s/metadata?key=owner&value=sales")
    assert (latest["version"], latest["metadata"], latest["ruleSet"]) == (3, metadata, rules)
    assert await api.error("GET /subjects/s/metadata?key=owner&value=legal") == 40403
    await api("PUT /config/s", {"overrideMetadata": {"properties": {"tier": "1"}}, "compatibilityGroup": "major"})
    body = {"schema": '"int"', "metadata": {"properties": {"major": "2"}}}
    assert (await api("POST /subjects/s/versions", body))["metadata"] == {"properties": {"major": "2", "tier": "1"}}


async def test_a_client_can_ask_for_the_next_version(api: Api) -> None:
    for schema in (ONE, TWO):
        await api.register("s", schema)
    assert await api.error("POST /subjects/s/versions", {"schema": THREE, "version": 4}) == 42201
    for _ in range(2):
        answer = await api("POST /subjects/s/versions", {"schema": ONE, "version": -1})
        assert (answer["version"], answer["metadata"]) == (3, {"properties": {"confluent:version": "3"}})


async def test_lists_are_filtered_and_paged(api: Api) -> None:
    for subject, schema in (("b1", ONE), ("a", ONE), ("b2", ONE), ("b1", TWO), ("c", ONE)):
        await api.register(subject, schema)
        await api("GET /subjects")

    async def listed(query: str) -> list[str]:
        return [f"{one['subject']}/{one['version']}" for one in await api(f"GET /schemas?{query}")]

    assert await api("GET /subjects?subjectPrefix=b") == await api("GET /subjects?offset=1&limit=2") == ["b1", "b2"]
    assert await api("GET /subjects?subjectPrefix=:*:&limit=-1") == ["a", "b1", "b2", "c"]
    assert await listed("offset=2&limit=2") == await listed("subjectPrefix=b&latestOnly=true") == ["b1/2", "b2/1"]


@pytest.mark.parametrize("subject", ["google/type/date.proto", "100%", "a%2Fb", "größe 注文 🙂", "<b>&'\"", "a+b?c#d"])
async def test_subjects_stay_text(api: Api, subject: str) -> None:
    await api.register(subject, ONE)
    assert await api("GET /subjects") == [subject]
    assert (await api(f"GET /subjects/{quote(subject, safe='')}/versions/1"))["subject"] == subject


async def test_bad_input_is_refused_and_takes_no_id(api: Api) -> None:
    nested: Any = []
    for _ in range(50):
        nested = [nested]
    bodies = [
        ({}, 42201), ({"schema": " "}, 42201), ({"schema": "{"}, 42201), ({"schema": {"type": "int"}}, 42201),
        ({"schema": "[" * 100_000}, 42201), ({"schema": ONE, "schemaType": "XML"}, 42201),
        ({"schema": ONE + " " * 1_000_000}, 42209), (holding("B", "missing"), 42201), (holding("s", "s"), 42201),
        ({"schema": ONE, "references": [{"name": "A"}]}, 42201), ({"schema": ONE, "id": 2**31}, 42201),
        ({"schema": ONE, "references": holding("B", "A")["references"] * 1001}, 42209),
        ({"schema": ONE, "metadata": {"a": "x" * 70_000}}, 42209), ({"schema": ONE, "metadata": {"a": nested}}, 400),
        ({"schema": ONE, "ruleSet": 5}, 400), ([], 400), (None, 400),
    ]  # fmt: skip
    assert [await api.error("POST /subjects/s/versions", body) for body, _ in bodies] == [code for _, code in bodies]
    for subject in ("a%00b", "a%0Ab", "x" * 1001, ":.staging:orders", "*", ":.:"):
        assert await api.error(f"POST /subjects/{subject}/versions", {"schema": ONE}) == 42208
    assert await api.register("s", ONE) == 1


async def test_concurrent_registrations_get_one_id_for_each_schema(api: Api) -> None:
    wanted = [(f"s{number % 3}", record("A", f"f{number % 10}")) for number in range(60)]
    ids = await asyncio.gather(*[api.register(*one) for one in wanted])
    assert sorted(set(ids)) == list(range(1, 11))
    assert [(await api(f"GET /schemas/ids/{one}"))["schema"] for one in ids] == [schema for _, schema in wanted]
    assert await api("GET /subjects/s0/versions") == list(range(1, 11))


@pytest.mark.parametrize(("change", "body", "code"), [
    ("PUT /config/B", {"compatibility": "FULL_TRANSITIVE"}, 409),
    ("PUT /mode", {"mode": "READONLY"}, 42205),
    ("DELETE /subjects/A", None, 42201),
])  # fmt: skip
async def test_a_slow_check_holds_up_nobody_and_sees_what_changed_meanwhile(
    api: Api, monkeypatch: pytest.MonkeyPatch, change: str, body: Any, code: int
) -> None:
    await api.register("A", ONE)
    await api("PUT /config/B", {"compatibility": "FORWARD"})
    await api.register("B", record("B"))
    begun, finish, check = asyncio.Event(), asyncio.Event(), SchemaChecker.check

    async def slowly(checker: SchemaChecker, new: Any, *more: Any) -> list[str]:
        if new.references:
            begun.set()
            await finish.wait()
        return await check(checker, new, *more)

    monkeypatch.setattr(SchemaChecker, "check", slowly)
    slow = asyncio.create_task(api.error("POST /subjects/B/versions", holding("B", "A")))
    await begun.wait()
    assert await api.register("other", TWO) == 3
    await api(change, body)
    finish.set()
    assert await slow == code


async def test_an_avro_schema_is_found_with_its_references_written_out(api: Api) -> None:
    """Java's serializer sends it in that form, as its classes know no references."""

    def written_out(part: str) -> dict[str, str]:
        fields = [{"name": "part", "type": json.loads(part)}]
        return {"schema": json.dumps({"type": "record", "name": "B", "fields": fields})}

    await api.register("A", record("A", "a"))
    registered = await api("POST /subjects/B/versions", holding("B", "A"))
    for call in ("POST /subjects/B", "POST /subjects/B/versions"):
        assert await api(call, written_out(record("A", "a"))) == registered
    assert await api.error("POST /subjects/B", written_out(record("A", "b"))) == 40403
    assert (await api("POST /subjects/B/versions", written_out(record("A", "b"))))["version"] == 2
