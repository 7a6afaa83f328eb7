"""POST /topics/{topic}/copies: what a copy holds, what it refuses, and what is left when it fails."""

import asyncio
from typing import Any

import pytest
from tests.contract.transactions import data, marker, part
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import Client, HttpStage, running
from tests.unit.protocols.http.search_events import Event, events_in
from tests.unit.protocols.kafka.kafka_session import NOW_MS

from logmq.broker.copying import topic_copy
from logmq.limits import HTTP_COPIES_MAX
from logmq.model import Format, TopicPartition
from logmq.protocols.http.app import make_app
from logmq.records.batches import Compression, headers
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, Role


async def copy(http: HttpStage, topic: str, to: str, **wanted: Any) -> list[Event]:
    """The events of a copy that begins."""
    accept = {"accept": "text/event-stream"}
    answer = await http.client.post(f"/topics/{topic}/copies", json={"to": to, **wanted}, headers=accept)
    assert answer.status_code == 200, answer.text
    return events_in(answer.text)


async def contents(http: HttpStage, topic: str, **query: Any) -> list[tuple[Any, ...]]:
    """The records of a partition without their offsets."""
    fields = ("timestamp_ms", "key", "value", "headers")
    page = await http.read(topic, count=10_000, **query)
    return [tuple(str(record[name]) for name in fields) for record in page["records"]]


async def names(http: HttpStage) -> set[str]:
    return {topic["name"] for topic in (await http.client.get("/topics")).json()["topics"]}


RECORDS = [
    {"key": "a", "value": "1", "headers": [{"name": "h", "value": "x"}, {"name": "h", "value": None}]},
    {"key": None, "value": {"base64": "/w=="}, "timestamp_ms": NOW_MS - 5000},
    {"key": "a", "value": None, "timestamp_ms": NOW_MS - 4000},
]


async def test_copy_matches_its_source(http: HttpStage) -> None:
    """It has the same keys, headers, timestamps, partitions, order and settings. The response has the totals."""
    body = {"name": "t", "partitions": 3, "settings": {"retention.ms": "30d", "max.message.bytes": 5000}}
    assert (await http.client.post("/topics", json=body)).status_code == 201
    for index in range(3):
        await http.post("t", {"records": [{**record, "partition": index} for record in RECORDS[index:]]})
    events = await copy(http, "t", "u")
    assert events[-1][0] == "end"
    assert {**events[-1][1], "copied_bytes": 0} == {"done": 6, "total": 6, "copied_records": 6, "copied_bytes": 0}
    for index in range(3):
        assert await contents(http, "u", partition=index) == await contents(http, "t", partition=index) != []
    source, made = [(await http.client.get(f"/topics/{name}")).json() for name in ("t", "u")]
    assert made["settings"] == source["settings"]
    assert made["partitions"] == source["partitions"]


async def test_copies_a_range(http: HttpStage) -> None:
    """`from` and `until` are positions as in reading, and may be inside a batch."""
    times = [NOW_MS - 10_000 + 1000 * n for n in range(10)]
    await http.post("t", {"records": [{"value": str(n), "timestamp_ms": ms} for n, ms in enumerate(times)]})
    whole = await contents(http, "t")
    for number, (start, end, wanted) in enumerate(
        [(3, 7, whole[3:7]), ("-2", "latest", whole[-2:]), (f"@{times[4]}", f"@{times[6]}", whole[4:6]), (7, 3, [])]
    ):
        assert (await copy(http, "t", f"u{number}", until=end, **{"from": start}))[-1][0] == "end"
        assert await contents(http, f"u{number}") == wanted


async def test_copies_into_another_number_of_partitions(http: HttpStage) -> None:
    """Keys go where producers would send them, and keep their order."""
    records = [{"key": f"k{n % 7}", "value": str(n), "partition": 0} for n in range(100)]
    await http.post("t", {"records": records})
    await copy(http, "t", "u", partitions=4)
    await http.client.post("/topics", json={"name": "v", "partitions": 4})
    await http.post("v", {"records": [{"key": each["key"], "value": each["value"]} for each in records]})
    for index in range(4):
        copied, produced = [
            [(key, value) for _, key, value, _ in await contents(http, topic, partition=index)] for topic in ("u", "v")
        ]
        assert copied == produced


