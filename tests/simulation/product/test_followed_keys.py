"""A follower gets the history of its key and then its new messages, each once. The log's model has more cases."""

import asyncio
import json
from contextlib import aclosing, asynccontextmanager
from datetime import timedelta
from unittest.mock import AsyncMock

import pytest
from tests.simulation.product.log.connections import connected
from tests.simulation.product.simulation import on_both_engines, on_either_engine, on_one_broker
from tests.simulation.product.test_boundaries import OLD_HOME, open_transaction

import logmq
from logmq.api.reading import followed_key, key_watches
from logmq.broker.consuming import chunks, key_feeds
from logmq.wire.key_messages import NewWatch
from logmq.wire.partitioner import partition_of

KEY = next(key for key in map(str, range(99)) if [partition_of(key.encode(), count) for count in (2, 3)] == [1, 0])
"""It moves to an earlier partition when a third one is added."""


async def take(items, count, within_s=30):
    async with asyncio.timeout(within_s):
        return [await anext(items) for _ in range(count)]


async def values(subscription, count, within_s=30):
    return [message.value for message in await take(subscription, count, within_s)]


@asynccontextmanager
async def stream(simulation, query=""):
    """The id and the data of each Server-Sent Event."""

    async def events(response):
        rest = b""
        async for part in response:
            *whole, rest = (rest + part.data).split(b"\n\n")
            for event in whole:
                if b"data: " in event:
                    fields = dict(line.split(": ", 1) for line in event.decode().splitlines())
                    yield fields.get("id"), json.loads(fields["data"])

    target = f"/topics/t/stream?key={KEY}&values=json{query}"
    async with connected(simulation.hosts[-1]) as connection, aclosing(connection.http("GET", target)) as response:
        assert (await anext(response)).status_code == 200
        async with aclosing(events(response)) as parsed:
            yield parsed


async def streamed(events, count):
    return [data.get("value", data.get("code")) for _, data in await take(events, count)]


async def grown(simulation):
    """A topic in which the key has 0 and 1 in partition 1, and then 2 and 3 in partition 0."""
    mq = simulation.client()
    await mq.create_topic("t", partitions=2)
    topic = mq.topic("t", int)
    await topic.send_many([0, 1], key=KEY)
    await topic.send(-1, key="other")
    await mq.alter_topic("t", partitions=3)
    await topic.send_many([2, 3], key=KEY)
    return topic


@on_both_engines
async def test_followers_wait_for_the_topic_and_follow_its_growth(simulation):
    subscription = simulation.client().topic("t", int).subscribe(key=KEY, start="latest")
    async with subscription, stream(simulation, "&offset=latest") as events:
        await asyncio.sleep(3)
        topic = await grown(simulation)
        assert await values(subscription, 4) == await streamed(events, 4) == [0, 1, 2, 3]

        await asyncio.sleep(20)
        for value in (None, None, 4):
            await topic.send(value, key=KEY)
            assert await values(subscription, 1, within_s=0.4) == await streamed(events, 1) == [value]


@on_either_engine
async def test_a_late_write_with_an_earlier_time_is_not_missed_after_a_reconnection(simulation):
    topic = await grown(simulation)
    async with topic.subscribe(key=KEY) as subscription:
        async with stream(simulation) as events:
            ids = [id for id, _ in await take(events, 4)]
        first, *_ = await take(subscription, 4)

        await simulation.hosts[0].restart(1)
        await topic.send(4, key=KEY, partition=1, timestamp=first.timestamp - timedelta(seconds=1))
        await topic.send(5, key=KEY)
        assert await values(subscription, 2) == [4, 5]
    async with stream(simulation, f"&after={ids[2]}") as events:
        assert await streamed(events, 3) == [4, 3, 5]


@on_one_broker
async def test_a_follower_begins_after_any_message_or_at_the_end(simulation):
    topic = await grown(simulation)
    await asyncio.sleep(1)
    await topic.send(4, key=KEY, partition=1)
    await asyncio.sleep(1)
    async with topic.subscribe(key=KEY, start="latest", timeout=0) as latest:
        await topic.send(5, key=KEY)
        assert [message.value async for message in latest] == [5]

    async for message in topic.read(key=KEY):
        for after in (message, logmq.Receipt(message.partition, message.offset)):
            rest = [one.value async for one in topic.subscribe(key=KEY, after=after, timeout=0)]
            assert rest == list(range(message.value + 1, 6))


@on_one_broker
async def test_batches_that_wait_keep_the_order_of_a_long_history(simulation):
    topic = await grown(simulation)
    await topic.send_many(range(4, 2100), key=KEY)
    batches = [batch async for batch in topic.subscribe(key=KEY, timeout=1).batches(1500, wait=5)]
    assert [len(batch) for batch in batches] == [2, 1500, 598]
    assert [message.value for batch in batches for message in batch] == list(range(2100))
    async with stream(simulation) as events:
        assert await streamed(events, 2100) == list(range(2100))


