"""Subscribers of a topic: each gets every record once, whoever else is there and whatever happens meanwhile."""

import asyncio
import logging
from contextlib import AsyncExitStack
from typing import Any

import pytest
from tests.support.moved_time import skip_until, skipping, standing_time
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.live_session import subscribed

from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import LIVE_WAITING_SIZE_MAX
from logmq.model import Format, TopicPartition
from logmq.protocols.http.live.hub import Hub
from logmq.protocols.http.live.subscription import SubscriptionEnd
from logmq.protocols.http.problems import InvalidInput


@pytest.fixture
async def hub(http: HttpStage) -> Hub:
    return Hub(http.context)


async def put(http: HttpStage, topic: str, *values: int, partition: int = 0) -> None:
    await http.post(topic, {"records": [{"value": str(value), "partition": partition} for value in values]})


def texts(*numbers: int) -> list[str]:
    return [str(number) for number in numbers]


@pytest.mark.parametrize("format", [Format.BATCH, Format.PLAIN])
async def test_subscriber_gets_stored_and_new_records(http: HttpStage, hub: Hub, format: Format) -> None:
    """It catches up by itself, and then follows the end. Each record arrives once, in order."""
    await http.broker.topics.create("t", format=format)
    await put(http, "t", *range(1000))
    async with subscribed(http, hub, "t") as (output, _):
        for number in range(1000, 1100):
            await put(http, "t", number)
        await output.holds(1100)
    assert output.values == texts(*range(1100))


async def test_records_are_formatted_once_for_all_subscribers(http: HttpStage, hub: Hub) -> None:
    """At the end of the topic records are read and formatted once: all subscribers are handed the same object."""
    await put(http, "t", 0)
    async with AsyncExitStack() as stack:
        outputs = [(await stack.enter_async_context(subscribed(http, hub, "t")))[0] for _ in range(50)]
        for output in outputs:
            await output.holds(1)
        await put(http, "t", 1, 2)
        for output in outputs:
            await output.holds(3)
        assert len({id(output.pieces[-1]) for output in outputs}) == 1
        assert len(hub) == 1
    assert len(hub) == 0


async def test_subscribers_join_a_growing_topic(http: HttpStage, hub: Hub) -> None:
    """Subscribers join from anywhere at any time while the topic grows, and none misses or repeats a record."""
    await put(http, "t", *range(200))
    async with AsyncExitStack() as stack:
        outputs = []
        for number in range(200, 400, 4):
            await put(http, "t", *range(number, number + 4))
            offset = number - 150
            made = await stack.enter_async_context(subscribed(http, hub, "t", offset=str(offset)))
            outputs.append((offset, made[0]))
        for offset, output in outputs:
            await output.holds(400 - offset)
            assert output.values == texts(*range(offset, 400))


async def test_a_reconnect_loses_and_repeats_nothing(http: HttpStage, hub: Hub) -> None:
    """Resuming from the last event id returns exactly the later records, in several partitions."""
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    for number in range(30):
        await put(http, "t", number, partition=number % 3)
    async with subscribed(http, hub, "t") as (output, _):
        await output.holds(30)
    for event in output.events[:-1:7]:
        before = output.events[: output.events.index(event) + 1]
        async with subscribed(http, hub, "t", after=event.id) as (rest, _):
            await rest.holds(30 - len(before))
        assert sorted(int(one.data["value"]) for one in (*before, *rest.events)) == list(range(30))


async def test_latest_begins_at_the_end_and_says_where(http: HttpStage, hub: Hub) -> None:
    """A client that is disconnected before the first record still has an id to resume from."""
    await put(http, "t", 0, 1)
    async with subscribed(http, hub, "t", offset="latest") as (output, _):
        await asyncio.sleep(0.02)
        assert output.values == []
        assert b"\nid: 1\n" in output.pieces[0]
    await put(http, "t", 2)
    async with subscribed(http, hub, "t", after="1") as (output, _):
        await output.holds(1)
    assert output.values == ["2"]


