"""The counts, lag and open transactions that HTTP and the metrics report are what readers really find."""

import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from tests.contract.transactions import T0, data, marker, part
from tests.support.exposition import Exposition
from tests.support.moved_time import standing_time
from tests.unit.protocols.http.group_setup import at, committed, joined, produced
from tests.unit.protocols.http.http_session import HttpStage, http_stage, scraped
from tests.unit.protocols.http.secured_site import opened
from tests.unit.protocols.transaction_records import put

from logmq.broker.broker import BrokerCore
from logmq.broker.reporting import counts
from logmq.broker.reporting.counts import Gaps, RecordCount
from logmq.errors import NotLeader
from logmq.model import OFFSETS_TOPIC, Format, TopicPartition
from logmq.records.compacting import gap, without
from logmq.records.frames import HEADER_SIZE
from logmq.storage.engine import Chunk, Role

STARTED = "logmq_open_transaction_start_time_seconds"


@pytest.fixture(autouse=True)
async def _time_to_count() -> AsyncIterator[None]:
    with standing_time():
        yield


async def get(http: HttpStage, path: str) -> Any:
    answer = await http.client.get(path)
    assert answer.status_code == 200, answer.text
    return answer.json()


async def commit(http: HttpStage, *offsets: dict[str, Any]) -> None:
    (await http.client.put("/groups/g/offsets", json={"offsets": offsets})).raise_for_status()


# -- errors are not numbers --------------------------------------------------------------------------------------------


def hand_over(http: HttpStage, monkeypatch: pytest.MonkeyPatch, partition: TopicPartition, refreshes: int) -> None:
    """Let the broker know nothing about a partition until it has asked the leaders so often, as after a handover."""
    records, left = http.broker.broker.records, [refreshes]
    known: Callable[[TopicPartition], Any] = records.bounds

    def bounds(asked: TopicPartition) -> Any:
        if asked == partition and left[0] > 0:
            raise NotLeader(str(partition))
        return known(asked)

    async def refresh_bounds(_partitions: object) -> None:
        left[0] -= 1

    monkeypatch.setattr(http.broker, "bounds", bounds, raising=False)
    monkeypatch.setattr(http.broker, "refresh_bounds", refresh_bounds, raising=False)