@on_one_broker
async def test_followers_learn_that_their_topic_was_replaced(simulation):
    mq = simulation.client()
    topic = mq.topic("t", int)
    await topic.send(0, key=KEY)
    async with topic.subscribe(key=KEY) as subscription, stream(simulation) as events:
        (message,) = await take(subscription, 1)
        ((id, _),) = await take(events, 1)
        await asyncio.sleep(1)
        await mq.delete_topic("t")
        assert await streamed(events, 1) == ["UNKNOWN_TOPIC"]
        with pytest.raises(logmq.UnknownTopic):
            await take(subscription, 1)

    await topic.send(1, key=KEY)
    with pytest.raises(logmq.Conflict, match="is gone"):
        await take(topic.subscribe(key=KEY, after=message), 1)
    async with stream(simulation, f"&after={id}") as events:
        assert await streamed(events, 2) == ["CONFLICT", 1]


@on_one_broker
async def test_an_outage_raises_after_the_timeout_and_the_follower_can_continue(simulation):
    topic = await grown(simulation)
    async with simulation.client(timeout=5).topic("t", int).subscribe(key=KEY) as subscription:
        await take(subscription, 4)
        await asyncio.sleep(1)
        outage = asyncio.create_task(simulation.hosts[0].kill(15))
        with pytest.raises(logmq.TimedOut):
            await take(subscription, 1, within_s=10)
        await outage
        await topic.send(4, key=KEY)
        assert await values(subscription, 1) == [4]


@pytest.mark.parametrize("has_room", [True, False])
@on_one_broker
async def test_followers_work_beyond_the_limit_of_watches_and_leave_nothing_behind(simulation, monkeypatch, has_room):
    if not has_room:
        monkeypatch.setattr("logmq.broker.consuming.key_feeds.AWAITED_KEYS_SIZE_MAX", 0)
    topic = await grown(simulation)
    async with topic.subscribe(key=KEY) as subscription, stream(simulation, "&offset=latest") as events:
        await take(subscription, 4)
        target = f"/topics/t/keys/{KEY}/records?position=latest&timeout_ms=9000"
        poll = asyncio.create_task(simulation.http("GET", target))
        await asyncio.sleep(3)
        await topic.send(4, key=KEY)
        assert await values(subscription, 1) == await streamed(events, 1) == [4]
        assert [one["value"] for one in (await poll).json["records"]] == ["4"]
    await asyncio.sleep(40)
    assert not simulation.hosts[0].broker.key_feeds.by_topic


@on_one_broker
async def test_other_keys_are_read_many_commits_at_a_time(simulation, monkeypatch):
    topic = await grown(simulation)
    async with topic.subscribe(key=KEY) as subscription:
        await take(subscription, 4)
        await asyncio.sleep(1)
        monkeypatch.setattr(key_feeds, "read", read := AsyncMock(wraps=key_feeds.read))
        began_s = simulation.now_s
        for _ in range(100):
            await topic.send(-1, key="other")
        assert read.call_count <= 6 + 100 * (simulation.now_s - began_s) < 100

        await topic.send(4, key=KEY)
        assert await values(subscription, 1, within_s=0.1) == [4]


@pytest.mark.parametrize("begins_late", [False, True])
@on_one_broker
async def test_other_keys_and_followers_do_not_delay_a_wait_for_a_value(simulation, begins_late):
    topic = await grown(simulation)

    async def send_others():
        for _ in range(100):
            await topic.send(-1, key="other")
            await asyncio.sleep(0.003)

    async with topic.subscribe(key=KEY) as subscription:
        await take(subscription, 4)
        for key in "abcde":
            if begins_late:
                await send_others()
            waiting = asyncio.create_task(topic.get(key, timeout=30))
            await (asyncio.sleep(0.005) if begins_late else send_others())
            await topic.send(1, key=key)
            async with asyncio.timeout(0.005):
                assert await waiting is not None


@on_one_broker
async def test_a_watch_that_has_fallen_behind_reports_a_late_write(simulation, monkeypatch):
    monkeypatch.setattr("logmq.broker.consuming.key_watcher.WATCHER_UNSENT_SIZE_MAX", 2)
    topic = await grown(simulation)
    async with topic.subscribe(key=KEY) as subscription, topic.subscribe(key=KEY) as behind:
        first, *_ = await take(subscription, 4)
        await take(behind, 4)
        await asyncio.sleep(1)
        await topic.send(4, key=KEY, partition=1, timestamp=first.timestamp - timedelta(seconds=1))
        assert await values(subscription, 1, within_s=1) == await values(behind, 1, within_s=1) == [4]


@pytest.fixture
def reads(monkeypatch):
    """Counts the pages that followers read over HTTP."""
    monkeypatch.setattr(followed_key, "followed_page", counted := AsyncMock(wraps=followed_key.followed_page))
    return counted


@asynccontextmanager
async def caught_up(topic, reads, **options):
    """A follower of a `grown` topic whose watch has begun."""
    async with topic.subscribe(key=KEY, **options) as subscription:
        await take(subscription, 4)
        await asyncio.sleep(2)
        reads.reset_mock()
        yield subscription


