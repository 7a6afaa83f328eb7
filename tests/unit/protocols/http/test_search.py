"""GET /topics/{topic}/search: its matches, its progress, and how it ends."""

import asyncio
import gzip
from typing import Any

import pytest
from tests.support.moved_time import stepping
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import Client, HttpStage, running
from tests.unit.protocols.http.search_events import events_in, search_in
from tests.unit.protocols.kafka.kafka_session import NOW_MS

from logmq.broker.consuming import reading
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.model import Format, TopicPartition
from logmq.protocols.http.app import make_app
from logmq.protocols.http.handlers import search
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord, batch_of, encode, encode_values
from logmq.storage.engine import Append


async def offsets(http: HttpStage, topic: str, **query: Any) -> list[int]:
    return [data["offset"] for name, data in await search_in(http, topic, **query) if name == "match"]


@pytest.mark.parametrize("format", [Format.BATCH, Format.PLAIN])
async def test_returns_matches_and_then_totals(http: HttpStage, format: Format) -> None:
    """Matching records come in order, in the same form as when reading."""
    await http.broker.topics.create("t", format=format)
    for start in range(0, 1000, 100):
        await http.post("t", {"records": [{"value": f"number {n};"} for n in range(start, start + 100)]})
    found = await search_in(http, "t", query="number 77")
    matches = [data for name, data in found if name == "match"]
    assert [record["value"] for record in matches] == ["number 77;", *[f"number {n};" for n in range(770, 780)]]
    assert matches[0] == (await http.read("t", offset=matches[0]["offset"], count=1))["records"][0]
    assert found[0][0] == "progress"
    name, end = found[-1]
    assert (name, end["reason"], end["matches"], end["scanned_records"]) == ("end", "end", 11, 1000)
    assert found[-2][1]["offset"] == found[-2][1]["end_offset"] > 0
    assert await offsets(http, "t", query="NUMBER 999") == await offsets(http, "t", query="number 999") != []
    assert await offsets(http, "t", query="NUMBER 999", ignore_case="false") == []


async def test_searches_the_chosen_fields_ignoring_case(http: HttpStage) -> None:
    """This works in other alphabets too, and binary data does no harm."""
    await http.post("t", {"records": [
        {"value": "x", "key": "Käse"}, {"value": "KÄSE"}, {"value": "x", "headers": {"käse": "1"}},
        {"value": "x", "headers": {"h": "käse"}}, {"value": {"base64": "/8Ok"}}, {"value": None}, {"value": ""},
    ]})  # fmt: skip
    assert await offsets(http, "t", query="käse") == [0, 1, 2, 3]
    assert await offsets(http, "t", query="käse", ignore_case="false") == [2, 3]
    for fields, found in {"key": [0], "value": [1], "headers": [2, 3], "key,value": [0, 1]}.items():
        assert await offsets(http, "t", query="KÄSE", **{"in": fields}) == found
    assert await offsets(http, "t", query="ä") == [0, 1, 2, 3, 4]


async def test_escaped_json_is_found_as_text(http: HttpStage) -> None:
    """Python, PHP and Go escape letters, slashes and brackets in JSON: what a program reads there can be searched."""
    escaped = [
        r'{"name": "Garc\u00eda"}', r'"GARC\u00CDA"', r'"\ud83d\ude00"', r'"a\/b"', r'"\u003cb\u003e"', r'"C:\\u00eda"',
    ]  # fmt: skip
    for format in (Format.BATCH, Format.PLAIN):
        await http.broker.topics.create(format.value, format=format)
        places = (await http.post(format.value, {"records": [{"value": text} for text in escaped]})).json()["offsets"]
        places = [place["offset"] for place in places]
        assert await offsets(http, format.value, query="garcía") == places[:2]
        assert await offsets(http, format.value, query="García", ignore_case="false") == places[:1]
        for text, place in {"😀": 2, "a/b": 3, "<b>": 4, "C:\\\\u00eda": 5}.items():
            assert await offsets(http, format.value, query=text) == [places[place]], text
        assert await offsets(http, format.value, query="ía") == places[:2]