async def test_a_partition_that_moves_during_a_request_is_waited_for(
    http: HttpStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is neither left out of the offsets nor out of the lag."""
    await produced(http, "orders", 10, partitions=2)
    await commit(http, at(0, 4), at(1, 3))
    hand_over(http, monkeypatch, TopicPartition("orders", 1), 2)
    assert await committed(http, "g") == [("orders", 0, 4), ("orders", 1, 3)]
    hand_over(http, monkeypatch, TopicPartition("orders", 1), 2)
    assert (await get(http, "/groups"))["groups"][0]["lag_records"] == 13
    hand_over(http, monkeypatch, TopicPartition("orders", 1), 2)
    assert (await get(http, "/topics"))["topics"][0]["record_count"] == 20


@pytest.mark.parametrize("path", ["/groups", "/groups/g", "/groups/g/offsets", "/topics", "/topics/orders"])
async def test_a_partition_without_a_leader_fails_the_request(
    http: HttpStage, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    """The client is told to try again."""
    await produced(http, "orders", 10, partitions=2)
    await commit(http, at(0, 4), at(1, 3))
    hand_over(http, monkeypatch, TopicPartition("orders", 1), 1000)
    answer = await http.client.get(path)
    assert (answer.status_code, answer.json().get("code")) == (503, "NOT_LEADER")


async def test_metrics_have_no_lag_that_is_too_low(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """The committed offsets stay, and so does the lag in other topics."""
    await produced(http, "orders", 10, partitions=2)
    await produced(http, "other", 10)
    await commit(http, at(0, 4), at(1, 3), at(0, 1, "other"))
    hand_over(http, monkeypatch, TopicPartition("orders", 1), 1000)
    found = await scraped(http)
    assert found.series("kafka_consumergroup_lag_sum") == {("g", "other"): 9}
    assert found.series("logmq_group_lag_records") == {("g", "other"): 9}
    assert found.value("kafka_consumergroup_current_offset_sum", topic="orders") == 7


async def test_offsets_that_damage_may_have_taken_are_reported(tmp_path: Path) -> None:
    """The list of offsets fails until each partition has one again; the description says what happened."""
    async with http_stage(tmp_path) as http:
        await produced(http, "orders", 10, partitions=2)
        await commit(http, at(1, 3))
        for _ in range(300):  # so that the last one is beyond the damaged range
            await commit(http, at(0, 4))
    with (tmp_path / f"{OFFSETS_TOPIC}.log").open("r+b") as log:
        log.seek(HEADER_SIZE + 2)
        log.write(b"??")
    async with http_stage(tmp_path) as http:
        answer = await http.client.get("/groups/g/offsets")
        assert (answer.status_code, answer.json().get("code")) == (500, "DAMAGED")
        assert "logmq group seek g orders/1 earliest" in answer.json()["detail"]
        assert "is damaged" in (await get(http, "/groups/g"))["damage"]
        await commit(http, at(1, 3))
        assert await committed(http, "g") == [("orders", 0, 4), ("orders", 1, 3)]


# -- lag ---------------------------------------------------------------------------------------------------------------


async def test_partitions_without_a_commit_are_part_of_the_lag(http: HttpStage) -> None:
    """From their start. Records and bytes are kept apart, and the fields and metrics from before stay as they were."""
    await produced(http, "orders", 10, partitions=3)
    await produced(http, "lines", 10, format=Format.PLAIN, partitions=2)
    await http.broker.trim(TopicPartition("orders", 2), 2)
    await commit(http, at(0, 4), at(0, 15, "lines"))
    (line,), group = (await get(http, "/groups"))["groups"], await get(http, "/groups/g")
    assert (line["lag_records"], line["lag_bytes"]) == (6 + 10 + 8, 35 + 50)
    assert (group["lag_records"], group["lag_bytes"]) == (24, 85)
    assert [(one["offset"], one["lag"], one["lag_records"], one["lag_bytes"]) for one in group["offsets"]] == [
        (15, 35, None, 35), (None, None, None, 50), (4, 6, 6, None), (None, None, 10, None), (None, None, 8, None),
    ]  # fmt: skip
    assert await committed(http, "g") == [("lines", 0, 15), ("orders", 0, 4)]
    found = await scraped(http)
    assert found.series("logmq_group_lag_records") == {("g", "orders"): 24}
    assert found.series("logmq_group_lag_bytes") == {("g", "lines"): 85}
    assert found.series("kafka_consumergroup_lag_sum") == {("g", "orders"): 6, ("g", "lines"): 35}


async def test_a_group_that_never_commits_has_a_lag(http: HttpStage) -> None:
    """Its topics are those of its members' partitions."""
    await produced(http, "orders", 10, partitions=2)
    await joined(http, "g", "orders")
    for path in ("/groups", "/groups?topic=orders"):
        (line,) = (await get(http, path))["groups"]
        assert (line["topic_count"], line["lag_records"], line["lag_bytes"]) == (1, 20, None)
    assert (await scraped(http)).value("logmq_group_lag_records") == 20


# -- counts ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(3))
async def test_counts_and_lag_are_what_readers_find(
    http: HttpStage, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After each of many commits, aborts and trims, with transactions that overlap."""
    monkeypatch.setattr(counts, "READ_SIZE", 300)
    await http.broker.topics.create("t", format=Format.BATCH)
    chance, sequences, undecided = random.Random(seed), dict.fromkeys((7, 8), 0), set[int]()
    for _ in range(60):
        producer, values, step = chance.choice((7, 8)), "x" * chance.randint(1, 3), chance.random()
        if step < 0.15:
            await put(http, data(*values))
        elif step < 0.2:
            await http.broker.trim(T0, chance.randint(0, http.broker.bounds(T0).last_stable_offset))
        elif step < 0.75 and producer in undecided:
            await put(http, marker(producer, chance.choice((Role.COMMIT, Role.ABORT))))
            undecided.remove(producer)
        else:
            await put(http, part(producer, sequences[producer], *values))
            sequences[producer] += len(values)
            undecided.add(producer)
        offsets = [record["offset"] for record in (await http.read("t", count=1000))["records"]]
        topic = await get(http, "/topics/t")
        assert (topic["record_count"], topic["record_count_exact"]) == (len(offsets), True)
        reached = chance.randint(0, topic["partitions"][0]["log_end_offset"])
        await commit(http, at(0, reached, "t"))
        (line,) = (await get(http, "/groups"))["groups"]
        assert (line["lag_records"], line["lag_records_exact"]) == (sum(one >= reached for one in offsets), True)


@pytest.mark.parametrize("limit", ["COUNT_SIZE_MAX", "COUNT_TIME_MAX_S"])
async def test_beyond_the_limits_a_count_is_an_upper_bound(
    http: HttpStage, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    """And it says so. A topic without compaction and transactions needs no reading at all."""
    await produced(http, "orders", 10)
    await http.broker.topics.create("t", format=Format.BATCH)
    await put(http, part(7, 0, "a", "b"), marker(7, Role.ABORT), data("c"))
    monkeypatch.setattr(counts, limit, 0)
    topics = (await get(http, "/topics"))["topics"]
    assert [(one["record_count"], one["record_count_exact"]) for one in topics] == [(10, True), (4, False)]
    await http.broker.topics.alter("t", partition_count=2)
    for name, index, expected in (("caught-up", 0, (0, True)), ("elsewhere", 1, (4, False))):
        await http.broker.commit_offsets(name, {TopicPartition("t", index): 4})
        (line,) = (await get(http, f"/groups?search={name}"))["groups"]
        assert (line["lag_records"], line["lag_records_exact"]) == expected


async def test_records_are_read_only_once_to_be_counted(http: HttpStage) -> None:
    """The console asks every few seconds."""
    await http.broker.topics.create("t", format=Format.BATCH)
    await put(http, part(7, 0, "a", "b"), marker(7, Role.ABORT), data("c"))
    assert (await get(http, "/topics/t"))["record_count"] == 1
    reads = http.broker.metrics.storage.reads
    assert (await get(http, "/topics"))["topics"][0]["record_count"] == 1
    assert http.broker.metrics.storage.reads == reads


def test_inside_a_compacted_batch_a_count_is_an_upper_bound() -> None:
    """Of ten offsets, 1 and 4 have records; a header says how many, but not which."""
    gaps = Gaps(0)
    gaps.extend(Chunk(0, 10, without(bytes(data(*"abcde").data), {0, 2, 3}) + gap(5, 10)[0]))
    assert [gaps.count(offset, 10) for offset in (0, 2, 4, 5, 7)] == [
        RecordCount(2), RecordCount(2, exact=False), RecordCount(1, exact=False), RecordCount(0), RecordCount(0),
    ]  # fmt: skip


# -- open transactions -------------------------------------------------------------------------------------------------


async def begin(broker: BrokerCore, id: str) -> int:
    """Open a transaction with a record in `t/0`; returns its producer id."""
    await broker.transactions.coordinators.open()
    producer = await broker.transactions.begin(id, 60_000)
    await broker.transactions.take_part(id, producer, [T0], adds=True)
    await broker.records.append([part(producer.producer_id, 0, "open", epoch=producer.epoch)])
    return producer.producer_id


async def test_open_transactions_are_named(http: HttpStage) -> None:
    """The oldest comes first. One that no coordinator knows has the time of its first record."""
    await http.broker.topics.create("t", format=Format.BATCH)
    await put(http, data("a"))
    await commit(http, at(0, 1, "t"))
    began_ms, producer_id = http.clock.ms, await begin(http.broker.broker, 'a "b"')
    await put(http, part(999, 0, "orphan"), data("waits"))
    http.clock.ms += 5000
    topic = await get(http, "/topics/t")
    first, second = topic["open_transactions"]
    assert first == {
        "topic": "t", "partition": 0, "first_offset": 1, "producer_id": producer_id, "transactional_id": 'a "b"',
        "began_ms": began_ms, "age_ms": 5000, "timeout_ms": 60_000,
    }  # fmt: skip
    assert [second[name] for name in ("first_offset", "transactional_id", "began_ms", "timeout_ms")] == [
        2,
        None,
        0,
        None,
    ]
    group = await get(http, "/groups/g")
    assert group["open_transactions"] == [first, second]
    for ends in (topic["partitions"][0], group["offsets"][0], await http.read("t")):
        assert (ends["last_stable_offset"], ends["log_end_offset"]) == (1, 4)
    found = await scraped(http)
    assert found.series(STARTED) == {("0", str(producer_id), "t", 'a "b"'): began_ms // 1000}
    assert found.value("logmq_log_last_stable_offset", topic="t") == 1


async def test_transactional_ids_and_settings_need_their_rights(tmp_path: Path) -> None:
    """Without them a client still learns that a transaction holds it back."""
    async with opened(tmp_path) as site, site.client("ann") as ann:
        await site.context.broker.topics.create("t", format=Format.BATCH)
        await begin(site.context.broker, "secret")
        await site.allow("allow ann describe topic:t", "allow ann describe cluster")
        topic, metrics = await ann.get("/topics/t"), await ann.get("/metrics")
        assert len(topic.json()["open_transactions"]) == len(Exposition(metrics.text).series(STARTED)) == 1
        assert "secret" not in topic.text + metrics.text
        assert topic.json()["compacted"] is None
        await site.allow("allow ann describe transactional_id:secret", "allow ann describe_configs topic:t")
        topic, metrics = await ann.get("/topics/t"), await ann.get("/metrics")
        assert topic.json()["open_transactions"][0]["transactional_id"] == "secret"
        assert Exposition(metrics.text).series(STARTED, transactional_id="secret")
        assert topic.json()["compacted"] is False


async def test_public_metrics_have_no_transactional_ids(tmp_path: Path) -> None:
    """Nobody has logged in to see them."""
    async with http_stage(tmp_path, authentication="required", metrics_public=True, insecure=True) as http:
        await http.broker.topics.create("t", format=Format.BATCH)
        await begin(http.broker.broker, "secret")
        assert len((await scraped(http)).series(STARTED, transactional_id="")) == 1
