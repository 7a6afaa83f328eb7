"""What becomes of calls when their event loop ends, their connection fails, or their client closes."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.integration.python.logs import opened
from tests.support.ports import free_ports, refusing_address
from tests.support.waiting import until

import logmq
from logmq.testing import Broker


@pytest.fixture
def faulty() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


def stored(broker: logmq.Broker) -> list[bytes]:
    return [message.value for message in broker.topic("t").read()]


async def test_a_batch_in_doubt_is_repeated_for_the_call_that_still_waits(faulty: Broker) -> None:
    """Each of its messages is stored once, also that of the call that has given up."""
    async with logmq.AsyncClient(faulty.address) as log:
        topic = log.topic("t")
        await topic.send(b"first")
        faulty.delay(600)
        sends = [asyncio.create_task(topic.send(value)) for value in (b"a", b"b")]
        await asyncio.to_thread(until, lambda: faulty.describe_topic("t").partitions[0].end_offset == 3)
        sends[0].cancel()
        faulty.delay(0)
        faulty.cut_connections()
        assert (await sends[1]).offset == 2
    assert stored(faulty) == [b"first", b"a", b"b"]


@pytest.mark.parametrize("kind", ["Client", "AsyncClient"])
def test_with_a_connect_timeout_of_zero_calls_fail_at_once(tmp_path: Path, kind: str) -> None:
    """But only after each address was tried, and the client works again as soon as a broker is back."""
    (port,) = free_ports(1)
    with opened(kind, None, f"{refusing_address()},127.0.0.1:{port}", timeout=3600, connect_timeout=0) as log:
        topic = log.topic("t")
        for _ in range(2):
            for call in (lambda: topic.send(b"refused"), log.topics):
                with pytest.raises(logmq.CannotConnect, match="start it with: logmq serve"):
                    call()
            with Broker(tmp_path, port=port):
                topic.send(b"stored")
                assert {message.value for message in topic.read()} == {b"stored"}


def test_the_end_of_asyncio_run_sends_what_is_buffered(broker: logmq.Broker, name: str) -> None:
    log = logmq.AsyncClient(broker.address)

    async def main(pause_s: float) -> None:
        await log.topic(name).buffered().send(b"buffered")
        await asyncio.sleep(pause_s)

    for pause_ms in range(10):  # which ends the loop at different steps of the send
        asyncio.run(main(pause_ms / 1000))
    assert len(list(broker.topic(name).read())) == 10


def test_a_client_can_be_entered_again(broker: logmq.Broker, name: str) -> None:
    """Its topics work again too. Between the blocks it is closed."""
    log, aio = logmq.Client(broker.address), logmq.AsyncClient(broker.address)
    topic, async_topic = log.topic(name), aio.topic(name)

    async def lifespan() -> None:
        async with aio:
            await async_topic.send(b"")

    for count in (1, 3):
        asyncio.run(lifespan())
        with log:
            assert topic.send(b"").offset == count
        with pytest.raises(logmq.ClientClosed):
            topic.send(b"")
