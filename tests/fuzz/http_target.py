"""The fuzz target for HTTP, from a connection's first byte to the broker: no request may get status 500."""

import re
from collections.abc import Awaitable, Callable
from random import Random
from typing import cast

from tests.fuzz.served import served
from tests.fuzz.target import Target
from tests.support.security import no_security
from tests.support.waiting import turns
from tests.unit.protocols.http.connection_session import HalfOpenTransport
from tests.unit.protocols.kafka.kafka_session import Stage

from logmq.broker.broker import BrokerCore
from logmq.model import Format
from logmq.protocols.http.service import HttpService

_TURNS = 12
_STATUS = re.compile(rb"HTTP/1\.1 ([0-9]{3}) ")


async def _prepare(staged: Stage) -> Callable[[bytes], Awaitable[None]]:
    service = HttpService(cast(BrokerCore, staged.broker), no_security(), staged.config, staged.clock)
    await staged.broker.start_schedules(no_security())
    await staged.broker.topics.create("t", format=Format.BATCH, partition_count=2)
    await staged.broker.queues.open("w", "t")

    async def feed(data: bytes) -> None:
        transport, connection = HalfOpenTransport(), service.new(lambda _: None)
        transport.set_protocol(connection)
        connection.connection_made(transport)
        for piece in (data[: len(data) // 2], data[len(data) // 2 :]):
            if piece and not transport.closed:
                connection.data_received(piece)
            await turns(_TURNS)
        assert b"500" not in _STATUS.findall(transport.written), bytes(transport.written[:500])
        if not transport.closed:
            transport.closed = True
            transport.lose()
        await turns(_TURNS)

    return feed


_LENGTH = re.compile(rb"(?i)(content-length: *)(\d+)")


def _mend(data: bytes, rng: Random) -> bytes:
    """The length of the body, if one is told."""
    head, separator, body = data.partition(b"\r\n\r\n")
    return _LENGTH.sub(rb"\g<1>%d" % len(body), head) + separator + body


HTTP = Target(
    "http",
    lambda: served(_prepare),
    _mend,
    words=(
        b"\r\n", b"\r\n\r\n", b"Transfer-Encoding: chunked\r\n", b"Content-Length: 5\r\n", b"Expect: 100-continue\r\n",
        b"Content-Type: application/json\r\n", b"Upgrade: websocket\r\nConnection: Upgrade\r\n", b"%00", b"%2F", b"..",
        b"?count=", b"&offset=", b"null", b'{"records":[', b"1e999", b"\xff\xfe", b"Host: localhost\r\n",
    ),
)  # fmt: skip
