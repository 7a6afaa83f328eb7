"""Asking a broker about its continuous backup, and for a one-off backup."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing

import msgspec

from logmq.client.errors import ConnectionLost
from logmq.client.http_link import HttpLink, RequestRefused, problem_in
from logmq.wire.status import BackupStatistics


async def backup_statistics(link: HttpLink) -> BackupStatistics:
    """How the continuous backup is doing. Raises: as `HttpLink.ask`."""
    return msgspec.json.decode(await link.ask("GET", "/backup"), type=BackupStatistics)


async def backup_objects(link: HttpLink, generation: int) -> AsyncGenerator[tuple[str, bytes], None]:
    """The names and contents of the objects of a one-off backup, as they arrive. Raises: as `HttpLink.ask`."""
    received = bytearray()
    async with aclosing(link.download("POST", f"/backup/copies?generation={generation}")) as parts:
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
                    raise RequestRefused(problem_in(data))
                yield name, data
    raise ConnectionLost("the broker's response ended before the backup was complete")
