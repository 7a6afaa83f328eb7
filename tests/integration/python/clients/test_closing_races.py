"""`close` beside a buffered send, and beside another `close`."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count

import pytest
from tests.support.interruptions import interrupted
from tests.support.waiting import until

import logmq
from logmq.api.sending.buffer import SendBuffer
from logmq.api.session.runner import SessionThread


@pytest.fixture(autouse=True)
def only_closing_sends(monkeypatch):
    monkeypatch.setattr("logmq.api.sending.buffer._LINGER_S", 600)


def values(log, name):
    return [message.value for message in log.topic(name).read()]


@contextmanager
def delayed_flush(log, name):
    """Buffer a message that cannot be sent during the block. Yields the runner, and a function that ends the delay."""
    log.topic(name).buffered().send(b"buffered")
    runner = log._runner()
    may_go_on = threading.Event()
    runner.call_soon(may_go_on.wait)
    try:
        yield runner, may_go_on.set
    finally:
        may_go_on.set()


def while_closing(runner, action):
    """Call `action` once, as a signal handler, when this thread's `close` is about to wait for the flush."""
    actions = [action]
    return interrupted(SessionThread.can_wait.fget, lambda _: runner._is_closing and actions and actions.pop()())


def test_a_buffer_refuses_messages_after_closing(broker, name):
    """The timer of the first message has never run, so the second does not try to start one."""
    with logmq.Client(broker.address) as client:
        buffer = client.topic(name).buffered()
        buffer.send(b"first")
    with pytest.raises(logmq.ClientClosed):
        buffer.send(b"second")


async def test_an_async_buffer_refuses_messages_after_closing(broker, name):
    async with logmq.AsyncClient(broker.address) as client:
        buffer = client.topic(name).buffered()
        await buffer.send(b"first")
    with pytest.raises(logmq.SendError) as raised:
        await buffer.send(b"second")
    assert set(raised.value.stored) == {0}


@pytest.mark.slow
@pytest.mark.parametrize("is_first", [True, False])
def test_a_buffered_send_raises_or_is_stored_whenever_the_client_closes(broker, name, is_first):
    accepted = set()
    for instruction in count():
        with logmq.Client(broker.address) as client:
            buffer = client.topic(name).buffered()
            if not is_first:
                buffer.send(b"earlier")
                buffer.flush()
            closing = interrupted(SendBuffer, lambda number, at=instruction: number == at and client.close())
            with suppress(logmq.ClientClosed), closing as numbers:
                buffer.send(b"%d" % instruction)
                accepted.add(b"%d" % instruction)
        if instruction not in numbers:
            break
    assert accepted <= set(values(broker, name))


@pytest.mark.parametrize("is_embedded", [False, True])
def test_a_second_close_waits_for_the_flush(tmp_path, is_embedded):
    with logmq.Broker(tmp_path) as broker, ThreadPoolExecutor() as threads:
        log = broker if is_embedded else logmq.Client(broker.address)
        with delayed_flush(log, "events") as (runner, _):
            first = threads.submit(log.close)
            until(lambda: runner._is_closing)
            second = threads.submit(log.close)
            with pytest.raises(TimeoutError):
                second.result(0.3)
        first.result()
        second.result()
    with broker:
        assert values(broker, "events") == [b"buffered"]


def test_a_signal_handler_does_not_stop_the_broker_during_the_flush(tmp_path):
    with logmq.Broker(tmp_path) as broker, delayed_flush(broker, "events") as (runner, go_on):
        with while_closing(runner, lambda: (broker.close(), go_on())):
            broker.close()
        with pytest.raises(logmq.BrokerClosed):
            broker.start()
    with broker:
        assert values(broker, "events") == [b"buffered"]


CLOSING_IN_THE_HUB = """
from gevent import get_hub, monkey
monkey.patch_all()
import sys, logmq

client = logmq.Client(sys.argv[1])
client.topic(sys.argv[2]).buffered().send(b"buffered")
flush = monkey.get_original("_thread", "allocate_lock")()
flush.acquire()
client._runner().call_soon(flush.acquire)

def handler():
    try:
        client.close()
        print("returned")
    finally:
        flush.release()

get_hub().loop.run_callback(handler)
client.close()
"""


def test_a_signal_handler_under_gevent_does_not_wait_for_the_flush(broker, name):
    """It runs in the hub, and not in the greenlet that is closing the client."""
    command = [sys.executable, "-c", CLOSING_IN_THE_HUB, broker.address, name]
    assert subprocess.check_output(command, text=True) == "returned\n"
    with logmq.Client(broker.address) as client:
        assert values(client, name) == [b"buffered"]


def test_closing_does_not_wait_again_after_ctrl_c(broker, name):
    def press_ctrl_c():
        raise KeyboardInterrupt

    with logmq.Client(broker.address) as client, delayed_flush(client, name) as (runner, _):
        with pytest.raises(KeyboardInterrupt), while_closing(runner, press_ctrl_c):
            client.close()
        client.close()
    until(lambda: runner._has_ended)


def test_a_finalizer_on_the_clients_thread_does_not_wait_for_the_flush(broker, name):
    with logmq.Client(broker.address) as client, delayed_flush(client, name) as (runner, go_on):
        runner.call_soon(client.close)
        with while_closing(runner, go_on):
            client.close()
    assert values(broker, name) == [b"buffered"]