async def test_search_range_and_limit(http: HttpStage) -> None:
    """It covers all partitions or one, between two offsets, up to a number of matches."""
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    for partition in range(3):
        await http.post("t", {"records": [{"value": f"hit {n}"} for n in range(10)]}, params={"partition": partition})
    found = [
        (data["partition"], data["offset"]) for name, data in await search_in(http, "t", query="hit") if name == "match"
    ]
    assert found == [(partition, n) for partition in range(3) for n in range(10)]
    assert await offsets(http, "t", query="hit", partition=1, offset=3, until=6) == [3, 4, 5]
    assert await offsets(http, "t", query="hit", offset=-1) == [9, 9, 9]
    events = await search_in(http, "t", query="hit", matches_max=12)
    assert [name for name, _ in events].count("match") == 12
    assert events[-1][1]["reason"] == "matches_max"
    assert await offsets(http, "t", query="hit", partition=0, offset=10) == []
    assert await offsets(http, "t", query="hit", partition=0, offset=99) == []


@pytest.mark.parametrize("compression", list(Compression))
async def test_searches_compressed_batches(http: HttpStage, compression: Compression) -> None:
    """This works for every codec."""
    await http.broker.topics.create("t", format=Format.BATCH)
    for start in (0, 10):
        batch = encode([BatchRecord(n, NOW_MS, None, b"value %d" % (start + n)) for n in range(10)], compression)
        await http.broker.append([Append(TopicPartition("t", 0), batch, (0,), (0,), 10, NOW_MS)])
    assert await offsets(http, "t", query="Value 1") == [1, *range(10, 20)]


async def test_unreadable_batch_is_reported_and_skipped(http: HttpStage) -> None:
    """A decompression bomb causes a problem event, and the search continues after it."""
    await http.post("t", {"value": "hit"})
    bomb = gzip.compress(encode_values([b"\x00" * DECOMPRESSED_SIZE_MAX], [0]))
    fields = {"base_offset": 0, "last_offset_delta": 0, "record_count": 1, "base_timestamp_ms": 0}
    data = batch_of(body=bomb, max_timestamp_ms=0, attributes=Compression.GZIP, **fields)
    await http.broker.append([Append(TopicPartition("t", 0), data, (0,), (0,), 1, NOW_MS)])
    await http.post("t", {"value": "hit"})
    events = await search_in(http, "t", query="hit")
    assert [name for name, _ in events if name != "progress"] == ["match", "problem", "match", "end"]
    assert next(data for name, data in events if name == "problem")["code"] == "UNREADABLE_BATCH"


