"""A listener that closes while it accepts a client, as when the broker stops."""

import asyncio
import socket

import pytest
import uvloop

from logmq.protocols.detect import Detector, WireProtocol
from logmq.server.listener import Listener

TURNS_TO_ACCEPT = 8


async def pass_turns(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_request_is_either_not_read_or_can_be_answered(run) -> None:
    async def is_served(turn_count: int) -> bool:
        transports = []

        class Text(asyncio.Protocol):
            def connection_made(self, transport):
                transports.append(transport)

        loop = asyncio.get_running_loop()
        listening = socket.create_server(("127.0.0.1", 0))
        listening.setblocking(False)
        with socket.create_connection(listening.getsockname(), timeout=60) as client:
            client.sendall(b"PING\n")
            listener = Listener(loop, listening)
            listener.start(lambda _: Detector({WireProtocol.TEXT: Text}, loop=loop, timeout_s=60), lambda _: None)
            await pass_turns(turn_count)
            listener.close()
            await pass_turns(TURNS_TO_ACCEPT)

            for transport in transports:
                transport.write(b"PONG\n")
                transport.close()
                await pass_turns(2)
                assert client.recv(10) == b"PONG\n"
        return bool(transports)

    assert {run(is_served(turn_count)) for turn_count in range(TURNS_TO_ACCEPT)} == {False, True}
