"""Downloads a one-off backup from a broker."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from logmq.client.errors import ConnectionLost
from logmq.client.http_link import HttpLink, refusal_in
from logmq.wire.http.broker import COPY_BROKER, CopyQuery


async def backup_objects(link: HttpLink, generation: int) -> AsyncGenerator[tuple[str, bytes]]:
    """The names and contents of the objects of a one-off backup, as they arrive. Raises: as `HttpLink.ask`."""
    received = bytearray()
    async with aclosing(link.download(COPY_BROKER(CopyQuery(generation)))) as parts:
        async for part in parts:
            received += part
            while (start := received.find(b"\n") + 1) > 0:
                name, size = received[:start].decode().split()
                if len(received) < start + int(size):
                    break
                data = bytes(memoryview(received)[start : start + int(size)])
                del received[: start + int(size)]
                if name == "end":
                    return
                if name == "problem":
                    raise refusal_in(data)
                yield name, data
    raise ConnectionLost("the broker's response ended before the backup was complete")
