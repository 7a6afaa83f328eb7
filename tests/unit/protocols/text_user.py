"""A text client that has logged in."""

import asyncio

from tests.support.waiting import eventually
from tests.unit.protocols.kafka.admin_session import AdminSession
from tests.unit.protocols.text_session import CONFIG, FakeTransport

from logmq.protocols.text.connection import TextConnection
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal


class Client:
    """A text connection of a user that has logged in."""

    def __init__(self, broker: AdminSession, name: str) -> None:
        self.connection = TextConnection(
            broker.broker, CONFIG, broker.context.security, loop=asyncio.get_running_loop(), clock=broker.clock
        )
        self.transport = FakeTransport(self.connection)
        self.connection.connection_made(self.transport)
        self.connection._session.become(Principal(name), Method.PASSWORD)

    async def say(self, lines: str, answers: int = 1) -> list[str]:
        """Send lines, and wait for this many lines of answers."""
        self.connection.data_received(lines.encode())
        return await self.hear(answers)

    async def hear(self, answers: int = 1) -> list[str]:
        await eventually(lambda: self.transport.written.count(b"\n") >= answers)
        heard = self.transport.written.decode().splitlines()
        self.transport.written.clear()
        return heard
