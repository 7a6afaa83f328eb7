"""LookUpKey: the answer without a task for a recent record or a missing key, and the wait for a value."""

import asyncio
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from tests.support.moved_time import standing_time
from tests.support.waiting import answer_of, eventually
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session

from logmq.broker.consuming.index import partition
from logmq.config import Config
from logmq.model import TopicPartition
from logmq.protocols.kafka.dispatch import Answer
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.handlers import keys
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append
from logmq.wire.key_messages import LOOK_UP_KEY, NEXT_KEYS_MAX, KeyRequest, KeyResponse

FIRST = TopicPartition("t", 0)


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    """A user who may read the compacted topic `t`, which has an index."""
    async with admin_session(tmp_path, Config(data_dir=tmp_path, authentication="required")) as session:
        await session.make("t", cleanup_policy="compact,delete")
        await session.allow("allow alice read topic:t")
        alice = session.as_user("alice")
        await value_of(alice, b"any")
        yield alice


async def put(client: AdminSession, *names: bytes, value: bytes | None = b"v", index: int = 0) -> None:
    data = encode([BatchRecord(number, 0, name, value) for number, name in enumerate(names)])
    await client.broker.records.append([Append(TopicPartition("t", index), data, (0,), (0,), len(names), 0)])


def ask(client: AdminSession, key: bytes, wait_ms: int = 0) -> Answer:
    body = msgspec.msgpack.encode(KeyRequest("t", key, wait_ms))
    return keys.look_up_key_frame(Frame(LOOK_UP_KEY, 0, 1, "", body, 0), client.context)


async def value_of(client: AdminSession, key: bytes, wait_ms: int = 0) -> bytes | str | None:
    response = msgspec.msgpack.decode((await answer_of(ask(client, key, wait_ms)))[8:], type=KeyResponse)
    return "declined" if response.is_declined else response.record and response.record.value


async def next_keys_found(client: AdminSession, key: bytes, *next_keys: bytes, wait_ms: int = 0) -> list[bytes]:
    body = msgspec.msgpack.encode(KeyRequest("t", key, wait_ms, list(next_keys)))
    answer = await answer_of(keys.look_up_key_frame(Frame(LOOK_UP_KEY, 0, 1, "", body, 0), client.context))
    return [record.key for _, record in msgspec.msgpack.decode(answer[8:], type=KeyResponse).next_records]


async def waiting(client: AdminSession, key: bytes) -> asyncio.Task:
    """A request that waits for the key."""
    task = asyncio.create_task(value_of(client, key, 60_000))
    await eventually(lambda: client.broker.key_feeds.by_topic)
    return task


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells whether a read would wait")
async def test_a_missing_key_needs_no_task_while_records_keep_arriving(client: AdminSession) -> None:
    """That is how Celery stores its results. The keys that are indexed on the way are found later."""
    names = [b"%d" % number for number in range(5)]
    for name in names:
        assert isinstance(ask(client, name), bytes)
        assert await value_of(client, name) is None
        await put(client, name, value=name)
    assert [await value_of(client, name) for name in reversed(names)] == names[::-1]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells whether a read would wait")
async def test_a_recent_record_needs_no_task(client: AdminSession) -> None:
    """That is how Celery asks for a state. Each newer record and each tombstone counts at once."""
    for value in (b"first", b"second", None, b"third"):
        await put(client, b"before", b"key", b"after", value=value)
        assert isinstance(ask(client, b"key"), bytes)
        assert await value_of(client, b"key") == value
    assert isinstance(ask(client, b"key", wait_ms=25), bytes)


async def test_a_recent_record_is_gone_once_it_is_trimmed(client: AdminSession) -> None:
    await put(client, b"key", b"kept")
    assert await value_of(client, b"key") == b"v"
    await client.broker.led.trim(FIRST, 1)
    assert [await value_of(client, name) for name in (b"key", b"kept")] == [None, b"v"]


async def test_a_recent_record_is_found_if_its_position_leads_elsewhere(client: AdminSession) -> None:
    """Compaction moves batches."""
    await put(client, b"key", value=b"old")
    await put(client, b"key", value=b"new")
    assert await value_of(client, b"key") == b"new"
    positions = client.broker.key_indexes.led(FIRST).memtable.coverage.positions
    positions[0] = positions[1]
    assert await value_of(client, b"key") == b"new"


