"""Clients of a broker that loads what serves them with the first one."""

import asyncio
import logging
import socket
from collections.abc import Callable

import pytest
import uvloop

from logmq.server.clients import Clients
from logmq.server.reception import Reception
from logmq.server.sockets import address_of, bind


async def never() -> Reception:
    """Nobody has come."""
    raise AssertionError


async def fail() -> Reception:
    """What serves them cannot be opened."""
    raise RuntimeError("the users cannot be read")


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_the_port_closes_although_nobody_came(new_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    """Nothing was loaded for them, and nothing is left of the wait."""

    async def open_and_close() -> None:
        listening = bind("127.0.0.1", 0)
        address = address_of(listening)
        clients = Clients([listening], never)
        clients.admit()
        await asyncio.sleep(0)
        assert len(clients) == 0
        await clients.close()
        await clients.drain(1, lambda: None)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(open_and_close())


async def test_a_client_is_not_left_waiting_if_nobody_can_serve_it(caplog: pytest.LogCaptureFixture) -> None:
    """It is disconnected, later ones are refused, and the log says why."""
    listening = bind("127.0.0.1", 0)
    clients = Clients([listening], fail)
    clients.admit()
    with caplog.at_level(logging.ERROR):
        reader, writer = await asyncio.open_connection(*address_of(listening))
        with pytest.raises(ConnectionResetError):
            await reader.read()
    writer.close()
    assert "the users cannot be read" in caplog.text
    assert listening.fileno() < 0
    await clients.close()