async def test_offset_beyond_the_end_is_waited_for(http: HttpStage, hub: Hub) -> None:
    """A subscriber that starts at offset 5 of three records gets that record when it arrives. Others are unaffected."""
    await put(http, "t", 0, 1, 2)
    async with subscribed(http, hub, "t") as (other, _), subscribed(http, hub, "t", offset="5") as (output, _):
        await other.holds(3)
        await put(http, "t", 3, 4)
        await other.holds(5)
        await put(http, "t", 5, 6)
        await output.holds(2)
    assert output.values == ["5", "6"]
    assert other.values == texts(*range(5), *other.values[5:])


async def test_sent_and_skipped_records_add_up(http: HttpStage, hub: Hub) -> None:
    """A sampled subscriber is told exactly how many records it missed."""
    await put(http, "t", *range(5000))
    async with subscribed(http, hub, "t", rate_max=10) as (output, _):
        for start in range(5000, 7000, 100):
            await put(http, "t", *range(start, start + 100))

        def accounted() -> int:
            events = output.events
            return sum(event.data["count"] if event.name == "skipped" else 1 for event in events)

        await eventually(lambda: accounted() >= 7000)
        assert accounted() == 7000
        assert 0 < len(output.values) <= 30
        assert output.events[-1].id == "6999"


async def test_only_the_subscriber_that_does_not_read_is_dropped(
    http: HttpStage, hub: Hub, caplog: pytest.LogCaptureFixture
) -> None:
    """This happens at the buffer limit, and is logged and counted."""
    await put(http, "t", 0)
    async with subscribed(http, hub, "t") as (good, kept), subscribed(http, hub, "t") as (bad, dropped):
        await good.holds(1)
        await bad.holds(1)
        bad.waiting = LIVE_WAITING_SIZE_MAX + 1
        with caplog.at_level(logging.WARNING):
            await put(http, "t", 1)
            await good.holds(2)
            await put(http, "t", 2)
            await good.holds(3)
        assert dropped.ended.result() is SubscriptionEnd.TOO_SLOW
        assert not kept.ended.done()
        assert bad.values == ["0"]
    assert [record.getMessage() for record in caplog.records] == ["a subscriber is too slow and is dropped"]
    assert http.context.broker.metrics.http["GET /topics/{topic}/stream"].errors == {"TOO_SLOW": 1}


async def test_stalled_subscriber_is_dropped_while_catching_up(http: HttpStage, hub: Hub) -> None:
    """Little is buffered for it, and it is dropped after the timeout."""
    await put(http, "t", *range(100))
    async with subscribed(http, hub, "t", offset="latest") as (output, subscription):
        await asyncio.sleep(0)
        assert not subscription.ended.done()
    output.stuck = True
    async with subscribed(http, hub, "t") as (output, subscription):
        output.stuck = True
        assert await asyncio.wait_for(subscription.ended, 30) is SubscriptionEnd.TOO_SLOW


async def test_a_dropped_topic_ends_the_stream_with_a_problem(http: HttpStage, hub: Hub) -> None:
    """This holds even if a topic with the same name is created at once."""
    await put(http, "t", 0)
    async with subscribed(http, hub, "t") as (output, subscription):
        await output.holds(1)
        await http.broker.drop_topic("t")
        await put(http, "t", 7, 8, 9)
        assert await asyncio.wait_for(subscription.ended, 30) is SubscriptionEnd.FAILED
    assert output.values == ["0"]
    assert (output.events[-1].name, output.events[-1].data["code"]) == ("problem", "UNKNOWN_TOPIC")


async def test_position_in_a_deleted_topic_restarts_from_the_beginning(http: HttpStage, hub: Hub) -> None:
    """The topic was deleted and created again between two connections."""
    await put(http, "t", 7, 8)
    async with subscribed(http, hub, "t", after="41") as (output, _):
        await output.holds(2)
    assert output.values == ["7", "8"]