@pytest.mark.parametrize(("batch_count", "key_count"), [(1, 1000), (50, 1)])
async def test_a_key_is_found_after_more_records_than_are_indexed_at_once(
    client: AdminSession, batch_count: int, key_count: int
) -> None:
    for _ in range(batch_count):
        await put(client, *[b"other"] * key_count, value=bytes(1000 // key_count))
    await put(client, b"last")
    assert await value_of(client, b"last") == b"v"


async def test_a_key_is_found_in_a_new_partition(client: AdminSession) -> None:
    await client.broker.topics.alter("t", partition_count=2)
    await put(client, b"key", index=1)
    assert await value_of(client, b"key") == b"v"


async def test_a_key_is_found_when_the_index_is_full(client: AdminSession, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partition, "KEY_INDEXES_SIZE_MAX", 1)
    for name in (b"first", b"second"):
        await put(client, name)
        assert await value_of(client, name) == b"v"


async def test_a_key_is_found_after_its_entry_was_stored(client: AdminSession) -> None:
    await put(client, b"key")
    assert await value_of(client, b"missing") is None
    client.broker.key_indexes.led(FIRST).seal()
    await client.broker.key_indexes.keep_up()
    assert [await value_of(client, name) for name in (b"key", b"missing", b"key")] == [b"v", None, b"v"]
    assert isinstance(ask(client, b"missing"), bytes)


async def test_a_key_is_revealed_only_with_the_right_to_read(client: AdminSession) -> None:
    await put(client, b"key")
    assert await value_of(client.as_user("bob"), b"key") == "declined"
    assert await value_of(client.as_user("bob"), b"missing") == "declined"


@pytest.fixture
async def lasting_waits(client: AdminSession) -> AsyncIterator[None]:
    with standing_time():
        yield


@pytest.mark.usefixtures("lasting_waits")
async def test_a_wait_ends_with_the_first_value(client: AdminSession) -> None:
    """Neither another key nor a tombstone ends it, and it leaves no watch behind."""
    task = await waiting(client, b"key")
    await put(client, b"other")
    await put(client, b"key", value=None)
    await put(client, b"key", value=b"result")
    assert await task == b"result"
    assert await value_of(client, b"key", 60_000) == b"result"
    assert not client.broker.key_feeds.by_topic


async def test_the_broker_limits_a_wait(client: AdminSession) -> None:
    """The request blocks its connection, and cannot be cancelled."""
    assert await asyncio.wait_for(value_of(client, b"key", 3_600_000), 60) == "declined"
    assert not client.broker.key_feeds.by_topic


@pytest.mark.usefixtures("lasting_waits")
async def test_a_wait_gives_nothing_once_the_right_is_gone(client: AdminSession) -> None:
    task = await waiting(client, b"key")
    await client.allow("deny alice read topic:t")
    await put(client, b"key")
    assert await task == "declined"


@pytest.mark.usefixtures("lasting_waits")
@pytest.mark.parametrize("wait_ms", [0, 25])
async def test_the_next_keys_are_added_up_to_the_first_without_a_value(client: AdminSession, wait_ms: int) -> None:
    """Their entries may be in a run or in the memtable."""
    await put(client, b"a", b"b", b"deleted")
    await value_of(client, b"a")
    client.broker.key_indexes.led(FIRST).seal()
    await put(client, b"c", b"d")
    await put(client, b"deleted", value=None)
    for gap in (b"missing", b"deleted"):
        assert await next_keys_found(client, b"a", b"b", b"c", gap, b"d", wait_ms=wait_ms) == [b"b", b"c"]
        assert await next_keys_found(client, gap, b"a") == []
    assert await next_keys_found(client.as_user("bob"), b"a", b"b", wait_ms=wait_ms) == []


@pytest.mark.usefixtures("lasting_waits")
async def test_the_next_keys_leave_the_answer_small(client: AdminSession) -> None:
    await put(client, b"a", b"b", b"c", b"d", value=bytes(30_000))
    await put(client, b"large", value=bytes(100_000))
    assert await next_keys_found(client, b"a", b"b", b"c", b"d") == [b"b", b"c"]
    assert await next_keys_found(client, b"large", b"a") == []


@pytest.mark.usefixtures("lasting_waits")
async def test_the_next_keys_delay_the_answer_only_for_a_moment(
    client: AdminSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keys, "_NEXT_TIME_MAX_S", 0)
    await put(client, b"key")
    assert 0 < len(await next_keys_found(client, b"key", *[b"key"] * NEXT_KEYS_MAX)) < NEXT_KEYS_MAX


def test_lookups_work_between_this_release_and_the_last() -> None:
    """The last release has neither `next_keys` nor `next_records`."""
    fields = [("topic", str), ("key", bytes), ("wait_ms", int)]
    old_request = msgspec.defstruct("OldRequest", fields, array_like=True)
    fields = [("is_declined", bool), ("partition", int), ("record", BatchRecord | None)]
    old_response = msgspec.defstruct("OldResponse", fields, array_like=True)
    for new, old in [
        (KeyRequest("t", b"key", 25), old_request("t", b"key", 25)),
        (KeyResponse(), old_response(False, 0, None)),
    ]:
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(new), type=type(old)) == old
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(old), type=type(new)) == new
