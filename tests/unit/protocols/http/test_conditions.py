"""Conditional appends and the histories of keys over HTTP, and the index behind them."""

import asyncio
from typing import Any

import pytest
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import HttpStage

from logmq.broker.consuming import chunks, history, newest
from logmq.broker.consuming.index import indexing
from logmq.broker.consuming.index import partition as partition_index
from logmq.errors import Damaged
from logmq.model import Format, TopicPartition

T0 = TopicPartition("t", 0)
NEW = {"If-None-Match": "*"}


async def put(http: HttpStage, keys: str) -> None:
    assert (await http.post("t", {"records": [{"key": key, "value": "v"} for key in keys]})).status_code == 200


async def offsets(http: HttpStage, key: str, **query: Any) -> list[int]:
    """Those of a key's history, over all pages."""
    found = []
    while True:
        page = (await http.client.get(f"/topics/t/keys/{key}/records", params=query)).json()
        found += [record["offset"] for record in page["records"]]
        if page["next_cursor"] is None:
            return found
        query["cursor"] = page["next_cursor"]


@pytest.fixture
def read_sizes(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The sizes of the reads with which histories have scanned the log."""
    sizes = []

    async def read(logs: Any, partition: TopicPartition, offset: int, size_max: int) -> Any:
        sizes.append(size_max)
        return await chunks.read(logs, partition, offset, size_max)

    monkeypatch.setattr(history, "read", read)
    return sizes


async def test_an_etag_holds_until_its_key_is_written(http: HttpStage) -> None:
    record = {"key": "k", "value": "v"}
    assert (await http.post("t", record, headers={"If-Match": "*"})).status_code == 412
    created = await http.post("t", record, headers=NEW)
    etag = created.headers["ETag"]
    assert etag == f'"0-0-{http.clock.ms}"'
    for path in ("/topics/t/keys/k", "/topics/t/keys/k/records"):
        assert (await http.client.get(path)).headers["ETag"] == etag

    both = await http.post("t", {"records": [record, record]}, headers={"If-Match": etag})
    assert both.json() == {"offsets": [{"partition": 0, "offset": 1}, {"partition": 0, "offset": 2}]}
    for headers in ({"If-Match": etag}, NEW, {"If-Match": '"0-2-1"'}):
        refused = await http.post("t", record, headers=headers)
        problem = refused.json()
        assert (refused.status_code, problem["code"], problem["partition"], problem["offset"]) == (
            412,
            "CONFLICT",
            0,
            2,
        )

    raw = await http.client.post("/topics/t/records?key=k", content=b"x", headers={"If-Match": both.headers["ETag"]})
    assert raw.status_code == 200
    assert (await http.post("t", record, headers={"If-Match": "*"})).status_code == 200
    assert await offsets(http, "k") == [0, 1, 2, 3, 4]


async def test_one_of_many_concurrent_requests_wins(http: HttpStage) -> None:
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    answers = await asyncio.gather(*[http.post("t", {"key": "k", "value": n}, headers=NEW) for n in range(10)])
    assert sorted(answer.status_code for answer in answers) == [200] + [412] * 9


@pytest.mark.parametrize(
    ("given", "records", "field"),
    [
        ({"headers": {"If-Match": 'W/"0-0"'}}, [{"key": "k"}], "If-Match"),
        ({"headers": {"If-Match": '"0-0", "0-1"'}}, [{"key": "k"}], "If-Match"),
        ({"headers": {"If-None-Match": '"0-0"'}}, [{"key": "k"}], "If-None-Match"),
        ({"headers": NEW, "params": {"if_end": 0}}, [{"key": "k"}], "if_end"),
        ({"headers": NEW}, [{}], "key"),
        ({"headers": NEW}, [{"key": "k"}, {"key": "other"}], "key"),
        ({"params": {"if_end": 0}}, [{"partition": 0}, {"partition": 1}], "partition"),
        ({"headers": {**NEW, "Content-Type": "application/x-ndjson"}}, [{"key": "k"}], "If-None-Match"),
    ],
)
async def test_a_condition_is_never_ignored(http: HttpStage, given: Any, records: Any, field: str) -> None:
    answer = await http.post("t", {"records": [{"value": "v", **record} for record in records]}, **given)
    assert (answer.status_code, answer.json()["field"]) == (400, field)
    assert "t" not in http.broker.topics.names()


async def test_deleted_records_do_not_count(http: HttpStage) -> None:
    """The log starts inside a batch."""
    await put(http, "abab")
    assert await offsets(http, "a") == [0, 2]
    await http.broker.trim(T0, 3)
    assert (await offsets(http, "a"), await offsets(http, "b")) == ([], [3])

    record = {"key": "a", "value": "v"}
    assert "offset" not in (await http.post("t", record, headers={"If-Match": '"0-2"'})).json()
    assert (await http.post("t", record, headers=NEW)).status_code == 200


async def test_only_topics_that_need_it_get_an_index(http: HttpStage) -> None:
    await put(http, "ab")
    await http.client.get("/topics/t/keys/a")
    await http.post("t", {"value": "v"}, params={"if_end": 2})
    assert http.broker.key_indexes.size == 0


async def test_a_history_reads_only_its_own_batches(http: HttpStage, read_sizes: list[int]) -> None:
    for keys in ("aba", "b", "a", "b"):
        await put(http, keys)
    assert await offsets(http, "a") == [0, 2, 4]
    assert not read_sizes
    assert await offsets(http, "b", count=1) == [1, 3, 5]


async def test_a_large_topic_is_scanned_first_and_indexed_afterwards(
    http: HttpStage, read_sizes: list[int], monkeypatch: Any
) -> None:
    monkeypatch.setattr(partition_index, "_FAR_BEHIND", 2)
    await put(http, "abab")
    assert await offsets(http, "a") == [0, 2]
    assert read_sizes

    await eventually(lambda: http.broker.key_indexes.led(T0).end == 4)
    read_sizes.clear()
    assert await offsets(http, "b") == [1, 3]
    assert not read_sizes


async def test_conditions_do_not_wait_for_a_long_build(http: HttpStage, monkeypatch: Any) -> None:
    async def never(*_: Any) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(partition_index, "_FAR_BEHIND", 2)
    monkeypatch.setattr(indexing, "read", never)
    await put(http, "abab")
    for key, headers, status in [("a", {"If-Match": '"0-0"'}, 412), ("a", {"If-Match": '"0-2"'}, 200), ("c", NEW, 200)]:
        assert (await http.post("t", {"key": key, "value": "v"}, headers=headers)).status_code == status
    assert await offsets(http, "a") == [0, 2, 4]


@pytest.mark.parametrize("size_max", [1, 2_000])
async def test_what_does_not_fit_into_memory_is_scanned(http: HttpStage, monkeypatch: Any, size_max: int) -> None:
    monkeypatch.setattr(partition_index, "KEY_INDEXES_SIZE_MAX", size_max)
    for number in range(1, 31):
        await put(http, "abc")
        assert await offsets(http, "b", count=7) == list(range(1, 3 * number, 3))
    assert http.broker.key_indexes.size < size_max + 1_000

    record = {"key": "b", "value": "v"}
    assert (await http.post("t", record, headers={"If-Match": '"0-85"'})).status_code == 412
    assert (await http.post("t", record, headers={"If-Match": '"0-88"'})).status_code == 200


async def test_a_key_with_very_many_records_is_looked_up_in_parts(http: HttpStage, monkeypatch: Any) -> None:
    monkeypatch.setattr(history, "_HITS_MAX", 3)
    await put(http, "ab" * 10)
    assert await offsets(http, "a", count=4) == list(range(0, 20, 2))


async def test_damage_is_never_taken_for_the_absence_of_a_key(http: HttpStage, monkeypatch: Any) -> None:
    async def read(logs: Any, partition: TopicPartition, offset: int, size_max: int, **options: Any) -> Any:
        if offset == 0:
            raise Damaged(str(partition), 0, 1)
        return await chunks.read(logs, partition, offset, size_max, **options)

    await put(http, "a")
    await put(http, "b")
    for module in (history, indexing, newest):
        monkeypatch.setattr(module, "read", read)

    assert (await http.client.get("/topics/t/keys/b/records")).json()["code"] == "DAMAGED"
    assert (await http.post("t", {"key": "a", "value": "v"}, headers=NEW)).json()["code"] == "DAMAGED"
    assert (await http.post("t", {"key": "b", "value": "v"}, headers={"If-Match": '"0-1"'})).status_code == 200


async def test_the_tag_of_another_resource_is_no_condition(http: HttpStage) -> None:
    answer = await http.client.post("/topics/t/records", json={"value": "v"}, headers={"If-None-Match": '"abc"'})
    assert answer.status_code == 200


async def test_a_record_with_a_timestamp_keeps_its_headers(http: HttpStage) -> None:
    await http.post("t", {"key": "k", "value": "v", "timestamp_ms": 1_000, "headers": {"a": "b"}})
    assert [header["name"] for header in (await http.client.get("/topics/t/keys/k")).json()["headers"]] == ["a"]
