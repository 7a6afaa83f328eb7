"""POST /topics/{topic}/records with lines of JSON: any number of them, in bounded memory."""

import json
from typing import Any

import pytest
from tests.support.waiting import eventually, turns
from tests.unit.protocols.http.http_session import Client, HttpStage, http_stage, running

from logmq.model import Format, TopicPartition
from logmq.protocols.http.app import make_app
from logmq.protocols.http.records import slices

LINES = {"content-type": "application/x-ndjson"}


def values(answer: dict[str, Any]) -> list[Any]:
    return [record["value"] for record in answer["records"]]


async def test_stores_any_number_of_lines(http: HttpStage) -> None:
    """LF and CRLF, empty lines and a missing final newline are accepted. The response has the offsets."""
    answer = await http.post("t", b'{"value": 1}\r\n\n{"value": "two"}\n  \n{"value": null, "key": "k"}', headers=LINES)
    assert answer.json() == {
        "count": 3,
        "partitions": [{"partition": 0, "first_offset": 0, "last_offset": 2, "count": 3}],
    }
    assert values(await http.read("t")) == ["1", "two", None]


async def test_exported_lines_can_be_sent_back(http: HttpStage) -> None:
    """What a topic returns as JSON lines gives another one the same records, whatever bytes they have."""
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=2)
    await http.broker.topics.create("copy", format=Format.BATCH, partition_count=2)
    headers = [{"name": "h", "value": None}, {"name": "h", "value": {"base64": "/w=="}}, {"name": "", "value": "ü"}]
    given: list[dict[str, Any]] = [
        {"value": None, "key": "k", "headers": headers},
        {"value": {"base64": "AP8="}, "key": {"base64": "/w=="}, "timestamp_ms": 5},
        {"value": '{"base64": "AP8="}', "key": "", "partition": 1},
        {"value": "null"},
    ]
    await http.post("t", {"records": given})
    for partition in (0, 1):
        path = f"records?partition={partition}"
        lines = await http.client.get(f"/topics/t/{path}", headers={"accept": "application/x-ndjson"})
        assert (await http.post("copy", lines.content, headers=LINES)).status_code == 200
        assert (await http.read("copy", partition=partition))["records"] == (
            (await http.read("t", partition=partition))["records"]
        )


async def test_the_value_may_be_base64_by_itself(http: HttpStage) -> None:
    """As `logmq consume --format json` prints it; two values are refused."""
    await http.post("t", b'{"offset": 9, "partition": 0, "base64": "AP8="}\n', headers=LINES)
    assert values(await http.read("t")) == [{"base64": "AP8="}]
    answer = await http.post("t", {"value": 1, "base64": "AP8="})
    assert (answer.status_code, answer.json()["field"]) == (400, "base64")


@pytest.mark.parametrize("piece_size", [1, 7, 1000])
async def test_body_may_be_split_anywhere(http: HttpStage, piece_size: int) -> None:
    """A chunk may end inside a line or inside a character."""
    body = "".join(f'{{"value": "{n} ü😀"}}\n' for n in range(50)).encode()
    client = Client("POST", "/topics/t/records", headers=LINES)
    for start in range(0, len(body), piece_size):
        client.send(body[start : start + piece_size])
    client.send(b"", more=False)
    await client.run(make_app(http.context))
    assert client.status == 200
    assert values(await http.read("t")) == [f"{n} ü😀" for n in range(50)]


