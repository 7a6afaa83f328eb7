"""Decoded keys and values in all calls that return records."""

import json
from pathlib import Path
from typing import Any

import pytest
from tests.unit.payloads.schema_registry import schema_registry
from tests.unit.protocols.http.http_session import HttpStage, http_stage

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
FIVE = {"base64": "Cg=="}
DECODED = {"key": "a", "value": {"id": 5}, "key_encoding": "text", "value_encoding": "avro"}


def events(text: str) -> dict[str, Any]:
    """The last event of each name."""
    found = [dict(line.split(": ", 1) for line in event.split("\n")) for event in text.strip().split("\n\n")]
    return {each.get("event", ""): json.loads(each["data"]) for each in found}


async def test_records_are_decoded_only_on_request(http: HttpStage) -> None:
    """The decoded fields are added beside the stored ones."""
    await http.post("t", {"key": "7", "value": '{"total": 12.5}'})
    (plain,) = (await http.read("t"))["records"]
    (record,) = (await http.read("t", decode="true"))["records"]
    assert record.pop("decoded") == {
        "key": "7", "value": {"total": 12.5}, "key_encoding": "text", "value_encoding": "json",
    }  # fmt: skip
    assert record == plain


async def test_encodings_come_from_request_topic_or_broker(tmp_path: Path) -> None:
    """A request overrides the topic's settings, which override the broker's."""
    (tmp_path / "order.avsc").write_text(json.dumps(ORDER))
    async with http_stage(tmp_path / "data", schema_dir=tmp_path, key_encoding="integer") as http:
        await http.client.post("/topics", json={"name": "t", "settings": {"value.encoding": "avro:order.avsc"}})
        await http.post("t", {"key": "a", "value": FIVE})
        (record,) = (await http.read("t", decode="true"))["records"]
        assert record["decoded"] == {
            **DECODED, "key": 97, "key_encoding": "integer", "value_schema": "Order, order.avsc",
        }  # fmt: skip
        (record,) = (await http.read("t", value_encoding="integer"))["records"]
        assert record["decoded"]["value"] == 10


async def test_all_calls_decode_alike(tmp_path: Path) -> None:
    """Reading, lines, search, the newest record of a key and live streams return the same."""
    async with schema_registry() as registry, http_stage(tmp_path, schema_registry=registry.address) as http:
        registry.add(ORDER)
        await http.post("t", {"key": "a", "value": {"base64": "AAAAAAEK"}})
        (record,) = (await http.read("t", decode="true"))["records"]
        assert record["decoded"] == {**DECODED, "value_schema": "Order, id 1"}
        lines = await http.client.get(
            "/topics/t/records?offset=earliest&decode=true", headers={"Accept": "application/x-ndjson"}
        )
        newest = await http.client.get("/topics/t/keys/a?decode=true")
        found = await http.client.get("/topics/t/search?query=a&decode=true")
        assert [lines.json(), newest.json(), events(found.text)["match"]] == [record] * 3


@pytest.mark.parametrize("query", ["12345", '"id"'])
async def test_search_matches_decoded_values(tmp_path: Path, query: str) -> None:
    """Numbers and field names are found in Avro. Each match is reported once, up to the limit."""
    (tmp_path / "order.avsc").write_text(json.dumps(ORDER))
    async with http_stage(tmp_path / "data", schema_dir=tmp_path, value_encoding="avro:order.avsc") as http:
        other, wanted = {"value": "no Avro"}, {"value": {"base64": "8sAB"}}
        await http.post("t", {"records": [other, *[wanted] * 3]})
        assert "match" not in events((await http.client.get("/topics/t/search", params={"query": query})).text)
        for given, count, reason in (({}, 3, "end"), ({"matches_max": 2}, 2, "matches_max"), ({"until": 2}, 1, "end")):
            answer = await http.client.get("/topics/t/search", params={"query": query, "decode": True, **given})
            end = events(answer.text)["end"]
            assert (end["matches"], end["reason"]) == (count, reason)


async def test_search_decodes_msgpack_in_compressed_batches(tmp_path: Path) -> None:
    async with http_stage(tmp_path, compression_type="gzip") as http:
        record = {"key": "k" * 500, "value": {"base64": "zTA5"}, "headers": {"content-type": "application/msgpack"}}
        await http.post("t", {"records": [record]})
        answer = await http.client.get("/topics/t/search?query=12345&decode=true")
        assert events(answer.text)["end"]["matches"] == 1


async def test_search_handles_a_mix_of_encoded_and_other_records(tmp_path: Path) -> None:
    """With a registry, records that name a schema are found among others, in their order."""
    async with schema_registry() as registry, http_stage(tmp_path, schema_registry=registry.address) as http:
        registry.add(ORDER)
        values = ["12345", {"base64": "AAAAAAHywAE="}, "other", '{"id": 12345}']
        await http.post("t", {"records": [{"value": value} for value in values]})
        answer = await http.client.get("/topics/t/search?query=12345&decode=true")
        found = [
            json.loads(line[6:]) for line in answer.text.split("\n") if line.startswith('data: {"partition":0,"offset')
        ]
        assert [each["offset"] for each in found if "value" in each] == [0, 1, 3]


async def test_undecodable_record_is_returned_as_stored(http: HttpStage) -> None:
    """It comes with the reason, and the other records are decoded."""
    await http.post("t", {"records": [{"value": "{}"}, {"value": "oops"}]})
    good, bad = [each["decoded"] for each in (await http.read("t", value_encoding="json"))["records"]]
    assert (good["value"], bad["value"], bad["value_encoding"]) == ({}, "oops", "text")
    assert bad["value_problem"].startswith("it is not JSON")


@pytest.mark.parametrize("name", ["key_encoding", "value_encoding"])
async def test_unknown_encoding_is_refused(http: HttpStage, name: str) -> None:
    """The problem lists the valid encodings."""
    await http.post("t", {"value": "a"})
    answer = await http.client.get("/topics/t/records", params={name: "avro"})
    assert (answer.status_code, answer.json()["field"]) == (400, name)
    assert "avro:FILE" in answer.json()["detail"]


async def test_lines_with_decoded_fields_can_be_stored_again(http: HttpStage) -> None:
    """What `decode` adds is ignored."""
    await http.post("t", {"key": "a", "value": "b"})
    lines = await http.client.get("/topics/t/records?decode=true", headers={"Accept": "application/x-ndjson"})
    await http.post("u", lines.content, headers={"Content-Type": "application/x-ndjson"})
    (record,) = (await http.read("u"))["records"]
    assert (record["key"], record["value"]) == ("a", "b")


async def test_searching_a_field_as_the_console_does(tmp_path: Path) -> None:
    """Each match has the decoded value to compare, and the search counts the records whose schema it could not get."""
    async with schema_registry() as registry, http_stage(tmp_path, schema_registry=registry.address) as http:
        registry.add(ORDER)
        await http.post("t", {"records": [{"value": {"base64": each}} for each in ("AAAAAAEK", "AAAAAAIK")]})
        found = events((await http.client.get("/topics/t/search?query=id&in=value&decode=true")).text)
        assert found["match"]["decoded"]["value"] == {"id": 5}
        assert (found["end"]["matches"], found["end"]["undecoded_records"]) == (1, 1)