async def test_copies_between_formats(http: HttpStage) -> None:
    """Plain values get the times of their commits. Copying keys to a plain topic fails, and deletes it."""
    await http.broker.topics.create("p", format=Format.PLAIN)
    await http.post("p", {"records": [{"value": str(n)} for n in range(100)]})
    assert (await copy(http, "p", "q"))[-1][1]["copied_records"] == 100
    assert await contents(http, "q") == await contents(http, "p")
    await copy(http, "p", "b", format="batch")
    assert [value for _, _, value, _ in await contents(http, "b")] == [str(n) for n in range(100)]
    assert {time for time, _, _, _ in await contents(http, "b")} == {str(NOW_MS)}
    await copy(http, "b", "p2", format="plain")
    assert await contents(http, "p2") == await contents(http, "p")
    await http.post("keyed", {"key": "k", "value": "v"})
    name, problem = (await copy(http, "keyed", "p3", format="plain"))[-1]
    assert (name, problem["field"]) == ("problem", "key")
    assert "p3" not in await names(http)


async def test_batches_are_copied_without_their_producer(http: HttpStage) -> None:
    """Compressed batches are not unpacked, and committed ones are no longer part of a transaction."""
    await http.broker.topics.create("t", format=Format.BATCH)
    packed = encode([BatchRecord(n, NOW_MS, b"k", b"v" * 100) for n in range(50)], Compression.GZIP)
    await http.broker.append([Append(TopicPartition("t", 0), packed, [0], [0], 50, NOW_MS)])
    for append in (part(7, 0, "yes"), marker(7, Role.COMMIT), part(8, 0, "no"), marker(8, Role.ABORT), data("after")):
        await http.broker.append([append])
    assert (await copy(http, "t", "u"))[-1][1]["copied_records"] == 52
    chunk = await http.broker.records.read(TopicPartition("u", 0), 0, 100_000, uncommitted=True)
    found = [header for _, header in headers(chunk.data)]
    assert chunk.data[61 : len(packed)] == packed[61:]
    assert [(header.producer_id, header.attributes) for header in found] == [(-1, 1), (-1, 0), (-1, 0)]
    assert [value for _, _, value, _ in await contents(http, "u")][-2:] == ["yes", "after"]


async def test_existing_target_needs_append(http: HttpStage) -> None:
    """With `append`, the copies follow the target's own records."""
    await http.post("t", {"value": "new"})
    await http.post("u", {"value": "old"})
    answer = await http.client.post("/topics/t/copies", json={"to": "u"})
    assert (answer.status_code, answer.json()["code"], answer.json()["field"]) == (409, "TOPIC_EXISTS", "to")
    assert (await copy(http, "t", "u", append=True))[-1][0] == "end"
    assert [value for _, _, value, _ in await contents(http, "u")] == ["old", "new"]


@pytest.mark.parametrize(
    ("wanted", "status", "field"),
    [
        ({"to": "t", "append": True}, 400, "to"),
        ({"to": "none", "append": True}, 404, "to"),
        ({"to": "u", "append": True, "partitions": 3}, 400, "append"),
        ({"to": "u", "from": "yesterday"}, 400, "from"),
        ({"to": "u", "until": 7}, 400, "until"),
        ({"to": "u", "partitions": 0}, 400, "partitions"),
        ({"to": "a/b"}, 400, None),
        ({"to": "__consumer_offsets"}, 403, None),
        ({"to": "u", "settings": {"colour": "red"}}, 400, None),
        ({}, 400, None),
    ],
)
async def test_invalid_copy_is_refused(http: HttpStage, wanted: Any, status: int, field: str | None) -> None:
    """Nothing is created."""
    await http.client.post("/topics", json={"name": "t", "partitions": 2})
    answer = await http.client.post("/topics/t/copies", json=wanted)
    assert answer.status_code == status, answer.text
    assert field is None or answer.json()["field"] == field
    assert await names(http) == {"t"}


async def test_copy_without_events_returns_one_response(http: HttpStage) -> None:
    """It has the totals, or a problem with its status."""
    await http.post("t", {"key": "k", "value": "x"})
    answer = await http.client.post("/topics/t/copies", json={"to": "u"})
    assert (answer.status_code, answer.json()["copied_records"]) == (200, 1)
    answer = await http.client.post("/topics/t/copies", json={"to": "p", "format": "plain"})
    assert (answer.status_code, answer.json()["field"]) == (400, "key")
    assert await names(http) == {"t", "u"}