async def test_progress_is_reported_periodically(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """About five times a second, with what was scanned so far."""
    monkeypatch.setattr(search, "HTTP_SEARCH_SLICE_SIZE", 1000)
    for _ in range(50):
        await http.post("t", {"value": "x" * 900})
    first = events_in((await http.client.get("/topics/t/search?query=hit")).text)
    assert [name for name, _ in first] == ["progress", "progress", "end"]  # the clock stands still
    monkeypatch.setattr(http.context.clock, "monotonic", stepping(0.25))
    progress = [data for name, data in await search_in(http, "t", query="hit") if name == "progress"]
    assert len(progress) >= 4  # a read goes from entry to entry of the index, some 16 KiB
    assert [data["scanned_records"] for data in progress] == sorted(data["scanned_records"] for data in progress)
    assert progress[-1]["offset"] == progress[-1]["end_offset"] == progress[-1]["scanned_records"] == 50


@pytest.mark.parametrize(
    ("query", "status", "field"),
    [
        ("", 400, "query"), ("query=", 400, "query"), ("query=" + "x" * 1001, 400, "query"), ("query=%ff", 400, None),
        ("query=x&in=keys", 400, "in"), ("query=x&in=", 400, "in"), ("query=x&partition=9", 404, "partition"),
        ("query=x&matches_max=0", 400, "matches_max"), ("query=x&until=-1", 400, "until"),
        ("query=x&offset=soon", 400, "offset"), ("query=x&ignore_case=maybe", 400, "ignore_case"),
    ],
)  # fmt: skip
async def test_wrong_parameters(http: HttpStage, query: str, status: int, field: str | None) -> None:
    """They are refused by name, before anything is scanned."""
    await http.post("t", {"value": "x"})
    answer = await http.client.get(f"/topics/t/search?{query}")
    assert (answer.status_code, answer.json().get("field")) == (status, field), answer.text


async def test_head_does_not_search(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """It gets the status and the headers of a search, but no record is read for it."""
    monkeypatch.setattr(search, "read", None)
    await http.post("t", {"value": "hit"})
    answer = await http.client.head("/topics/t/search?query=hit")
    assert (answer.status_code, answer.headers["content-type"]) == (200, "text/event-stream; charset=utf-8")
    assert "content-length" not in answer.headers
    for path, status in {"t/search": 400, "t/search?query=x&offset=soon": 400, "nothing/search?query=x": 404}.items():
        assert (await http.client.head(f"/topics/{path}")).status_code == status


async def test_an_unknown_topic(http: HttpStage) -> None:
    """Searching does not create it."""
    assert (await http.client.get("/topics/t/search?query=x")).status_code == 404


class Gate:
    """Holds back reading."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.waiting = 0
        self.open = asyncio.Event()
        self._read = reading.read
        monkeypatch.setattr(search, "read", self.read)

    async def read(self, *args: Any) -> Any:
        self.waiting += 1
        try:
            await self.open.wait()
        finally:
            self.waiting -= 1
        return await self._read(*args)


async def test_concurrent_searches_are_limited(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """A search beyond the limit is told when to retry, and succeeds once the others have ended."""
    await http.post("t", {"value": "hit"})
    gate = Gate(monkeypatch)
    going = [asyncio.create_task(search_in(http, "t", query="hit")) for _ in range(4)]
    await eventually(lambda: gate.waiting == 4)
    answer = await http.client.get("/topics/t/search?query=hit")
    assert (answer.status_code, answer.headers["retry-after"], answer.json()["code"]) == (429, "1", "THROTTLED")
    gate.open.set()
    assert [len(events) for events in await asyncio.gather(*going)] == [4] * 4
    assert len(await search_in(http, "t", query="hit")) == 4


async def test_disconnect_ends_the_search(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another search can start at once."""
    await http.post("t", {"value": "hit"})
    gate = Gate(monkeypatch)
    client = Client("GET", "/topics/t/search", "query=hit")
    client.send(b"", more=False)
    async with running(client, make_app(http.context)) as task:
        await eventually(lambda: gate.waiting == 1)
        client.go()
        await task
    assert gate.waiting == 0
    assert http.context.searches._value == 4


async def test_a_broker_that_stops_ends_searches(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """The last event gives the reason, so that the results are not mistaken for complete."""
    monkeypatch.setattr(search, "HTTP_SEARCH_SLICE_SIZE", 100)
    for _ in range(3):
        await http.post("t", {"value": "x" * 900})
    http.context.stopping.set()
    assert (await search_in(http, "t", query="hit"))[-1][1]["reason"] == "stopping"


@pytest.mark.parametrize("format", [Format.BATCH, Format.PLAIN])
@pytest.mark.parametrize("text", ["number", "absent"])
async def test_adjacent_ranges_find_and_count_each_record_once(http: HttpStage, format: Format, text: str) -> None:
    """The console searches backwards in such ranges, whose ends may lie within a batch or a frame."""
    await http.broker.topics.create("t", format=format)
    for _ in range(3):
        await http.post("t", {"records": [{"value": f"number {n}"} for n in range(10)]})
    ranges = [(0, 15), (15, 27), (27, 10_000)]
    ends = [(await search_in(http, "t", query=text, offset=start, until=end))[-1][1] for start, end in ranges]
    assert sum(end["scanned_records"] for end in ends) == 30
    assert sum(end["matches"] for end in ends) == (30 if text == "number" else 0)
