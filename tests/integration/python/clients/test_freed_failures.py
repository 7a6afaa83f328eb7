"""A call that fails keeps nothing in memory: neither its message, nor the variables of its caller."""

import asyncio
import gc
import socket
import weakref
from dataclasses import dataclass

import pytest
from tests.support.waiting import until

import logmq

TOO_LARGE = "x" * 5000
LIMIT = {"max.message.bytes": "1000"}


class Variable:
    """Stands for whatever a caller has in its frame."""


@dataclass
class Order:
    number: int


@pytest.fixture
def variable():
    """Makes variables, of which `variable.alive` has those that are not freed yet."""
    alive = weakref.WeakSet()

    def make():
        alive.add(made := Variable())
        return made

    make.alive = alive
    return make


@pytest.fixture
def without_collector():
    """The collector counts objects and not bytes, so many large messages can pile up before it runs."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture
def mq(logmq_own_broker):
    logmq_own_broker.create_topic("notes", settings=LIMIT)
    logmq_own_broker.create_topic("tasks.queue.default", settings=LIMIT)
    with logmq.Client(logmq_own_broker.address) as client:
        yield client


def note(text: str) -> None:
    pass


CALLS = {
    "send": lambda mq: mq.topic("notes", str).send,
    "send_many": lambda mq: lambda text: mq.topic("notes", str).send_many([text]),
    "enqueue": lambda mq: mq.task(note).enqueue,
}


@pytest.mark.parametrize("call", CALLS)
def test_a_refused_call_is_freed_at_once(mq, variable, without_collector, call):
    send = CALLS[call](mq)

    def request():
        _kept = variable()
        try:
            send(TOO_LARGE)
        except logmq.LogMQError:
            return "refused"

    assert [request() for _ in range(10)] == ["refused"] * 10
    assert len(variable.alive) <= 1


@pytest.mark.parametrize("call", CALLS)
def test_a_refused_async_call_is_freed_at_once(mq, logmq_own_broker, variable, without_collector, call):
    async def request(send):
        _kept = variable()
        try:
            await send(TOO_LARGE)
        except logmq.LogMQError:
            return "refused"

    async def main():
        async with logmq.AsyncClient(logmq_own_broker.address) as client:
            send = CALLS[call](client)
            assert [await request(send) for _ in range(10)] == ["refused"] * 10
            assert len(variable.alive) <= 1

    asyncio.run(main())


@pytest.mark.parametrize("call", CALLS)
def test_calls_during_an_outage_are_freed(variable, call):
    def request():
        _kept = variable()
        try:
            send("hello")
        except logmq.LogMQError:
            return "failed"

    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        client = logmq.Client(f"127.0.0.1:{closed_port.getsockname()[1]}", timeout=0.05)
        send = CALLS[call](client)
        assert [request() for _ in range(5)] == ["failed"] * 5
        gc.collect()
        assert len(variable.alive) <= 1
        client.close()


def test_a_refused_buffer_is_collected(mq, variable):
    def request():
        _kept = variable()
        with pytest.raises(logmq.SendError), mq.topic("notes", str).buffered() as buffer:
            buffer.send(TOO_LARGE)

    def is_collected():
        gc.collect()
        return len(variable.alive) <= 1

    for _ in range(10):
        request()
    until(is_collected)  # a timer holds each buffer for a moment


def test_an_undecodable_message_is_freed_at_once(mq, variable, without_collector):
    def handle(record):
        _kept = variable()
        try:
            return record.value
        except logmq.DecodeError as error:
            return error.raw

    mq.topic("notes").send_many([b"no JSON"] * 10)
    assert [handle(record) for record in mq.topic("notes", Order).read()] == [b"no JSON"] * 10
    assert not variable.alive


def test_a_value_that_refers_to_its_message_is_collected(mq, variable):
    def handle(record):
        record.value.message = record
        record.value.kept = variable()

    orders = mq.topic("notes", Order)
    orders.send_many([Order(number) for number in range(10)])
    assert len(list(map(handle, orders.read()))) == 10
    gc.collect()
    assert not variable.alive