@pytest.mark.parametrize("idle_s", [None, 20])
@on_both_engines
async def test_the_watch_carries_new_messages_and_a_read_continues_after_them(simulation, reads, idle_s):
    topic = await grown(simulation)
    async with caught_up(topic, reads, timeout=idle_s) as subscription:
        carried = []
        for value in (4, None, 5):
            await topic.send_many([value, value], key=KEY, headers={"a": "b", "c": None})
            carried += await take(subscription, 2, within_s=0.4)
        assert reads.call_count == 0
        assert carried == [message async for message in topic.read(key=KEY)][4:]

        await simulation.hosts[0].restart(1)
        await topic.send(6, key=KEY, if_last=carried[-1])
        assert await values(subscription, 1) == [6]


@on_one_broker
async def test_a_watch_without_runs_leads_to_a_read(simulation, reads, monkeypatch):
    """That is what clients and brokers before 0.11 do."""
    monkeypatch.setattr(key_watches, "NewWatch", lambda *fields, **_: NewWatch(*fields, wants_runs=False))
    topic = await grown(simulation)
    async with caught_up(topic, reads) as subscription:
        await topic.send(4, key=KEY)
        assert await values(subscription, 1, within_s=0.4) == [4]
        assert reads.call_count == 1


@on_either_engine
async def test_a_carried_message_does_not_overtake_a_late_write(simulation, reads, monkeypatch):
    """The last three messages arrive while the feed reads the first."""

    async def read_slowly(*arguments):
        await asyncio.sleep(3)
        return await chunks.read(*arguments)

    monkeypatch.setattr(key_feeds, "read", read_slowly)
    topic = await grown(simulation)
    async with caught_up(topic, reads) as subscription:
        for value, partition in enumerate([0, 1, 0, 1], 4):
            await topic.send(value, key=KEY, partition=partition)
            await asyncio.sleep(0.2)
        assert await values(subscription, 4) == [4, 5, 6, 7]


@on_either_engine
async def test_a_carried_message_does_not_overtake_one_behind_an_open_transaction(simulation, reads):
    topic = await grown(simulation)
    async with caught_up(topic, reads) as subscription:
        abort = await open_transaction(simulation)
        await topic.send(4, key=KEY, partition=OLD_HOME)
        await asyncio.sleep(1)
        await topic.send(5, key=KEY)
        await asyncio.sleep(1)
        await abort()
        assert await values(subscription, 2) == [4, 5]


@on_one_broker
async def test_a_slow_follower_stops_watching_and_misses_nothing(simulation, reads, monkeypatch):
    monkeypatch.setattr(key_watches, "_KEPT_SIZE_MAX", 1000)
    topic = await grown(simulation)
    async with caught_up(topic, reads) as subscription:
        for value in range(4, 30):
            await topic.send(value, key=KEY)
            await asyncio.sleep(0.1)
        assert not simulation.hosts[0].broker.key_feeds.by_topic
        assert await values(subscription, 26) == list(range(4, 30))

        await asyncio.sleep(1)
        reads.reset_mock()
        await topic.send(30, key=KEY)
        assert (await values(subscription, 1), reads.call_count) == ([30], 0)


@on_one_broker
async def test_runs_draw_from_the_memory_in_transit(simulation):
    topic = simulation.client().topic("t")
    await topic.send(b"", key="k")
    broker = simulation.hosts[0].broker
    watcher = broker.new_key_watcher()
    watcher.open(0, "t", b"k", is_follower=True, wants_runs=True)
    await watcher.has_news.wait()
    watcher.take(bool)

    async def run_and_report_counts(others_size, may_read=bool):
        broker.transit.count(others_size)
        for _ in range(4):
            await topic.send(bytes(100_000), key="k")
            await asyncio.sleep(1)
        broker.transit.count(-others_size)
        assert broker.transit.size > 200_000
        response = watcher.take(may_read)
        assert broker.transit.size == 0
        return len(response.runs), len(response.news)

    assert await run_and_report_counts(0) == (4, 0)
    assert await run_and_report_counts(broker.transit.size_max) == (2, 2)
    assert await run_and_report_counts(0, may_read=lambda _: False) == (0, 0)
    assert not broker.key_feeds.by_topic


@on_one_broker
async def test_wrong_arguments_are_refused(simulation):
    topic = await grown(simulation)
    receipt = logmq.Receipt(0, 0)
    for arguments in ({"group": "g"}, {"partition": 0}, {"start": -1}, {"start": "latest", "after": receipt}):
        with pytest.raises(ValueError, match="key="):
            topic.subscribe(key=KEY, **arguments)
    with pytest.raises(ValueError, match="needs key="):
        topic.subscribe(after=receipt)

    for query in ("partition=0", "rate_max=1", "offset=5", "after=0=1", "after=0-1,", "base64=true"):
        assert (await simulation.http("GET", f"/topics/t/stream?key=k&{query}")).json["code"] == "INVALID_INPUT"
    for query in ("timeout_ms=1", "position=x", "position=latest&after=0-0", "position=earliest&partition=0"):
        assert (await simulation.http("GET", f"/topics/t/keys/k/records?{query}")).json["code"] == "INVALID_INPUT"
