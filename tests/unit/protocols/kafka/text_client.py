"""A text client of the broker that Kafka's handlers use."""

import asyncio
from typing import cast

from tests.support.security import no_security
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.kafka_session import Stage
from tests.unit.protocols.text_session import CONFIG, FakeTransport

from logmq.broker.broker import BrokerCore
from logmq.protocols.text.connection import TextConnection


class Nc:
    """A person with nc."""

    def __init__(self, staged: Stage) -> None:
        self.connection = TextConnection(
            cast(BrokerCore, staged.broker), CONFIG, no_security(), loop=asyncio.get_running_loop(), clock=staged.clock
        )
        self.transport = FakeTransport(self.connection)
        self.connection.connection_made(self.transport)

    async def say(self, lines: str, answers: int = 1) -> list[str]:
        """Send lines, and wait for the same number of lines."""
        self.connection.data_received(lines.encode())
        await eventually(lambda: self.transport.written.count(b"\n") >= answers)
        heard = self.transport.written.decode().splitlines()
        self.transport.written.clear()
        return heard
