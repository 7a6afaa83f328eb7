"""Requests of the Kafka protocol, from their framing to the broker: each is answered or ends its connection."""

import asyncio
import struct
from collections.abc import Awaitable, Callable
from random import Random

from tests.fuzz.served import served
from tests.fuzz.target import Target
from tests.support.waiting import turns
from tests.unit.protocols.kafka.kafka_session import KafkaSession, Stage

from logmq.model import Format
from logmq.protocols.kafka.api import APIS

_WRITTEN_MAX = 50_000
_WAITS_MAX = 2
_ASKED_ONE_IN = 250


class _Client:
    """One connection after the other."""

    def __init__(self, staged: Stage) -> None:
        self._staged = staged
        self._session = staged.session()
        self._count = 0

    async def feed(self, data: bytes) -> None:
        """Send it, on a new connection if the last one has ended or waits for something."""
        session = self._session
        session.receive(data)
        await asyncio.sleep(0)
        if not _can_go_on(session):
            if not session.lost:
                session.transport.lose()
            await turns(3)
            self._session = self._staged.session()
            assert self._staged.broker.waits <= _WAITS_MAX, "those who wait for records are not forgotten"
        self._count += 1
        if self._count % _ASKED_ONE_IN == 0:  # somebody else is served as ever
            await self._staged.session().ask("api_versions", 0)


def _can_go_on(session: KafkaSession) -> bool:
    transport = session.transport
    return not session.lost and not transport.closed and transport.reading and len(transport.written) <= _WRITTEN_MAX


async def _prepare(staged: Stage) -> Callable[[bytes], Awaitable[None]]:
    await staged.broker.topics.create("t", format=Format.BATCH, partition_count=2)
    await staged.broker.topics.create("p", format=Format.PLAIN, partition_count=1)
    return _Client(staged).feed


def _mend(data: bytes, rng: Random) -> bytes:
    """The size in front; now and then another API or version for the same bytes."""
    if len(data) < 8:
        return data
    head = data[4:8]
    if rng.random() < 0.2:
        api = rng.choice(list(APIS.values()))
        head = struct.pack(">hh", api.key, rng.randint(api.min_version - 1, api.max_version + 1))
    return struct.pack(">i", len(data) - 4) + head + data[8:]


KAFKA = Target("kafka", lambda: served(_prepare), _mend)
