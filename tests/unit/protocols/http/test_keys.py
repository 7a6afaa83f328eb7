"""Looking up keys and placing them, whichever client wrote the topic."""

import asyncio
import base64
import zlib
from typing import Any

import pytest
from tests.support.moved_time import skipping
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import Client, HttpStage, running

from logmq.broker.consuming import newest, reading
from logmq.broker.consuming.index import fetching, indexing
from logmq.broker.consuming.index import partition as partition_index
from logmq.errors import Damaged
from logmq.model import Format, TopicPartition
from logmq.protocols.http.app import make_app
from logmq.wire.partitioner import partition_of

KEYS = [f"key-{number}" for number in range(20)]
POLICIES = pytest.mark.parametrize("policy", ["compact", "delete"])


async def create(http: HttpStage, policy: str = "compact", partition_count: int = 1, name: str = "t") -> None:
    overrides = {"cleanup.policy": policy}
    await http.broker.topics.create(name, format=Format.BATCH, partition_count=partition_count, overrides=overrides)


async def put(http: HttpStage, keys: list[str], value: str | None, place: Any = None, topic: str = "t") -> list[int]:
    """Store a value for each key, a second later than the last ones; returns the partitions."""
    http.clock.ms += 1000
    records = [{"key": key, "value": value, **({"partition": place(key)} if place else {})} for key in keys]
    answer = await http.post(topic, {"records": records})
    assert answer.status_code == 200, answer.text
    return [each["partition"] for each in answer.json()["offsets"]]


async def get(http: HttpStage, key: str, topic: str = "t", **query: Any) -> Any:
    """The value, or the code of the error."""
    answer = (await http.client.get(f"/topics/{topic}/keys/{key}", params=query)).json()
    return answer["code"] if "code" in answer else answer["value"]


def crc32(key: str) -> int:
    return zlib.crc32(key.encode()) % 5


def murmur2(key: str) -> int:
    return partition_of(key.encode(), 5)


class Reads:
    """Counts the bytes that lookups read, and can make some offsets damaged or slow."""

    def __init__(self) -> None:
        self.size = 0
        self.damaged: dict[int, range] = {}
        self.go = asyncio.Event()
        self.go.set()

    async def read(self, broker: Any, partition: TopicPartition, offset: int, size_max: int) -> Any:
        await self.go.wait()
        damaged = self.damaged.get(partition.index, range(0))
        if offset in damaged:
            raise Damaged(str(partition), damaged.start, damaged.stop)
        chunk = await reading.read(broker, partition, offset, 1 if damaged else size_max)
        self.size += len(chunk.data)
        return chunk


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> Reads:
    counted = Reads()
    for module in (newest, indexing, fetching):
        monkeypatch.setattr(module, "read", counted.read)
    return counted


@POLICIES
async def test_lookup_returns_the_newest_record_of_all_partitions(http: HttpStage, policy: str) -> None:
    """Clients that hash keys differently take turns, and each lookup returns the last value."""
    await create(http, policy, 5)
    for number, place in enumerate([crc32, murmur2, crc32, lambda key: len(key) % 5, murmur2]):
        await put(http, KEYS, str(number), place)
        assert [await get(http, key) for key in KEYS] == [str(number)] * len(KEYS)
    await put(http, KEYS, None, crc32)
    assert [await get(http, key) for key in KEYS] == [None] * len(KEYS)


@POLICIES
@pytest.mark.parametrize("place", [crc32, murmur2])
async def test_keys_are_placed_as_the_others_were(http: HttpStage, policy: str, place: Any) -> None:
    """Both existing and new keys go where the topic's producer would put them."""
    await create(http, policy, 5)
    await put(http, KEYS, "old", place)
    keys = [*KEYS, *[f"new-{key}" for key in KEYS]]
    assert await put(http, keys, "new") == [place(key) for key in keys]


async def test_partitioner_defaults_to_murmur2(http: HttpStage) -> None:
    """Partitions that a producer chose explicitly are no evidence for crc32."""
    await create(http, "delete", 5)
    assert await put(http, KEYS[:1], "a") == [murmur2(KEYS[0])]
    await put(http, [f"other-{number}" for number in range(100)], "a", lambda key: int(key[6:]) % 5)
    assert await put(http, KEYS, "b") == [murmur2(key) for key in KEYS]


async def test_a_key_of_a_table_stays_in_its_partition(http: HttpStage) -> None:
    """When librdkafka has taken over a table, a tombstone still goes to the value that it deletes."""
    await create(http, "compact", 5)
    first = await put(http, KEYS, "ours")
    await put(http, [f"other-{number}" for number in range(500)], "theirs", crc32)
    assert await put(http, ["new", "newer", *KEYS], None) == [crc32("new"), crc32("newer"), *first]


