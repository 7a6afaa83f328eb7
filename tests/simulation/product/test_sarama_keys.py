"""Topics that LogMQ's producers share with Go's Sarama, which places keys by FNV-1a."""

import asyncio
from base64 import b64encode

import pytest
from tests.simulation.product.simulation import on_either_engine, on_one_broker

from logmq.wire.partitioner import PARTITIONERS, fnv1a_partition_of

KEYS = [f"customer-{number}" for number in range(200)]


def homes(key_hash: str, count: int = 4) -> list[int]:
    return [PARTITIONERS[key_hash](key.encode(), count) for key in KEYS]


async def send_to(simulation, partitions: list[int]) -> None:
    records = [{"key": key, "value": "0", "partition": index} for key, index in zip(KEYS, partitions, strict=True)]
    assert (await simulation.http("POST", "/topics/t/records", {"records": records})).status == 200


async def send_from_python(mq) -> list[int]:
    return [(await mq.topic("t", int).send(1, key=key)).partition for key in KEYS]


def warnings_of(caplog, logger: str) -> list[str]:
    return [
        one.getMessage() for one in caplog.records if one.name.startswith(logger) and "places keys" in one.getMessage()
    ]


@on_either_engine
async def test_all_producers_follow_the_setting_and_a_key_keeps_its_order(simulation, caplog):
    mq = simulation.client()
    await mq.create_topic("t", 4)
    await send_to(simulation, homes("fnv1a"))
    await mq.alter_topic("t", settings={"key.hash": "fnv1a"})

    assert await send_from_python(mq) == homes("fnv1a")
    placed = await simulation.http("POST", "/topics/t/records", {"records": [{"key": key, "value": 2} for key in KEYS]})
    assert [one["partition"] for one in placed.json["offsets"]] == homes("fnv1a")

    await mq.alter_topic("t", 7)
    assert await send_from_python(mq) == homes("fnv1a", 7)
    for key in KEYS[:10]:
        assert [one.value async for one in mq.topic("t", int).read(key=key)] == [0, 1, 2, 1]
    assert warnings_of(caplog, "logmq") == []


@on_one_broker
async def test_a_client_is_told_the_hash(simulation):
    await simulation.client().create_topic("t", 4, {"key.hash": "fnv1a"})
    answer = (await simulation.http("POST", "/topics/t/partitioner", {"keys": [b64encode(b"ada").decode()]})).json
    assert (answer["partitioner"], answer["has_strays"]) == ("fnv1a", False)
    assert answer["partitions"] == [fnv1a_partition_of(b"ada", 4)]


@pytest.mark.parametrize(
    ("partitions", "words"),
    [
        (homes("fnv1a"), None),
        ([homes("murmur2" if number % 3 else "fnv1a")[number] for number in range(200)], "key.hash=fnv1a"),
        ([number % 4 for number in range(200)], "no hash that LogMQ knows"),
        (homes("crc32"), None),
        (homes("murmur2"), None),
    ],
    ids=["fnv1a", "mixed", "unknown", "crc32", "murmur2"],
)
@on_one_broker
async def test_auto_follows_a_known_hash_and_warns_of_keys_that_it_would_split(simulation, caplog, partitions, words):
    mq = simulation.client()
    await mq.create_topic("t", 4)
    await send_to(simulation, partitions)
    placed = await send_from_python(mq)

    assert placed == (homes("murmur2") if words else partitions)
    of_broker = warnings_of(caplog, "logmq.broker")
    assert [words in text for text in of_broker] == ([True] if words else [])
    assert warnings_of(caplog, "logmq") == 2 * of_broker  # the client's log has it too


@on_one_broker
async def test_existing_keys_stay_when_auto_replaces_the_hash(simulation):
    mq = simulation.client()
    await mq.create_topic("t", 4, {"key.hash": "fnv1a"})
    assert await send_from_python(mq) == homes("fnv1a")
    await mq.alter_topic("t", settings={"key.hash": None})
    others = [f"other-{number}" for number in range(300)]
    records = [{"key": key, "value": 0, "partition": PARTITIONERS["crc32"](key.encode(), 4)} for key in others]
    await simulation.http("POST", "/topics/t/records", {"records": records})
    await asyncio.sleep(11)

    assert await send_from_python(simulation.client()) == homes("fnv1a")
    assert (await simulation.http("GET", "/topics/t/partitioner")).json["partitioner"] == "crc32"
