"""What the calls share: records given as JSON are stored and read back, in both formats."""

from typing import Any

import msgspec
import pytest
from tests.contract.transactions import T0, marker, part
from tests.unit.protocols.http.http_session import HttpStage

from logmq.broker.consuming import reading
from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.records import records_in
from logmq.errors import LogMQError
from logmq.model import Format, TopicPartition
from logmq.protocols.http.problems import problem_of
from logmq.protocols.http.records.new_records import contents_of
from logmq.protocols.http.records.offsets import resolve_offset
from logmq.protocols.http.records.producing import produce_contents
from logmq.protocols.http.records.stored_records import answer_of
from logmq.storage.engine import Role
from logmq.wire.http.problems import Problem
from logmq.wire.http.producing import NewRecord, Placed
from logmq.wire.http.records import RecordAnswer


async def produce(http: HttpStage, topic: str, *records: Any) -> list[Placed]:
    given = msgspec.json.decode(msgspec.json.encode(records), type=list[NewRecord])
    return await produce_contents(http.context, http.session, topic, contents_of(given))


async def stored(http: HttpStage, topic: str, offset: int = 0) -> list[RecordAnswer]:
    chunk = await read(http.context.broker, TopicPartition(topic, 0), offset, 1 << 20)
    return [answer_of(0, record) for record in records_in(http.broker.topics.get(topic), chunk, offset).records]


async def refused(http: HttpStage, topic: str, *records: Any) -> Problem:
    with pytest.raises(LogMQError) as caught:
        await produce(http, topic, *records)
    return problem_of(caught.value)


async def test_records_are_read_back_unchanged(http: HttpStage) -> None:
    """Strings become UTF-8, base64 bytes, and other JSON its text. Headers keep their order and may repeat."""
    placed = await produce(
        http,
        "t",
        {"value": "text ü \n", "key": "k", "timestamp_ms": 5},
        {"value": {"base64": "/wA="}, "headers": {"a": "1", "b": {"base64": "/w=="}}},
        {"value": {"x": [1, 2.50]}, "headers": [{"name": "a", "value": "1"}, {"name": "a", "value": None}]},
        {"value": None, "key": 7},
        {"value": {"base64": "/wA=", "more": 1}},
    )
    assert [(place.partition, place.offset) for place in placed] == [(0, number) for number in range(5)]
    found = msgspec.to_builtins(await stored(http, "t"))
    assert [record["value"] for record in found] == [
        "text ü \n", {"base64": "/wA="}, '{"x":[1,2.5]}', None, '{"base64":"/wA=","more":1}',
    ]  # fmt: skip
    assert [record["key"] for record in found] == ["k", None, None, "7", None]
    assert [record["timestamp_ms"] for record in found] == [5, *[http.clock.ms] * 4]
    assert found[1]["headers"] == [{"name": "a", "value": "1"}, {"name": "b", "value": {"base64": "/w=="}}]
    assert found[2]["headers"] == [{"name": "a", "value": "1"}, {"name": "a", "value": None}]
    assert [record["offset"] for record in found] == list(range(5))


async def test_plain_topics_hold_values_only(http: HttpStage) -> None:
    """What else is given is refused by its field, and nothing of the request is stored."""
    await http.broker.topics.create("p", format=Format.PLAIN)
    placed = await produce(http, "p", {"value": "one"}, {"value": "three"})
    assert [place.offset for place in placed] == [0, 7]
    for extra in ({"key": "k"}, {"headers": {"h": "1"}}, {"timestamp_ms": 1}, {"value": None}):
        problem = await refused(http, "p", {"value": "good"}, {"value": "v", **extra})
        assert (problem.status, problem.field) == (400, f"records[1].{next(iter(extra))}")
        assert "plain topic" in problem.detail
    (record,) = await stored(http, "p", 1)
    assert (record.offset, record.value, record.timestamp_ms, record.headers) == (7, "three", None, [])


async def test_the_record_at_fault_is_named(http: HttpStage) -> None:
    """The problem has the path of the invalid field."""
    await http.broker.topics.create(
        "t", format=Format.BATCH, partition_count=2, overrides={"max.message.bytes": "1000"}
    )
    assert (await refused(http, "t", {"value": ""}, {"key": {"base64": "?"}})).field == "records[1].key.base64"
    assert (await refused(http, "t", {"value": ""}, {"value": "", "partition": 2})).field == "records[1].partition"
    large = await refused(http, "t", {"value": ""}, {"value": "x" * 1001})
    assert (large.field, large.code) == ("records[1]", "MESSAGE_TOO_LARGE")
    assert http.broker.bounds(TopicPartition("t", 0)).high_watermark == 0