async def test_lines_over_several_partitions_and_slices(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each slice is one append; keys decide, lines without one stay in one partition for the whole request."""
    monkeypatch.setattr(slices, "HTTP_SLICE_SIZE", 1000)
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    client = Client("POST", "/topics/t/records", headers=LINES)
    async with running(client, make_app(http.context)) as task:
        for number in range(100):
            key = "" if number % 2 else f', "key": "{number}"'
            client.send(f'{{"value": {number}{key}}}\n'.encode() * 10)
            await turns(5)
        client.send(b"", more=False)
        await task
    assert len(http.broker.appends) > 10
    answer = json.loads(client.body)
    assert answer["count"] == 1000
    assert sorted(part["count"] for part in answer["partitions"])[-1] > 500
    for part in answer["partitions"]:
        assert (part["first_offset"], part["last_offset"]) == (0, part["count"] - 1)


async def test_a_slice_is_read_while_one_is_committed(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """A held commit holds back the next append and, from a slice on, reading; memory stays bounded."""
    monkeypatch.setattr(slices, "HTTP_SLICE_SIZE", 1000)
    http.broker.held = True
    client = Client("POST", "/topics/t/records", headers=LINES)
    async with running(client, make_app(http.context)) as task:
        line = b'{"value": "%s"}\n' % (b"x" * 90)
        client.send(line)
        await eventually(lambda: len(http.broker.appends) == 1)
        for _ in range(100):
            client.send(line)
        client.send(b"", more=False)
        await turns(50)
        assert len(http.broker.appends) == 1
        assert not client.taken  # 20 lines or so were taken, the rest waits where it came from
        http.broker.held = False
        await http.broker.commit()
        await task
    assert json.loads(client.body)["count"] == 101
    assert len(values(await http.read("t", count=1000))) == 101


@pytest.mark.parametrize(
    ("line", "field"),
    [
        (b'{"value": }', "records[3]"),
        (b"[1]", "records[3]"),
        (b'{"value": 1, "partition": "x"}', "records[3].partition"),
        (b'{"value": 1, "partition": 5}', "records[3].partition"),
        (b'{"value": {"base64": "?"}}', "records[3].value.base64"),
        (b'{"value": "\\ud800"}', "records[3]"),
        (b'{"value":\n1}', "records[3]"),
        (b'{"value": 1}{"value": 2}', "records[3]"),
        (b'{"value": ' + b"[" * 400_000 + b"]" * 400_000 + b"}", "records[3]"),
    ],
)
async def test_a_wrong_line_ends_the_request(http: HttpStage, line: bytes, field: str) -> None:
    """Earlier slices are stored, and the problem says how many records they had. The rest is not read."""
    client = Client("POST", "/topics/t/records", headers=LINES)
    async with running(client, make_app(http.context)) as task:
        client.send(b'{"value": 0}\n{"value": 1}\n')
        await eventually(lambda: len(http.broker.appends) == 1)
        client.send(b'{"value": 2}\n' + line + b'\n{"value": 4}\n')
        await task
    problem = json.loads(client.body)
    assert (client.status, problem.get("field"), problem["stored"]) == (
        404 if problem["code"] == "UNKNOWN_PARTITION" else 400, field, 2,
    )  # fmt: skip
    assert values(await http.read("t")) == ["0", "1"]


async def test_a_line_that_is_not_utf8_ends_the_request_and_is_named(http: HttpStage) -> None:
    client = Client("POST", "/topics/t/records", headers=LINES)
    async with running(client, make_app(http.context)) as task:
        client.send(b'{"value": 0}\n{"value": 1}\n')
        await eventually(lambda: len(http.broker.appends) == 1)
        client.send(b'{"value": 2}\n{"value": "\xff"}\n{"value": 4}\n')
        await task
    problem = json.loads(client.body)
    assert (client.status, problem["stored"]) == (400, 2)
    assert "line 4 is not UTF-8" in problem["detail"]
    assert values(await http.read("t")) == ["0", "1"]


async def test_line_over_the_body_limit_is_refused(tmp_path: Any) -> None:
    """The number of lines is unlimited, but the size of each is limited."""
    async with http_stage(tmp_path / "data", http_body_size_max_bytes=1000) as http:
        assert (await http.post("t", b'{"value": 1}\n' * 1000, headers=LINES)).json()["count"] == 1000
        client = Client("POST", "/topics/t/records", headers=LINES)
        client.send(b'{"value": 1}\n{"value": "' + b"x" * 1000)
        await client.run(make_app(http.context))
        assert (client.status, json.loads(client.body)["stored"]) == (413, 1)


async def test_disconnect_in_the_middle_of_a_line(http: HttpStage, caplog: pytest.LogCaptureFixture) -> None:
    """Complete lines are stored, the partial one is not, and no error is logged."""
    client = Client("POST", "/topics/t/records", headers=LINES)
    client.send(b'{"value": 1}\n{"value": 2}\n{"value": 3}')
    client.go()
    await client.run(make_app(http.context))
    assert values(await http.read("t")) == ["1", "2"]
    assert not caplog.records
    whole = Client("POST", "/topics/t/records", headers={"content-type": "application/json"})
    whole.send(b'{"value": 4}')
    whole.go()
    await whole.run(make_app(http.context))
    assert http.broker.bounds(TopicPartition("t", 0)).high_watermark == 2


async def test_body_without_lines_is_refused(http: HttpStage) -> None:
    for body in (b"", b"\n\n"):
        assert (await http.post("t", body, headers=LINES)).status_code == 400