@pytest.mark.parametrize("accept", ["application/json", "text/event-stream"])
async def test_disconnect_cancels_the_copy(http: HttpStage, accept: str) -> None:
    """The new topic is deleted, and another copy can start."""
    await http.post("t", {"value": "x"})
    client = Client("POST", "/topics/t/copies", headers={"content-type": "application/json", "accept": accept})
    client.send(b'{"to": "u"}', more=False)
    http.broker.held = True
    async with running(client, make_app(http.context)) as task:
        await eventually(lambda: http.context.copies)
        assert "u" in await names(http)
        client.go()
        await task
        await eventually(lambda: not http.context.copies)
    assert await names(http) == {"t"}


async def test_stopping_the_broker_cancels_the_copy(http: HttpStage) -> None:
    """The client gets a problem, and the new topic is deleted."""
    await http.post("t", {"value": "x"})
    http.broker.held = True
    http.context.stopping.set()
    name, problem = (await copy(http, "t", "u"))[-1]
    assert (name, problem["code"]) == ("problem", "UNAVAILABLE")
    assert await names(http) == {"t"}


async def test_concurrent_copies_are_limited(http: HttpStage) -> None:
    """A copy beyond the limit is told when to retry."""
    await http.post("t", {"value": "x"})
    http.broker.held = True
    going = [asyncio.create_task(copy(http, "t", f"u{n}")) for n in range(HTTP_COPIES_MAX)]
    await eventually(lambda: len(http.context.copies) == HTTP_COPIES_MAX)
    answer = await http.client.post("/topics/t/copies", json={"to": "v"})
    assert (answer.status_code, answer.headers["retry-after"]) == (429, "1")
    http.broker.held = False
    await eventually(lambda: len(http.broker.appends) > HTTP_COPIES_MAX)
    await http.broker.commit()
    assert {events[-1][0] for events in await asyncio.gather(*going)} == {"end"}


async def test_copy_skips_records_that_are_deleted_meanwhile(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_copy, "_READ_SIZE", 1)
    for number in range(5):
        await http.post("t", {"value": f"{number}" * 20_000})
    read = http.broker.broker.records.read

    async def trimming(partition: TopicPartition, offset: int, *args: Any, **_) -> Any:
        if offset == 1:
            await http.broker.broker.trim(partition, 3)
        return await read(partition, offset, *args)

    monkeypatch.setattr(http.broker.broker.records, "read", trimming)
    monkeypatch.setattr(http.broker.broker.records, "read_nowait", lambda *_, **__: None)
    name, end = (await copy(http, "t", "u"))[-1]
    assert (name, end["done"], end["copied_records"]) == ("end", 5, 3)
    monkeypatch.undo()
    assert [value[0] for _, _, value, _ in await contents(http, "u")] == ["0", "3", "4"]


async def test_copies_the_last_n_records_for_a_large_n(http: HttpStage) -> None:
    """N is larger than the number of records that one read can return."""
    for _ in range(3):
        await http.post("t", {"records": [{"value": "x"}] * 4000})
    assert (await copy(http, "t", "u", **{"from": "-11000"}))[-1][1]["copied_records"] == 11_000


@pytest.mark.parametrize("wanted", [{}, {"partitions": 2}, {"from": 1}, {"append": True}], ids=str)
async def test_copy_keeps_the_times_that_the_broker_has_set(http: HttpStage, wanted: dict[str, Any]) -> None:
    """The target still sets the times of new records."""
    settings = {"message.timestamp.type": "LogAppendTime"}
    for name in ["t", "u"] if "append" in wanted else ["t"]:
        await http.client.post("/topics", json={"name": name, "settings": settings})
    await http.post("t", {"records": [{"value": "old"}, {"value": "old"}]})
    http.clock.ms += 60_000

    assert (await copy(http, "t", "u", **wanted))[-1][0] == "end"
    await http.post("u", {"value": "new", "partition": 0, "timestamp_ms": NOW_MS})
    times = {(value, int(time_ms)) for time_ms, _, value, _ in await contents(http, "u")}
    assert times == {("old", NOW_MS), ("new", NOW_MS + 60_000)}