async def test_damaged_range_is_reported_and_skipped(http: HttpStage, hub: Hub) -> None:
    """The stream has one problem event, and continues after the damage."""
    await put(http, "t", *range(10))
    sound = http.broker.broker.records.read_nowait

    def read(partition: TopicPartition, offset: int, size_max: int) -> Any:
        if 3 <= offset < 6:
            raise Damaged(str(partition), 3, 6)
        return sound(partition, offset, size_max)

    http.broker.read_nowait = read  # type: ignore[attr-defined]
    async with subscribed(http, hub, "t", offset="4") as (output, subscription):
        await output.holds(4)
        await put(http, "t", 10)
        await output.holds(5)
        assert not subscription.ended.done()
    assert output.values == texts(6, 7, 8, 9, 10)
    assert [event.data["code"] for event in output.events if event.name == "problem"] == ["DAMAGED"]


async def test_records_deleted_by_retention_are_reported(http: HttpStage, hub: Hub) -> None:
    """The stream has a problem event, and continues."""
    await put(http, "t", *range(10))
    await http.broker.trim(TopicPartition("t", 0), 6)
    async with subscribed(http, hub, "t", after="2") as (output, _):
        await output.holds(4)
    assert output.values == texts(6, 7, 8, 9)
    assert output.events[0].data["code"] == "OFFSET_OUT_OF_RANGE"
    with pytest.raises(OffsetOutOfRange):
        async with subscribed(http, hub, "t", offset="2"):
            pass


async def test_partitions_that_come_later_are_followed(http: HttpStage, hub: Hub) -> None:
    """They are read from their first record, also when resuming from an older id."""
    await put(http, "t", 0)
    async with subscribed(http, hub, "t") as (output, _):
        await output.holds(1)
        await http.broker.topics.alter("t", partition_count=2)
        await put(http, "t", 1, partition=1)
        await skipping(output.holds(2), 0.1)
        await put(http, "t", 2)
        await output.holds(3)
    assert [event.id for event in output.events] == ["0", "0=0,1=0", "0=1,1=0"]
    async with subscribed(http, hub, "t", after="0") as (again, _):
        await again.holds(2)
    assert sorted(again.values) == ["1", "2"]


async def test_idle_stream_gets_keep_alives(http: HttpStage, hub: Hub) -> None:
    """They are comments, which keep proxies from closing the connection and which an EventSource ignores."""
    await put(http, "t", 0)
    async with subscribed(http, hub, "t") as (output, _):
        await output.holds(1)
        await skip_until(lambda: output.pieces.count(b"3\r\n:\n\n\r\n") >= 2, 1)
    assert len(output.events) == 1


async def test_too_many_partitions_for_one_stream(http: HttpStage, hub: Hub) -> None:
    """A single partition of such a topic can still be followed."""
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=101)
    with pytest.raises(InvalidInput, match="100 at most"):
        async with subscribed(http, hub, "t"):
            pass
    async with subscribed(http, hub, "t", partition=100) as (output, _):
        await put(http, "t", 5, partition=100)
        await output.holds(1)


async def test_a_sampled_stream_keeps_up(http: HttpStage, hub: Hub) -> None:
    """A large burst is read in a few steps, each of which reports what it skipped, so the stream stays current."""
    await put(http, "t", 0)
    async with subscribed(http, hub, "t", offset="latest", rate_max=5) as (output, _):
        await eventually(lambda: len(output.pieces) == 1)
        await asyncio.sleep(0.02)
        loop = asyncio.get_running_loop()
        with standing_time():
            began_s = loop.time()
            for start in range(1, 20_001, 4000):
                await put(http, "t", *range(start, start + 4000))
        await eventually(lambda: bool(output.events) and output.events[-1].id == "20000")
        assert len(output.pieces) < 60
        assert len(output.values) <= 5 * (loop.time() - began_s + 2)