async def test_a_scan_steps_back_to_the_first_record(http: HttpStage, reads: Reads) -> None:
    """Keys are found in the first, second and third step back, and a recent one without reading all the rest."""
    await create(http, "delete")
    await put(http, ["far", "middle"], "old")
    for keys in (["far"], ["x"] * 5_000, ["middle"], ["x"] * 1_500, ["near"]):
        await put(http, keys, "new")
    assert await get(http, "near") == "new"
    recent_size, reads.size = reads.size, 0
    assert [await get(http, key) for key in ("far", "middle", "never")] == ["new", "new", "NO_RECORD"]
    assert recent_size < reads.size / 6


async def test_forgetting_expired_keys_keeps_the_others(http: HttpStage) -> None:
    """Also those with low offsets, in a partition that starts earlier than another."""
    await create(http, "compact,delete", 2)
    await put(http, KEYS, "value", lambda key: KEYS.index(key) // 10)
    await get(http, "first")
    await http.broker.led.trim(TopicPartition("t", 0), 8)
    await http.broker.led.trim(TopicPartition("t", 1), 3)
    assert [key for key in KEYS if await get(http, key) == "value"] == KEYS[8:10] + KEYS[13:]


async def test_a_lookup_in_a_table_reads_one_batch(http: HttpStage, reads: Reads) -> None:
    """After the first lookup, neither an old key nor a missing one costs more in a larger table."""
    await create(http)
    sizes = []
    for start, end in ((0, 20), (20, 200)):
        for number in range(start, end):
            await put(http, [f"{number}-{each}" for each in range(100)], str(number))
        await get(http, "first")
        reads.size = 0
        assert [await get(http, "0-7"), await get(http, "never")] == ["0", "NO_RECORD"]
        sizes.append(reads.size)
    assert max(sizes) < 40_000  # reads go from boundary to boundary; the larger table has 400,000 bytes


@POLICIES
async def test_emptied_and_recreated_topics(http: HttpStage, policy: str) -> None:
    """Nothing is found of what was deleted, though other keys have the same offsets now."""
    await create(http, policy)
    await put(http, ["a", "b"], "1")
    assert await get(http, "a") == "1"
    assert (await http.client.delete("/topics/t/records")).status_code == 204
    await put(http, ["b"], "2")
    assert [await get(http, key) for key in "ab"] == ["NO_RECORD", "2"]
    await http.broker.drop_topic("t")
    await create(http, policy)
    await put(http, ["c", "a"], "3")
    assert [await get(http, key) for key in "abc"] == ["3", "NO_RECORD", "3"]


async def test_key_index_memory_is_limited(http: HttpStage, monkeypatch: pytest.MonkeyPatch, reads: Reads) -> None:
    """Keys that do not fit are found by scanning, until others are stored."""
    size_max = 200_000
    monkeypatch.setattr(partition_index, "KEY_INDEXES_SIZE_MAX", size_max)
    for name in "tu":
        await create(http, name=name)
    await put(http, [str(number) for number in range(5_000)], "old")
    await put(http, ["1"], "new")
    await put(http, ["a"], "u", topic="u")
    for _ in range(2):
        assert [await get(http, key) for key in ("0", "1", "4999", "x")] == ["old", "new", "old", "NO_RECORD"]
        assert await get(http, "a", "u") == "u"
        assert http.broker.key_indexes.size < size_max + 100_000
    await http.broker.key_indexes.keep_up()
    await get(http, "a", "u")
    reads.size = 0
    assert (await get(http, "x", "u"), reads.size) == ("NO_RECORD", 0)


@POLICIES
async def test_damage_matters_only_if_it_may_hide_the_answer(http: HttpStage, reads: Reads, policy: str) -> None:
    """A record after the damage is returned, one before it is not; once it can be read, its keys are found."""
    await create(http, policy)
    for key in ("before", "inside", "after"):
        await put(http, [key, "x" * 20_000], key)  # a read goes from one boundary to the next
    reads.damaged[0] = range(2, 4)
    assert [await get(http, key) for key in ("before", "never", "after")] == ["DAMAGED", "DAMAGED", "after"]
    reads.damaged.clear()
    assert [await get(http, key) for key in ("before", "inside")] == ["before", "inside"]


async def test_binary_keys(http: HttpStage) -> None:
    """Any key can be named in base64, with or without padding."""
    await create(http)
    for key in (b"\xfb\xff\0\1", b"..", b""):
        await http.post("t", {"key": {"base64": base64.b64encode(key).decode()}, "value": key.hex()})
        text = base64.urlsafe_b64encode(key).decode()
        for given in (text or "=", text.rstrip("=") or "="):
            assert await get(http, given, base64=True) == key.hex()
    assert [await get(http, text, base64=True) for text in ("a", "ü", "a*bc")] == ["INVALID_INPUT"] * 3


@POLICIES
@pytest.mark.parametrize("status", [499, 503])
async def test_a_lookup_ends_with_its_client_or_the_broker(
    http: HttpStage, reads: Reads, policy: str, status: int
) -> None:
    """It reads nothing more, and the next lookup works."""
    await create(http, policy)
    await put(http, ["a"], "1")
    reads.go.clear()
    client = Client("GET", "/topics/t/keys/a", headers={"host": "localhost"})
    async with running(client, make_app(http.context)) as task:
        client.go() if status == 499 else http.context.stopping.set()
        await skipping(asyncio.wait_for(task, 20), 0.05)
    assert (client.status, reads.size) == (status, 0)
    reads.go.set()
    http.context.stopping.clear()
    assert await get(http, "a") == "1"


async def test_clients_can_ask_for_the_hash(http: HttpStage) -> None:
    """It is murmur2 until the records say otherwise, and again for a new topic of the same name."""
    found = []
    for place in (crc32, murmur2):
        await create(http, "delete", 5)
        found.append((await http.client.get("/topics/t/partitioner")).json()["partitioner"])
        await put(http, KEYS * 2, "a", place)
        found.append((await http.client.get("/topics/t/partitioner")).json()["partitioner"])
        await http.broker.drop_topic("t")
    assert found == ["murmur2", "crc32", "murmur2", "murmur2"]


async def test_copies_place_keys_as_producers_will(http: HttpStage) -> None:
    """A new topic gets the hash of the source, and an existing one keeps its own."""
    for name, place in (("t", crc32), ("java", murmur2)):
        await create(http, "compact", 5, name)
        await put(http, KEYS, name, place, name)
    for wanted, place in (
        ({"to": "more", "partitions": 7}, lambda key: zlib.crc32(key.encode()) % 7),
        ({"to": "java", "append": True}, murmur2),
    ):
        assert (await http.client.post("/topics/t/copies", json=wanted)).status_code == 200
        assert [await get(http, key, wanted["to"], partition=place(key)) for key in KEYS] == ["t"] * len(KEYS)


async def awaited(http: HttpStage, key: str) -> None:
    """Return once a request has found that the key has no value, and waits for one."""
    feeds = http.broker.key_feeds.by_topic
    await eventually(lambda: "t" in feeds and key.encode() in feeds["t"].waiters.by_key)
    (watch,) = feeds["t"].waiters.by_key[key.encode()]
    await eventually(lambda: watch.is_current)


@POLICIES
async def test_a_long_poll_waits_for_a_value_of_its_key_and_partition(http: HttpStage, policy: str) -> None:
    await create(http, policy, 2)
    await put(http, ["mine"], None, lambda _: 1)
    assert await get(http, "mine", timeout_ms=1) is None
    assert await get(http, "other", timeout_ms=1) == "NO_RECORD"
    assert await get(http, "mine", timeout_ms=60_000, partition=2) == "UNKNOWN_PARTITION"

    waiting = asyncio.ensure_future(get(http, "mine", timeout_ms=60_000, partition=1))
    await awaited(http, "mine")
    await put(http, ["other"], "another key", lambda _: 1)
    await put(http, ["mine"], "another partition", lambda _: 0)
    await put(http, ["mine"], "value", lambda _: 1)
    assert await waiting == "value"
    assert await get(http, "mine", timeout_ms=60_000) == "value"
    assert not http.broker.key_feeds.by_topic


async def test_a_long_poll_ends_with_its_client_or_its_topic(http: HttpStage) -> None:
    await create(http)
    gone = Client("GET", "/topics/t/keys/k", "timeout_ms=60000")
    gone.send(b"", more=False)
    async with running(gone, make_app(http.context)) as task:
        await awaited(http, "k")
        gone.go()
        await task
    assert not http.broker.key_feeds.by_topic

    waiting = asyncio.ensure_future(get(http, "k", timeout_ms=60_000))
    await awaited(http, "k")
    await http.broker.drop_topic("t")
    assert await waiting == "UNKNOWN_TOPIC"
