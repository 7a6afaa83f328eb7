"""Waiting for keys in the broker: `Topic.get` with a timeout, and the waits on which Celery's results are built."""

import asyncio
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest
from tests.support.waiting import eventually, until

import logmq
from logmq.api.reading import key_watches
from logmq.api.reading.key_watches import KeyWait
from logmq.broker.consuming import key_feeds, key_watcher
from logmq.broker.consuming.chunks import read
from logmq.testing import Broker

COMPACTED = {"cleanup.policy": "compact"}
WAIT_S = 60


@pytest.fixture
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        broker.create_topic("t", 2, COMPACTED)
        yield broker


@pytest.fixture
async def log(broker: Broker) -> AsyncIterator[logmq.AsyncClient]:
    async with logmq.AsyncClient(broker.address) as log:
        yield log


@pytest.fixture
def responses(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """All that the broker sends to waiting clients."""
    received = []
    receive = key_watches.KeyWatches._receive

    def noting(watches: key_watches.KeyWatches, response: object) -> None:
        received.append(msgspec.msgpack.encode(response))
        receive(watches, response)

    monkeypatch.setattr(key_watches.KeyWatches, "_receive", noting)
    return received


def awaited_count(broker: Broker) -> int:
    """The number of keys that the broker watches."""
    feeds = broker._thread().started.broker.key_feeds.by_topic
    return sum(len(feed.waiters.by_key) for feed in list(feeds.values()))


async def values(wait: KeyWait, count: int) -> list[bytes | None]:
    """The values of the next states."""
    states = []
    while len(states) < count:
        states += await wait.next(WAIT_S) or pytest.fail(f"only {states} arrived")
    return [state.record and state.record.value for state in states]


def test_get_waits_for_a_value(broker: Broker) -> None:
    topic = broker.topic("t", type=int)
    assert topic.get("k", timeout=0.01) is None
    topic.send(None, key="k")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(topic.get, "k", timeout=None)
        until(lambda: awaited_count(broker))
        topic.send(1, key="other")
        topic.send(2, key="k")
        assert waiting.result().value == 2
    assert topic.get("k", timeout=WAIT_S).value == 2
    assert topic.get("k", timeout=1e-9).value == 2


def test_a_wait_raises_the_errors_of_a_lookup(broker: Broker) -> None:
    with pytest.raises(ValueError, match="timeout"):
        broker.topic("t").get("k", timeout=-1)
    with pytest.raises(logmq.UnknownTopic):
        broker.topic("missing").get("k", timeout=None)
    broker.append("plain", b"a value without a key")
    with pytest.raises(logmq.RequestError, match="keys"):
        broker.topic("plain").get("k", timeout=None)


@pytest.mark.parametrize("count", [50, pytest.param(10_000, marks=pytest.mark.slow)])
async def test_each_waiter_receives_only_its_own_record(
    broker: Broker, log: logmq.AsyncClient, responses: list[bytes], count: int
) -> None:
    """They share a connection, on which the records of other keys never appear."""
    watches = log._session().key_watches
    waits = [KeyWait(watches, "t", [b"%d" % number]) for number in range(count)]
    assert await asyncio.gather(*[values(wait, 1) for wait in waits]) == [[None]] * count
    (feed,) = broker._thread().started.broker.key_feeds.by_topic.values()
    assert len({watch._watcher for watches in feed.waiters.by_key.values() for watch in watches}) == 1

    with broker.topic("t").buffered() as buffer:
        for number in range(count):
            buffer.send(b"of another", key=f"other-{number}")
            buffer.send(b"result %d" % number, key=str(number))
    assert [await values(wait, 1) for wait in waits] == [[b"result %d" % number] for number in range(count)]
    assert b"of another" not in b"".join(responses)
    assert b"".join(responses).count(b"result ") <= count

    await log.close()
    await eventually(lambda: not broker._thread().started.broker.key_feeds.by_topic)


async def test_a_wait_gets_the_current_state_and_then_every_later_one(broker: Broker, log: logmq.AsyncClient) -> None:
    """That holds for a second wait for the same key, too."""
    topic, watches = log.topic("t"), log._session().key_watches
    await topic.send_many([b"old", b"current"], key="k")
    first = KeyWait(watches, "t", [b"k"])
    assert await values(first, 1) == [b"current"]

    await topic.send_many([b"a", b"b"], key="k")
    second = KeyWait(watches, "t", [b"k"])
    assert await values(second, 1) == [b"b"]
    await topic.send(None, key="k")
    assert await values(first, 3) == [b"a", b"b", None]
    assert await values(second, 1) == [None]


async def test_a_feed_that_lags_brings_no_older_record_back(
    log: logmq.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def held_read(*arguments: object) -> object:
        await eventually(may_read.is_set)
        return await read(*arguments)

    may_read = threading.Event()
    monkeypatch.setattr(key_feeds, "read", held_read)
    topic, watches = log.topic("t"), log._session().key_watches
    early, late = [KeyWait(watches, "t", [b"k"]) for _ in range(2)]
    assert await values(early, 1) == [None]
    await topic.send_many([b"old", b"current"], key="k")
    assert await values(late, 1) == [b"current"]

    may_read.set()
    await topic.send(b"new", key="k")
    assert await values(early, 3) == [b"old", b"current", b"new"]
    assert await values(late, 1) == [b"new"]


async def test_a_wait_ends_with_its_topic_or_its_client(broker: Broker, log: logmq.AsyncClient) -> None:
    broker.create_topic("kept", 1, COMPACTED)
    deleted, kept = [asyncio.ensure_future(log.topic(name).get("k", timeout=None)) for name in ("t", "kept")]
    await eventually(lambda: awaited_count(broker) == 2)
    broker.delete_topic("t")
    with pytest.raises(logmq.UnknownTopic):
        await deleted
    await log.close()
    with pytest.raises(logmq.ClientClosed):
        await kept


async def test_a_client_that_falls_behind_gets_the_newest_record(
    log: logmq.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_watcher, "WATCHER_UNSENT_SIZE_MAX", 1)
    wait = KeyWait(log._session().key_watches, "t", [b"k"])
    assert await values(wait, 1) == [None]
    async with log.transaction() as transaction:  # so that they arrive together
        for value in (b"first", b"skipped", b"newest"):
            transaction.send(log.topic("t"), value, key="k")
    assert await values(wait, 2) == [b"first", b"newest"]


async def test_a_key_that_the_broker_does_not_watch_is_looked_up(
    broker: Broker, log: logmq.AsyncClient, monkeypatch: pytest.MonkeyPatch, responses: list[bytes]
) -> None:
    monkeypatch.setattr(key_feeds, "AWAITED_KEYS_SIZE_MAX", 0)
    wait = KeyWait(log._session().key_watches, "t", [b"k"])
    assert await values(wait, 1) == [None]

    await log.topic("t").send(b"value", key="k")
    assert await values(wait, 1) == [b"value"]
    assert b"value" not in b"".join(responses)


@pytest.mark.slow
def test_a_loop_that_is_closed_after_a_wait_leaves_no_warning(broker: Broker) -> None:
    program = f"""
import asyncio, gc, logmq
log = logmq.AsyncClient({broker.address!r})
for _ in range(2):
    loop = asyncio.new_event_loop()
    loop.run_until_complete(log.topic("t").get("k", timeout=0.5))
    loop.close()
    gc.collect()
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert ended.stderr == ""