async def test_large_request_is_split_into_batches(http: HttpStage) -> None:
    """A request over max.message.bytes becomes one append of several batches, with consecutive offsets."""
    await http.broker.topics.create("t", format=Format.BATCH, overrides={"max.message.bytes": "1000"})
    placed = await produce(http, "t", *[{"value": "x" * 100, "key": str(n)} for n in range(100)])
    assert [place.offset for place in placed] == list(range(100))
    assert http.broker.appends == [1]
    assert [record.key for record in await stored(http, "t", 50)] == [str(n) for n in range(50, 100)]


@pytest.mark.parametrize("format", [Format.BATCH, Format.PLAIN])
async def test_offsets_in_all_their_forms(http: HttpStage, format: Format) -> None:
    """Numbers, both ends, the last so many, and times."""
    await http.broker.topics.create("t", format=format)
    places = await produce(http, "t", *[{"value": "x" * 1000 + str(n)} for n in range(300)])
    offsets = [place.offset for place in places]
    end = http.broker.bounds(TopicPartition("t", 0)).high_watermark
    for text, offset in {
        "17": 17, "earliest": 0, "latest": end, "-1": offsets[-1], "-10": offsets[-10], "-200": offsets[-200],
        "-9999": 0, "-0": end, "@0": 0, "1999-12-31T00:00:00Z": 0, "2999-12-31T00:00:00+01:00": end,
        "2999-12-31T00:00:00 01:00": end, "2999-12-31": end,
        "0001-01-01": 0, "9999-12-31T23:59:59Z": end, "@9999999999999999999": end, "9999999999999999999": 2**63 - 1,
    }.items():  # fmt: skip
        assert await resolve_offset(http.context, TopicPartition("t", 0), text) == offset, text
    for text in ("", "soon", "--1", "@", "1e3", "@-5", "+1", "2026-13-01"):
        with pytest.raises(LogMQError):
            await resolve_offset(http.context, TopicPartition("t", 0), text)


async def test_search_for_the_last_records_is_bounded(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """In a plain topic of large records it may find fewer than requested, but at least one."""
    monkeypatch.setattr(reading, "LAST_FRAMES_SIZE_MAX", 16 * 1024)
    await http.broker.topics.create("t", format=Format.PLAIN)
    places = await produce(http, "t", *[{"value": "x" * 10_000}] * 5)
    assert await resolve_offset(http.context, TopicPartition("t", 0), "-4") == places[-1].offset
    places = await produce(http, "t", {"value": "x" * 100_000})
    assert await resolve_offset(http.context, TopicPartition("t", 0), "-4") <= places[-1].offset


async def test_markers_and_aborted_records_are_not_among_the_last(
    http: HttpStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The last ten records are ten that readers see, unless that means to read too much."""
    await http.broker.topics.create("t", format=Format.BATCH)
    for producer_id, role in enumerate([Role.COMMIT, Role.ABORT, Role.COMMIT, Role.ABORT]):
        await http.broker.append([part(producer_id, 0, "a", "b"), marker(producer_id, role)], atomic=True)
    for text, offset in {"-1": 7, "-2": 6, "-3": 1, "-4": 0, "-9": 0}.items():
        assert await resolve_offset(http.context, T0, text) == offset, text
    monkeypatch.setattr(reading, "LAST_BATCHES_SIZE_MAX", 10)
    assert await resolve_offset(http.context, T0, "-3") == 5


async def test_the_newest_record_of_a_key_is_found(http: HttpStage) -> None:
    """However far back it lies, and in whichever partition; a deleted key has a null value."""
    await http.broker.topics.create("kv", format=Format.BATCH, partition_count=3)
    old = [{"key": "far/ü", "value": str(number)} for number in range(3)]
    await produce(http, "kv", *old, *[{"key": f"far/ü{number}", "value": "x"} for number in range(9_000)])
    await produce(http, "kv", {"key": "odd", "value": "here", "partition": 0}, {"key": "gone", "value": None})

    async def newest(key: str, **query: Any) -> Any:
        return (await http.client.get(f"/topics/kv/keys/{key}", params=query)).json()

    assert (await newest("far%2F%C3%BC"))["value"] == "2"
    assert [(await newest(key))["value"] for key in ("odd", "gone")] == ["here", None]
    assert (await newest("odd", partition=0))["partition"] == 0
    assert (await newest("odd", partition=1))["code"] == (await newest("never"))["code"] == "NO_RECORD"
    await http.broker.topics.create("plain", format=Format.PLAIN)
    assert (await http.client.get("/topics/plain/keys/x")).status_code == 400
