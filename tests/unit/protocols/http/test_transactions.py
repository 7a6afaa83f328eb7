"""POST /transactions: records of several topics and offsets of groups, all or nothing."""

from typing import Any

import pytest
from tests.unit.protocols.http.group_setup import committed, joined, left
from tests.unit.protocols.http.http_session import HttpStage

from logmq.model import Format

ORDER = {"topic": "orders", "value": "one"}
OFFSET = {"group": "billing", "topic": "in", "partition": 0, "offset": 3}


async def test_everything_is_stored_together(http: HttpStage) -> None:
    """In topics of both formats, in the order of the request; missing topics are created."""
    await http.broker.topics.create("in", format=Format.PLAIN)
    body = {"records": [ORDER, {"topic": "in", "value": "x"}, {**ORDER, "key": "k"}], "offsets": [OFFSET]}
    answer = await http.client.post("/transactions", json=body)
    assert answer.json() == {
        "offsets": [
            {"topic": "orders", "partition": 0, "offset": 0},
            {"topic": "in", "partition": 0, "offset": 0},
            {"topic": "orders", "partition": 0, "offset": 1},
        ]
    }
    assert [one["value"] for one in (await http.read("orders"))["records"]] == ["one", "one"]
    committed = (await http.client.get("/groups/billing/offsets")).json()["offsets"]
    assert [(one["topic"], one["offset"]) for one in committed] == [("in", 3)]


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({"records": [ORDER, {"topic": "in", "value": "x", "key": "k"}]}, "records[1].key"),
        ({"records": [ORDER, {**ORDER, "partition": 7}]}, "records[1].partition"),
        ({"records": [ORDER, {"value": "x"}]}, "records[1].topic"),
        ({"records": [ORDER], "offsets": [OFFSET, OFFSET]}, "offsets[1]"),
        ({"records": [ORDER], "offsets": [{**OFFSET, "topic": "nothing"}]}, "topic"),
        ({}, "records"),
    ],
)
async def test_nothing_is_stored_if_a_part_is_wrong(http: HttpStage, body: Any, field: str) -> None:
    """The problem names the part."""
    await http.broker.topics.create("in", format=Format.PLAIN)
    await http.broker.topics.create("orders", format=Format.BATCH)
    answer = await http.client.post("/transactions", json=body)
    assert (answer.status_code // 100, answer.json()["field"]) == (4, field)
    assert (await http.read("orders"))["records"] == []
    assert (await http.client.get("/groups/billing")).status_code == 404


async def test_nothing_is_stored_while_the_group_has_members(http: HttpStage) -> None:
    """They commit its offsets themselves. The same request works when they have left."""
    for name in ("in", "orders"):
        await http.broker.topics.create(name, format=Format.BATCH)
    await joined(http, "billing", "in")
    body = {"records": [ORDER], "offsets": [OFFSET]}
    answer = await http.client.post("/transactions", json=body)
    assert (answer.status_code, answer.json().get("code")) == (409, "GROUP_HAS_MEMBERS")
    assert (await http.read("orders"))["records"] == []
    assert await committed(http, "billing") == []
    await left(http, "billing")
    assert (await http.client.post("/transactions", json=body)).status_code == 200
    assert await committed(http, "billing") == [("in", 0, 3)]
